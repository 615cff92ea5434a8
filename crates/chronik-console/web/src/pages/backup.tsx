// The backup: what would be lost now, each node's uploads, and the deleted topics that can be restored.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { count, counted, duration, MISSING, sentence } from "../format";
import type { Item, Response } from "../openapi";
import { href, topicHref } from "../route";
import { Badge, Command, Empty, Header, Loaded, Message, Notice, Section, Stat } from "../ui/basics";
import { Copy } from "../ui/clipboard";
import { type Column, Table } from "../ui/table";
import { Ago, Time } from "../ui/time";

type Backup = Response<"GET /backup">;
type Node = Backup["nodes"][number];
type Deleted = Item<"GET /backup/deleted-topics">;

const WINDOW = "chronik.remote.restore.window.ms";

export function BackupPage(): JSX.Element {
  const query = useQuery("GET /backup", 3000);
  const urls = [...new Set(query.data?.nodes.flatMap(({ url }) => url ?? []))];
  const about = urls.length > 0 && (
    <>
      Store <code>{urls.join(", ")}</code>
      {query.data?.same_store && ", the same on all nodes that respond"}
    </>
  );
  return (
    <>
      <Header title="Backup" about={about} />
      <Loaded query={query}>
        {(backup) => (
          <>
            {backup.problems.map((problem) => (
              <Notice key={problem} tone="bad">
                <Message text={problem} />
              </Notice>
            ))}
            {backup.enabled ? <Status key="status" backup={backup} /> : <Off />}
          </>
        )}
      </Loaded>
    </>
  );
}

function Off(): JSX.Element {
  return (
    <div class="card">
      <Empty title="Nothing is backed up">
        Set <code>chronik.remote.url</code> on every node, such as <code>s3://backups/chronik</code> or{" "}
        <code>file:///mnt/backup</code>, and restart the nodes one by one.
      </Empty>
    </div>
  );
}

function Status({ backup }: { backup: Backup }): JSX.Element {
  const { lag_offsets: lacking, restore_window_ms: window } = backup;
  const uncovered = uncoveredTopics(backup);
  const interval = Math.max(...backup.nodes.map((node) => node.interval_ms ?? 0));
  return (
    <>
      <Notice tone={backup.healthy ? "good" : "warn"}>
        <strong>Would be lost now:</strong> {backup.would_be_lost}
        {uncovered.length > 0 && `. So would ${counted(uncovered.length, "topic")} that the backup does not cover`}.
      </Notice>
      <div class="card stats">
        <Stat
          label="Not yet uploaded"
          value={lacking === null ? "Unknown" : counted(lacking, "offset")}
          note={lacking ? `of the last ${duration(backup.lag_ms)}` : undefined}
        />
        <Stat label="Upload interval" value={duration(interval)} />
        <Stat
          label="Restore window"
          value={window === null ? "Unlimited" : duration(window)}
          note={<a href={href(["settings", "cluster"], { q: WINDOW })}>Change</a>}
        />
        <Stat label="Topics not covered" value={count(uncovered.length)} />
      </div>
      <Section title="Nodes">
        <Table rows={backup.nodes} columns={NODES} empty={null} />
      </Section>
      {uncovered.length > 0 && (
        <Section title="Topics that are not covered">
          <Table id="uncovered" rows={uncovered} columns={UNCOVERED} empty={null} page={10} />
        </Section>
      )}
      {backup.shortened_partitions.length > 0 && (
        <Notice tone="warn">
          These partitions have lost records that the backup still has, which <code>chronik backup restore --as</code>{" "}
          returns: {backup.shortened_partitions.join(", ")}
        </Notice>
      )}
      <DeletedTopics key="deleted" window={window} />
    </>
  );
}

function nodeState(node: Node): JSX.Element {
  if (!node.responds) return <Badge tone="bad">no response</Badge>;
  if (node.url === null) return <Badge tone="bad">no store</Badge>;
  if (node.error !== null) return <Badge tone="bad">failing</Badge>;
  return node.behind ? <Badge tone="bad">behind</Badge> : <Badge tone="good">working</Badge>;
}

const NODES: Column<Node>[] = [
  { label: "Node", value: (node) => node.id, cell: (node) => <strong>Node {node.id}</strong> },
  { label: "State", cell: nodeState },
  {
    label: "Store",
    kind: "wide",
    cell: (node) => (
      <>
        <code>{node.url ?? MISSING}</code>
        {node.error && <small>{sentence(node.error)}</small>}
      </>
    ),
  },
  {
    label: "Last upload",
    value: (node) => node.last_round_ms,
    cell: (node) =>
      node.url !== null && node.last_round_ms === null ? "none since its start" : <Ago ms={node.last_round_ms} />,
  },
  { label: "Partitions", kind: "number", value: (node) => node.partitions },
  { label: "Offsets behind", kind: "number", value: (node) => node.lag_offsets },
  {
    label: "Lag",
    kind: "number",
    value: (node) => node.lag_ms,
    cell: (node) => <span title={node.lagging_partition ?? undefined}>{duration(node.lag_ms || null)}</span>,
  },
];

interface Uncovered {
  name: string;
  reason: string;
}

function uncoveredTopics(backup: Backup): Uncovered[] {
  return [
    ...backup.opted_out_topics.map((name) => ({ name, reason: "It has chronik.remote.backup=false." })),
    ...backup.incomplete_topics.map((name) => ({ name, reason: "Its first backup is not finished." })),
  ];
}

const UNCOVERED: Column<Uncovered>[] = [
  {
    label: "Topic",
    value: ({ name }) => name,
    cell: ({ name }) => <a href={topicHref(name, "configuration")}>{name}</a>,
  },
  { label: "Reason", kind: "wide", value: ({ reason }) => reason },
];

function DeletedTopics({ window }: { window: number | null }): JSX.Element {
  // Each request reads the store.
  const query = useQuery("GET /backup/deleted-topics", 10_000);
  const columns: Column<Deleted>[] = [
    {
      label: "Topic",
      kind: "text",
      value: (topic) => topic.name,
      cell: (topic) => (
        <>
          {topic.name} {topic.opted_out && <Badge tone="warn">backup was off</Badge>}
          <small>{counted(topic.partitions, "partition")}</small>
        </>
      ),
    },
    {
      label: "Deleted",
      value: (topic) => topic.deleted_ms,
      cell: ({ deleted_ms: at }) => (at === null ? "lost from the metadata" : <Time ms={at} />),
    },
    {
      label: "Kept until",
      cell: ({ deleted_ms: at }) => (at === null || window === null ? "no limit" : <Time ms={at + window} />),
    },
    { label: "Restore with", kind: "wide", cell: (topic) => <Command text={topic.command} /> },
    { label: "", kind: "number", cell: (topic) => <Copy kind="link" label="Copy" text={() => topic.command} /> },
  ];
  const empty = <Empty title="No deleted topics">A deleted topic is listed here from the next upload on.</Empty>;
  return (
    <Section title="Deleted topics" note="The command reads the store, so its shell needs the store's credentials.">
      <Loaded query={query}>
        {({ items }) => <Table id="deleted" rows={items} columns={columns} empty={empty} page={25} />}
      </Loaded>
    </Section>
  );
}
