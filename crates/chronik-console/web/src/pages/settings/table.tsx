// The settings of a topic, a node or the cluster. A change that deletes records says how many before it is made.

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import type { Query } from "../../api";
import { counted, duration, MISSING, sentence, size } from "../../format";
import type { Item, Response } from "../../openapi";
import { manualHref, useParameter } from "../../route";
import { Badge, Filter, Loaded, Message, Notice } from "../../ui/basics";
import { Action, Field, type Fields } from "../../ui/dialog";
import type { Right } from "../../ui/rights";
import { type Column, Table } from "../../ui/table";

type Setting = Item<"GET /settings">;
type Preview = Response<"POST /settings/preview">;

type Changes = { configs: Record<string, string | null> };

/** What has the settings. */
export interface Owner {
  /** The source of its own values, and its badge. */
  source: string;
  label: string;
  needs: Right;
  /** A deletion is confirmed with this name, or else with the setting's. */
  topic?: string;
  preview: (body: Changes) => Promise<Preview>;
  alter: (body: Changes) => Promise<Response<"PATCH /settings">>;
}

const DELETIONS_SHOWN = 10;
/** These come first, then the changed settings, then Kafka's, then Chronik's own. */
const FIRST_SETTINGS = ["retention.ms", "retention.bytes", "cleanup.policy"];
const SOURCES: Record<string, string> = { broker: "node", static: "node's configuration" };

/** What a number of milliseconds or bytes amounts to. */
function meaning(name: string, value: string | null): string | undefined {
  const amount = Number(value);
  if (value === "9223372036854775807" || (value === "-1" && /retention\.|restore\.window/.test(name)))
    return "unlimited";
  if (amount >= 1000 && name.endsWith(".ms")) return duration(amount);
  return amount >= 1024 && name.endsWith(".bytes") ? size(amount) : undefined;
}

function Value({ name, value }: { name: string; value: string | null }): JSX.Element {
  if (!value) return <span class="muted">{MISSING}</span>;
  return (
    <>
      <code>{value}</code> <span class="muted">{meaning(name, value)}</span>
    </>
  );
}

function Consequences({ preview: { deletions, warnings, undo } }: { preview: Preview }): JSX.Element {
  const rest = deletions.slice(DELETIONS_SHOWN);
  return (
    <Notice tone="bad">
      <ul>
        {deletions.slice(0, DELETIONS_SHOWN).map((deletion, index) => (
          <li key={index}>{sentence(deletion.text)}</li>
        ))}
        {rest.length > 0 && (
          <li>
            {counted(new Set(rest.map(({ topic }) => topic)).size, "more topic")} can lose{" "}
            {rest.some((deletion) => deletion.uncounted_partitions > 0) && "at least "}
            {counted(
              rest.reduce((total, { records }) => total + records, 0),
              "record",
            )}
            .
          </li>
        )}
        {warnings.map((warning) => (
          <li key={warning}>
            <Message text={warning} />
          </li>
        ))}
        {undo && <li>{sentence(undo.text)}</li>}
      </ul>
    </Notice>
  );
}

interface ChangeProps {
  owner: Owner;
  setting: Setting;
  isReset?: boolean;
  onDone: () => void;
}

