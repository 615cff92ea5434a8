// One topic: its records, partitions, consumers, schemas and configuration.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { atLeast, count, counted, duration, size } from "../format";
import type { Item, Response } from "../openapi";
import { href, topicHref } from "../route";
import { Badge, Filter, Header, Loaded, Nodes, Notice, Tabs } from "../ui/basics";
import { Action, Field, type Fields } from "../ui/dialog";
import { type Column, Table } from "../ui/table";
import { GroupTable } from "./groups";
import { Records } from "./records";
import { Produce } from "./records/produce";
import { TopicSubjects } from "./subjects";

export type Topic = Response<"GET /topics/{topic}">;
type Partition = Topic["partitions"][number];
type Config = Item<"GET /topics/{topic}/configs">;

const TABS = {
  records: "Records",
  partitions: "Partitions",
  consumers: "Consumers",
  schemas: "Schemas",
  configuration: "Configuration",
};

const records = (partition: Partition): number | null =>
  partition.high_watermark === null || partition.log_start_offset === null
    ? null
    : partition.high_watermark - partition.log_start_offset;

export function TopicPage({ name, tab }: { name: string; tab: string }): JSX.Element {
  const query = useQuery("GET /topics/{topic}", 3000, { topic: name });
  const [produced, setProduced] = useState(0);
  const topic = query.data;
  const remove = async (): Promise<string> => {
    const { backup_warning: warning } = await call("DELETE /topics/{topic}", { topic: name });
    location.hash = href(["topics"]);
    return `Deleted topic ${name}${warning ? `. The backup may lack its last records: ${warning}` : ""}`;
  };
  const afterProduce = (): void => {
    setProduced(produced + 1);
    query.reload();
  };
  return (
    <>
      <Header title={name} parent={["Topics", "topics"]} about={topic && summary(topic)}>
        {topic && (
          <>
            <Action
              label="Delete topic"
              title="Delete this topic?"
              kind="danger"
              needs="delete_topic"
              confirm={name}
              submit={remove}
            >
              <p>All its records are deleted from every node. This cannot be undone.</p>
            </Action>
            <Produce topic={topic} onProduced={afterProduce} />
          </>
        )}
      </Header>
      {topic?.importing && (
        <Notice tone="warn">
          This topic is being imported. It refuses writes until <code>chronik migrate promote</code> or its restore has
          finished.
        </Notice>
      )}
      <Tabs base={["topics", name]} tabs={TABS} current={tab} />
      <Loaded query={query}>
        {(topic) => {
          if (tab === "partitions") return <Partitions topic={topic} reload={query.reload} />;
          if (tab === "consumers") return <Consumers name={name} />;
          if (tab === "schemas") return <TopicSubjects topic={name} />;
          if (tab === "configuration") return <Configuration topic={topic} />;
          return <Records topic={topic} produced={produced} />;
        }}
      </Loaded>
    </>
  );
}

function isTiered(partitions: Partition[]): boolean {
  return partitions.some((partition) => partition.remote_bytes !== null);
}

function summary({ partitions, replication_factor }: Topic): string {
  const hasSizes = partitions.some((partition) => partition.bytes !== null);
  const parts = [
    counted(partitions.length, "partition"),
    counted(replication_factor, "replica"),
    atLeast(partitions.map(records), (total) => counted(total, "record")),
    hasSizes &&
      atLeast(
        partitions.map((partition) => partition.bytes),
        size,
      ),
    isTiered(partitions) &&
      atLeast(
        partitions.map((partition) => partition.remote_bytes),
        (total) => `${size(total)} remote`,
      ),
  ];
  return parts.filter(Boolean).join(" · ");
}

