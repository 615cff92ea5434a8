// The producers and consumers of one topic or of all, including disconnected clients.

import type { JSX } from "preact";
import { useQuery } from "../api";
import { compact, count, duration, MISSING, perSecond, size, sum } from "../format";
import type { Item } from "../openapi";
import { Empty, Loaded } from "../ui/basics";
import { CLIENT, PRINCIPAL } from "../ui/names";
import { type Column, Table } from "../ui/table";
import { Ago } from "../ui/time";

type Client = Item<"GET /client-usage">;

const TOPICS_SHOWN = 3;

function traffic(label: string, key: "writes" | "reads"): Column<Client> {
  return {
    label,
    kind: "wide",
    value: (row) => sum(Object.values(row[key]), (amount) => amount.per_second),
    cell: (row) => {
      const topics = Object.entries(row[key]).sort(([, a], [, b]) => b.per_second - a.per_second);
      return topics.length === 0 ? (
        MISSING
      ) : (
        <>
          {topics.slice(0, TOPICS_SHOWN).map(([name, amount]) => (
            <div key={name}>
              {name}
              <small>
                {perSecond(size)(amount.per_second)}, {size(amount.total)} in all
              </small>
            </div>
          ))}
          {topics.length > TOPICS_SHOWN && <small>and {count(topics.length - TOPICS_SHOWN)} more</small>}
        </>
      );
    },
  };
}

const COLUMNS: Column<Client>[] = [
  CLIENT,
  PRINCIPAL,
  traffic("Writes", "writes"),
  traffic("Reads", "reads"),
  {
    label: "Refused",
    kind: "wide",
    cell: (row) =>
      row.refused.map((it) => (
        <small key={it.api + it.error} class="whole-words">
          {it.api}: {it.error} ({count(it.count)})
        </small>
      )),
  },
  {
    label: "Requests/s",
    kind: "number",
    value: (row) => row.requests.per_second,
    cell: (row) => compact(row.requests.per_second),
  },
  {
    label: "Connections",
    kind: "number",
    value: (row) => row.connections,
    cell: (row) =>
      row.connections > 0 ? (
        count(row.connections)
      ) : (
        <>
          left <Ago ms={row.last_request_ms_ago} />
        </>
      ),
  },
];

export function ClientUsage({ topic }: { topic?: string }): JSX.Element {
  const text = (row: Client): string =>
    [row.client_id, row.principal, row.address, row.software, ...Object.keys({ ...row.writes, ...row.reads })].join(
      " ",
    );
  return (
    <Loaded query={useQuery("GET /client-usage", 5000, { topic })}>
      {({ items, watched_ms, only_own }) => (
        <>
          <Table rows={items} columns={COLUMNS} text={text} empty={<Empty title="No clients" />} />
          <small class="footnote">
            In the last {duration(watched_ms)}: a node forgets its clients when it restarts.
            {only_own && " Without Describe on the cluster, you see only your own."}
          </small>
        </>
      )}
    </Loaded>
  );
}
