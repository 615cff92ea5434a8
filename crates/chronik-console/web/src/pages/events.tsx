// The events that the nodes keep, the newest first.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { counted } from "../format";
import type { Item } from "../openapi";
import { Badge, Empty, Loaded, type Tone } from "../ui/basics";
import { type Column, Table } from "../ui/table";
import { Time } from "../ui/time";

type Event = Item<"GET /events">;

const DAYS = 7;
const TONES: Record<string, Tone> = { error: "bad", warn: "warn" };
const details = ({ fields }: Event): string =>
  Object.entries(fields)
    .map(([name, value]) => `${name}: ${value}`)
    .join(" · ");

const COLUMNS: Column<Event>[] = [
  { label: "Time", value: (row) => -row.at_ms, cell: (row) => <Time ms={row.at_ms} /> },
  { label: "Node", value: (row) => row.node },
  { label: "Kind", value: (row) => row.kind, cell: (row) => <Badge tone={TONES[row.level]}>{row.kind}</Badge> },
  {
    label: "Event",
    kind: "wide",
    cell: (row) => (
      <>
        {row.message}
        <small>{details(row)}</small>
      </>
    ),
  },
];

export function Events(): JSX.Element {
  const text = (row: Event): string => `${row.level} ${row.kind} ${row.message} ${details(row)}`;
  return (
    <Loaded query={useQuery("GET /events", 15_000, { options: { hours: DAYS * 24 } })}>
      {({ items, incomplete, hidden }) => (
        <>
          <Table rows={items.toReversed()} columns={COLUMNS} text={text} empty={<Empty title="No events" />} />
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
