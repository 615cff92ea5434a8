// The list of consumer groups.

import { Fragment, type JSX } from "preact";
import { type Query, useQuery } from "../api";
import { count, counted } from "../format";
import type { Item, Response } from "../openapi";
import { groupHref } from "../route";
import { Badge, Empty, Filter, Header, Loaded } from "../ui/basics";
import { type Finding, FindingBadge } from "../ui/finding";
import { Name } from "../ui/names";
import { type Column, Table } from "../ui/table";

type Group = Item<"GET /groups">;

const REBALANCING = /Rebalance$|^Assigning$|^Reconciling$|^NotReady$/;

export function GroupState({ state }: { state: string }): JSX.Element {
  return <Badge tone={state === "Stable" ? "good" : REBALANCING.test(state) ? "warn" : "plain"}>{state}</Badge>;
}

const COLUMNS: Column<Group>[] = [
  {
    label: "Name",
    kind: "wide",
    value: (group) => group.name,
    cell: (group) => <a href={groupHref(group.name)}>{group.name || <i>empty name</i>}</a>,
  },
  {
    label: "Lag",
    kind: "number",
    value: (group) => group.known_lag,
    cell: ({ lag, known_lag: known }) =>
      lag === 0 ? (
        <span class="muted">0</span>
      ) : lag !== null ? (
        <strong>{count(lag)}</strong>
      ) : (
        <span title="Some of the group's partitions or offsets are unavailable">
          <Badge tone="warn">{known > 0 ? `≥ ${count(known)}` : "unknown"}</Badge>
        </span>
      ),
  },
  {
    label: "Topics",
    kind: "wide",
    cell: ({ topics }) =>
      topics.length > 0 && (
        <span class="muted">
          {topics.slice(0, 3).map((topic, index) => (
            <Fragment key={topic}>
              {index > 0 && ", "}
              <Name name={topic} />
            </Fragment>
          ))}
          {topics.length > 3 && ` and ${count(topics.length - 3)} more`}
        </span>
      ),
  },
  {
    label: "State",
    value: (group) => group.state,
    cell: (group) => (
      <>
        <GroupState state={group.state} />
        {group.findings.map((finding) => (
          <FindingBadge key={finding.code} finding={finding} />
        ))}
      </>
    ),
  },
  { label: "Type", value: (group) => group.protocol_type || null },
  { label: "Members", kind: "number", value: (group) => group.members },
  { label: "Coordinator", kind: "number", value: (group) => group.coordinator },
];

/** A job is stopped between its runs, so that note does not move a group up. */
function urgency(findings: Finding[]): number {
  if (findings.some((it) => it.severity !== "note")) return 2;
  return findings.some((it) => it.code !== "group_stopped") ? 1 : 0;
}

export function GroupTable({ query }: { query: Query<Response<"GET /groups">> }): JSX.Element {
  const empty = (
    <Empty title="No consumer groups">A group appears when a consumer joins it or commits an offset.</Empty>
  );
  return (
    <Loaded query={query}>
      {({ items }) => (
        <Table
          rows={items.toSorted((a, b) => urgency(b.findings) - urgency(a.findings))}
          columns={COLUMNS}
          text={(group) => `${group.name} ${group.state} ${group.protocol_type} ${group.topics.join(" ")}`}
          empty={empty}
        />
      )}
    </Loaded>
  );
}

function summary(groups: Group[]): string {
  const lagging = groups.filter((group) => group.known_lag > 0).length;
  const unknown = groups.filter((group) => group.lag === null && group.known_lag === 0).length;
  return `${counted(groups.length, "group")}, ${count(lagging)} with lag${unknown > 0 ? `, ${count(unknown)} unknown` : ""}`;
}

export function GroupsPage(): JSX.Element {
  const query = useQuery("GET /groups", 5000);
  const groups = query.data?.items;
  return (
    <>
      <Header title="Groups" about={groups ? summary(groups) : "Loading"} />
      <Filter label="Filter by group, state or topic" />
      <GroupTable query={query} />
    </>
  );
}
