// Records and bytes per second of each topic, from two samples of the nodes' counters.

import { useMemo, useRef } from "preact/hooks";
import { useQuery } from "../../api";
import type { Response } from "../../openapi";

type Sample = Response<"GET /traffic/topics">;

export interface Rate {
  records: number;
  produced: number;
  fetched: number;
}

export interface Rates {
  /** Undefined until there are two samples. */
  of: (topic: string) => Rate | undefined;
  /** The nodes whose share is missing. */
  missing: number[];
}

const INTERVAL_MS = 3000;
const IDLE: Rate = { records: 0, produced: 0, fetched: 0 };

function between(earlier: Sample, later: Sample): Map<string, Rate> {
  const rates = new Map<string, Rate>();
  for (const { node, at_ms, items } of later.nodes) {
    const before = earlier.nodes.find((other) => other.node === node);
    if (!before || at_ms <= before.at_ms) continue;
    const seconds = (at_ms - before.at_ms) / 1000;
    const counters = new Map(before.items.map((item) => [item.topic, item]));
    // After a restart, or in a topic that was created again, a counter begins at zero.
    const rate = (now: number, old = 0): number => (now < old ? now : now - old) / seconds;
    for (const item of items) {
      const old = counters.get(item.topic);
      const sum = rates.get(item.topic) ?? IDLE;
      rates.set(item.topic, {
        records: sum.records + rate(item.produced_records, old?.produced_records),
        produced: sum.produced + rate(item.produced_bytes, old?.produced_bytes),
        fetched: sum.fetched + rate(item.fetched_bytes, old?.fetched_bytes),
      });
    }
  }
  return rates;
}

/** Of one topic, or of all. */
export function useRates(topic?: string): Rates {
  const { data, error } = useQuery("GET /traffic/topics", INTERVAL_MS, { topic });
  const previous = useRef<Sample | undefined>(undefined);
  return useMemo(() => {
    const earlier = previous.current;
    previous.current = error ? undefined : data;
    const rates = earlier && data && !error ? between(earlier, data) : undefined;
    return {
      of: (name) => rates && (rates.get(name) ?? IDLE),
      missing: data?.unavailable.map(({ node }) => node) ?? [],
    };
  }, [data, error]);
}
