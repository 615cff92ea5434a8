// The warning for a group that rebalances again and again.

import type { JSX } from "preact";
import { Badge, Notice } from "../../ui/basics";
import type { Group } from "../group";

const FREQUENT_MIN = 5;
/** The API counts no further. */
const COUNTED_MAX = 10;
const STARTED = "rebalance started: ";

/** Words in a rebalance's reason, and what they suggest. The first match among the recent reasons is shown. */
const ADVICE: [RegExp, string][] = [
  [
    /poll timeout|max\.poll|did not revoke/i,
    "A consumer takes longer than max.poll.interval.ms for a batch: raise that setting, or lower max.poll.records.",
  ],
  [
    /timed out/,
    "A consumer stops sending heartbeats: check for crashes and long pauses, or raise the session timeout.",
  ],
  [
    /^members left|^member .* left/,
    "Consumers keep leaving: check for restarts, and for batches that take longer than max.poll.interval.ms.",
  ],
  [/new member/, "Consumers keep joining, which is normal while an application starts or scales out."],
];

interface Counted {
  recent_rebalances: number | null;
}

export const rebalancesOften = (group: Counted): boolean => (group.recent_rebalances ?? 0) >= FREQUENT_MIN;

export const rebalanceCount = ({ recent_rebalances: count }: Counted): string =>
  count === COUNTED_MAX ? `${count}+` : String(count ?? 0);

export function RebalanceBadge({ group }: { group: Counted }): JSX.Element | null {
  return rebalancesOften(group) ? <Badge tone="warn">{rebalanceCount(group)} rebalances in 15 min</Badge> : null;
}

export function RebalanceWarning({ group }: { group: Group }): JSX.Element | null {
  if (!rebalancesOften(group)) return null;
  const starts = group.events.filter(({ what }) => what.startsWith(STARTED)).slice(0, group.recent_rebalances);
  const reasons = starts.map(({ what }) => what.slice(STARTED.length));
  const [, advice] = ADVICE.find(([words]) => reasons.some((text) => words.test(text))) ?? [];
  return (
    <Notice tone="warn">
      <strong>The group keeps rebalancing:</strong> {rebalanceCount(group)} times in the last 15 minutes, and each can
      pause its consumers. {advice} The latest reason: {reasons[0]}.
    </Notice>
  );
}
