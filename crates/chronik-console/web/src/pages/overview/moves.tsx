// The moves in progress, grouped by their state and cause.

import type { JSX } from "preact";
import { counted, size } from "../../format";
import { Message, Meter, Nodes, Section } from "../../ui/basics";
import { Cause, FirstRows, Rest } from "../../ui/cause";
import { PARTITION } from "../../ui/names";
import { type Column, Table } from "../../ui/table";
import type { Cluster } from "../overview";
import { Operation } from "./operation";

type MoveGroup = Cluster["move_groups"][number];

const CAUSES: Record<string, string> = {
  drain: "of a drain",
  rebalance: "of a rebalance",
  reassign: "of a reassignment",
  "replication-factor": "of a change of the replication factor",
  "kafka-api": "of a reassignment through Kafka's API",
};

export function Moves({ cluster, reload }: { cluster: Cluster; reload: () => void }): JSX.Element | null {
  const { moves, move_groups: groups } = cluster;
  if (!moves?.count) return null;
  const rows = groups.map((group) => (
    <Cause
      key={JSON.stringify([group.state, group.stall, group.cause])}
      tone={group.state === "stalled" ? "warn" : group.state === "running" ? "good" : "plain"}
      badge={group.state}
      title={
        <div class="spread">
          <span>
            <strong>{counted(group.count, "move")}</strong> {CAUSES[group.cause] ?? group.cause}.{" "}
            {group.stall && <Message text={group.stall} />}
          </span>
          <Progress of={group} />
        </div>
      }
    >
      <Table id="moves" rows={group.moves} columns={columns(group, reload)} empty={null} page={10} />
      <Rest shown={group.moves.length} total={group.count}>
        <code>chronik cluster moves --json</code> lists all.
      </Rest>
    </Cause>
  ));
  return (
    <Section
      title="Moves"
      note={`${counted(moves.count, "partition")}, ${size(moves.copied_bytes)} of ${size(moves.bytes)}`}
      actions={<Operation request={{ operation: "cancel-moves" }} onDone={reload} />}
    >
      <div class="card causes">
        <FirstRows rows={rows} max={4} noun="groups of moves" />
      </div>
    </Section>
  );
}

function Progress({ of }: { of: { bytes: number; copied_bytes: number; stall: string | null } }): JSX.Element {
  return (
    <Meter share={of.copied_bytes / of.bytes} tone={of.stall ? "warn" : "good"}>
      {size(of.copied_bytes)} of {size(of.bytes)}
    </Meter>
  );
}

function columns(group: MoveGroup, reload: () => void): Column<MoveGroup["moves"][number]>[] {
  return [
    PARTITION,
    { label: "From", cell: (move) => <Nodes nodes={move.from} /> },
    { label: "To", cell: (move) => <Nodes nodes={move.to} /> },
    { label: "Progress", cell: (move) => <Progress of={move} /> },
    {
      label: "",
      kind: "number",
      // The moves of a drain can be cancelled only together.
      cell: ({ topic, partition }) =>
        group.cause !== "drain" && (
          <Operation request={{ operation: "cancel-moves", topic, partition }} kind="link" onDone={reload} />
        ),
    },
  ];
}
