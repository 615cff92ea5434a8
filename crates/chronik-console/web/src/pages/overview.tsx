// The cluster's health, traffic, nodes and moves. During an incident, the nodes come before the charts.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { count, counted, MISSING, size, sum } from "../format";
import type { Response } from "../openapi";
import { useSession } from "../session";
import { Badge, Header, Loaded, Meter, Section, Stat } from "../ui/basics";
import { type Column, Table } from "../ui/table";
import { Health } from "./overview/health";
import { Moves } from "./overview/moves";
import { Operation } from "./overview/operation";
import { Traffic } from "./traffic";

export type Cluster = Response<"GET /cluster">;
type Node = Cluster["nodes"][number];

export function OverviewPage(): JSX.Element {
  const query = useQuery("GET /cluster", 3000);
  return (
    <>
      <Header
        title="Overview"
        about={
          <>
            Cluster <code>{useSession().cluster_id}</code>
          </>
        }
      />
      <Loaded query={query}>
        {(cluster) => (
          <>
            <Health cluster={cluster} />
            {cluster.healthy && <Figures cluster={cluster} />}
            <Moves key="moves" cluster={cluster} reload={query.reload} />
            {cluster.healthy && <Traffic nodes={cluster.nodes.map(({ node }) => node)} />}
            <Section
              key="nodes"
              title="Nodes"
              actions={<Operation request={{ operation: "rebalance" }} onDone={query.reload} />}
            >
              <Table rows={worstFirst(cluster.nodes)} columns={nodeColumns(query.reload)} empty={null} page={12} />
            </Section>
            {!cluster.healthy && <Figures cluster={cluster} />}
            {!cluster.healthy && <Traffic nodes={cluster.nodes.map(({ node }) => node)} />}
          </>
        )}
      </Loaded>
    </>
  );
}

function worstFirst(nodes: Node[]): Node[] {
  const rank = (node: Node): number =>
    node.state !== "active" ? 0 : node.disk_usable_bytes === 0 ? 1 : node.drain || node.maintenance ? 2 : 3;
  return nodes.toSorted((a, b) => rank(a) - rank(b));
}

function Figures({ cluster }: { cluster: Cluster }): JSX.Element {
  const { metadata, nodes } = cluster;
  const quorum =
    metadata &&
    `${counted(metadata.voters ?? 0, "voter")}, tolerates ${counted(metadata.failures_tolerated ?? 0, "failure")}`;
  const internal = cluster.internal_topics > 0 ? `, and ${counted(cluster.internal_topics, "internal topic")}` : "";
  const withDisk = nodes.filter((node) => node.disk_total_bytes !== null).length;
  return (
    <div class="card stats">
      <Stat
        label="Nodes"
        value={`${nodes.filter((node) => node.state === "active").length} of ${nodes.length}`}
        note="active"
      />
      <Stat
        label="Controller"
        value={metadata ? `Node ${metadata.controller}` : "None"}
        note={quorum ?? "the quorum has no leader"}
      />
      <Stat
        label="Topics"
        value={count(cluster.topics - cluster.internal_topics)}
        note={`${counted(cluster.partitions - cluster.internal_partitions, "partition")}${internal}`}
      />
      <Stat
        label="Disk free"
        value={size(sum(nodes, (node) => node.disk_usable_bytes))}
        note={`of ${size(sum(nodes, (node) => node.disk_total_bytes))}${withDisk < nodes.length ? ` on ${counted(withDisk, "node")}` : ""}`}
      />
    </div>
  );
}

function Disk({ node }: { node: Node }): JSX.Element {
  const { disk_total_bytes: total, disk_usable_bytes: usable } = node;
  if (total === null || usable === null) return <>{MISSING}</>;
  const used = 1 - usable / total;
  return (
    <Meter share={used} tone={used > 0.95 ? "bad" : used > 0.85 ? "warn" : "good"}>
      {usable === 0 ? "full" : `${size(usable)} free`}
    </Meter>
  );
}

const nodeColumns = (reload: () => void): Column<Node>[] => [
  { label: "Node", value: (node) => node.node, cell: (node) => <strong>Node {node.node}</strong> },
  {
    label: "State",
    value: (node) => node.state,
    cell: (node) => (
      <>
        <Badge tone={node.state === "active" ? "good" : "bad"}>{node.state}</Badge>
        {node.maintenance && <Badge tone="warn">maintenance</Badge>}
        {node.drain && <Badge tone="warn">{node.drain}</Badge>}
      </>
    ),
  },
  {
    label: "Address",
    kind: "wide",
    cell: (node) => (
      <>
        <code>{node.address ?? MISSING}</code> {node.rack && <Badge>{node.rack}</Badge>}
        {node.version && <small>version {node.version}</small>}
      </>
    ),
  },
  {
    label: "Quorum",
    value: (node) => node.role,
    cell: (node) => `${node.role ?? MISSING}${node.metadata_behind ? `, ${count(node.metadata_behind)} behind` : ""}`,
  },
  { label: "Leaders", kind: "number", value: (node) => node.leaders },
  { label: "Replicas", kind: "number", value: (node) => node.replicas },
  { label: "Disk", value: (node) => node.disk_usable_bytes, cell: (node) => <Disk node={node} /> },
  {
    label: "",
    kind: "number",
    cell: ({ node, maintenance, drain }) => (
      <>
        <Operation
          request={{ operation: maintenance ? "maintenance-off" : "maintenance-on", node }}
          kind="link"
          onDone={reload}
        />
        <Operation request={{ operation: drain ? "undrain" : "drain", node }} kind="link" onDone={reload} />
      </>
    ),
  },
];