function Partitions({ topic, reload }: { topic: Topic; reload: () => void }): JSX.Element {
  const state = (row: Partition): JSX.Element => (
    <>
      {row.leader === null && (
        <>
          <Badge tone="bad">offline</Badge>{" "}
          <a href={href(["overview"])}>
            {row.fenced_replicas.map((node) => `node ${node} is fenced`).join(", ") || "Why?"}
          </a>
        </>
      )}
      {row.leader !== null && row.high_watermark === null && <Badge tone="bad">no response from the leader</Badge>}
      {row.adding_replicas.length > 0 && <Badge>moving</Badge>}{" "}
      {row.leader !== null && row.isr.length < row.replicas.length - row.adding_replicas.length && (
        <a href={href(["why", "replicas"], { q: topic.name })}>Why is it out of sync?</a>
      )}{" "}
      {(row.last_stable_offset ?? Infinity) < (row.high_watermark ?? 0) && (
        <a href={href(["why", "transactions"], { q: topic.name })}>Open transaction</a>
      )}
    </>
  );
  const columns: Column<Partition>[] = [
    {
      label: "Partition",
      value: (row) => row.partition,
      cell: (row) => <a href={topicHref(topic.name, "records", { partition: row.partition })}>{row.partition}</a>,
    },
    { label: "Leader", value: (row) => row.leader },
    {
      label: "Replicas",
      cell: (row) => (
        <Nodes nodes={row.replicas} inSync={row.leader === null ? [] : row.isr} adding={row.adding_replicas} />
      ),
    },
    { label: "", kind: "wide", cell: state },
    { label: "Start offset", kind: "number", value: (row) => row.log_start_offset },
    { label: "Last stable offset", kind: "number", value: (row) => row.last_stable_offset },
    { label: "High watermark", kind: "number", value: (row) => row.high_watermark },
    { label: "Records", kind: "number", value: records },
    { label: "Size", kind: "number", value: (row) => row.bytes, cell: (row) => size(row.bytes) },
  ];
  if (isTiered(topic.partitions)) {
    columns.push({
      label: "Remote size",
      kind: "number",
      value: (row) => row.remote_bytes,
      cell: (row) => size(row.remote_bytes),
    });
  }
  const add = async (fields: Fields): Promise<string> => {
    await call("PATCH /topics/{topic}", { topic: topic.name, body: { partitions: fields.number("partitions") } });
    reload();
    return `The topic has ${fields.text("partitions")} partitions now`;
  };
  return (
    <>
      <Table
        rows={topic.partitions.toSorted(
          (a, b) => Number(b.high_watermark === null) - Number(a.high_watermark === null),
        )}
        columns={columns}
        empty={null}
      />
      <div class="actions">
        <Action label="Add partitions" title="Add partitions" needs="add_partitions" confirm={topic.name} submit={add}>
          <p>Partitions cannot be removed, and existing keys will map to other partitions.</p>
          <Field label="New total" hint={`The topic has ${count(topic.partitions.length)} now.`}>
            <input name="partitions" type="number" min={topic.partitions.length + 1} required />
          </Field>
        </Action>
      </div>
    </>
  );
}

function Consumers({ name }: { name: string }): JSX.Element {
  return <GroupTable query={useQuery("GET /groups", 5000, { topic: name })} />;
}

/** What a number of milliseconds or bytes amounts to. */
function meaning({ name, value }: Config): string | undefined {
  const amount = Number(value);
  if (value === "9223372036854775807" || (value === "-1" && name.startsWith("retention."))) return "unlimited";
  if (amount >= 1000 && name.endsWith(".ms")) return duration(amount);
  return amount >= 1024 && name.endsWith(".bytes") ? size(amount) : undefined;
}

function Configuration({ topic }: { topic: Topic }): JSX.Element {
  const query = useQuery("GET /topics/{topic}/configs", 10_000, { topic: topic.name });
  const set = async (name: string, value: string | null): Promise<string> => {
    await call("PATCH /topics/{topic}", { topic: topic.name, body: { configs: { [name]: value } } });
    query.reload();
    return `${value === null ? "Reset" : "Changed"} ${name}`;
  };
  const actions = (config: Config): JSX.Element => {
    const common = {
      kind: "link" as const,
      needs: "configure_topic" as const,
      refusal: config.read_only && "It cannot be changed",
    };
    // These can make the node delete records.
    const confirm = /^(retention\.|cleanup\.policy)/.test(config.name) ? topic.name : undefined;
    return (
      <>
        {config.source === "topic" && (
          <Action
            {...common}
            label="Reset"
            title={`Reset ${config.name}`}
            confirm={confirm}
            submit={() => set(config.name, null)}
          >
            <p>The topic takes the cluster's value again.</p>
          </Action>
        )}
        <Action
          {...common}
          label="Edit"
          verb="Save"
          title={`Change ${config.name}`}
          confirm={confirm}
          submit={(fields) => set(config.name, fields.text("value"))}
        >
          <Field label="Value" hint={confirm && "A new value can delete existing records."}>
            <input name="value" defaultValue={config.value ?? ""} />
          </Field>
        </Action>
      </>
    );
  };
  const columns: Column<Config>[] = [
    {
      label: "Name",
      value: (config) => config.name,
      cell: (config) => (config.source === "topic" ? <strong>{config.name}</strong> : config.name),
    },
    {
      label: "Value",
      kind: "wide",
      cell: (config) => (
        <>
          <code>{config.value}</code> <span class="muted">{meaning(config)}</span>
        </>
      ),
    },
    {
      label: "Source",
      cell: (config) =>
        config.source === "topic" ? <Badge tone="good">this topic</Badge> : <span class="muted">{config.source}</span>,
    },
    { label: "", kind: "number", cell: actions },
  ];
  return (
    <>
      <Filter label="Filter settings" />
      <Loaded query={query}>
        {({ items }) => <Table rows={items} columns={columns} text={(config) => config.name} empty={null} />}
      </Loaded>
    </>
  );
}
