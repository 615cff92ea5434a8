// The cluster's throughput and latency: the nodes' history of the last hour, and then live samples.

import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { useQuery } from "../api";
import { compact, duration, perSecond, size, sum } from "../format";
import type { Response } from "../openapi";
import { Chart, SPAN_MS_MAX } from "../ui/chart";

type Counters = Response<"GET /traffic">["nodes"][number];
type History = Response<"GET /traffic/history">;
type Amounts = History["items"][number];

interface Sample {
  time: number;
  /** Per second. */
  produced: number;
  fetched: number;
  records: number;
  /** Cumulative counts by bucket. */
  latency: number[];
}

const LIVE_INTERVAL_MS = 2000;
const HISTORY_INTERVAL_MS = 20_000;
/** Counters that are further apart make no live sample. */
const PAIR_MS_MAX = 30_000;

// These outlive the page. Each has at most an hour of samples.
let previous: Counters[] = [];
let past: Sample[] = [];
let live: Sample[] = [];

function sample(time: number, amounts: Amounts, ms: number): Sample {
  return {
    time,
    produced: (amounts.produced_bytes * 1000) / ms,
    fetched: (amounts.fetched_bytes * 1000) / ms,
    records: (amounts.produced_records * 1000) / ms,
    latency: amounts.produce_latency,
  };
}

/** Samples that the page already has are kept, because a node that stops takes its history with it. */
function addHistory({ items, interval_ms: step }: History): void {
  const now = Date.now();
  const loaded = items.map((item, age) => sample(now - (age + 1) * step, item, step)).reverse();
  const newest = past.at(-1)?.time ?? 0;
  past = [...past, ...loaded.filter(({ time }) => time > newest + step / 2)];
}

function addLive(nodes: Counters[]): void {
  // A node that has restarted counts from zero again, and is left out of one sample.
  const rates = nodes.flatMap((now) => {
    const before = previous.find((other) => other.node === now.node);
    const ms = now.at_ms - (before?.at_ms ?? 0);
    if (!before || ms <= 0 || ms > PAIR_MS_MAX || now.produced_bytes < before.produced_bytes) return [];
    const increase = {
      produced_bytes: now.produced_bytes - before.produced_bytes,
      fetched_bytes: Math.max(0, now.fetched_bytes - before.fetched_bytes),
      produced_records: Math.max(0, now.produced_records - before.produced_records),
      produce_latency: now.produce_latency.map(([, n], index) => (n ?? 0) - (before.produce_latency[index]?.[1] ?? 0)),
    };
    return [sample(0, increase, ms)];
  });
  previous = nodes;
  if (rates.length === 0) return;
  const buckets = Math.max(...rates.map((rate) => rate.latency.length));
  live.push({
    time: Date.now(),
    produced: sum(rates, (rate) => rate.produced),
    fetched: sum(rates, (rate) => rate.fetched),
    records: sum(rates, (rate) => rate.records),
    latency: Array.from({ length: buckets }, (_, index) => sum(rates, (rate) => rate.latency[index])),
  });
}

/** Drops what is older than an hour, and the live samples that the history has replaced. */
function currentSamples(): Sample[] {
  const oldest = Date.now() - SPAN_MS_MAX;
  past = past.filter(({ time }) => time >= oldest);
  live = live.filter(({ time }) => time > (past.at(-1)?.time ?? oldest));
  return [...past, ...live];
}

/** In milliseconds, from cumulative counts and the buckets' upper bounds in seconds. */
function quantile(share: number, counts: number[], bounds: (number | null)[]): number | null {
  const rank = (counts.at(-1) ?? 0) * share;
  if (rank <= 0 || bounds.length === 0) return null;
  const index = counts.findIndex((count) => count >= rank);
  const [low, below] = [bounds[index - 1] ?? 0, counts[index - 1] ?? 0];
  const high = bounds[index] ?? low;
  return 1000 * (low + ((high - low) * (rank - below)) / ((counts[index] ?? 0) - below));
}

/** Names the nodes whose earlier traffic the history lacks. */
function omissions({ nodes, items, interval_ms }: History, all: number[]): string[] {
  return all.flatMap((id) => {
    const intervals = nodes.find(({ node }) => node === id)?.intervals;
    if (intervals === undefined) return [`node ${id}`];
    // Nodes that start together differ by a few intervals.
    if (intervals + 6 >= items.length) return [];
    return [intervals === 0 ? `node ${id}` : `node ${id} before the last ${duration(intervals * interval_ms)}`];
  });
}

export function Traffic({ nodes }: { nodes: number[] }): JSX.Element {
  const counters = useQuery("GET /traffic", LIVE_INTERVAL_MS).data;
  const history = useQuery("GET /traffic/history", HISTORY_INTERVAL_MS).data;
  useMemo(() => history && addHistory(history), [history]);
  useMemo(() => counters && addLive(counters.nodes), [counters]);
  const samples = useMemo(currentSamples, [history, counters]);
  const buckets = counters?.nodes.find((node) => node.produce_latency.length > 0)?.produce_latency ?? [];
  const bounds = buckets.map(([bound]) => bound ?? null);
  const omitted = history ? omissions(history, nodes) : [];
  return (
    <>
      <div class="grid">
        <Chart
          title="Throughput"
          series={["in", "out"]}
          points={samples.map(({ time, produced, fetched }) => [time, produced, fetched])}
          format={perSecond(size)}
          isBytes
        />
        <Chart
          title="Records"
          series={["in"]}
          points={samples.map(({ time, records }) => [time, records])}
          format={perSecond(compact)}
        />
        <Chart
          title="Produce latency"
          series={["p50", "p99"]}
          points={samples.map(({ time, latency }) => [
            time,
            quantile(0.5, latency, bounds),
            quantile(0.99, latency, bounds),
          ])}
          format={duration}
        />
      </div>
      {omitted.length > 0 && (
        <small class="footnote">
          The charts may lack the traffic of {omitted.join(", and of ")}: a node's history ends when it stops.
        </small>
      )}
    </>
  );
}
