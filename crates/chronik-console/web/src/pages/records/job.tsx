// What exporting and sending share: the choice of records, and work that goes through them page by page.

import type { JSX } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError } from "../../api";
import { count, counted, sum } from "../../format";
import { type Children, Meter } from "../../ui/basics";
import { type Coverage, length, type Ranges, type Request, ranges, type Scan, union } from "./scan";

export interface Source {
  topic: string;
  request: Request;
  scan: Scan;
  onClose: () => void;
}

export type Scope = "listed" | "all";

const offsets = (of: Ranges): number => sum(of, ({ start = 0, end = 0 }) => end - start);

/** The ends are those of the list's first request, so later records are never part of a job. */
export function rangesOf({ coverage }: Scan, scope: Scope): Ranges {
  const whole = (of: Coverage): Coverage => ({ ...of, scanned: union(of.scanned, of.remaining) });
  return ranges(scope === "all" ? coverage.map(whole) : coverage, "scanned");
}

export function describe({ request, scan }: Source, scope: Scope): string {
  if (scope === "listed") return `the ${counted(scan.records.length, "listed record")}`;
  const what = request.search || request.filter ? "matches" : "records";
  return `all ${what} in ${counted(offsets(rangesOf(scan, scope)), "offset")}`;
}

export function ScopeChoice({
  source,
  scope,
  onChange,
}: {
  source: Source;
  scope: Scope;
  onChange: (scope: Scope) => void;
}): JSX.Element {
  const { coverage } = source.scan;
  const scopes: Scope[] = coverage.some((of) => length(of.remaining) > 0) ? ["listed", "all"] : ["listed"];
  const unknown = coverage.filter((of) => !of.scanned).map((of) => of.partition);
  return (
    <fieldset>
      <legend>Records</legend>
      {scopes.map((id) => (
        <label key={id} class="check">
          <input type="radio" name="scope" value={id} checked={id === scope} onChange={() => onChange(id)} />
          <span class="sentence">{describe(source, id)}</span>
        </label>
      ))}
      {unknown.length > 0 && <small>Left out, because they cannot be read: partitions {unknown.join(", ")}.</small>}
    </fieldset>
  );
}

/** Handles the first records of some ranges, and returns what it has covered. */
export type Step = (ranges: Ranges) => Promise<Coverage[]>;

export interface Job {
  state: "idle" | "running" | "stopping" | "stopped" | "done";
  total: number;
  rest: Ranges;
  error?: ApiError;
}

interface Controls {
  /** Starts with these ranges, or continues without any. */
  run: (step: Step, ranges?: Ranges) => Promise<boolean>;
  /** Lets the current step finish, so that its result is known. */
  stop: () => void;
}

export function useJob(): Job & Controls {
  const [job, setJob] = useState<Job>({ state: "idle", total: 0, rest: [] });
  const isWanted = useRef(false);
  const stop = (): void => {
    isWanted.current = false;
    setJob((last) => (last.state === "running" ? { ...last, state: "stopping" } : last));
  };
  useEffect(() => stop, []);
  const run: Controls["run"] = async (step, start) => {
    let { rest, total } = start ? { rest: start, total: offsets(start) } : job;
    let error: ApiError | undefined;
    isWanted.current = true;
    try {
      while (rest.length > 0 && isWanted.current) {
        setJob({ state: "running", total, rest });
        const covered = await step(rest);
        const unknown = new Set(covered.filter((of) => !of.remaining).map((of) => of.partition));
        rest = [...ranges(covered, "remaining"), ...rest.filter((range) => unknown.has(range.partition))];
        const failed = covered.find((of) => of.error);
        if (failed) throw new Error(`partition ${failed.partition} cannot be read: ${failed.error}`);
      }
    } catch (thrown) {
      error = asError(thrown);
    }
    const isDone = rest.length === 0 && !error;
    setJob({ state: isDone ? "done" : "stopped", total, rest, error });
    return isDone && isWanted.current;
  };
  return { ...job, run, stop };
}

export function Progress({ job }: { job: Job }): JSX.Element {
  const done = job.total - offsets(job.rest);
  return (
    <Meter share={done / job.total}>
      {count(done)} of {counted(job.total, "offset")}
    </Meter>
  );
}

interface DialogProps extends Children {
  title: string;
  job: Job & Controls;
  /** The label of the submit button; there is none without it. */
  verb?: string;
  onSubmit: () => void;
  onClose: () => void;
}

export function JobDialog({ title, job, verb, onSubmit, onClose, children }: DialogProps): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const isBusy = job.state === "running" || job.state === "stopping";
  return (
    <dialog
      ref={dialog}
      class="job"
      aria-label={title}
      onClose={onClose}
      onCancel={(event) => {
        if (isBusy) event.preventDefault();
        job.stop();
      }}
    >
      <form
        autocomplete="off"
        onSubmit={(event) => {
          event.preventDefault();
          if (verb && !isBusy) onSubmit();
        }}
      >
        <h2>{title}</h2>
        {children}
        <div class="actions">
          {isBusy ? (
            <button key="stop" type="button" disabled={job.state === "stopping"} onClick={job.stop}>
              {job.state === "stopping" ? "Stopping" : "Stop"}
            </button>
          ) : (
            <button key="close" type="button" onClick={onClose}>
              {job.state === "idle" ? "Cancel" : "Close"}
            </button>
          )}
          {verb && !isBusy && (
            <button key={verb} type="submit" class="primary">
              {verb}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}
