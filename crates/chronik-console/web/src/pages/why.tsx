// Causes that only the nodes know.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { ago, count, counted, duration, MISSING, size, sum, word } from "../format";
import type { Item } from "../openapi";
import { groupHref, href, topicHref, useParameter } from "../route";
import { Badge, Empty, Filter, Header, Loaded, Message, Notice, Tabs, type Tone } from "../ui/basics";
import { Cause } from "../ui/cause";
import { Options } from "../ui/dialog";
import { CLIENT, PARTITION, PRINCIPAL } from "../ui/names";
import { type Column, Table } from "../ui/table";
import { Ago, Time } from "../ui/time";
import { ClientMetrics } from "./client-metrics";
import { ClientUsage } from "./client-usage";
import { Events } from "./events";
import { GroupState } from "./groups";

const TABS = {
  events: "Events",
  usage: "Clients",
  rebalances: "Rebalances",
  transactions: "Transactions",
  replicas: "Replicas",
  denials: "Denied requests",
};
/** The views of the tab Clients. */
const CLIENT_VIEWS = { usage: "Writers and readers", clients: "Connections", "client-metrics": "Reported metrics" };
const PAGES: Record<string, [string, () => JSX.Element]> = {
  replicas: ["Why a replica is out of sync, as its leader sees it", Replicas],
  events: ["What has happened, also before a restart", Events],
  usage: ["Who writes and reads, also clients that have left", () => <ClientUsage />],
  rebalances: ["Why a group rebalanced", Rebalances],
  transactions: ["Which transaction holds a partition back for read_committed consumers", Transactions],
  denials: ["Why a request was denied", Denials],
  clients: ["Which clients are connected, and what they have sent", Clients],
  "client-metrics": ["What clients report about themselves", ClientMetrics],
};

export function WhyPage({ tab }: { tab: string }): JSX.Element {
  const [about, Page] = (Object.hasOwn(PAGES, tab) && PAGES[tab]) || [
    "",
    () => <Empty title="This page does not exist" />,
  ];
  const isAboutClients = Object.hasOwn(CLIENT_VIEWS, tab);
  return (
    <>
      <Header title="Diagnostics" about={about} />
      <Tabs base={["why"]} tabs={TABS} current={isAboutClients ? "usage" : tab} />
      <Filter label="Filter">
        {isAboutClients && (
          <select
            aria-label="View"
            value={tab}
            onChange={(event) => {
              location.hash = href(["why", event.currentTarget.value]);
            }}
          >
            <Options of={CLIENT_VIEWS} />
          </select>
        )}
      </Filter>
      <Page />
    </>
  );
}

type Follower = Item<"GET /replicas">;

/** When each applies, its label and tone, and its text after the node. The worst is first. */
const REASONS: [(row: Follower) => boolean, string, Tone, string][] = [
  [(row) => row.fenced, "fenced", "bad", "is fenced: it has stopped, or cannot reach the controller."],
  [
    (row) => row.records_behind === null,
    "not fetching",
    "bad",
    "has not fetched from the leader. Check its disk, its log, and the network between the two nodes.",
  ],
  [
    (row) => !!row.records_behind && !row.syncing_backlog && !row.throttled && !row.being_added,
    "behind",
    "warn",
    "is behind the leader. If the gap does not shrink, check its disk and the network.",
  ],
  [(row) => row.syncing_backlog, "syncing", "plain", "is syncing the records that it has replicated."],
  [(row) => row.records_behind === 0, "caught up", "plain", "has caught up, and waits to be added to the ISR."],
  [(row) => !!row.being_added, "moving", "plain", "is copying replicas that a move adds."],
  [() => true, "throttled", "warn", "is catching up, limited by a replication throttle."],
];

const FOLLOWERS: Column<Follower>[] = [
  PARTITION,
  { label: "Leader", value: (row) => row.node },
  { label: "Records behind", kind: "number", value: (row) => row.records_behind },
  {
    label: "Last caught up",
    kind: "number",
    value: (row) => row.caught_up_ms_ago,
    cell: (row) => <Ago ms={row.caught_up_ms_ago} />,
  },
];

