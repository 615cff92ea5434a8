// Sending records to a topic, or dead letters back to theirs: the choice, its confirmation, and the progress. The bytes stay on the nodes.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { asError, call } from "../../api";
import { count, counted, sum } from "../../format";
import type { Body, Response } from "../../openapi";
import { topicHref } from "../../route";
import { Message, Notice } from "../../ui/basics";
import { Field } from "../../ui/dialog";
import { useRefusal } from "../../ui/rights";
import type { Topic } from "../topic";
import {
  describe,
  type Job,
  JobDialog,
  Progress,
  rangesOf,
  type Scope,
  ScopeChoice,
  type Source,
  type Step,
  useJob,
} from "./job";
import { type Retries, rewind } from "./retry";
import { type KafkaRecord, nextWindow, rangeOf } from "./scan";

const ROUTE = "POST /topics/{topic}/copy";
const FAILURES_SHOWN = 100;
const SUGGESTIONS_MAX = 50;

type Page = Response<typeof ROUTE>;
type Failed = Page["failed"][number];

const DEAD_LETTER_HEADER = /^(__dlq\.errors\.topic|__connect\.errors\.topic|kafka_(dlt-)?original-topic)$/;

export const isDeadLetter = (record: KafkaRecord): boolean =>
  record.headers.some(({ key }) => DEAD_LETTER_HEADER.test(key.text ?? ""));

interface Totals {
  sent: number;
  skipped: number;
  /** The dead letters that do not return, by the reason. */
  letters: Record<string, number>;
  origins: Page["origins"];
  deleted: number;
  rejectedCount: number;
  /** The first records that the target refuses. */
  rejected: Failed[];
  /** The last step's other failures, which Continue repeats. */
  unsent: Failed[];
}

export function SendButton({
  label,
  isEmpty,
  onClick,
}: {
  label: string;
  isEmpty?: boolean;
  onClick: () => void;
}): JSX.Element {
  const reason = useRefusal(label);
  return (
    <button type="button" disabled={!!reason || isEmpty} title={reason} onClick={onClick}>
      {label}
    </button>
  );
}

interface Copy {
  job: ReturnType<typeof useJob>;
  totals: Totals;
  /** Makes the job's step for a destination. */
  stepWith: (options: Omit<Body<typeof ROUTE>, "scan">) => Step;
}

/** A job that copies page by page. */
function useCopy({ topic, request, scan: { topicId } }: Source, record?: KafkaRecord): Copy {
  const [totals, setTotals] = useState<Totals>({
    sent: 0,
    skipped: 0,
    letters: {},
    origins: [],
    deleted: 0,
    rejectedCount: 0,
    rejected: [],
    unsent: [],
  });
  const window = useRef<number | undefined>(undefined);
  const retries = useRef<Retries>([]);
  const job = useJob();
  const stepWith =
    (options: Omit<Body<typeof ROUTE>, "scan">): Step =>
    async (ranges) => {
      const scan = record ? { ranges } : { ...request, time_ms: undefined, ranges, window: window.current };
      const page = await call(ROUTE, {
        topic,
        body: { scan: { ...scan, topic_id: topicId }, ...options, uncommitted: !!record, retry: retries.current },
      });
      window.current = nextWindow(page);
      setTotals((last) => add(last, page));
      if (page.failed.length > 0 && !options.dry_run) job.stop();
      const [coverage, retry] = rewind(page, retries.current);
      retries.current = retry;
      return coverage;
    };
  return { job, totals, stepWith };
}

function add(last: Totals, page: Page): Totals {
  const rejected = page.failed.filter((one) => one.rejected);
  const letters = { ...last.letters };
  for (const { reason, count } of page.skipped_letters) letters[reason] = (letters[reason] ?? 0) + count;
  return {
    sent: last.sent + page.sent,
    skipped: last.skipped + page.skipped,
    letters,
    origins: [...new Map([...last.origins, ...page.origins].map((origin) => [origin.topic, origin])).values()],
    deleted: last.deleted + sum(page.partitions, (of) => of.deleted),
    rejectedCount: last.rejectedCount + rejected.length,
    rejected: [...last.rejected, ...rejected].slice(0, FAILURES_SHOWN),
    unsent: page.failed.filter((one) => !one.rejected),
  };
}

