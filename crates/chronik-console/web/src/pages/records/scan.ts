// Runs the scans behind the record browser, and keeps account of the offsets that they have covered.

import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError, call, pause } from "../../api";
import type { Body, Response } from "../../openapi";

const ROUTE = "POST /topics/{topic}/scan";
export type Request = Body<typeof ROUTE>;
type Page = Response<typeof ROUTE>;
export type Coverage = Page["partitions"][number];
export type KafkaRecord = Page["records"][number];
export type Ranges = NonNullable<Request["ranges"]>;
type Offsets = Coverage["scanned"];

const PAGE = 50;
export const TAIL_RECORDS_MAX = 200;
const TAIL_INTERVAL_MS = 1000;

export const length = (offsets: Offsets): number => (offsets ? offsets.end - offsets.start : 0);

export function union(one: Offsets, other: Offsets): Offsets {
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
      open_transaction: (before?.open_transaction ?? false) || now.open_transaction,
    });
  }
  return [...known.values()];
}

export function ranges(coverage: Coverage[], part: "scanned" | "remaining"): Ranges {
  return coverage.flatMap((of) => (length(of[part]) > 0 ? [{ partition: of.partition, ...of[part] }] : []));
}

export interface Scan {
  records: KafkaRecord[];
  coverage: Coverage[];
  /** Of a tail: the offsets that it passed over to keep up. */
  skipped: number;
  /** The names of each record's `fields`. */
  columns: string[];
  /** The filter's fields that no record has had; undefined until one is read. */
  missingFields?: string[];
  /** The records whose schema could not be applied, so that a search or filter saw only their bytes. */
  undecoded?: { count: number; reason: string };
  readBytes: number;
  /** What the filter's relative times count from. */
  nowMs?: number;
  /** The topic that the scan began with. */
  topicId?: string;
  isRunning: boolean;
  /** Whether the user has stopped it. */
  isStopped?: boolean;
  error?: ApiError;
}

const START: Scan = { records: [], coverage: [], skipped: 0, columns: [], readBytes: 0, isRunning: true };

/** A scan after one more response, apart from its records. */
function advance(scan: Scan, page: Page): Scan {
  const missing = page.missing_fields.filter((name) => scan.missingFields?.includes(name) ?? true);
  return {
    ...scan,
    coverage: extend(scan.coverage, page),
    columns: page.columns,
    missingFields: page.read_records > 0 ? missing : scan.missingFields,
    undecoded: page.undecoded
      ? { count: page.undecoded.count + (scan.undecoded?.count ?? 0), reason: page.undecoded.reason }
      : scan.undecoded,
    nowMs: page.now_ms,
    topicId: page.topic_id,
    readBytes: scan.readBytes + page.read_bytes,
  };
}

/** A window that was too large to be read whole is not tried again. */
export function nextWindow({ partitions, window }: Pick<Page, "partitions" | "window">): number | undefined {
  return partitions.every((of) => !of.error) && partitions.some((of) => length(of.scanned) > 0) ? window : undefined;
}

/** Continues a scan until it has another page of records, or cannot go on. */
async function browse(
  topic: string,
  request: Request,
  scan: Scan,
  signal: AbortSignal,
  show: (scan: Scan) => void,
): Promise<void> {
  const wanted = (Math.floor(scan.records.length / PAGE) + 1) * PAGE;
  let window: number | undefined;
  for (;;) {
    const { records, coverage } = scan;
    const rest = coverage.length > 0 && {
      ranges: ranges(coverage, "remaining"),
      time_ms: undefined,
      now_ms: scan.nowMs,
      topic_id: scan.topicId,
    };
    const page = await call(ROUTE, {
      topic,
      signal,
      body: { ...request, ...rest, window, limit: wanted - records.length },
    });
    window = nextWindow(page);
    const canContinue = page.partitions.some((partition) => !partition.error && length(partition.remaining) > 0);
    const isRunning = canContinue && records.length + page.records.length < wanted;
    scan = { ...advance(scan, page), records: [...records, ...page.records], isRunning };
    show(scan);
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
  let partitionCount = scan.coverage.length;
  while (!signal.aborted) {
    const cursors = new Map(scan.coverage.map((of) => [of.partition, of.scanned?.end]));
    const partitions =
      request.ranges?.map((range) => range.partition) ?? Array.from({ length: partitionCount }, (_, id) => id);
    const next = partitions.map((partition) => ({ partition, start: cursors.get(partition) }));
    try {
      const page = await call(ROUTE, {
        topic,
        signal,
        body: { ...request, ranges: next.length > 0 ? next : undefined, quick: true, topic_id: scan.topicId },
      });
      let { skipped } = scan;
      for (const now of page.partitions) {
        if (cursors.get(now.partition) !== undefined) skipped += length(now.remaining) + now.deleted;
      }
      partitionCount = page.partition_count;
      scan = {
        ...advance(scan, page),
        records: [...page.records, ...scan.records].slice(0, TAIL_RECORDS_MAX),
        skipped,
      };
      show(scan);
    } catch (thrown) {
      const error = asError(thrown);
      if (signal.aborted || (error.status >= 400 && error.status < 500)) throw error;
      show({ ...scan, error });
    }
    await pause(TAIL_INTERVAL_MS);
  }
}

/** Gives the filter's times without a zone the browser's zone, in which the list shows its times. */
export function withLocalTimes(filter: string): string {
  const zoneless = /(\$timestamp\s*[=!<>]+\s*")(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d[\d:.]*))?"/g;
  return filter.replace(zoneless, (whole, before: string, date: string, time: string | undefined) => {
    const local = new Date(`${date}T${time ?? "00:00"}`);
    return Number.isNaN(local.getTime()) ? whole : `${before}${local.toISOString()}"`;
  });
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
    const resumed = { ...from, isRunning: true, isStopped: false, error: undefined };
    setScan(resumed);
    (isTail ? tail : browse)(topic, request, resumed, signal, setScan).catch((thrown) => {
      if (!signal.aborted) setScan((last) => ({ ...last, isRunning: false, error: asError(thrown) }));
    });
  };
  useEffect(() => {
    run(START);
    return () => running.current.abort();
  }, [topic, JSON.stringify(request), isTail, generation]);
  const stop = (): void => {
    running.current.abort();
    setScan((last) => ({ ...last, isRunning: false, isStopped: true }));
  };
  return { ...scan, stop, resume: () => run(scan) };
}

export const rangeOf = ({ partition, offset }: KafkaRecord): Ranges => [{ partition, start: offset, end: offset + 1 }];

/** One record with all its bytes; undefined if it no longer exists. */
export async function readWhole(
  topic: string,
  { key_format, value_format }: Request,
  record: KafkaRecord,
): Promise<KafkaRecord | undefined> {
  const body: Request = {
    direction: "forward",
    full: true,
    limit: 1,
    ranges: rangeOf(record),
    key_format,
    value_format,
  };
  const page = await call(ROUTE, { topic, body });
  const error = page.partitions[0]?.error;
  if (error) throw new Error(error);
  return page.records[0];
}
