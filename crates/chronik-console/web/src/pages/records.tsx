// The record browser. It always says which offsets it has scanned, and whether that was all.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { asError } from "../api";
import { count, counted, dateTime, MISSING, sum } from "../format";
import { setParameters, useLocation } from "../route";
import { Badge, Empty, Failure, Icon, Message, Notice } from "../ui/basics";
import { Options } from "../ui/dialog";
import { type Column, Table } from "../ui/table";
import { RecordList } from "./records/list";
import { type Coverage, exportLines, length, type Request, type Scan, TAIL_RECORDS_MAX, useScan } from "./records/scan";
import type { Topic } from "./topic";

const STARTS = { newest: "Newest", oldest: "Oldest", offset: "Offset", time: "Time", tail: "Live" };
const PARTS = { all: "Everywhere", key: "In keys", value: "In values", headers: "In headers" };

function integer(text: string | null): number | undefined {
  return text && /^\d+$/.test(text) ? Number(text) : undefined;
}

function toRequest(query: URLSearchParams, from: string, topic: Topic): Request {
  const partition = integer(query.get("partition"));
  const start = from === "offset" ? integer(query.get("offset")) : undefined;
  const partitions = partition === undefined ? topic.partitions.map((of) => of.partition) : [partition];
  return {
    direction: from === "newest" || from === "tail" ? "backward" : "forward",
    ranges:
      partition === undefined && start === undefined
        ? undefined
        : partitions.map((partition) => ({ partition, start })),
    time_ms: from === "time" ? integer(query.get("time")) : undefined,
    search: query.get("q") ?? "",
    search_in: (query.get("in") ?? "all") as Request["search_in"],
    read_committed: query.has("committed"),
  };
}

export function Records({ topic, produced }: { topic: Topic; produced: number }): JSX.Element {
  const { query } = useLocation();
  const [refreshes, setRefreshes] = useState(0);
  const from = query.get("from") ?? "newest";
  const isTail = from === "tail";
  const request = toRequest(query, from, topic);
  const scan = useScan(topic.name, request, isTail, refreshes + (isTail ? 0 : produced));
  const refresh = (): void => setRefreshes(refreshes + 1);
  const hasMore = !isTail && scan.coverage.some((partition) => length(partition.remaining) > 0);
  const only = request.ranges?.length === 1 ? request.ranges[0] : undefined;
  return (
    <>
      <Controls topic={topic} from={from} query={query} refresh={refresh} />
      {scan.error && scan.coverage.length === 0 ? (
        <Failure error={scan.error} retry={refresh} />
      ) : (
        <div class="card">
          <div class="coverage">
            <Account scan={scan} isTail={isTail} />
            <div class="actions">
              {scan.isRunning && (
                <button type="button" onClick={scan.stop}>
                  {isTail ? "Pause" : "Stop"}
                </button>
              )}
              {!scan.isRunning && (
                <button type="button" onClick={isTail ? scan.resume : refresh}>
                  {isTail ? "Resume" : "Refresh"}
                </button>
              )}
              {!isTail && <Export topic={topic.name} request={request} scan={scan} />}
            </div>
          </div>
          <Gaps scan={scan} />
          {scan.records.length > 0 ? (
            <div class="scroll">
              <RecordList
                topic={topic.name}
                records={scan.records}
                search={request.search ?? ""}
                opened={only?.start}
                onOpen={() => isTail && scan.stop()}
              />
            </div>
          ) : (
            <NoRecords scan={scan} isTail={isTail} isSearch={!!request.search} />
          )}
          {hasMore && !scan.isRunning && (
            <div class="more">
              <button type="button" onClick={scan.resume}>
                {request.direction === "backward" ? "Load older records" : "Load newer records"}
              </button>
            </div>
          )}
        </div>
      )}
    </>
  );
}

function Controls({
  topic,
  from,
  query,
  refresh,
}: {
  topic: Topic;
  from: string;
  query: URLSearchParams;
  refresh: () => void;
}): JSX.Element {
  const time = integer(query.get("time"));
  const bind = (name: string, fallback = "") => ({
    value: query.get(name) ?? fallback,
    onChange: (event: { currentTarget: { value: string } }) => setParameters({ [name]: event.currentTarget.value }),
  });
  const start = (id: string): void =>
    setParameters({
      from: id === "newest" ? undefined : id,
      offset: undefined,
      time: id === "time" ? Date.now() - 300_000 : undefined,
    });
  // The text fields are uncontrolled, because the page renders again while the user types.
  return (
    <div class="toolbar">
      <span class="segments">
        {Object.entries(STARTS).map(([id, label]) => (
          <button key={id} type="button" aria-pressed={id === from} onClick={() => start(id)}>
            {label}
          </button>
        ))}
      </span>
      {from === "offset" && (
        <input
          key={query.get("offset")}
          class="short"
          type="number"
          min={0}
          aria-label="Offset"
          placeholder="Offset"
          defaultValue={query.get("offset") ?? ""}
          onChange={bind("offset").onChange}
        />
      )}
      {from === "time" && (
        <input
          type="datetime-local"
          step={1}
          aria-label="Time"
          defaultValue={time === undefined ? "" : dateTime(time).slice(0, 19).replace(" ", "T")}
          onChange={(event) => setParameters({ time: Date.parse(event.currentTarget.value) || undefined })}
        />
      )}
      <select aria-label="Partition" {...bind("partition")}>
        <option value="">All partitions</option>
        {topic.partitions.map(({ partition }) => (
          <option key={partition} value={partition}>
            Partition {partition}
          </option>
        ))}
      </select>
      <form
        class="search"
        onSubmit={(event) => {
          event.preventDefault();
          setParameters({ q: String(new FormData(event.currentTarget).get("q")) });
          refresh();
        }}
      >
        <Icon name="search" />
        <input
          name="q"
          type="search"
          aria-label="Search records"
          placeholder="Search, then Enter"
          defaultValue={query.get("q") ?? ""}
        />
        <kbd>/</kbd>
      </form>
      <select aria-label="Search in" {...bind("in", "all")}>
        <Options of={PARTS} />
      </select>
      <label class="check" title="Hide the records of open and aborted transactions">
        <input
          type="checkbox"
          checked={query.has("committed")}
          onChange={() => setParameters({ committed: query.has("committed") ? undefined : 1 })}
        />{" "}
        Committed only
      </label>
    </div>
  );
}

