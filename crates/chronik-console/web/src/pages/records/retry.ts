// Takes a copy back to the records that failed for a passing cause, without repeating those that were sent.

import type { Body, Response } from "../../openapi";
import type { Coverage } from "./scan";

type Route = "POST /topics/{topic}/copy";
export type Retries = NonNullable<Body<Route>["retry"]>;

/** The coverage of a page with such records as remaining, and the `retry` of the next request. */
export function rewind(page: Response<Route>, before: Retries): [Coverage[], Retries] {
  const retries = new Map(before.map((retry) => [retry.partition, retry]));
  const coverage = page.partitions.map((of) => {
    const { partition, remaining } = of;
    if (!remaining) return of;
    const failed = page.failed.filter((one) => one.partition === partition && !one.rejected);
    const earlier = retries.get(partition);
    const unread = earlier?.offsets.filter((offset) => offset >= remaining.start) ?? [];
    const offsets = [...failed.map((one) => one.offset), ...unread];
    const end = Math.max(earlier?.end ?? 0, remaining.start);
    const start = offsets.reduce((least, offset) => Math.min(least, offset), end);
    if (offsets.length > 0) retries.set(partition, { partition, end, offsets });
    else retries.delete(partition);
    return { ...of, remaining: { ...remaining, start } };
  });
  return [coverage, [...retries.values()]];
}