/** Sends the dead letters among the list's matches back, after a dry run has shown what that does. */
export function Redrive(source: Source): JSX.Element {
  const { topic, scan, onClose } = source;
  const [scope, setScope] = useState<Scope>("listed");
  const preview = useCopy(source);
  const { job, totals, stepWith } = useCopy(source);
  const common = { title: "Redrive dead letters", onClose };
  const ranges = rangesOf(scan, scope);
  const step = stepWith({ redrive: true, redrive_to: preview.totals.origins.map(({ topic }) => topic) });
  if (job.state !== "idle") {
    const verb = job.state === "stopped" ? "Continue" : undefined;
    return (
      <JobDialog {...common} job={job} verb={verb} onSubmit={() => job.run(step)}>
        <Outcome topic={topic} job={job} totals={totals} onLeave={onClose} />
      </JobDialog>
    );
  }
  if (preview.job.state !== "done") {
    const isNew = preview.job.state === "idle";
    const review = () =>
      preview.job.run(preview.stepWith({ redrive: true, dry_run: true }), isNew ? ranges : undefined);
    return (
      <JobDialog {...common} job={preview.job} verb="Review" onSubmit={review}>
        {isNew ? <ScopeChoice source={source} scope={scope} onChange={setScope} /> : <Progress job={preview.job} />}
        {preview.job.error && (
          <Notice tone="bad">
            <Message text={preview.job.error.message} />
          </Notice>
        )}
      </JobDialog>
    );
  }
  const { sent, origins, letters, rejected, rejectedCount } = preview.totals;
  return (
    <JobDialog {...common} job={job} verb={sent > 0 ? "Redrive" : undefined} onSubmit={() => job.run(step, ranges)}>
      <div class="summary">
        {sent > 0
          ? `Send ${counted(sent, "dead letter")} back to ${topicsOf(origins)}?`
          : "No dead letter can be sent back."}
      </div>
      <p>
        The records lose the headers about their failure and get the current time. The letters stay in {topic}, so a
        second redrive would send them again.{skippedLetters(letters, "Skips")}
      </p>
      {origins.map(({ topic, other_groups, has_unchecked_groups }) => (
        <Notice key={topic} tone={other_groups.length > 0 ? "warn" : "plain"}>
          {other_groups.length > 0
            ? `Other groups will read the records in ${topic} again: ${other_groups.join(", ")}.`
            : `No other group has offsets in ${topic}.`}
          {has_unchecked_groups && " Some groups could not be checked."}
        </Notice>
      ))}
      {rejected[0] && (
        <Notice tone="bad">
          {counted(rejectedCount, "letter")} cannot be sent back. <Message text={rejected[0].error} />
        </Notice>
      )}
    </JobDialog>
  );
}

const topicsOf = (origins: Page["origins"]): string => origins.map((origin) => origin.topic).join(", ");

const skippedLetters = (letters: Totals["letters"], verb: string): string =>
  Object.entries(letters)
    .map(([reason, number]) => ` ${verb} ${counted(number, "record")} ${reason}.`)
    .join("");

/** Sends `record`, or without one the matches of the list. */
export function Send({ record, ...source }: Source & { record?: KafkaRecord }): JSX.Element {
  const { topic, request, scan, onClose } = source;
  const [scope, setScope] = useState<Scope>("listed");
  const [name, setName] = useState("");
  const [target, setTarget] = useState<Topic>();
  const [refusal, setRefusal] = useState<string>();
  const [keeps, setKeeps] = useState({ keep_partitions: false, keep_timestamps: false });
  const { job, totals, stepWith } = useCopy(source, record);
  const ranges = record ? rangeOf(record) : rangesOf(scan, scope);
  const title = record ? "Send this record to a topic" : "Send records to a topic";
  const common = { title, job, onClose };

  if (!target) {
    const check = async (): Promise<void> => {
      try {
        const found = await call("GET /topics/{topic}", { topic: name.trim() });
        if (!found.operations.includes("WRITE"))
          throw new Error(`this needs the WRITE permission on topic ${found.name}`);
        if (found.internal) throw new Error("an internal topic takes no records from clients");
        setKeeps({ ...keeps, keep_partitions: found.name === topic });
        setTarget(found);
      } catch (thrown) {
        setRefusal(asError(thrown).message);
      }
    };
    return (
      <JobDialog {...common} verb="Review" onSubmit={check}>
        <TargetField name={name} onChange={setName} />
        {!record && <ScopeChoice source={source} scope={scope} onChange={setScope} />}
        {refusal && (
          <Notice tone="bad">
            <Message text={refusal} />
          </Notice>
        )}
      </JobDialog>
    );
  }

  const step = stepWith({ target: target.name, ...keeps });

  if (job.state !== "idle") {
    return (
      <JobDialog {...common} verb={job.state === "stopped" ? "Continue" : undefined} onSubmit={() => job.run(step)}>
        <Outcome topic={topic} target={target.name} job={job} totals={totals} onLeave={onClose} />
      </JobDialog>
    );
  }

  const keep = (id: keyof typeof keeps, label: string, disabled = false): JSX.Element => (
    <label class="check">
      <input
        type="checkbox"
        checked={keeps[id]}
        disabled={disabled}
        onChange={() => setKeeps({ ...keeps, [id]: !keeps[id] })}
      />
      {label}
    </label>
  );
  const what = record ? `offset ${count(record.offset)} of partition ${record.partition}` : describe(source, scope);
  const conditions = record ? [] : [request.filter, request.search].filter(Boolean);
  return (
    <JobDialog {...common} verb="Send" onSubmit={() => job.run(step, ranges)}>
      <div class="summary">
        Send {what} from <strong>{topic}</strong> to <strong>{target.name}</strong>?
        {conditions.length > 0 && <pre>{conditions.join("\n")}</pre>}
      </div>
      <p>
        Keys, values and headers keep their bytes, and the originals stay. Consumers of the target receive the records,
        which cannot be undone.{!record && " Records of aborted and open transactions are skipped."}
      </p>
      {record?.transaction && record.transaction !== "committed" && (
        <Notice tone="warn">This record is not committed, but its copy will be.</Notice>
      )}
      <fieldset>
        {keep(
          "keep_partitions",
          "Keep the partition numbers; otherwise the key chooses",
          ranges.some((range) => range.partition >= target.partitions.length),
        )}
        {keep("keep_timestamps", "Keep the timestamps")}
      </fieldset>
    </JobDialog>
  );
}

