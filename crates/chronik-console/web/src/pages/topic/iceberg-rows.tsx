// A preview of a table's rows. It reads the topic's newest records, because a data file can have hundreds of megabytes.

import type { JSX } from "preact";
import { useQuery } from "../../api";
import type { Item } from "../../openapi";
import { Loaded, Notice, Section } from "../../ui/basics";
import { type Column, Table } from "../../ui/table";
import type { KafkaRecord } from "../records/scan";

const ROWS = 5;
const OWN_COLUMNS_MAX = 8;
const CELL_CHARACTERS = 60;

/** `own` are the table's columns without Kafka's. */
export function RowPreview({
  topic,
  own,
}: {
  topic: string;
  own: Item<"GET /topics/{topic}/table-columns">[];
}): JSX.Element {
  const typed = own
    .filter((column) => !column.name.includes(".") && column.first_column === null)
    .slice(0, OWN_COLUMNS_MAX);
  // Each column, and the record's field that it has.
  const shown: [string, string][] = [
    ...typed.map(({ name, field }): [string, string] => [name, JSON.stringify(field ?? name)]),
    [typed.length === 0 ? "kafka_value" : "Value", "$value"],
    ["kafka_key", "$key"],
    ["kafka_partition", "$partition"],
    ["kafka_offset", "$offset"],
  ];

  const body = { limit: ROWS, read_committed: true, columns: shown.map(([, field]) => field).join() };
  const query = useQuery("POST /topics/{topic}/scan", 30_000, { topic, body });
  const columns = shown.map(
    ([label], index): Column<KafkaRecord> => ({
      label,
      cell: (record) => <Cell text={record.fields[index] ?? null} />,
    }),
  );
  // A value in an envelope of Kafka Connect, or one that is not a record, lacks the columns' fields and is shown whole.
  const hasFields = query.data?.records.some(({ fields }) => typed.some((_, index) => fields[index] !== null));
  const visible = columns.filter((_, index) => (hasFields ? index !== typed.length : index >= typed.length));
  return (
    <Section title="Preview" note="from the topic's newest records, which the table may not have yet">
      <Loaded query={query}>
        {({ records }) => (
          <Table
            id="preview"
            rows={records}
            columns={visible}
            empty={<Notice tone="plain">No records were found in the topic.</Notice>}
          />
        )}
      </Loaded>
    </Section>
  );
}

function Cell({ text }: { text: string | null }): JSX.Element {
  if (text === null) return <i class="muted">null</i>;
  return <span title={text}>{text.length > CELL_CHARACTERS ? `${text.slice(0, CELL_CHARACTERS)}…` : text}</span>;
}
