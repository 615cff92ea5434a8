// The record browser. It always says which offsets it has scanned, and whether that was all.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { ApiError } from "../api";
import { count, counted, MISSING, size, sum } from "../format";
import { setParameters, useLocation } from "../route";
import { Badge, Empty, Failure, Message, Meter, Notice } from "../ui/basics";
import { type Column, Table } from "../ui/table";
import { Controls, integer } from "./records/controls";
import { Export } from "./records/export";
import { RecordList } from "./records/list";
import {
  type Coverage,
  type KafkaRecord,
  length,
  type Request,
  type Scan,
  TAIL_RECORDS_MAX,
  useScan,
  withLocalTimes,
} from "./records/scan";
import { isDeadLetter, Redrive, Send, SendButton } from "./records/send";
import type { Topic } from "./topic";

/** What a full page holds, by where it starts. */
const PAGE_NAMES: Record<string, string> = { newest: "Newest", oldest: "Oldest" };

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
    filter: withLocalTimes(query.get("filter") ?? ""),
    columns: query.get("columns") ?? "",
    key_format: (query.get("key") ?? "auto") as Request["key_format"],
    value_format: (query.get("value") ?? "auto") as Request["value_format"],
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
  const [dialog, setDialog] = useState<"export" | "send" | "redrive" | KafkaRecord>();
  const close = (): void => setDialog(undefined);
  const open = (what: typeof dialog): void => {
    // The dialog's numbers must not change under it.
    if (scan.isRunning) scan.stop();
    setDialog(what);
  };
  const source = { topic: topic.name, request: { ...request, now_ms: scan.nowMs }, scan, onClose: close };
  const isEmpty = scan.records.length === 0;
  const more = request.direction === "backward" ? "Load older records" : "Load newer records";
  return (
    <>
      <Controls topic={topic} from={from} query={query} scan={scan} refresh={refresh} />
      {dialog === "export" && <Export {...source} />}
      {dialog === "redrive" && <Redrive {...source} />}
      {dialog === "send" && <Send {...source} />}
      {typeof dialog === "object" && <Send {...source} record={dialog} />}
      {scan.error && /^INVALID_(FILTER|COLUMNS)$/.test(scan.error.code) ? (
        <Mistake error={scan.error} request={request} />
      ) : scan.error && scan.coverage.length === 0 ? (
        <Failure error={scan.error} retry={refresh} />
      ) : (
        <div class="card">
          <div class="coverage">
            <Account scan={scan} from={from} />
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
              {!isTail && (
                <>
                  <button type="button" disabled={isEmpty} onClick={() => open("export")}>
                    Export
                  </button>
                  <SendButton label="Send to topic" isEmpty={isEmpty} onClick={() => open("send")} />
                  {scan.records.some(isDeadLetter) && (
                    <SendButton label="Redrive dead letters" onClick={() => open("redrive")} />
                  )}
                </>
              )}
            </div>
          </div>
          <Gaps scan={scan} />
          {scan.records.length > 0 ? (
            <div class="scroll">
              <RecordList
                topic={topic.name}
                scan={scan}
                request={request}
                onSend={open}
                opened={only?.start}
                onOpen={() => isTail && scan.stop()}
              />
            </div>
          ) : (
            <NoRecords scan={scan} isTail={isTail} request={request} />
          )}
          {hasMore && !scan.isRunning && (
            <div class="more">
              <button type="button" onClick={scan.resume}>
                {scan.isStopped || scan.error ? "Continue" : more}
              </button>
            </div>
          )}
        </div>
      )}
    </>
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

function Account({ scan, from }: { scan: Scan; from: string }): JSX.Element {
  const { coverage, records, isRunning, skipped } = scan;
  const scanned = sum(coverage, (of) => length(of.scanned));
  const remaining = sum(coverage, (of) => length(of.remaining));
  const hasFailed = !!scan.error || coverage.some((of) => of.error);
  if (from === "tail") {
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
  const isOpen = remaining === 0 && coverage.some((of) => of.open_transaction);
  const isComplete = coverage.length > 0 && remaining === 0 && !hasFailed && !isOpen;
  const page = isOpen ? "Up to an open transaction" : `${PAGE_NAMES[from] ?? "First"} ${count(records.length)}`;
  const partial = scan.isStopped ? "Stopped" : page;
  const share = scanned / (scanned + remaining);
  if (coverage.length === 0)
    return (
      <div>
        <Badge>{isRunning ? "Scanning" : partial}</Badge>
      </div>
    );
  return (
    <details>
      <summary>
        <Badge tone={isComplete ? "good" : hasFailed ? "bad" : "plain"}>
          {isRunning ? "Scanning" : isComplete ? "Complete" : hasFailed ? "Incomplete" : partial}
        </Badge>{" "}
        {counted(records.length, "record")} from {count(scanned)} of {counted(scanned + remaining, "offset")}.{" "}
        {(isRunning || scan.isStopped) && (
          <Meter share={share}>
            {Math.floor(100 * share)} %, {size(scan.readBytes)} read
          </Meter>
        )}{" "}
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
      {scan.undecoded && (
        <Notice tone="warn">
          {counted(scan.undecoded.count, "record")} could not be decoded, so the search and filters see only the bytes.{" "}
          <Message text={scan.undecoded.reason} />
        </Notice>
      )}
      {!!scan.missingFields?.length && (
        <Notice tone="warn">
          No scanned record has the field <code>{scan.missingFields.join(", ")}</code>. Names are case-sensitive, and
          the key and headers are <code>$key</code> and <code>$headers.NAME</code>.
        </Notice>
      )}
      {deleted > 0 && (
        <Notice tone="warn">{count(deleted)} of the requested offsets were deleted before they could be read.</Notice>
      )}
    </>
  );
}

function NoRecords({ scan, isTail, request }: { scan: Scan; isTail: boolean; request: Request }): JSX.Element {
  const { search, filter } = request;
  if (scan.isRunning)
    return <Empty title={isTail ? "Waiting for records" : search || filter ? "No match yet" : "Loading"} />;
  if (search && !filter && /^[^\s"]+\s+(=|[!<>=]=|[<>])\s+\S/.test(search))
    return (
      <Empty title="No match in the scanned offsets">
        This looks like a filter, but the search finds only text.{" "}
        <button type="button" class="link" onClick={() => setParameters({ q: undefined, filter: search })}>
          Use it as the filter
        </button>
      </Empty>
    );
  if (search || filter || scan.isStopped) return <Empty title="No match in the scanned offsets" />;
  return <Empty title="No records here">Produce one, or choose Live to wait for new records.</Empty>;
}

/** A mistake in the filter or the columns, with its place marked. */
function Mistake({ error, request }: { error: ApiError; request: Request }): JSX.Element {
  const isFilter = error.code === "INVALID_FILTER";
  const characters = [...((isFilter ? request.filter : request.columns) ?? ""), " "];
  const at = Number(/\d+/.exec(error.message)?.[0]) - 1;
  return (
    <Notice tone="bad">
      <strong>{isFilter ? "The filter is not valid." : "The columns are not valid."}</strong>{" "}
      <Message text={error.message} />
      <pre>
        {characters.slice(0, at).join("")}
        <mark>{characters[at]}</mark>
        {characters.slice(at + 1).join("")}
      </pre>
    </Notice>
  );
}
