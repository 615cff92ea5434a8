// A cluster operation: its dialog shows the dry run, and only then offers to start it.

import type { JSX } from "preact";
import { call } from "../../api";
import { count, counted, MISSING, size } from "../../format";
import type { Body, Response } from "../../openapi";
import { Message, Nodes, Notice } from "../../ui/basics";
import { Rest } from "../../ui/cause";
import { Action, type DryRun } from "../../ui/dialog";
import { Name } from "../../ui/names";
import { type Column, Table } from "../../ui/table";

type Request = Body<"POST /operations">;
type Plan = Response<"POST /operations/preview">;

interface Words {
  label: string;
  title: string;
  verb: string;
  about: string;
  done: string;
}

function words({ operation, node, topic, partition }: Request): Words {
  switch (operation) {
    case "drain":
      return {
        label: "Drain",
        title: `Drain node ${node}`,
        verb: "Start the drain",
        about: "All its replicas move to other nodes, and it gets no new ones. It stays in the cluster.",
        done: `Draining node ${node}`,
      };
    case "undrain":
      return {
        label: "Undrain",
        title: `Undrain node ${node}`,
        verb: "End the drain",
        about: "The node takes replicas again. Those that have moved stay where they are until a rebalance.",
        done: `Node ${node} takes replicas again`,
      };
    case "maintenance-on":
      return {
        label: "Maintenance",
        title: `Put node ${node} into maintenance`,
        verb: "Start maintenance",
        about: "Other nodes take over its leaderships, for example before a restart. No data moves.",
        done: `Node ${node} is in maintenance`,
      };
    case "maintenance-off":
      return {
        label: "End maintenance",
        title: `End the maintenance of node ${node}`,
        verb: "End maintenance",
        about: "The node leads the partitions whose preferred leader it is again. No data moves.",
        done: `Node ${node} is no longer in maintenance`,
      };
    case "rebalance":
      return {
        label: "Rebalance",
        title: "Rebalance the cluster",
        verb: "Start the rebalance",
        about: "Evens out replicas and bytes between the nodes, and then elects the preferred leaders.",
        done: "Started the rebalance",
      };
    case "cancel-moves":
      return topic === undefined
        ? {
            label: "Cancel moves",
            title: "Cancel all moves",
            verb: "Cancel the moves",
            about: "Unfinished drains and removals of nodes end too. Completed moves are not undone.",
            done: "Cancelled the moves",
          }
        : {
            label: "Cancel move",
            title: `Cancel the move of ${topic}-${partition}`,
            verb: "Cancel the move",
            about: "The partition keeps its former replicas.",
            done: "Cancelled the move",
          };
  }
}

export function Operation(props: { request: Request; kind?: "link"; onDone: () => void }): JSX.Element {
  const { request, kind, onDone } = props;
  const { label, title, verb, about, done } = words(request);
  const dryRun = async (): Promise<DryRun> => {
    const plan = await call("POST /operations/preview", { body: request });
    return { isPossible: plan.refusal === null, result: <Preview plan={plan} request={request} /> };
  };
  const submit = async (): Promise<string> => {
    const plan = await call("POST /operations", { body: request });
    onDone();
    const left = plan.unplaced_count > 0 ? ` ${counted(plan.unplaced_count, "partition")} could not be changed.` : "";
    return request.operation.startsWith("maintenance") ? done : `${done}: ${total(plan, request, "cancelled")}.${left}`;
  };
  return (
    <Action label={label} title={title} verb={verb} kind={kind} needs="operate" dryRun={dryRun} submit={submit}>
      <p>{about}</p>
    </Action>
  );
}

function total(plan: Plan, { operation }: Request, cancelled: string): string {
  const moves = counted(plan.move_count, "move");
  if (operation === "cancel-moves" || operation === "undrain") return `${moves} ${cancelled}`;
  return plan.move_count === 0 ? "no replica has to move" : `${moves}, ${size(plan.bytes)} to copy`;
}

function Preview({ plan, request }: { plan: Plan; request: Request }): JSX.Element {
  const { maintenance, refusal } = plan;
  const kept = counted(maintenance?.leaderships_kept ?? 0, "partition");
  const isDrain = request.operation === "drain" && refusal === null;
  const shrunk = new Set(plan.moves.filter((move) => move.to.length < move.from.length).map((move) => move.topic));
  return (
    <>
      {refusal === null ? (
        <Notice tone="plain">
          <strong>Dry run:</strong>{" "}
          {maintenance
            ? `${counted(maintenance.leaderships_moved, "leadership")} to move`
            : total(plan, request, "to cancel")}
          . Nothing has changed yet.
        </Notice>
      ) : (
        <Notice tone="bad">
          <strong>Not possible.</strong> <Message text={refusal} />
        </Notice>
      )}
      {isDrain && shrunk.size > 0 && (
        <Notice tone="warn">Too few nodes remain, so these topics lose a replica: {[...shrunk].join(", ")}.</Notice>
      )}
      {!!maintenance?.leaderships_kept && (
        <Notice tone="warn">
          {request.operation === "maintenance-on"
            ? `The node stays the leader of ${kept}, because no other replica can take over.`
            : `The node cannot lead ${kept} until its replicas are in sync.`}
        </Notice>
      )}
      {!!maintenance?.restart_blockers.length && (
        <Notice tone="warn">
          <strong>Stopping the node now is not safe.</strong>
          <ul>
            {maintenance.restart_blockers.map((text) => (
              <li key={text}>
                <Message text={text} />
              </li>
            ))}
          </ul>
        </Notice>
      )}
      {plan.unplaced.length > 0 && (
        <div>
          <Table id="unplaced" rows={plan.unplaced} columns={UNPLACED} empty={null} />
          <Rest shown={plan.unplaced.length} total={plan.unplaced_count} />
        </div>
      )}
      {refusal === null && plan.nodes.length > 0 && <Table id="load" rows={plan.nodes} columns={LOAD} empty={null} />}
      {refusal === null && plan.moves.length > 0 && (
        <div>
          <Table id="planned" rows={plan.moves} columns={MOVES} empty={null} />
          <Rest shown={plan.moves.length} total={plan.move_count} />
        </div>
      )}
    </>
  );
}

const PARTITION: Column<{ topic: string; partition: number }> = {
  label: "Partition",
  cell: (row) => <Name name={row.topic} suffix={`-${row.partition}`} />,
};

const UNPLACED: Column<Plan["unplaced"][number]>[] = [
  PARTITION,
  { label: "Not possible", kind: "wide", cell: (row) => <Message text={row.reason} /> },
];

const MOVES: Column<Plan["moves"][number]>[] = [
  PARTITION,
  { label: "From", cell: (move) => <Nodes nodes={move.from} /> },
  { label: "To", cell: (move) => <Nodes nodes={move.to} /> },
  { label: "To copy", kind: "number", cell: (move) => (move.bytes > 0 ? size(move.bytes) : MISSING) },
];

const change = (before: string, after: string): string => (before === after ? after : `${before} → ${after}`);

const LOAD: Column<Plan["nodes"][number]>[] = [
  { label: "Node", cell: (row) => <strong>Node {row.node}</strong> },
  { label: "Replicas", kind: "number", cell: (row) => change(count(row.before.replicas), count(row.after.replicas)) },
  { label: "Leaders", kind: "number", cell: (row) => change(count(row.before.leaders), count(row.after.leaders)) },
  { label: "Data", kind: "number", cell: (row) => change(size(row.before.bytes), size(row.after.bytes)) },
  { label: "Disk free after", kind: "number", cell: (row) => size(row.disk_usable_bytes_after) },
];
