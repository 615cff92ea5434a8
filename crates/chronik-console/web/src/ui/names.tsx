// Names of topics, partitions, clients and principals, which must leave space for the other columns.

import type { JSX } from "preact";
import { MISSING } from "../format";
import { topicHref } from "../route";
import type { Column } from "./table";

const WHOLE_MAX = 28;
const TAIL = 14;

/** A long name loses its middle, because related topics often differ only at the end. */
export function Name({ name, suffix }: { name: string; suffix?: string }): JSX.Element {
  const end = suffix && <span class="muted">{suffix}</span>;
  return name.length <= WHOLE_MAX ? (
    <>
      {name}
      {end}
    </>
  ) : (
    <span class="name" title={name}>
      <span>{name.slice(0, -TAIL)}</span>
      {name.slice(-TAIL)}
      {end}
    </span>
  );
}

export const PARTITION: Column<{ topic: string; partition: number }> = {
  label: "Partition",
  value: (row) => `${row.topic}-${row.partition}`,
  cell: (row) => (
    <a href={topicHref(row.topic, "partitions")}>
      <Name name={row.topic} suffix={`-${row.partition}`} />
    </a>
  ),
};

export const CLIENT: Column<{ client_id: string; software: string | null }> = {
  label: "Client",
  kind: "wide",
  value: (row) => row.client_id,
  cell: (row) => (
    <>
      {row.client_id || MISSING}
      <small>{row.software}</small>
    </>
  ),
};

export const PRINCIPAL: Column<{ principal: string; address: string }> = {
  label: "Principal",
  kind: "wide",
  value: (row) => row.principal,
  cell: (row) => (
    <>
      {row.principal}
      <small>from {row.address}</small>
    </>
  ),
};