function Replicas(): JSX.Element {
  const words = useParameter("q")[0].toLowerCase().split(/\s+/);
  const causes = (all: Follower[]): JSX.Element[] => {
    const items = all
      .filter((row) => words.every((word) => `${row.topic}-${row.partition}`.toLowerCase().includes(word)))
      .sort((a, b) => (b.records_behind ?? 0) - (a.records_behind ?? 0));
    const followers = [...new Set(items.map((row) => row.follower))].sort((a, b) => a - b);
    return REASONS.flatMap((reason) => {
      const [, badge, tone, text] = reason;
      const affected = items.filter((row) => REASONS.find(([applies]) => applies(row)) === reason);
      return followers.flatMap((follower) => {
        const rows = affected.filter((row) => row.follower === follower);
        const behind = sum(rows, (row) => row.records_behind);
        if (rows.length === 0) return [];
        return (
          <Cause
            key={`${badge} ${follower}`}
            tone={tone}
            badge={badge}
            title={`Node ${follower} ${text}`}
            note={`${counted(rows.length, "replica")}${behind > 0 ? `, ${counted(behind, "record")} behind` : ""}`}
            isOpen={rows.length === items.length}
          >
            <Table rows={rows} columns={FOLLOWERS} empty={null} page={10} />
          </Cause>
        );
      });
    });
  };
  const empty = (
    <Empty title="No leader has a follower that is out of sync">
      Partitions without a leader are on the <a href={href(["overview"])}>overview</a>.
    </Empty>
  );
  return (
    <Loaded query={useQuery("GET /replicas", 3000)}>
      {({ items }) => {
        const rows = causes(items);
        const none = items.length === 0 ? empty : <Empty title="Nothing matches the filter" />;
        return <div class="card causes">{rows.length > 0 ? rows : none}</div>;
      }}
    </Loaded>
  );
}

const isLooping = (group: Item<"GET /groups">): boolean => group.findings.some(({ code }) => code === "rebalance_loop");
/** The API counts no further than 10. */
const rebalanceCount = ({ recent_rebalances: count }: Item<"GET /groups">): string =>
  count === 10 ? "10+" : String(count ?? 0);

function Rebalances(): JSX.Element {
  const columns: Column<Item<"GET /groups">>[] = [
    {
      label: "Group",
      kind: "wide",
      value: (row) => row.name,
      cell: (row) => <a href={groupHref(row.name)}>{row.name}</a>,
    },
    { label: "State", value: (row) => row.state, cell: (row) => <GroupState state={row.state} /> },
    {
      label: "In 15 min",
      kind: "number",
      value: (row) => row.recent_rebalances,
      cell: (row) => (isLooping(row) ? <Badge tone="warn">{rebalanceCount(row)}</Badge> : rebalanceCount(row)),
    },
    {
      label: "Time",
      cell: (row) => <Time ms={row.last_rebalance?.at_ms}>{ago(Date.now() - (row.last_rebalance?.at_ms ?? 0))}</Time>,
    },
    { label: "Latest rebalance", kind: "wide", cell: (row) => row.last_rebalance?.what },
  ];
  const empty = (
    <Empty title="No recent rebalances">A coordinator remembers the rebalances since it took over a group.</Empty>
  );
  return (
    <Loaded query={useQuery("GET /groups", 5000)}>
      {({ items }) => {
        const rows = items
          .filter((row) => row.last_rebalance)
          .sort((a, b) => (b.last_rebalance?.at_ms ?? 0) - (a.last_rebalance?.at_ms ?? 0))
          .sort((a, b) => Number(isLooping(b)) - Number(isLooping(a)));
        return (
          <Table
            rows={rows}
            columns={columns}
            text={(row) => `${row.name} ${row.last_rebalance?.what}`}
            empty={empty}
          />
        );
      }}
    </Loaded>
  );
}

function Transactions(): JSX.Element {
  const columns: Column<Item<"GET /transactions">>[] = [
    PARTITION,
    { label: "Transactional id", kind: "wide", value: (row) => row.transactional_id },
    { label: "Producer", cell: (row) => `${row.producer_id}, epoch ${row.producer_epoch}` },
    {
      label: "First offset",
      kind: "number",
      value: (row) => row.start_offset,
      cell: ({ topic, partition, start_offset: offset }) => (
        <a href={topicHref(topic, "records", { from: "offset", partition, offset })}>{count(offset)}</a>
      ),
    },
    {
      label: "Open for",
      kind: "number",
      value: (row) => row.started_ms && -row.started_ms,
      cell: (row) => <Time ms={row.started_ms}>{duration(Math.max(0, Date.now() - (row.started_ms ?? 0)))}</Time>,
    },
    {
      label: "Effect",
      kind: "wide",
      cell: (row) => (
        <>
          {row.holds_last_stable_offset ? (
            <Badge tone="warn">holds the partition</Badge>
          ) : (
            <span class="muted">behind an earlier one</span>
          )}
          {row.hanging && (
            <>
              {" "}
              <Badge tone="bad">hanging</Badge> <Message text={`${row.hanging}; end it with \`chronik txn abort\``} />
            </>
          )}
        </>
      ),
    },
  ];
  return (
    <Loaded query={useQuery("GET /transactions", 5000)}>
      {(found) => (
        <>
          {found.unchecked_reason && (
            <Notice tone="warn">
              {counted(found.unchecked_partitions, "partition")} could not be checked.{" "}
              <Message text={found.unchecked_reason} />
            </Notice>
          )}
          <Table
            rows={found.items}
            columns={columns}
            text={(row) => `${row.topic}-${row.partition} ${row.transactional_id}`}
            empty={<Empty title="No open transactions" />}
          />
        </>
      )}
    </Loaded>
  );
}

