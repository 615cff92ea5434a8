// Downloading records. The node writes the lines, so they are those of `chronik consume`.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call } from "../../api";
import { counted } from "../../format";
import { Message, Notice } from "../../ui/basics";
import { DONE } from "../../ui/dialog";
import { JobDialog, Progress, rangesOf, type Scope, ScopeChoice, type Source, type Step, useJob } from "./job";
import { type KafkaRecord, nextWindow, rangeOf } from "./scan";

const ROUTE = "POST /topics/{topic}/export";
const BYTES_MAX = 256 << 20;
const FORMATS = {
  json: { label: "JSON lines, which chronik produce --json reads", suffix: "jsonl", type: "application/x-ndjson" },
  csv: { label: "CSV for a spreadsheet, with the chosen columns", suffix: "csv", type: "text/csv" },
};
type Format = keyof typeof FORMATS;

/** One record as a line of JSON. */
export async function lineOf(topic: string, record: KafkaRecord): Promise<string> {
  const page = await call(ROUTE, {
    topic,
    body: { scan: { ranges: rangeOf(record) }, format: "json", uncommitted: true },
  });
  if (page.count === 0) throw new Error(page.partitions[0]?.error ?? "the record has been deleted");
  return page.text;
}

function save(name: string, file: Blob): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(file);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** It fails rather than leave out a record that cannot be read. */
export function Export(source: Source): JSX.Element {
  const { topic, request, scan, onClose } = source;
  const [scope, setScope] = useState<Scope>("listed");
  const [format, setFormat] = useState<Format>("json");
  const [uncommitted, setUncommitted] = useState(false);
  const job = useJob();
  const download = async (): Promise<void> => {
    const parts: Blob[] = [];
    let [records, skipped, bytes] = [0, 0, 0];
    let window: number | undefined;
    const step: Step = async (ranges) => {
      const page = await call(ROUTE, {
        topic,
        body: { scan: { ...request, time_ms: undefined, ranges, window, topic_id: scan.topicId }, format, uncommitted },
      });
      if (page.partitions.some((of) => of.deleted > 0))
        throw new Error("some of the records have been deleted; refresh the list");
      // Without the byte order mark, Excel does not read the file as UTF-8.
      const part = new Blob([parts.length === 0 && page.header ? `\ufeff${page.header}` : "", page.text]);
      window = nextWindow(page);
      parts.push(part);
      records += page.count;
      skipped += page.skipped;
      bytes += part.size;
      if (bytes > BYTES_MAX) throw new Error("the file would be larger than 256 MiB; use `chronik consume`");
      return page.partitions;
    };
    if (!(await job.run(step, rangesOf(scan, scope)))) return;
    save(`${topic}.${FORMATS[format].suffix}`, new Blob(parts, { type: FORMATS[format].type }));
    const rest = skipped > 0 ? `, and skipped ${counted(skipped, "uncommitted record")}` : "";
    dispatchEvent(new CustomEvent(DONE, { detail: `Exported ${counted(records, "record")}${rest}` }));
    onClose();
  };
  const isBusy = job.state === "running" || job.state === "stopping";
  return (
    <JobDialog title="Export records" job={job} verb="Download" onSubmit={download} onClose={onClose}>
      {isBusy ? (
        <Progress job={job} />
      ) : (
        <>
          <ScopeChoice source={source} scope={scope} onChange={setScope} />
          <fieldset>
            <legend>Format</legend>
            {(["json", "csv"] as const).map((id) => (
              <label key={id} class="check">
                <input type="radio" name="format" value={id} checked={id === format} onChange={() => setFormat(id)} />
                {FORMATS[id].label}
              </label>
            ))}
          </fieldset>
          {!request.read_committed && (
            <label class="check">
              <input type="checkbox" checked={uncommitted} onChange={() => setUncommitted(!uncommitted)} />
              Include records of aborted and open transactions
            </label>
          )}
        </>
      )}
      {job.error && (
        <Notice tone="bad">
          The export failed. <Message text={job.error.message} />
        </Notice>
      )}
    </JobDialog>
  );
}
