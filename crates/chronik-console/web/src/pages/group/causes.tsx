// Why a group lags: the node's findings, and what only the change of its offsets over time shows.

import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import { compact, counted, duration, sum } from "../../format";
import type { Item } from "../../openapi";
import { href, topicHref } from "../../route";
import { Notice } from "../../ui/basics";
import { SPAN_MS_MAX } from "../../ui/chart";
import { Name } from "../../ui/names";
import type { Group } from "../group";

type Row = Group["partitions"][number];

/** With one of these findings, consumers that make no progress are not at fault. */
const BLOCKING = ["rebalancing", "not_ready", "no_members", "offline", "open_transaction"];
const STALL_MS_MIN = 15_000;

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

/** The assigned partitions that have had unread records and no commit for some time, the largest lag first. */
function useStalls(group: Group): { row: Row; forMs: number }[] {
  const since = useRef(new Map<string, number>());
  const now = Date.now();
  // A transaction marker at the end of a partition counts as a lag of one.
  const behind = group.partitions.filter((row) => row.member_id !== null && (row.lag ?? 0) > 1);
  const key = (row: Row): string => `${row.topic} ${row.partition} ${row.committed_offset}`;
  since.current = new Map(behind.map((row) => [key(row), since.current.get(key(row)) ?? now]));
  return behind
    .map((row) => ({ row, forMs: now - (since.current.get(key(row)) ?? now) }))
    .filter(({ forMs }) => forMs >= STALL_MS_MIN)
    .sort((a, b) => (b.row.lag ?? 0) - (a.row.lag ?? 0));
}

function Progress({ group, sample }: { group: Group; sample?: Sample }): JSX.Element | null {
  const [stall, ...others] = useStalls(group);
  const limited = (
    <>
      <a href={href(["why", "denials"])}>denied</a> or limited by a <a href={href(["security", "quotas"])}>quota</a>
    </>
  );
  if (stall) {
    const { topic, partition, committed_offset: offset } = stall.row;
    return (
      <Notice tone="warn">
        <Name name={topic} />-{partition}
        {others.length > 0 && ` and ${counted(others.length, "other partition")}`}: nothing was committed for{" "}
        {duration(stall.forMs)}. The consumer may be stuck at{" "}
        <a href={topicHref(topic, "records", { from: "offset", partition, offset: offset ?? 0 })}>the next record</a>,{" "}
        {limited}.
      </Notice>
    );
  }
  const rates = sample?.rates;
  // A group that keeps up still lags by the records since its last commit.
  if (!rates || rates.spanMs < RATE_SPAN_MS * 0.6 || sample.lag <= rates.produced * 10) return null;
  return rates.consumed < rates.produced * 0.9 ? (
    <Notice tone="warn">
      The group consumes {compact(rates.consumed)} records a second, and {compact(rates.produced)} are produced. The
      consumers may be slow, {limited}.
    </Notice>
  ) : null;
}

export function Causes({ group, sample }: { group: Group; sample?: Sample }): JSX.Element {
  const isBad = (cause: string): boolean => ["offline", "dead_letters_dropped"].includes(cause);
  const findings = group.findings.toSorted((a, b) => Number(isBad(b.cause)) - Number(isBad(a.cause)));
  return (
    <>
      {!group.findings.some(({ cause }) => BLOCKING.includes(cause)) && <Progress group={group} sample={sample} />}
      {findings.map(({ cause, text, topic }) => (
        <Notice key={cause} tone={isBad(cause) ? "bad" : "warn"}>
          {topic && text.startsWith(topic) ? (
            <>
              <Name name={topic} />
              {text.slice(topic.length)}
            </>
          ) : (
            text
          )}{" "}
          {cause === "offline" && <a href={href(["overview"])}>See the cause</a>}
          {cause === "open_transaction" && (
            <a href={href(["why", "transactions"], { q: topic ?? "" })}>Which transaction?</a>
          )}
        </Notice>
      ))}
    </>
  );
}
