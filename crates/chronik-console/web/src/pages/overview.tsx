// The cluster's health, traffic, nodes and moves.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { count, counted, MISSING, size, sum } from "../format";
import type { Response } from "../openapi";
import { href, topicHref } from "../route";
import { useSession } from "../session";
import { Badge, Header, Loaded, Message, Meter, Nodes, Notice, Section, Stat } from "../ui/basics";
import { type Column, Table } from "../ui/table";
import { Traffic } from "./traffic";

type Cluster = Response<"GET /cluster">;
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
            <Figures cluster={cluster} />
            <Traffic />
            <Section title="Nodes">
              <Table rows={cluster.nodes} columns={NODES} empty={null} />
            </Section>
            {!!cluster.moves?.count && (
              <Section
                title="Moves"
                note={`${counted(cluster.moves.count, "partition")}, ${size(cluster.moves.copied_bytes)} of ${size(cluster.moves.bytes)}`}
              >
                <Table id="moves" rows={cluster.move_list} columns={MOVES} empty={null} />
              </Section>
            )}
            {cluster.unhealthy_partition_count > 0 && (
              <Section
                title="Unhealthy partitions"
                note={`${count(cluster.unhealthy_partitions.length)} of ${count(cluster.unhealthy_partition_count)}, the worst first`}
              >
                <Table id="partitions" rows={cluster.unhealthy_partitions} columns={PARTITIONS} empty={null} />
              </Section>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}

function Health({ cluster }: { cluster: Cluster }): JSX.Element {
  const list = (texts: string[]): JSX.Element => (
    <ul>
      {texts.map((text) => (
        <li key={text}>
          <Message text={text} />
        </li>
      ))}
    </ul>
  );
  return (
    <>
      {cluster.healthy ? (
        <Notice tone="good">
          <strong>Healthy.</strong> Every node is active, and every replica is in sync.
        </Notice>
      ) : (
        <Notice tone="bad">
          <strong>Not healthy.</strong>{" "}
          {cluster.unhealthy_partition_count > 0 && (
            <a href={href(["why", "replicas"])}>Why are replicas out of sync?</a>
          )}
          {list(cluster.problems)}
        </Notice>
      )}
      {cluster.warnings.length > 0 && <Notice tone="warn">{list(cluster.warnings)}</Notice>}
      {cluster.notes.length > 0 && <Notice tone="plain">{list(cluster.notes)}</Notice>}
    </>
  );
}

function Figures({ cluster }: { cluster: Cluster }): JSX.Element {
  const { metadata, nodes } = cluster;
  const quorum =
    metadata &&
    `${counted(metadata.voters ?? 0, "voter")}, tolerates ${counted(metadata.failures_tolerated ?? 0, "failure")}`;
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
      <Stat label="Topics" value={count(cluster.topics)} note={counted(cluster.partitions, "partition")} />
      <Stat
        label="Disk free"
        value={size(sum(nodes, (node) => node.disk_usable_bytes))}
        note={`of ${size(sum(nodes, (node) => node.disk_total_bytes))}`}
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

const NODES: Column<Node>[] = [
  { label: "Node", value: (node) => node.node, cell: (node) => <strong>{node.node}</strong> },
  {
    label: "State",
    value: (node) => node.state,
    cell: (node) => (
      <>
        <Badge tone={node.state === "active" ? "good" : "bad"}>{node.state}</Badge>
        {node.maintenance && <Badge tone="warn">maintenance</Badge>}
        {node.drain && (
          <Badge tone="warn">
            {node.replicas ? `${node.drain}, ${counted(node.replicas, "replica")} left` : node.drain}
          </Badge>
        )}
      </>
    ),
  },
  {
    label: "Address",
    kind: "wide",
    cell: (node) => (
      <>
        <code>{node.address ?? MISSING}</code> {node.rack && <Badge>{node.rack}</Badge>}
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
  { label: "Version", value: (node) => node.version },
];

export const PARTITION: Column<{ topic: string; partition: number }> = {
  label: "Partition",
  value: (row) => `${row.topic}-${row.partition}`,
  cell: (row) => (
    <a href={topicHref(row.topic, "partitions")}>
      {row.topic}
      <span class="muted">-{row.partition}</span>
    </a>
  ),
};

const MOVES: Column<Cluster["move_list"][number]>[] = [
  PARTITION,
  { label: "From", cell: (move) => <Nodes nodes={move.from} /> },
  { label: "To", cell: (move) => <Nodes nodes={move.to} /> },
  { label: "Cause", value: (move) => move.cause },
  {
    label: "Progress",
    cell: (move) => (
      <Meter share={move.copied_bytes / move.bytes} tone={move.stall ? "warn" : "good"}>
        {size(move.copied_bytes)} of {size(move.bytes)}
      </Meter>
    ),
  },
  {
    label: "State",
    kind: "wide",
    cell: (move) => (move.stall ? `Stalled: ${move.stall}` : move.started ? "Running" : "Queued"),
  },
];

const PARTITIONS: Column<Cluster["unhealthy_partitions"][number]>[] = [
  PARTITION,
  {
    label: "State",
    value: (row) => row.state,
    cell: (row) => <Badge tone={row.state === "under-replicated" ? "warn" : "bad"}>{row.state}</Badge>,
  },
  { label: "Leader", value: (row) => row.leader },
  { label: "Replicas", cell: (row) => <Nodes nodes={row.replicas} inSync={row.isr} /> },
  {
    label: "Reason",
    kind: "wide",
    cell: (row) => (
      <>
        <Message text={row.missing.map(({ node, why }) => `node ${node} ${why}`).join(", ")} />
        {row.command && (
          <>
            {" "}
            An unclean election may lose records: <code>{row.command}</code>
          </>
        )}
      </>
    ),
  },
];
