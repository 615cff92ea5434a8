// The columns of a topic's Iceberg table, and a query of it to copy.

import type { JSX } from "preact";
import { useQuery } from "../../api";
import type { Item } from "../../openapi";
import { Loaded, Notice } from "../../ui/basics";
import { Copy } from "../../ui/clipboard";
import { type Column, Table } from "../../ui/table";
import { RowPreview } from "./iceberg-rows";

type Listed = Item<"GET /topics/{topic}/table-columns">;

function remark({ field, first_column: first }: Listed): string {
  const parts = [field !== null && `has the field ${field}`, first !== null && `other rows have it in ${first}`];
  return parts.filter(Boolean).join("; ");
}

const COLUMNS: Column<Listed>[] = [
  { label: "Column", cell: (column) => <code>{column.name}</code> },
  { label: "Type", cell: (column) => column.type },
  { label: "Remark", kind: "wide", cell: remark },
];

const isOwn = (column: Listed): boolean => !column.name.startsWith("kafka_");

const sql = (location: string): string => `SELECT * FROM iceberg_scan('${location.replaceAll("'", "''")}') LIMIT 10;`;

export function TableColumns({ topic }: { topic: string }): JSX.Element {
  // Each request reads the store.
  const query = useQuery("GET /topics/{topic}/table-columns", 30_000, { topic });
  return (
    <Loaded query={query}>
      {({ location, items }) => (
        <>
          {items.length > 0 && <RowPreview topic={topic} own={items.filter(isOwn)} />}
          <Notice tone="plain">
            In DuckDB: <code>{sql(location)}</code> <Copy label="Copy query" kind="link" text={() => sql(location)} />
          </Notice>
          <Table
            id="columns"
            rows={[...items.filter(isOwn), ...items.filter((column) => !isOwn(column))]}
            rowKey={(column) => column.name}
            columns={COLUMNS}
            empty={<Notice tone="plain">Seeing the columns needs Read on the topic.</Notice>}
          />
        </>
      )}
    </Loaded>
  );
}