function TargetField({ name, onChange }: { name: string; onChange: (name: string) => void }): JSX.Element {
  const [names, setNames] = useState<string[]>([]);
  useEffect(() => {
    // The names are only suggestions.
    call("GET /topics").then(
      ({ items }) => setNames(items.filter((of) => !of.internal).map((of) => of.name)),
      () => undefined,
    );
  }, []);
  return (
    <Field label="Target topic">
      <input
        name="target"
        list="targets"
        required
        pattern=".*\S.*"
        value={name}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
      <datalist id="targets">
        {names
          .filter((other) => other.includes(name))
          .slice(0, SUGGESTIONS_MAX)
          .map((other) => (
            <option key={other} value={other} />
          ))}
      </datalist>
    </Field>
  );
}

function Outcome({
  topic,
  target,
  job,
  totals,
  onLeave,
}: {
  topic: string;
  /** Absent for dead letters. */
  target?: string;
  job: Job;
  totals: Totals;
  onLeave: () => void;
}): JSX.Element {
  const { sent, skipped, letters, origins, deleted, rejected, rejectedCount, unsent } = totals;
  const isGood = job.state === "done" && rejectedCount === 0 && deleted === 0;
  const isUnknown = job.error && (job.error.code === "UNREACHABLE" || job.error.status >= 500);
  return (
    <>
      <Progress job={job} />
      <Notice tone={isGood ? "good" : "plain"}>
        {job.state === "stopped" && "Stopped. "}Sent {counted(sent, "record")} to{" "}
        {job.state === "done" && target ? (
          <a href={topicHref(target)} onClick={onLeave}>
            {target}
          </a>
        ) : (
          (target ?? topicsOf(origins))
        )}
        .{skipped > 0 && ` Skipped ${counted(skipped, "uncommitted record")}.`}
        {skippedLetters(letters, "Skipped")}
      </Notice>
      {deleted > 0 && (
        <Notice tone="warn">{count(deleted)} of the offsets were deleted before they could be read.</Notice>
      )}
      {unsent[0] && job.state === "stopped" && (
        <Notice tone="bad">
          {counted(unsent.length, "record")} failed. <Message text={unsent[0].error} /> Continue sends them again
          {unsent.some((one) => one.maybe_written) && "; they may have been written, and would then arrive twice"}.
        </Notice>
      )}
      {rejectedCount > 0 && (
        <Notice tone="bad">
          The target refused {counted(rejectedCount, "record")}
          {rejectedCount > rejected.length && `; the first ${rejected.length} are listed`}.
          <ul>
            {rejected.map(({ partition, offset, error, maybe_written }) => (
              <li key={`${partition}:${offset}`}>
                <a
                  href={topicHref(topic, "records", { from: "offset", partition, offset })}
                  target="_blank"
                  rel="noopener"
                >
                  Partition {partition}, offset {count(offset)}
                </a>
                : <Message text={error} />
                {maybe_written && " It may have been written."}
              </li>
            ))}
          </ul>
        </Notice>
      )}
      {job.error && (
        <Notice tone="bad">
          <Message text={job.error.message} />
          {isUnknown && " Continue repeats the last step, whose records may then arrive twice."}
        </Notice>
      )}
    </>
  );
}
