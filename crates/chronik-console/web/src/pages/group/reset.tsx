// Resetting a group's offsets: first a preview, then exactly the previewed offsets.

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { call, useQuery } from "../../api";
import { count, duration, ZONE } from "../../format";
import type { Body, Item } from "../../openapi";
import { Action, Field, type Fields, Options } from "../../ui/dialog";
import { type Column, Table } from "../../ui/table";
import type { Group } from "../group";

type Planned = Item<"POST /group/reset-preview">;
type Target = Body<"POST /group/reset-preview">["to"];

const TARGETS: Record<Target, string> = {
  earliest: "Earliest",
  latest: "Latest",
  time: "A time",
  offset: "An offset",
  shift: "Shift by",
};

const COLUMNS: Column<Planned>[] = [
  { label: "Partition", kind: "wide", cell: (row) => `${row.topic}-${row.partition}` },
  { label: "Now", kind: "number", cell: (row) => count(row.committed_offset) },
  {
    label: "New offset",
    kind: "number",
    cell: (row) => (
      <>
        {row.clamped && <span class="muted">nearest: </span>}
        <strong>{count(row.offset)}</strong>
      </>
    ),
  },
  { label: "New lag", kind: "number", cell: (row) => count(row.lag) },
];

/** Says whether a change of a group's offsets can be undone. */
export function OffsetsUndo(): JSX.Element | null {
  const kept = useQuery("GET /trash", 30_000).data?.kept_ms;
  if (kept === undefined) return null;
  return <p>{kept > 0 ? `This can be undone for ${duration(kept)}.` : "This cannot be undone."}</p>;
}

export function ResetOffsets({
  group,
  refusal,
  onReset,
}: {
  group: Group;
  refusal: string | false;
  onReset: () => void;
}): JSX.Element {
  const [to, setTo] = useState<Target>("earliest");
  const [plan, setPlan] = useState<Planned[]>();
  // A preview that arrives after an edit is of other values.
  const edits = useRef(0);
  const discard = (): void => {
    edits.current += 1;
    setPlan(undefined);
  };
  const { name } = group;
  const submit = async (fields: Fields): Promise<string | undefined> => {
    if (plan) {
      await call("PUT /group/offsets", {
        name,
        body: { items: plan.map(({ topic, partition, offset }) => ({ topic, partition, offset })) },
      });
      onReset();
      return `Reset the offsets of ${name}`;
    }
    const value = to === "time" ? Date.parse(fields.text("value")) : fields.number("value");
    const body = { to, value, topic: fields.text("topic") || undefined, partition: fields.number("partition") };
    const asked = edits.current;
    const { items } = await call("POST /group/reset-preview", { name, body });
    if (asked === edits.current) setPlan(items);
    return undefined;
  };
  const topics = [...new Set(group.partitions.map((row) => row.topic))];
  return (
    <Action
      label="Reset offsets"
      title="Reset offsets"
      verb={plan ? "Reset offsets" : "Preview"}
      needs="reset_offsets"
      refusal={refusal}
      confirm={plan && name}
      submit={submit}
      onClose={discard}
    >
      <div class="fields" onInput={discard}>
        <div class="row">
          <Field label="Topic">
            <select name="topic">
              <option value="">All of the group's topics</option>
              {topics.map((topic) => (
                <option key={topic}>{topic}</option>
              ))}
            </select>
          </Field>
          <Field label="Partition">
            <input name="partition" type="number" min={0} placeholder="All" />
          </Field>
        </div>
        <div class="row">
          <Field label="Reset to">
            <select value={to} onInput={(event) => setTo(event.currentTarget.value as Target)}>
              <Options of={TARGETS} />
            </select>
          </Field>
          {to === "time" && (
            <Field label={`Time in ${ZONE}`}>
              <input name="value" type="datetime-local" step={1} required />
            </Field>
          )}
          {(to === "offset" || to === "shift") && (
            <Field label={to === "offset" ? "Offset" : "Records, negative to go back"}>
              <input name="value" type="number" required />
            </Field>
          )}
        </div>
      </div>
      {plan && <Table rows={plan} columns={COLUMNS} empty={null} />}
      {plan && <OffsetsUndo />}
    </Action>
  );
}
