// The samples behind a group's charts.

import { sum } from "../../format";
import type { Item } from "../../openapi";
import { SPAN_MS_MAX } from "../../ui/chart";
import type { Group } from "../group";

/** Consumers commit every five seconds by default, so rates are taken over a longer time. */
const RATE_SPAN_MS = 20_000;

export interface Sample {
  time: number;
  lag: number;
  /** The sums of the offsets; they can be compared only between samples of the same `partitions`. */
  produced: number;
  consumed: number;
  partitions: number;
  rates?: { produced: number; consumed: number; spanMs: number };
}

export function sampled(samples: Sample[], group: Group): Sample[] {
  const known = group.partitions.filter((row) => row.lag !== null);
  const now: Sample = {
    time: Date.now(),
    lag: sum(known, (row) => row.lag),
    produced: sum(known, (row) => row.high_watermark),
    consumed: sum(known, (row) => row.committed_offset),
    partitions: known.length,
  };
  const before = samples.find(
    (sample) => sample.partitions === now.partitions && now.time - sample.time <= RATE_SPAN_MS,
  );
  now.rates = before && ratesBetween(before, now);
  return [...samples.filter(({ time }) => now.time - time <= SPAN_MS_MAX), now];
}

function ratesBetween(before: Sample, now: Sample): Sample["rates"] {
  const spanMs = now.time - before.time;
  if (spanMs <= 0 || before.partitions !== now.partitions) return undefined;
  const rate = (name: "produced" | "consumed"): number => (Math.max(0, now[name] - before[name]) * 1000) / spanMs;
  return { produced: rate("produced"), consumed: rate("consumed"), spanMs };
}

/** Adds the coordinator's samples for the times at which the page took none. */
export function withHistory(live: Sample[], history: Item<"GET /group/history">[], loadedAt: number): Sample[] {
  const past = history.map(
    (item): Sample => ({
      time: loadedAt - item.age_ms,
      lag: item.lag,
      produced: item.high_watermarks,
      consumed: item.committed_offsets,
      partitions: item.partitions,
    }),
  );
  const missed = past
    .map((sample, index) => ({ ...sample, rates: ratesBetween(past[index - 1] ?? sample, sample) }))
    .filter(({ time }) => !live.some((sample) => Math.abs(sample.time - time) < 5000));
  return [...missed, ...live].sort((a, b) => a.time - b.time);
}
