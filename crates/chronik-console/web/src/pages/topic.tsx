// One topic: its records, partitions, consumers, schemas, table and configuration.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { atLeast, compact, count, counted, duration, perSecond, sentence, size } from "../format";
import type { Response } from "../openapi";
import { href, topicHref } from "../route";
import { Badge, Header, Loaded, Message, Nodes, Notice, Section, Tabs } from "../ui/basics";
import { Action, Field, type Fields } from "../ui/dialog";
import { type Column, Table } from "../ui/table";
import { ClientUsage } from "./client-usage";
import { GroupTable } from "./groups";
import { Records } from "./records";
import { Produce } from "./records/produce";
import { type Owner, Settings } from "./settings/table";
import { TopicSubjects } from "./subjects";
import { IcebergTable } from "./topic/iceberg";
import { Import } from "./topic/import";
import { useRates } from "./topic/rates";
import { Trim } from "./topic/trim";

export type Topic = Response<"GET /topics/{topic}">;
type Partition = Topic["partitions"][number];

const TABS = {
  records: "Records",
  partitions: "Partitions",
  consumers: "Consumers",
  clients: "Clients",
  schemas: "Schemas",
  table: "Table",
  configuration: "Configuration",
};

const records = (partition: Partition): number | null =>
  partition.high_watermark === null || partition.log_start_offset === null
    ? null
    : partition.high_watermark - partition.log_start_offset;

function DeletionWarnings({ topic }: { topic: string }): JSX.Element {
  const { data, error } = useQuery("GET /topics/{topic}/delete-preview", 30_000, { topic });
  return (
    <>
      {data && <p>{data.undo ? sentence(data.undo.text) : "An empty topic is not kept, so this cannot be undone."}</p>}
      {(error ? [error.message] : data?.warnings)?.map((text) => (
        <Notice key={text} tone="warn">
          <Message text={text} />
        </Notice>
      ))}
    </>
  );
}

function GrowthWarning({ topic }: { topic: string }): JSX.Element | null {
  const warning = useQuery("GET /topics/{topic}/growth-preview", 30_000, { topic }).data?.warning;
  return warning ? (
    <Notice tone="bad">
      <Message text={warning} />
    </Notice>
  ) : null;
}

export function TopicPage({ name, tab }: { name: string; tab: string }): JSX.Element {
  const query = useQuery("GET /topics/{topic}", 3000, { topic: name });
  const [produced, setProduced] = useState(0);
  const topic = query.data;
  const afterProduce = (): void => {
    setProduced(produced + 1);
    query.reload();
  };
  return (
    <>
      <Header
        title={name}
        parent={["Topics", "topics"]}
        about={
          topic && (
            <>
              <Retention name={name} />
              {summary(topic)}
              <Traffic name={name} />
            </>
          )
        }
      >
        {topic && <Produce topic={topic} onProduced={afterProduce} />}
      </Header>
      {topic?.importing && <Import topic={name} />}
      <Tabs base={["topics", name]} tabs={TABS} current={tab} />
      <Loaded query={query}>
        {(topic) => {
          if (tab === "partitions") return <Partitions topic={topic} reload={query.reload} />;
          if (tab === "consumers") return <Consumers name={name} />;
          if (tab === "clients") return <ClientUsage topic={name} />;
          if (tab === "schemas") return <TopicSubjects topic={name} />;
          if (tab === "table") return <IcebergTable topic={name} />;
          if (tab === "configuration") return <Configuration topic={topic} reload={query.reload} />;
          return <Records topic={topic} produced={produced} />;
        }}
      </Loaded>
    </>
  );
}

const recordCount = ({ partitions }: Topic): string =>
  atLeast(partitions.map(records), (total) => counted(total, "record"));

function Traffic({ name }: { name: string }): JSX.Element | null {
  const rates = useRates(name);
  const rate = rates.of(name);
  if (!rate) return null;
  const bound = rates.missing.length > 0 ? "≥ " : "";
  return (
    <>
      {` · in ${bound}${compact(rate.records)} records/s, ${perSecond(size)(rate.produced)}`}
      {` · out ${bound}${perSecond(size)(rate.fetched)}`}
    </>
  );
}

function summary(topic: Topic): string {
  const { partitions, replication_factor, tiered } = topic;
  const hasSizes = partitions.some((partition) => partition.bytes !== null);
  const parts = [
    counted(partitions.length, "partition"),
    counted(replication_factor, "replica"),
    recordCount(topic),
    hasSizes &&
      atLeast(
        partitions.map((partition) => partition.bytes),
        (total) => `${size(total)}${tiered ? " local" : ""}`,
      ),
    hasSizes &&
      tiered &&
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
    {
      label: topic.tiered ? "Local size" : "Size",
      kind: "number",
      value: (row) => row.bytes,
      cell: (row) => size(row.bytes),
    },
  ];
  if (topic.tiered) {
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
          <GrowthWarning topic={topic.name} />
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

function Configuration({ topic: described, reload }: { topic: Topic; reload: () => void }): JSX.Element {
  const topic = described.name;
  const owner: Owner = {
    source: "topic",
    label: "this topic",
    needs: "configure_topic",
    topic,
    preview: (body) => call("POST /topics/{topic}/configs/preview", { topic, body }),
    alter: (body) => call("PATCH /topics/{topic}", { topic, body }),
  };
  return (
    <>
      <Settings owner={owner} query={useQuery("GET /topics/{topic}/configs", 10_000, { topic })} />
      <Deletion topic={described} reload={reload} />
    </>
  );
}

function Deletion({ topic, reload }: { topic: Topic; reload: () => void }): JSX.Element {
  const { name } = topic;
  const remove = async (): Promise<string> => {
    const { backup_warning: warning } = await call("DELETE /topics/{topic}", { topic: name });
    location.hash = href(["topics"]);
    return `Deleted topic ${name}${warning ? `. The backup may lack its last records: ${warning}` : ""}`;
  };
  return (
    <Section title="Delete">
      <div class="row">
        <Trim topic={topic} onDone={reload} />
        <Action
          label="Delete topic"
          title="Delete this topic?"
          kind="danger"
          needs="delete_topic"
          refusal={topic.internal && "the topic is internal"}
          confirm={name}
          submit={remove}
        >
          <p>This deletes {recordCount(topic)}.</p>
          <DeletionWarnings topic={name} />
        </Action>
      </div>
    </Section>
  );
}

/** How long the topic keeps its records, as a link to its settings. */
function Retention({ name }: { name: string }): JSX.Element | null {
  const { data } = useQuery("GET /topics/{topic}/configs", 10_000, { topic: name });
  if (!data) return null;
  const setting = (wanted: string): string => data.items.find((item) => item.name === wanted)?.value ?? "";
  const limits = [
    Number(setting("retention.ms")) >= 0 && duration(Number(setting("retention.ms"))),
    Number(setting("retention.bytes")) >= 0 && `${size(Number(setting("retention.bytes")))} per partition`,
  ].filter(Boolean);
  const policy = setting("cleanup.policy");
  const parts = [
    policy.includes("compact") && "compacted",
    policy.includes("delete") && limits.length > 0 && `retention ${limits.join(" or ")}`,
  ].filter(Boolean);
  return (
    <>
      <a href={topicHref(name, "configuration")}>{parts.join(", ") || "kept forever"}</a>
      {" · "}
    </>
  );
}
