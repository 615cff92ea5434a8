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

const severity = (topic: Topic): number => topic.offline * 1e10 + topic.under_min_isr * 1e5 + topic.under_replicated;

const COLUMNS: Column<Topic>[] = [
  {
    label: "Name",
    kind: "wide",
    value: (topic) => topic.name,
    cell: (topic) => (
      <>
        <a href={topicHref(topic.name, topic.offline > 0 ? "partitions" : "records")}>{topic.name}</a>{" "}
        {topic.internal && <Badge>internal</Badge>}
        {topic.importing && <Badge tone="warn">importing</Badge>}
      </>
    ),
  },
  {
    label: "Health",
    value: (topic) => -severity(topic),
    cell: (topic) => {
      const lagging = topic.under_replicated - topic.under_min_isr;
      return (
        <>
          {topic.offline > 0 && <Badge tone="bad">{topic.offline} offline</Badge>}
          {topic.under_min_isr > 0 && <Badge tone="bad">{topic.under_min_isr} under min ISR</Badge>}
          {lagging > 0 && <Badge tone="warn">{lagging} under-replicated</Badge>}
          {severity(topic) === 0 && <Badge tone="good">in sync</Badge>}
        </>
      );
    },
  },
  { label: "Partitions", kind: "number", value: (topic) => topic.partitions },
  { label: "Replicas", kind: "number", value: (topic) => topic.replication_factor },
  { label: "Records", kind: "number", value: (topic) => topic.records },
  { label: "Size", kind: "number", value: (topic) => topic.bytes, cell: (topic) => size(topic.bytes) },
];

function summary(all: Topic[]): string {
  const own = all.filter((topic) => !topic.internal);
  const partitions = sum(own, (topic) => topic.partitions);
  const internal = all.length > own.length ? `, and ${counted(all.length - own.length, "internal topic")}` : "";
  return `${counted(own.length, "topic")}, ${counted(partitions, "partition")}${internal}`;
}

export function TopicsPage(): JSX.Element {
  const query = useQuery("GET /topics", 5000);
  const [internal, setInternal] = useParameter("internal");
  const all = query.data?.items;
  // An unhealthy internal topic is part of an incident, so it is always listed.
  const topics = all
    ?.filter((topic) => internal || !topic.internal || severity(topic) > 0)
    .sort((a, b) => severity(b) - severity(a));
  const about = all && summary(all);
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
    <Action label="Create topic" title="Create a topic" kind="primary" needs="create_topic" submit={submit}>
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
        <textarea name="configs" rows={3} placeholder="retention.ms=7d" />
      </Field>
    </Action>
  );
}