const span = (offsets: Coverage["scanned"]): string =>
  offsets && length(offsets) > 0 ? `${count(offsets.start)} to ${count(offsets.end - 1)}` : MISSING;

const COVERAGE: Column<Coverage>[] = [
  { label: "Partition", cell: (of) => of.partition },
  { label: "Scanned", cell: (of) => span(of.scanned) },
  { label: "Not scanned", cell: (of) => (of.log ? span(of.remaining) : "unknown") },
  { label: "Whole log", kind: "wide", cell: (of) => span(of.log) },
];

function Account({ scan, isTail }: { scan: Scan; isTail: boolean }): JSX.Element {
  const { coverage, records, isRunning, skipped } = scan;
  const scanned = sum(coverage, (of) => length(of.scanned));
  const remaining = sum(coverage, (of) => length(of.remaining));
  const hasFailed = coverage.some((of) => of.error);
  if (isTail) {
    return (
      <div>
        <Badge tone={isRunning ? "good" : "plain"}>{isRunning ? "Live" : "Paused"}</Badge> Scanned{" "}
        {counted(Math.max(0, scanned - skipped), "offset")}
        {skipped > 0 ? <strong>, and skipped {count(skipped)} to keep up.</strong> : " without a gap."}
        {records.length >= TAIL_RECORDS_MAX && (
          <span class="muted"> The latest {TAIL_RECORDS_MAX} records are shown.</span>
        )}
      </div>
    );
  }
  const isComplete = coverage.length > 0 && remaining === 0 && !hasFailed;
  return (
    <details>
      <summary>
        <Badge tone={isComplete ? "good" : hasFailed ? "bad" : "plain"}>
          {isRunning ? "Scanning" : isComplete ? "Complete" : "Incomplete"}
        </Badge>{" "}
        {counted(records.length, "record")} from {count(scanned)} of {counted(scanned + remaining, "offset")}.{" "}
        <span class="hint">Which offsets?</span>
      </summary>
      <Table rows={coverage} columns={COVERAGE} empty={null} />
    </details>
  );
}

function Gaps({ scan }: { scan: Scan }): JSX.Element {
  const failed = scan.coverage.filter((of) => of.error);
  const deleted = sum(scan.coverage, (of) => of.deleted);
  return (
    <>
      {scan.error && (
        <Notice tone="bad">
          <Message text={scan.error.message} />
        </Notice>
      )}
      {failed.length > 0 && (
        <Notice tone="bad">
          Records of {failed.length === 1 ? "partition" : "partitions"} {failed.map((of) => of.partition).join(", ")}{" "}
          are missing. <Message text={failed[0]?.error ?? ""} />
        </Notice>
      )}
      {deleted > 0 && (
        <Notice tone="warn">{count(deleted)} of the requested offsets were deleted before they could be read.</Notice>
      )}
    </>
  );
}

function NoRecords({ scan, isTail, isSearch }: { scan: Scan; isTail: boolean; isSearch: boolean }): JSX.Element {
  if (scan.isRunning) return <Empty title={isTail ? "Waiting for records" : "Scanning"} />;
  if (isSearch)
    return (
      <Empty title="No match in the scanned offsets">
        The search finds substrings, and ignores the case of ASCII letters.
      </Empty>
    );
  return <Empty title="No records here">Produce one, or choose Live to wait for new records.</Empty>;
}

function Export({ topic, request, scan }: { topic: string; request: Request; scan: Scan }): JSX.Element {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<string>();
  const download = async (): Promise<void> => {
    setBusy(true);
    setError(undefined);
    try {
      const link = document.createElement("a");
      link.href = URL.createObjectURL(
        new Blob(await exportLines(topic, request, scan.coverage), { type: "application/x-ndjson" }),
      );
      link.download = `${topic}.jsonl`;
      link.click();
      setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
    } catch (thrown) {
      setError(asError(thrown).message);
    }
    setBusy(false);
  };
  return (
    <>
      <button
        type="button"
        disabled={isBusy || scan.isRunning || scan.records.length === 0}
        title="Download the listed records, whole, as JSON lines"
        onClick={download}
      >
        Export
      </button>
      {error && (
        <Notice tone="bad">
          The export failed. <Message text={error} />
        </Notice>
      )}
    </>
  );
}
