// What is wrong with the cluster: one row for each cause, the worst first.

import { Fragment, type JSX } from "preact";
import { count, counted, duration } from "../../format";
import { href, topicHref } from "../../route";
import { Message, Nodes, Notice } from "../../ui/basics";
import { Cause, FirstRows, Rest } from "../../ui/cause";
import { type Finding, FindingRow } from "../../ui/finding";
import { Name, PARTITION } from "../../ui/names";
import { type Column, Table } from "../../ui/table";
import type { Cluster } from "../overview";

type PartitionCause = Cluster["partition_causes"][number];

const TOPICS_SHOWN = 3;

const NEXT_STEP = "next step: ";
const EFFECTS: Record<string, string> = {
  offline: "Clients can neither produce nor consume.",
  "read-only": "Producers are rejected.",
  "under min ISR": "Producers with acks=all are rejected.",
  stalled: "Writes do not commit, and consumers get no new records.",
  "under-replicated": "Clients are not affected.",
};

export function Health({ cluster }: { cluster: Cluster }): JSX.Element {
  const rows = (findings: Finding[]): JSX.Element[] =>
    findings.map((finding) => <FindingRow key={finding.cause} finding={finding} />);
  const causes = (affectsClients: boolean): JSX.Element[] =>
    cluster.partition_causes
      .filter((cause) => (cause.state !== "under-replicated") === affectsClients)
      .map((cause) => <Partitions key={identity(cause)} cause={cause} cluster={cluster} />);
  // The headline has the counts of partitions.
  const isCount = ({ code }: Finding): boolean => code.startsWith("partitions_");
  const counts = cluster.findings.filter(isCount).map(({ cause }) => cause);
  const quorum = cluster.findings.find(({ code }) => code === "no_controller");
  const problems = cluster.findings.filter((it) => it.severity === "problem" && it !== quorum && !isCount(it));
  const advice = cluster.findings
    .filter(({ code }) => code === "next_step")
    .map(({ cause }) => (
      <Cause key={cause} tone="plain" badge="next step" title={<Message text={cause.slice(NEXT_STEP.length)} />} />
    ));
  const remarks = rows(cluster.findings.filter((it) => it.severity !== "problem" && it.code !== "next_step"));
  const warnings = cluster.findings.filter((it) => it.severity === "warning").length;
  return (
    <div class="card causes">
      {cluster.healthy ? (
        <Notice tone={warnings > 0 ? "warn" : "good"}>
          {warnings > 0 ? (
            <>
              <strong>{counted(warnings, "warning")}.</strong> The nodes and replicas are healthy, but something needs
              attention.
            </>
          ) : (
            <>
              <strong>Healthy.</strong> Every node is active, and every replica is in sync.
            </>
          )}
        </Notice>
      ) : (
        <Notice tone="bad">
          <strong>Not healthy.</strong> {counts.length > 0 && <Message text={counts.join(", ")} />}{" "}
          {cluster.partition_causes.some((cause) => cause.state.startsWith("under")) && (
            <a href={href(["why", "replicas"])}>Why are replicas out of sync?</a>
          )}
        </Notice>
      )}
      {quorum && <NoController cluster={cluster} problem={quorum.cause} />}
      {quorum && advice}
      <FirstRows rows={causes(true)} max={3} noun="causes that affect clients" />
      <FirstRows rows={rows(problems)} max={3} noun="problems" />
      {!quorum && advice}
      <FirstRows rows={causes(false)} max={2} noun="causes of under-replication" />
      <FirstRows
        rows={remarks}
        max={cluster.healthy ? Math.max(3, Math.min(8, warnings)) : Math.min(3, warnings)}
        noun="warnings and notes"
      />
    </div>
  );
}

