// The events that the nodes keep, the newest first.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { count, counted, sentence } from "../format";
import type { Item } from "../openapi";
import { groupHref, topicHref } from "../route";
import { Badge, Empty, Loaded, type Tone } from "../ui/basics";
import { type Column, Table } from "../ui/table";
import { Time } from "../ui/time";

/** An event, which stands for `repeats` similar ones since `first_ms`. */
type Event = Item<"GET /events"> & { repeats: number; first_ms: number };

const REPEATS_SHOWN_MAX = 5;
const DAYS = 7;
const TONES: Record<string, Tone> = { error: "bad", warn: "warn" };
const details = ({ fields }: Event): string =>
  Object.entries(fields)
    .map(([name, value]) => `${name}: ${value}`)
    .join(" · ");

/** Folds the events that keep repeating on a node into their last occurrence. Ports and counts may differ. */
function folded(items: Item<"GET /events">[]): Event[] {
  const similar = new Map<string, Event[]>();
  for (const item of items) {
    const values = Object.values(item.fields).map((value) => value.replace(/(^|:)\d+$/, ""));
    const key = JSON.stringify([item.node, item.kind, item.message, values]);
    const events = similar.get(key) ?? [];
    similar.set(key, events);
    events.push({ ...item, repeats: 1, first_ms: item.at_ms });
  }
  const rows = [...similar.values()].flatMap((events) =>
    events.length > REPEATS_SHOWN_MAX
      ? events.slice(-1).map((last) => ({ ...last, repeats: events.length, first_ms: events[0]?.at_ms ?? 0 }))
      : events,
  );
  return rows.toReversed().sort((a, b) => b.at_ms - a.at_ms);
}

function Description({ event }: { event: Event }): JSX.Element {
  const { topic, group, cause, remedy: _, ...others } = event.fields;
  return (
    <>
      {sentence(cause ? `${event.message}: ${cause}` : event.message)}{" "}
      {topic && <a href={topicHref(topic)}>Topic {topic}</a>} {group && <a href={groupHref(group)}>Group {group}</a>}
      <small class="facts">
        {event.repeats > 1 && (
          <strong>
            {count(event.repeats)} times since <Time ms={event.first_ms} />
          </strong>
        )}
        {Object.entries(others).map(([name, value]) => (
          <span key={name}>
            {name.replaceAll("_", " ")} <b>{value}</b>
          </span>
        ))}
      </small>
    </>
  );
}

const COLUMNS: Column<Event>[] = [
  { label: "Time", value: (row) => -row.at_ms, cell: (row) => <Time ms={row.at_ms} /> },
  { label: "Node", value: (row) => row.node },
  { label: "Kind", value: (row) => row.kind, cell: (row) => <Badge tone={TONES[row.level]}>{row.kind}</Badge> },
  { label: "Event", kind: "wide", cell: (row) => <Description event={row} /> },
];

export function Events(): JSX.Element {
  const text = (row: Event): string => `${row.level} ${row.kind} ${row.message} ${details(row)}`;
  return (
    <Loaded query={useQuery("GET /events", 15_000, { options: { hours: DAYS * 24 } })}>
      {({ items, incomplete, hidden }) => (
        <>
          <Table rows={folded(items)} columns={COLUMNS} text={text} empty={<Empty title="No events" />} />
          <small class="footnote">
            Of the last {DAYS} days.
            {incomplete.length > 0 && ` Only the nodes' logs have the older events of ${incomplete.join(", ")}.`}
            {hidden > 0 && ` You may not see ${counted(hidden, "event")}.`}
          </small>
        </>
      )}
    </Loaded>
  );
}
