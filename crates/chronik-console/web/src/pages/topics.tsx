// The list of topics, and creating one.

import type { JSX } from "preact";
import { call, useQuery } from "../api";
import { compact, counted, perSecond, size, sum } from "../format";
import type { Item } from "../openapi";
import { topicHref, useParameter } from "../route";
import { useSession } from "../session";
import { Badge, Empty, Filter, Header, Loaded } from "../ui/basics";
import { Action, Field, type Fields, Options } from "../ui/dialog";
import { type Column, Table } from "../ui/table";
import { type Rate, useRates } from "./topic/rates";

type Topic = Item<"GET /topics"> & { rate?: Rate };

const severity = (topic: Topic): number => topic.offline * 1e10 + topic.under_min_isr * 1e5 + topic.under_replicated;

const COLUMNS: Column<Topic>[] = [
  {
    label: "Name",
    kind: "wide",
    value: (topic) => topic.name,
    cell: (topic) => (
      <>
        <a href={topicHref(topic.name, topic.offline > 0 ? "partitions" : "records")}>{topic.name}</a>{" "}
        {isInternal(topic) && <Badge>internal</Badge>}
        {topic.tiered && <Badge>tiered</Badge>}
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
];

const rateColumn = (label: string, key: keyof Rate, format: (value: number) => string): Column<Topic> => ({
  label,
  kind: "number",
  value: (topic) => topic.rate?.[key] ?? null,
  cell: ({ rate }) => <span class={rate?.[key] ? "" : "muted"}>{perSecond(format)(rate?.[key])}</span>,
});

const RATES = [
  rateColumn("Records in", "records", compact),
  rateColumn("In", "produced", size),
  rateColumn("Out", "fetched", size),
];

const SIZE: Column<Topic> = {
  label: "Size",
  kind: "number",
  value: (topic) => (topic.bytes === null ? null : Math.max(topic.bytes, topic.remote_bytes ?? 0)),
  cell: ({ bytes, remote_bytes: remote, tiered }) =>
    tiered && bytes !== null ? (
      <>
        {size(bytes)} local
        <small>{remote === null ? "remote size unknown" : `${size(remote)} remote`}</small>
      </>
    ) : (
      size(bytes)
    ),
};

/** The brokers do not mark the topic of a schema registry as internal. */
function isInternal(topic: Pick<Topic, "name" | "internal">): boolean {
  return topic.internal || topic.name === "_schemas";
}

function summary(all: Topic[]): string {
  const own = all.filter((topic) => !isInternal(topic));
  const partitions = sum(own, (topic) => topic.partitions);
  const internal = all.length > own.length ? `, and ${counted(all.length - own.length, "internal topic")}` : "";
  return `${counted(own.length, "topic")}, ${counted(partitions, "partition")}${internal}`;
}

export function TopicsPage(): JSX.Element {
  const query = useQuery("GET /topics", 5000);
  const [internal, setInternal] = useParameter("internal");
  const rates = useRates();
  const all = query.data?.items;
  // An unhealthy internal topic is part of an incident, so it is always listed.
  const topics = all
    ?.filter((topic) => internal || !isInternal(topic) || severity(topic) > 0)
    .map((topic): Topic => ({ ...topic, rate: rates.of(topic.name) }))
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
            columns={[...COLUMNS, SIZE, ...RATES]}
            text={(topic) => topic.name}
            empty={<NoTopics />}
          />
        )}
      </Loaded>
      {rates.missing.length > 0 && (
        <small class="footnote">The rates lack the traffic of node {rates.missing.join(", ")}.</small>
      )}
    </>
  );
}

function CreateTopic(): JSX.Element {
  const submit = async (fields: Fields): Promise<string> => {
    const name = fields.text("name");
    const chosen = ["retention.ms", "cleanup.policy"].map((setting) => [setting, fields.text(setting).trim()]);
    const pairs = [...chosen.filter(([, value]) => value !== ""), ...fields.pairs("configs")];
    const repeated = pairs.find(([setting], index) => pairs.findIndex(([other]) => other === setting) < index);
    if (repeated) throw new Error(`${repeated[0]} is set twice`);
    if (/^\d+$/.test(fields.text("retention.ms").trim())) throw new Error("the retention needs a unit, as in 30d");
    const configs = Object.fromEntries(pairs);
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
      <div class="row">
        <Field label="Retention" hint="Such as 12h or 30d; -1 is forever.">
          <input name="retention.ms" placeholder="Cluster default" />
        </Field>
        <Field label="Cleanup policy" hint="Compaction keeps the last record of each key.">
          <select name="cleanup.policy">
            <Options
              of={{
                "": "Cluster default",
                delete: "Delete",
                compact: "Compact",
                "compact,delete": "Compact and delete",
              }}
            />
          </select>
        </Field>
      </div>
      <Field label="Other settings" hint="Optional: one name=value per line.">
        <textarea name="configs" rows={3} placeholder="max.message.bytes=5MB" />
      </Field>
    </Action>
  );
}

function NoTopics(): JSX.Element {
  const { principal, groups, cluster_operations } = useSession();
  return cluster_operations.length > 0 ? (
    <Empty title="No topics yet">
      Create one here, or with <code>chronik topic create orders</code>. Topics that you may not describe are hidden.
    </Empty>
  ) : (
    <Empty title="No topics that you may see">
      An administrator can give rights to <code>{principal}</code>
      {!!groups?.length && ", or to one of your groups"}.
    </Empty>
  );
}