/** The first submit only previews a change that has consequences. */
function Change({ owner, setting, isReset, onDone }: ChangeProps): JSX.Element {
  const [preview, setPreview] = useState<Preview>();
  // A preview that arrives after an edit, or after the dialog was closed, must change nothing.
  const edits = useRef(0);
  const discard = (): void => {
    edits.current += 1;
    setPreview(undefined);
  };
  const { name } = setting;
  const submit = async (fields: Fields): Promise<string | undefined> => {
    const body = { configs: { [name]: isReset ? null : fields.text("value") } };
    if (!preview) {
      const asked = edits.current;
      const found = await owner.preview(body);
      if (asked !== edits.current) return undefined;
      if (found.deletions.length + found.warnings.length > 0) {
        setPreview(found);
        return undefined;
      }
    }
    const { backup_warning: warning } = await owner.alter(body);
    onDone();
    return `${isReset ? "Reset" : "Changed"} ${name}${warning ? `. The backup may lack some records: ${warning}` : ""}`;
  };
  return (
    <Action
      kind="link"
      isLive
      needs={owner.needs}
      label={isReset ? "Reset" : "Edit"}
      verb={isReset ? "Reset" : "Save"}
      title={`${isReset ? "Reset" : "Change"} ${name}`}
      confirm={preview && (owner.topic ?? name)}
      submit={submit}
      onClose={discard}
    >
      {setting.description && <p>{setting.description}</p>}
      {setting.no_effect && <Notice tone="warn">{sentence(`It has no effect: ${setting.no_effect}`)}</Notice>}
      {isReset ? (
        <p>
          {setting.inherited ? (
            <>
              The value becomes <Value name={name} value={setting.inherited} />
            </>
          ) : (
            "The default applies again."
          )}
        </p>
      ) : (
        <Field label="Value">
          <input
            name="value"
            {...(setting.sensitive ? { type: "password" as const } : { type: "text" as const })}
            defaultValue={setting.value ?? ""}
            onInput={discard}
          />
        </Field>
      )}
      {preview && <Consequences preview={preview} />}
    </Action>
  );
}

export function Settings({ owner, query }: { owner: Owner; query: Query<{ items: Setting[] }> }): JSX.Element {
  const [showsAll, setShowsAll] = useParameter("all");
  const isOwn = (setting: Setting): boolean => setting.source === owner.source;
  const section = owner.source === "topic" ? "topic-settings" : "node-settings";
  const isShown = (setting: Setting): boolean => !!showsAll || !setting.no_effect || setting.source !== "default";
  const rank = (setting: Setting): number => {
    const first = FIRST_SETTINGS.indexOf(setting.name);
    if (first >= 0) return first - FIRST_SETTINGS.length;
    return isOwn(setting) ? 0 : setting.name.startsWith("chronik.") ? 2 : 1;
  };
  const columns: Column<Setting>[] = [
    {
      label: "Name",
      kind: "wide",
      value: (setting) => setting.name,
      cell: (setting) => (
        <>
          <a href={manualHref("configurations", section, setting.name)} title="Show it in the manual">
            {isOwn(setting) ? <strong>{setting.name}</strong> : setting.name}
          </a>
          <small>{setting.description}</small>
          {setting.no_effect && <small class="caution">{sentence(`No effect: ${setting.no_effect}`)}</small>}
        </>
      ),
    },
    {
      label: "Value",
      kind: "text",
      cell: ({ name, value, sensitive }) =>
        sensitive ? <span class="muted">hidden</span> : <Value name={name} value={value} />,
    },
    { label: "Default", kind: "text", cell: (setting) => <Value name={setting.name} value={setting.default} /> },
    {
      label: "Source",
      cell: (setting) =>
        isOwn(setting) ? (
          <Badge tone="good">{owner.label}</Badge>
        ) : (
          <span class="muted">{SOURCES[setting.source] ?? setting.source}</span>
        ),
    },
    {
      label: "",
      kind: "number",
      cell: (setting) => {
        const props = { owner, setting, onDone: query.reload };
        if (setting.read_only) return <span class="muted">read at start</span>;
        // As in Kafka, the cluster's value of this setting can be changed, but not removed.
        const canReset = isOwn(setting) && !(setting.name === "min.insync.replicas" && !owner.topic);
        return (
          <>
            {canReset && <Change key="reset" {...props} isReset />}
            <Change key="edit" {...props} />
          </>
        );
      },
    },
  ];
  return (
    <>
      <Filter label="Filter settings">
        <label class="check">
          <input type="checkbox" checked={!!showsAll} onChange={() => setShowsAll(showsAll ? "" : "1")} /> Settings
          without effect
        </label>
      </Filter>
      <Loaded query={query}>
        {({ items }) => (
          <Table
            rows={items.filter(isShown).sort((a, b) => rank(a) - rank(b))}
            rowKey={(setting) => setting.name}
            columns={columns}
            text={(setting) => `${setting.name} ${setting.description ?? ""}`}
            empty={null}
          />
        )}
      </Loaded>
    </>
  );
}
