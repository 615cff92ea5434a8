// The list of topics, and creating one.

import type { JSX } from "preact";
import { call, useQuery } from "../api";
import { counted, size, sum } from "../format";
import type { Item } from "../openapi";
import { topicHref, useParameter } from "../route";
import { Badge, Empty, Filter, Header, Loaded } from "../ui/basics";
import { Action, Field, type Fields } from "../ui/dialog";
import { type Column, Table } from "../ui/table";

type Topic = Item<"GET /topics">;

const COLUMNS: Column<Topic>[] = [
  {
    label: "Name",
    kind: "wide",
    value: (topic) => topic.name,
    cell: (topic) => (
      <>
        <a href={topicHref(topic.name)}>{topic.name}</a> {topic.internal && <Badge>internal</Badge>}
      </>
    ),
  },
  {
    label: "Health",
    value: (topic) => -(topic.offline * 1e6 + topic.under_replicated),
    cell: (topic) => {
      if (topic.offline > 0) return <Badge tone="bad">{topic.offline} offline</Badge>;
      if (topic.under_replicated > 0) return <Badge tone="warn">{topic.under_replicated} under-replicated</Badge>;
      return <Badge tone="good">in sync</Badge>;
    },
  },
  { label: "Partitions", kind: "number", value: (topic) => topic.partitions },
  { label: "Replicas", kind: "number", value: (topic) => topic.replication_factor },
  { label: "Records", kind: "number", value: (topic) => topic.records },
  { label: "Size", kind: "number", value: (topic) => topic.bytes, cell: (topic) => size(topic.bytes) },
];

export function TopicsPage(): JSX.Element {
  const query = useQuery("GET /topics", 5000);
  const [internal, setInternal] = useParameter("internal");
  const topics = query.data?.items.filter((topic) => internal || !topic.internal);
  const about =
    topics &&
    `${counted(topics.length, "topic")}, ${counted(
      sum(topics, (topic) => topic.partitions),
      "partition",
    )}`;
  return (
    <>
      <Header title="Topics" about={about ?? "Loading"}>
        <CreateTopic />
      </Header>
      <Filter label="Filter topics">
        <label class="check">
          <input type="checkbox" checked={!!internal} onChange={() => setInternal(internal ? "" : "1")} /> Internal
          topics
        </label>
      </Filter>
      <Loaded query={query}>
        {() => (
          <Table
            rows={topics ?? []}
            columns={COLUMNS}
            text={(topic) => topic.name}
            empty={
              <Empty title="No topics yet">
                Create one here, or with <code>chronik topic create orders</code>. Topics that you may not describe are
                hidden.
              </Empty>
            }
          />
        )}
      </Loaded>
    </>
  );
}

function CreateTopic(): JSX.Element {
  const submit = async (fields: Fields): Promise<string> => {
    const name = fields.text("name");
    const configs = Object.fromEntries(fields.pairs("configs"));
    await call("POST /topics", {
      body: { name, partitions: fields.number("partitions"), replication_factor: fields.number("replicas"), configs },
    });
    location.hash = topicHref(name);
    return `Created topic ${name}`;
  };
  return (
    <Action label="Create topic" title="Create a topic" kind="primary" submit={submit}>
      <Field label="Name" hint="Letters, digits, dots, underscores and hyphens.">
        <input name="name" required />
      </Field>
      <div class="row">
        <Field label="Partitions">
          <input name="partitions" type="number" min={1} placeholder="Cluster default" />
        </Field>
        <Field label="Replication factor">
          <input name="replicas" type="number" min={1} placeholder="Cluster default" />
        </Field>
      </div>
      <Field label="Configuration" hint="Optional: one name=value per line.">
        <textarea name="configs" rows={3} placeholder="cleanup.policy=compact" />
      </Field>
    </Action>
  );
}