function Denials(): JSX.Element {
  const columns: Column<Item<"GET /denials">>[] = [
    {
      label: "Latest",
      value: (row) => -row.at_ms,
      cell: (row) => <Time ms={row.at_ms}>{ago(Date.now() - row.at_ms)}</Time>,
    },
    PRINCIPAL,
    {
      label: "Request",
      value: (row) => row.request,
      cell: (row) => (
        <>
          {row.request}
          <small>on node {row.node}</small>
        </>
      ),
    },
    {
      label: "Needs",
      kind: "wide",
      cell: (row) => (
        <>
          {word(row.operation)} on {word(row.resource_type).toLowerCase()} <code>{row.resource}</code>
        </>
      ),
    },
    {
      label: "Reason",
      kind: "wide",
      cell: (row) =>
        row.rule ? <a href={href(["security", "acls"], { q: row.principal })}>{row.rule}</a> : "Ask an administrator",
    },
    { label: "Count", kind: "number", value: (row) => row.count },
  ];
  const empty = (
    <Empty title="No denied requests">
      Each node keeps its latest 200 denials. Without Describe on the cluster, you see only your own.
    </Empty>
  );
  return (
    <Loaded query={useQuery("GET /denials", 3000)}>
      {({ items }) => (
        <Table
          rows={items.toSorted((a, b) => b.at_ms - a.at_ms)}
          columns={columns}
          text={(row) => Object.values(row).join(" ")}
          empty={empty}
        />
      )}
    </Loaded>
  );
}

type Client = Item<"GET /clients">;

function Requests({ client }: { client: Client }): JSX.Element {
  const apis = client.apis.toSorted((a, b) => b.requests - a.requests);
  const line = (api: Client["apis"][number]): string =>
    `${api.api} v${api.version}: ${counted(api.requests, "request")}, ${size(api.bytes)}`;
  return (
    <details>
      <summary>
        {apis
          .slice(0, 2)
          .map((api) => api.api)
          .join(", ") || MISSING}
      </summary>
      {apis.map((api) => (
        <small key={api.api}>{line(api)}</small>
      ))}
    </details>
  );
}

function Clients(): JSX.Element {
  const bytes = (client: Client): number => sum(client.apis, (api) => api.bytes);
  const columns: Column<Client>[] = [
    CLIENT,
    PRINCIPAL,
    {
      label: "Node",
      value: (row) => row.node,
      cell: (row) => (
        <>
          {row.node}
          <small>{row.listener}</small>
        </>
      ),
    },
    { label: "Sends", kind: "wide", cell: (row) => <Requests client={row} /> },
    { label: "Connections", kind: "number", value: (row) => row.connections },
    { label: "Requests", kind: "number", value: (row) => sum(row.apis, (api) => api.requests) },
    { label: "Sent", kind: "number", value: bytes, cell: (row) => size(bytes(row)) },
    {
      label: "Latest",
      kind: "number",
      value: (row) => -row.last_request_ms_ago,
      cell: (row) => <Ago ms={row.last_request_ms_ago} />,
    },
  ];
  const text = (row: Client): string =>
    [row.client_id, row.principal, row.address, row.software, ...row.apis.map((api) => api.api)].join(" ");
  return (
    <Loaded query={useQuery("GET /clients", 3000)}>
      {({ items }) => {
        const rows = items.toSorted(
          (a, b) =>
            Number(!a.client_id) - Number(!b.client_id) || a.client_id.localeCompare(b.client_id) || a.node - b.node,
        );
        return <Table rows={rows} columns={columns} text={text} empty={<Empty title="No clients are connected" />} />;
      }}
    </Loaded>
  );
}
