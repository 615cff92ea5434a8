// The metrics that clients push (KIP-714): the client instances, and the latest metrics of one.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { ago, counted, duration, MISSING, size } from "../format";
import type { Item } from "../openapi";
import { href, useLocation } from "../route";
import { Badge, Empty, Loaded, Message, Notice, Section } from "../ui/basics";
import { PRINCIPAL } from "../ui/names";
import { type Column, Table } from "../ui/table";
import { Ago } from "../ui/time";

type Instance = Item<"GET /client-metrics">;
type Point = Item<"GET /client-metrics/instance">;

const PATH = ["why", "client-metrics"];
const SUBSCRIBE =
  "kafka-client-metrics.sh --bootstrap-server HOST:PORT --alter --name all --metrics '*' --interval 30000";
const decimal = new Intl.NumberFormat("en-US", { maximumFractionDigits: 3 });

const INSTANCE_COLUMNS: Column<Instance>[] = [
  {
    label: "Client",
    kind: "wide",
    value: (row) => row.client_id,
    cell: (row) => (
      <>
        <a href={href(PATH, { instance: row.instance_id, node: row.node })}>{row.client_id || row.instance_id}</a>{" "}
        {row.terminated && <Badge>closed</Badge>}
        <small>{row.software}</small>
      </>
    ),
  },
  PRINCIPAL,
  { label: "Instance", value: (row) => row.instance_id },
  { label: "Node", value: (row) => row.node },
  { label: "Interval", kind: "number", value: (row) => row.interval_ms, cell: (row) => duration(row.interval_ms) },
  { label: "Size", kind: "number", value: (row) => row.bytes, cell: (row) => size(row.bytes) },
  { label: "Pushed", kind: "number", value: (row) => row.pushed_ms_ago, cell: (row) => <Ago ms={row.pushed_ms_ago} /> },
];

const labels = (row: Point): string =>
  Object.entries(row.labels)
    .map(([key, value]) => `${key}=${value}`)
    .join(", ");

const POINT_COLUMNS: Column<Point>[] = [
  { label: "Metric", kind: "wide", value: (row) => row.name },
  { label: "Labels", kind: "wide", value: labels },
  { label: "Type", value: (row) => row.kind },
  {
    label: "Value",
    kind: "number",
    value: (row) => row.value,
    cell: (row) => (row.value === null ? MISSING : decimal.format(row.value)),
  },
];

export function ClientMetrics(): JSX.Element {
  const { query } = useLocation();
  const id = query.get("instance");
  return id ? <Metrics id={id} node={query.get("node") ?? ""} /> : <Instances />;
}

function Instances(): JSX.Element {
  const text = (row: Instance): string =>
    [row.client_id, row.principal, row.address, row.software, row.instance_id].join(" ");
  const order = (a: Instance, b: Instance): number =>
    a.client_id.localeCompare(b.client_id) || a.instance_id.localeCompare(b.instance_id) || a.node - b.node;
  return (
    <Loaded query={useQuery("GET /client-metrics", 3000)}>
      {({ items, subscriptions, invalid_subscriptions }) => (
        <>
          {!!invalid_subscriptions && (
            <Notice tone="warn">
              An invalid pattern disables {counted(invalid_subscriptions, "subscription")}. The log event{" "}
              <code>client_metrics_pattern_invalid</code> has the details.
            </Notice>
          )}
          <Table
            rows={items.toSorted(order)}
            columns={INSTANCE_COLUMNS}
            text={text}
            empty={
              subscriptions === 0 ? (
                <Empty title="There is no client metrics subscription">
                  Clients push metrics only if a subscription requests them. Create one with <code>{SUBSCRIBE}</code>
                </Empty>
              ) : (
                <Empty title="No client has a matching subscription">
                  A running client finds a new subscription within five minutes, if enable.metrics.push is on.
                </Empty>
              )
            }
          />
        </>
      )}
    </Loaded>
  );
}

function Metrics({ id, node }: { id: string; node: string }): JSX.Element {
  return (
    <Loaded query={useQuery("GET /client-metrics/instance", 5000, { name: id, node })}>
      {({ instance, items, error }) => (
        <Section
          title={instance.client_id || id}
          note={[
            instance.software,
            `${instance.principal} from ${instance.address}`,
            instance.pushed_ms_ago !== null && `pushed ${ago(instance.pushed_ms_ago)}`,
          ]
            .filter(Boolean)
            .join(" · ")}
          actions={<a href={href(PATH)}>All clients</a>}
        >
          {error ? (
            <Notice tone="warn">
              <Message text={error} />
            </Notice>
          ) : (
            <Table
              rows={items.toSorted((a, b) => a.name.localeCompare(b.name))}
              columns={POINT_COLUMNS}
              text={(row) => `${row.name} ${labels(row)}`}
              empty={<Empty title="The client has not pushed any metrics" />}
            />
          )}
        </Section>
      )}
    </Loaded>
  );
}
