// Deleting a topic's oldest records, after a preview that counts them.

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { call } from "../../api";
import { counted, sentence, sum, ZONE } from "../../format";
import type { Body, Item, Response } from "../../openapi";
import { Notice } from "../../ui/basics";
import { Action, Field, type Fields, Options } from "../../ui/dialog";
import { type Column, Table } from "../../ui/table";
import type { Topic } from "../topic";

type Limit = Body<"POST /topics/{topic}/trim-preview">["before"];
type Planned = Item<"POST /topics/{topic}/trim-preview">;

const LIMITS: Record<Limit, string> = { time: "Before a time", offset: "Before an offset", end: "All records" };
const deleted = (row: Planned): number => row.offset - row.start_offset;
const COLUMNS: Column<Planned>[] = [
  { label: "Partition", cell: (row) => row.partition },
  { label: "New start", kind: "number", value: (row) => row.offset },
  { label: "Deleted", kind: "number", value: deleted },
  { label: "Kept", kind: "number", value: (row) => row.end_offset - row.offset },
];

export function Trim({ topic, onDone }: { topic: Topic; onDone: () => void }): JSX.Element {
  const [before, setBefore] = useState<Limit>("time");
  const [plan, setPlan] = useState<Response<"POST /topics/{topic}/trim-preview">>();
  // A preview that arrives after an edit is of other values.
  const edits = useRef(0);
  const discard = (): void => {
    edits.current += 1;
    setPlan(undefined);
  };
  const total = sum(plan?.items ?? [], deleted);
  const submit = async (fields: Fields): Promise<string | undefined> => {
    if (plan && total > 0) {
      const items = plan.items.filter(deleted).map(({ partition, offset }) => ({ partition, offset }));
      const body = { topic_id: plan.topic_id, items };
      const { backup_warning: warning } = await call("POST /topics/{topic}/trim", { topic: topic.name, body });
      onDone();
      return `Deleted ${counted(total, "record")}${warning ? `. The backup may lack some: ${warning}` : ""}`;
    }
    const value = before === "time" ? Date.parse(fields.text("value")) : fields.number("value");
    const body = { before, value, partition: fields.number("partition") };
    const asked = edits.current;
    const found = await call("POST /topics/{topic}/trim-preview", { topic: topic.name, body });
    if (asked === edits.current) setPlan(found);
    return undefined;
  };
  return (
    <Action
      label="Delete records"
      title="Delete the oldest records"
      kind="danger"
      verb={total > 0 ? "Delete records" : "Preview"}
      needs="delete_records"
      refusal={topic.importing ? "the topic is being imported" : topic.internal && "the topic is internal"}
      confirm={total > 0 ? topic.name : undefined}
      submit={submit}
      onClose={discard}
    >
      <div class="fields" onInput={discard}>
        <div class="row">
          <Field label="Delete">
            <select value={before} onInput={(event) => setBefore(event.currentTarget.value as Limit)}>
              <Options of={LIMITS} />
            </select>
          </Field>
          <Field label="Partition">
            <input name="partition" type="number" min={0} placeholder="All" />
          </Field>
        </div>
        {before === "time" && (
          <Field label={`Time in ${ZONE}`} hint="Each partition begins at its first record that is not older.">
            <input name="value" type="datetime-local" step={1} required />
          </Field>
        )}
        {before === "offset" && (
          <Field label="Offset" hint="The record at this offset stays.">
            <input name="value" type="number" min={0} required />
          </Field>
        )}
      </div>
      {plan && (
        <>
          <Notice tone={total > 0 ? "bad" : "plain"}>
            {plan.text ? `${sentence(plan.text)} ${sentence(plan.undo.text)}` : "No record would be deleted."}
          </Notice>
          <Table id="trim" rows={plan.items} columns={COLUMNS} empty={null} />
        </>
      )}
    </Action>
  );
}
