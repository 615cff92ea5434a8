// The deletions and offset resets that can be undone.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { duration } from "../format";
import type { Item } from "../openapi";
import { Badge, Empty, Header, Loaded, Message, Notice } from "../ui/basics";
import { Action } from "../ui/dialog";
import { type Column, Table } from "../ui/table";
import { Time } from "../ui/time";

type Change = Item<"GET /trash">;

const REREAD = "If a group has skipped them, reset its offsets.";
const EFFECTS: Record<Change["kind"], string> = {
  topic: "The topic comes back with its records, settings and groups' offsets.",
  trim: `The records come back. ${REREAD}`,
  topic_settings: `The former settings and the records come back. ${REREAD}`,
  defaults: `The former settings and the records come back. ${REREAD}`,
  group: "The group gets its former offsets, and its members rejoin.",
};

const subject = ({ kind, name }: Change): string =>
  `${kind === "group" ? "Group" : kind === "defaults" ? "Defaults of" : "Topic"} ${name}`;

function UndoButton({ change, onDone }: { change: Change; onDone: () => void }): JSX.Element {
  const submit = async (): Promise<string> => {
    await call("POST /trash/undo", { body: { id: change.id } });
    onDone();
    return change.is_name_in_use ? `Merging the topics named ${change.name}` : `Undone: ${subject(change)}`;
  };
  return (
    <Action
      label="Undo"
      title={`${subject(change)}: undo this change?`}
      kind="link"
      confirm={change.warning ? change.name : undefined}
      submit={submit}
    >
      <p>{EFFECTS[change.kind]}</p>
      {change.is_name_in_use && (
        <Notice tone="warn">
          A newer topic has this name. Its records will follow the older ones, its producers pause briefly, and groups
          rejoin at translated offsets.
        </Notice>
      )}
      {change.warning && (
        <Notice tone="bad">
          <Message text={change.warning} />
        </Notice>
      )}
    </Action>
  );
}

function MergeAdvice({ change: { name, merge } }: { change: Change }): JSX.Element {
  const starts = merge?.newer_from.map((offset, partition) => `${offset} in partition ${partition}`);
  return (
    <Notice tone="warn">
      After the merge of {name}, restart the consumers that assign their own partitions or store their own offsets. An
      offset from before the deletion is still right. Replace a later one by the offset at which the newer records
      begin: {starts?.join(", ")}.
      {!!merge?.lagging_groups.length && ` These groups get some records again: ${merge.lagging_groups.join(", ")}.`}
    </Notice>
  );
}

export function UndoPage(): JSX.Element {
  const query = useQuery("GET /trash", 1000);
  // The advice outlasts the merge, whose entry leaves the list when it ends.
  const [merges, setMerges] = useState<Record<string, Change>>({});
  useEffect(() => {
    const running = query.data?.items.filter((change) => change.merge) ?? [];
    setMerges((known) => ({ ...known, ...Object.fromEntries(running.map((change) => [change.id, change])) }));
  }, [query.data]);
  const columns: Column<Change>[] = [
    { label: "What", kind: "text", value: subject },
    { label: "Change", kind: "wide", value: (change) => change.change },
    { label: "By", kind: "text", value: (change) => change.user },
    { label: "At", value: (change) => change.at_ms, cell: (change) => <Time ms={change.at_ms} /> },
    { label: "Until", value: (change) => change.expires_ms, cell: (change) => <Time ms={change.expires_ms} /> },
    {
      label: "",
      kind: "number",
      cell: (change) =>
        change.merge ? <Badge>{change.merge.step}</Badge> : <UndoButton change={change} onDone={query.reload} />,
    },
  ];
  const kept = query.data?.kept_ms;
  const about = kept && `Deletions and offset resets are kept for ${duration(kept)}, unless a disk needs the room.`;
  return (
    <>
      <Header title="Undo" about={about || undefined} />
      {Object.values(merges).map((change) => (
        <MergeAdvice key={change.id} change={change} />
      ))}
      <Loaded query={query}>
        {({ items, obstacle }) => (
          <>
            {obstacle && (
              <Notice tone="warn">
                <Message text={`deletions are not kept: ${obstacle}`} />
              </Notice>
            )}
            <Table
              rows={items}
              rowKey={(change) => change.id}
              columns={columns}
              empty={<Empty title="Nothing to undo">You see your own changes, and an admin sees all.</Empty>}
            />
          </>
        )}
      </Loaded>
    </>
  );
}
