// The cluster's throughput and latency. The nodes keep no history, so it begins when the page opens.

import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { useQuery } from "../api";
import { compact, duration, MISSING, size, sum } from "../format";
import type { Response } from "../openapi";
import { Chart, POINTS_MAX, type Point } from "../ui/chart";

type Counters = Response<"GET /traffic">["nodes"][number];

const INTERVAL_MS = 2000;
/** A longer gap between samples interrupts the lines. */
const GAP_MS_MIN = 15_000;
/** After a longer gap between samples, the history begins again. */
const GAP_MS_MAX = 60_000;

let previous: Counters[] = [];
let history: { bytes: Point; records: Point; latency: Point }[] = [];

function record(nodes: Counters[]): typeof history {
  // A node that has restarted counts from zero again, and is left out of one sample.
  const pairs = nodes.flatMap((now) => {
    const before = previous.find((other) => other.node === now.node);
    const isLater = before && now.at_ms > before.at_ms && now.at_ms - before.at_ms < GAP_MS_MAX;
    return isLater && now.produced_bytes >= before.produced_bytes ? [{ before, now }] : [];
  });
  previous = nodes;
  const time = Date.now();
  if (time - (history.at(-1)?.bytes[0] ?? 0) > GAP_MS_MAX) history = [];
  const last = history.at(-1)?.bytes[0] ?? time;
  if (time - last > GAP_MS_MIN) history = [...history, { bytes: [last + 1], records: [last + 1], latency: [last + 1] }];
  if (pairs.length === 0) return history;
  const rate = (name: "produced_bytes" | "fetched_bytes" | "produced_records"): number =>
    sum(pairs, ({ before, now }) => (Math.max(0, now[name] - before[name]) * 1000) / (now.at_ms - before.at_ms));
  const bounds = nodes.find((node) => node.produce_latency.length > 0)?.produce_latency ?? [];
  const counts = bounds.map((_, index) =>
    sum(pairs, ({ before, now }) => (now.produce_latency[index]?.[1] ?? 0) - (before.produce_latency[index]?.[1] ?? 0)),
  );
  const quantile = (share: number): number | null => {
    const rank = (counts.at(-1) ?? 0) * share;
    if (rank <= 0) return null;
    const index = counts.findIndex((count) => count >= rank);
    const [low, below] = [bounds[index - 1]?.[0] ?? 0, counts[index - 1] ?? 0];
    const high = bounds[index]?.[0] ?? low;
    return 1000 * (low + ((high - low) * (rank - below)) / ((counts[index] ?? 0) - below));
  };
  history = history.slice(1 - POINTS_MAX);
  history.push({
    bytes: [time, rate("produced_bytes"), rate("fetched_bytes")],
    records: [time, rate("produced_records")],
    latency: [time, quantile(0.5), quantile(0.99)],
  });
  return history;
}

export function Traffic(): JSX.Element {
  const { data } = useQuery("GET /traffic", INTERVAL_MS);
  const samples = useMemo(() => (data ? record(data.nodes) : history), [data]);
  const perSecond = (format: (value: number) => string) => (value: number | null) =>
    value === null ? MISSING : `${format(value)}/s`;
  return (
    <div class="grid">
      <Chart
        title="Throughput"
        series={["in", "out"]}
        points={samples.map((sample) => sample.bytes)}
        format={perSecond(size)}
        isBytes
      />
      <Chart
        title="Records"
        series={["in"]}
        points={samples.map((sample) => sample.records)}
        format={perSecond(compact)}
      />
      <Chart
        title="Produce latency"
        series={["p50", "p99"]}
        points={samples.map((sample) => sample.latency)}
        format={duration}
      />
    </div>
  );
}
