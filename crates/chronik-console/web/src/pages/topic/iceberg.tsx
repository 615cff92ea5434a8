// A topic's Iceberg table: its rows, its lag, its errors and where to read it.

import type { JSX } from "preact";
import { useQuery } from "../../api";
import { count, counted, duration, MISSING, sentence } from "../../format";
import type { Response } from "../../openapi";
import { topicHref } from "../../route";
import { Empty, Loaded, Message, Notice, Stat } from "../../ui/basics";
import { Time } from "../../ui/time";
import { TableColumns } from "./iceberg-columns";

type Status = Response<"GET /topics/{topic}/table">;
type Table = Status["tables"][number];

export function IcebergTable({ topic }: { topic: string }): JSX.Element {
  const query = useQuery("GET /topics/{topic}/table", 3000, { topic });
  return (
    <Loaded query={query}>
      {(status) => (status.tables[0] ? <State status={status} table={status.tables[0]} /> : <Off topic={topic} />)}
    </Loaded>
  );
}

function Off({ topic }: { topic: string }): JSX.Element {
  return (
    <div class="card">
      <Empty title="This topic is no table">
        With <code>chronik.table.url</code> on every node, and <code>chronik.table=append</code> in its{" "}
        <a href={`${topicHref(topic, "configuration")}?q=chronik.table`}>configuration</a>, each record becomes a row of
        an Iceberg table.
      </Empty>
    </div>
  );
}

function State({ status, table }: { status: Status; table: Table }): JSX.Element {
  const number = (value: number | null): string => (value === null ? MISSING : count(value));
  const lacking = table.lag_offsets === null ? "" : `${counted(table.lag_offsets, "offset")}; `;
  return (
    <>
      {status.problems.map((problem) => (
        <Notice key={problem} tone="bad">
          <Message text={problem} />
        </Notice>
      ))}
      {table.upkeep_error && (
        <Notice tone="warn">
          <Message text={table.upkeep_error} />
        </Notice>
      )}
      {table.gaps.length > 0 && (
        <Notice tone="warn">
          <ul>
            {table.gaps.map((gap) => (
              <li key={`${gap.text} ${gap.found_ms}`}>
                {sentence(gap.text)} Found <Time ms={gap.found_ms} />
              </li>
            ))}
          </ul>
        </Notice>
      )}
      {table.second_columns.map(({ name, text }) => (
        <Notice key={name} tone="warn">
          {sentence(text)}
        </Notice>
      ))}
      {table.erased_until_ms !== null && (
        <Notice tone="plain">
          Old files have erased rows until shortly after {new Date(table.erased_until_ms).toLocaleString()}.
        </Notice>
      )}
      {table.state === "waiting" && <Notice tone="warn">The table waits until the topic's import ends.</Notice>}
      {!status.has_registry && <Notice tone="plain">Without a schema registry, rows have no typed columns.</Notice>}
      <div class="card stats">
        <Stat label="State" value={table.state} note={table.writer !== null && `written by node ${table.writer}`} />
        <Stat
          label="Rows"
          value={number(table.rows)}
          note={table.committed_ms !== null && <Time ms={table.committed_ms} />}
        />
        <Stat label="Bad rows" value={number(table.bad_rows)} note="with a kafka_error" />
        <Stat
          label="Lag"
          value={table.lag_ms === null ? MISSING : duration(table.lag_ms)}
          note={`${lacking}commits every ${duration(table.interval_ms)}`}
        />
      </div>
      {table.rows !== null && <TableColumns topic={table.topic} />}
      {status.url && (
        <Notice tone="plain">
          The files are in <code>{`${status.url}/${table.topic}`}</code>, and only the store's permissions guard them.
          The REST catalog at <code>/iceberg</code> has the table in the namespace <code>topics</code>.
        </Notice>
      )}
    </>
  );
}
