// Runs the scans behind the record browser, and keeps account of the offsets that they have covered.

import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError, call, pause } from "../../api";
import type { Body, Response } from "../../openapi";

const ROUTE = "POST /topics/{topic}/scan";
export type Request = Body<typeof ROUTE>;
type Page = Response<typeof ROUTE>;
export type Coverage = Page["partitions"][number];
export type KafkaRecord = Page["records"][number];
type Offsets = Coverage["scanned"];

const PAGE = 50;
export const TAIL_RECORDS_MAX = 200;
const TAIL_INTERVAL_MS = 1000;
const EXPORT_CHARACTERS_MAX = 256 << 20;

export const length = (offsets: Offsets): number => (offsets ? offsets.end - offsets.start : 0);

function union(one: Offsets, other: Offsets): Offsets {
  if (!one || !other) return one ?? other;
  return { start: Math.min(one.start, other.start), end: Math.max(one.end, other.end) };
}

function extend(coverage: Coverage[], page: Page): Coverage[] {
  const known = new Map(coverage.map((partition) => [partition.partition, partition]));
  for (const now of page.partitions) {
    const before = known.get(now.partition);
    known.set(now.partition, {
      ...now,
      scanned: union(before?.scanned ?? null, now.scanned),
      remaining: now.remaining ?? before?.remaining ?? null,
      deleted: (before?.deleted ?? 0) + now.deleted,
    });
  }
  return [...known.values()];
}

function ranges(coverage: Coverage[], part: "scanned" | "remaining"): NonNullable<Request["ranges"]> {
  return coverage.flatMap((of) => (length(of[part]) > 0 ? [{ partition: of.partition, ...of[part] }] : []));
}

export interface Scan {
  records: KafkaRecord[];
  coverage: Coverage[];
  /** Of a tail: the offsets that it passed over to keep up. */
  skipped: number;
  isRunning: boolean;
  error?: ApiError;
}

const START: Scan = { records: [], coverage: [], skipped: 0, isRunning: true };

/** Continues a scan until it has another page of records, or cannot go on. */
async function browse(
  topic: string,
  request: Request,
  scan: Scan,
  signal: AbortSignal,
  show: (scan: Scan) => void,
): Promise<void> {
  let { records, coverage } = scan;
  const wanted = records.length + PAGE;
  for (;;) {
    const rest = coverage.length > 0 && { ranges: ranges(coverage, "remaining"), time_ms: undefined };
    const page = await call(ROUTE, { topic, signal, body: { ...request, ...rest, limit: wanted - records.length } });
    records = [...records, ...page.records];
    coverage = extend(coverage, page);
    const canContinue = page.partitions.some((partition) => !partition.error && length(partition.remaining) > 0);
    const isRunning = canContinue && records.length < wanted;
    show({ records, coverage, skipped: 0, isRunning });
    if (!isRunning) return;
  }
}

/** Polls for new records. Each poll takes only the newest, so a fast topic costs no more than a slow one. */
async function tail(
  topic: string,
  request: Request,
  scan: Scan,
  signal: AbortSignal,
  show: (scan: Scan) => void,
): Promise<void> {
  let { records, coverage, skipped } = scan;
  let partitionCount = coverage.length;
  while (!signal.aborted) {
    const cursors = new Map(coverage.map((of) => [of.partition, of.scanned?.end]));
    const partitions =
      request.ranges?.map((range) => range.partition) ?? Array.from({ length: partitionCount }, (_, id) => id);
    const next = partitions.map((partition) => ({ partition, start: cursors.get(partition) }));
    try {
      const page = await call(ROUTE, {
        topic,
        signal,
        body: { ...request, ranges: next.length > 0 ? next : undefined, quick: true },
      });
      for (const now of page.partitions) {
        if (cursors.get(now.partition) !== undefined) skipped += length(now.remaining) + now.deleted;
      }
      partitionCount = page.partition_count;
      records = [...page.records, ...records].slice(0, TAIL_RECORDS_MAX);
      coverage = extend(coverage, page);
      show({ records, coverage, skipped, isRunning: true });
    } catch (thrown) {
      const error = asError(thrown);
      if (signal.aborted || (error.status >= 400 && error.status < 500)) throw error;
      show({ records, coverage, skipped, isRunning: true, error });
    }
    await pause(TAIL_INTERVAL_MS);
  }
}

export function useScan(
  topic: string,
  request: Request,
  isTail: boolean,
  generation: number,
): Scan & { stop: () => void; resume: () => void } {
  const [scan, setScan] = useState(START);
  const running = useRef(new AbortController());
  const run = (from: Scan): void => {
    running.current.abort();
    running.current = new AbortController();
    const { signal } = running.current;
    setScan({ ...from, isRunning: true, error: undefined });
    (isTail ? tail : browse)(topic, request, from, signal, setScan).catch((thrown) => {
      if (!signal.aborted) setScan((last) => ({ ...last, isRunning: false, error: asError(thrown) }));
    });
  };
  useEffect(() => {
    run(START);
    return () => running.current.abort();
  }, [topic, JSON.stringify(request), isTail, generation]);
  const stop = (): void => {
    running.current.abort();
    setScan((last) => ({ ...last, isRunning: false }));
  };
  return { ...scan, stop, resume: () => run(scan) };
}

/** One record with all its bytes; undefined if it no longer exists. */
export async function readWhole(topic: string, { partition, offset }: KafkaRecord): Promise<KafkaRecord | undefined> {
  const body: Request = {
    direction: "forward",
    full: true,
    limit: 1,
    ranges: [{ partition, start: offset, end: offset + 1 }],
  };
  const page = await call(ROUTE, { topic, body });
  const error = page.partitions[0]?.error;
  if (error) throw new Error(error);
  return page.records[0];
}

/** Every match within the scanned offsets, whole, as lines of JSON. It fails rather than leave one out. */
export async function exportLines(topic: string, request: Request, coverage: Coverage[]): Promise<string[]> {
  const lines: string[] = [];
  let [rest, characters] = [ranges(coverage, "scanned"), 0];
  while (rest.length > 0) {
    const body: Request = {
      ...request,
      direction: "forward",
      time_ms: undefined,
      ranges: rest,
      full: true,
      limit: 1000,
    };
    const page = await call(ROUTE, { topic, body });
    const failed = page.partitions.find((partition) => partition.error || partition.deleted > 0);
    if (failed)
      throw new Error(`partition ${failed.partition}: ${failed.error ?? "some of the records have been deleted"}`);
    for (const { truncated: _, ...record } of page.records) {
      const line = `${JSON.stringify({ topic, ...record })}\n`;
      characters += line.length;
      lines.push(line);
    }
    if (characters > EXPORT_CHARACTERS_MAX) throw new Error("the export is larger than 256 MiB; use `chronik consume`");
    rest = ranges(page.partitions, "remaining");
  }
  return lines;
}