function NoController({ cluster, problem }: { cluster: Cluster; problem: string }): JSX.Element {
  const down = cluster.nodes.filter(({ state }) => state === "fenced" || state === "no answer");
  const nodes = down.map(({ node }) => `node ${node}`).join(" and ");
  const title = (
    <>
      <strong>
        {nodes ? `No active controller: ${nodes} ${down.length > 1 ? "are" : "is"} down.` : <Message text={problem} />}
      </strong>{" "}
      Until a majority of the voters is connected, no leader is elected and no metadata can change.
    </>
  );
  return <Cause tone="bad" badge="no controller" title={title} />;
}

const identity = (cause: PartitionCause): string =>
  JSON.stringify([cause.state, cause.missing, cause.has_no_other_replica, cause.allows_unclean_election]);

function Partitions({ cause, cluster }: { cause: PartitionCause; cluster: Cluster }): JSX.Element {
  const faults = cause.missing.map(({ node, why }) => {
    const { heard_ms_ago: silence, state } = cluster.nodes.find((other) => other.node === node) ?? {};
    const isSilent = state === "fenced" && silence != null && silence >= 5000;
    return `node ${node} ${why}${isSilent ? ` (silent for ${duration(silence)})` : ""}`;
  });
  const others = cause.has_no_other_replica
    ? ", and no other node has a replica"
    : cause.allows_unclean_election
      ? ", and the other replicas may lack records"
      : "";
  const topics = cause.topics.slice(0, TOPICS_SHOWN).map((topic, index) => (
    <Fragment key={topic}>
      {index > 0 && ", "}
      <a href={topicHref(topic, "partitions")}>
        <Name name={topic} />
      </a>
    </Fragment>
  ));
  // Without a controller, the leaders and in-sync replicas in the metadata may be outdated.
  const isUnknown = cause.state === "under-replicated" && cluster.findings.some(({ code }) => code === "no_controller");
  const more = cause.topic_count - topics.length;
  return (
    <Cause
      tone={cause.state === "under-replicated" ? "warn" : "bad"}
      badge={cause.state}
      title={
        <>
          <strong>
            {counted(cause.count, "partition")}: {faults.join(" and ") || "too few replicas are assigned"}
            {others}.
          </strong>{" "}
          {isUnknown ? "Without a controller, clients may be affected." : EFFECTS[cause.state]} {remedy(cause)}
        </>
      }
      note={
        <>
          In {topics}
          {more > 0 && ` and ${count(more)} more`}
        </>
      }
    >
      <Table id="partitions" rows={cause.partitions} columns={columns(cause)} empty={null} page={10} />
      <Rest shown={cause.partitions.length} total={cause.count}>
        <a href={href(["topics"])}>Topics</a> lists every affected topic.
      </Rest>
    </Cause>
  );
}

function remedy({ missing, allows_unclean_election }: PartitionCause): string {
  const nodes = (...reasons: string[]): string =>
    missing
      .filter(({ why }) => reasons.includes(why))
      .map(({ node }) => `node ${node}`)
      .join(" and ");
  const [down, full, broken] = [
    nodes("is fenced", "does not answer"),
    nodes("has a full disk"),
    nodes("cannot use its log"),
  ];
  const steps = [
    down && `Start ${down}, or check the network.`,
    full && `Free disk space on ${full}.`,
    broken && `See the log output of ${broken}.`,
    allows_unclean_election && "The last resort is an unclean election, which may lose records.",
  ];
  return steps.filter(Boolean).join(" ");
}

function columns(cause: PartitionCause): Column<PartitionCause["partitions"][number]>[] {
  return [
    PARTITION,
    { label: "Leader", value: (row) => row.leader },
    {
      label: "Replicas",
      cell: (row) => <Nodes nodes={row.replicas} inSync={row.leader === null ? [] : row.isr} />,
    },
    cause.allows_unclean_election
      ? { label: "Unclean election", kind: "wide", cell: (row) => <code>{row.command}</code> }
      : {
          label: "Reason",
          kind: "wide",
          cell: (row) => row.missing.map(({ node, why }) => `node ${node} ${why}`).join(", "),
        },
  ];
}
