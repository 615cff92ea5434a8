// What the record browser shows. Every choice is a parameter of the link.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { dateTime, ZONE } from "../../format";
import { setParameters } from "../../route";
import { type Children, Icon, type IconName } from "../../ui/basics";
import { Options } from "../../ui/dialog";
import type { Topic } from "../topic";
import type { Scan } from "./scan";

const STARTS = { newest: "Newest", oldest: "Oldest", offset: "Offset", time: "Time", tail: "Live" };
const PARTS = { all: "Everywhere", key: "In keys", value: "In values", headers: "In headers" };
const FORMATS = { auto: "Auto", text: "Text", integer: "Integer", uuid: "UUID", hex: "Hex" };
const CHOICES_MAX = 40;
const EXAMPLES = [
  ['status = "PAID" and total > 100', "Compare with =, !=, <, <=, >, >=. Text needs quotes."],
  ['customer.id = 42 or not (city in ("Osaka", "Recife"))', "Nested fields, or, not, and lists."],
  ['items.sku = "A-1" and items[0].quantity > 1', "Any element of an array, or one of them."],
  ['error contains "timeout" and retry not exists', "Part of a text, in any case; a missing field."],
  ['$key = 7 and $headers.source = "web"', "Also $value, $partition, $offset and $timestamp."],
];

export function integer(text: string | null): number | undefined {
  return text && /^\d+$/.test(text) ? Number(text) : undefined;
}

export function Controls({
  topic,
  from,
  query,
  scan,
  refresh,
}: {
  topic: Topic;
  from: string;
  query: URLSearchParams;
  scan: Scan;
  refresh: () => void;
}): JSX.Element {
  const [panel, setPanel] = useState<"columns" | "help">();
  const toggle = (id: typeof panel, label: string): JSX.Element => (
    <button type="button" aria-expanded={panel === id} onClick={() => setPanel(panel === id ? undefined : id)}>
      {label}
    </button>
  );
  const time = integer(query.get("time"));
  const bind = (name: string, fallback = "") => ({
    value: query.get(name) ?? fallback,
    onChange: (event: { currentTarget: { value: string } }) => setParameters({ [name]: event.currentTarget.value }),
  });
  const start = (id: string): void =>
    setParameters({
      from: id === "newest" ? undefined : id,
      offset: undefined,
      time: id === "time" ? Date.now() - 300_000 : undefined,
    });
  // The text fields are uncontrolled, because the page renders again while the user types.
  return (
    <div class="record-controls">
      <div class="toolbar">
        <span class="segments">
          {Object.entries(STARTS).map(([id, label]) => (
            <button key={id} type="button" aria-pressed={id === from} onClick={() => start(id)}>
              {label}
            </button>
          ))}
        </span>
        {from === "offset" && (
          <input
            key={query.get("offset")}
            class="short"
            type="number"
            min={0}
            aria-label="Offset"
            placeholder="Offset"
            defaultValue={query.get("offset") ?? ""}
            onChange={bind("offset").onChange}
          />
        )}
        {from === "time" && (
          <input
            type="datetime-local"
            step={1}
            aria-label="Time"
            defaultValue={time === undefined ? "" : dateTime(time).slice(0, 19).replace(" ", "T")}
            onChange={(event) => setParameters({ time: Date.parse(event.currentTarget.value) || undefined })}
          />
        )}
        {from === "time" && <span class="muted">{ZONE}</span>}
        <select aria-label="Partition" {...bind("partition")}>
          <option value="">All partitions</option>
          {topic.partitions.map(({ partition }) => (
            <option key={partition} value={partition}>
              Partition {partition}
            </option>
          ))}
        </select>
        <TextParameter
          name="q"
          icon="search"
          label="Search records"
          placeholder="Search text, then Enter"
          query={query}
          onRepeat={refresh}
        >
          <kbd>/</kbd>
        </TextParameter>
        <select aria-label="Search in" {...bind("in", "all")}>
          <Options of={PARTS} />
        </select>
        <label class="check" title="Hide the records of open and aborted transactions">
          <input
            type="checkbox"
            checked={query.has("committed")}
            onChange={() => setParameters({ committed: query.has("committed") ? undefined : 1 })}
          />{" "}
          Committed only
        </label>
      </div>
      <div class="toolbar">
        <TextParameter
          name="filter"
          icon="filter"
          label="Filter by fields"
          placeholder={'Filter by fields: status = "PAID" and total > 100'}
          query={query}
          onRepeat={refresh}
        />
        {toggle("help", "Syntax")}
        {toggle("columns", "Columns")}
      </div>
      {panel === "help" && <Syntax />}
      {panel === "columns" && (
        <div class="card panel">
          <div class="toolbar">
            <TextParameter
              name="columns"
              icon="columns"
              label="Fields as columns"
              placeholder="Fields as columns: status, customer.id"
              query={query}
              onRepeat={refresh}
            />
            {["Key", "Value"].map((part) => (
              <label key={part} class="check">
                {part} as
                <select {...bind(part.toLowerCase(), "auto")}>
                  <Options of={FORMATS} />
                </select>
              </label>
            ))}
          </div>
          <FieldChoices scan={scan} columns={query.get("columns") ?? ""} />
        </div>
      )}
    </div>
  );
}

interface TextProps extends Children {
  name: string;
  icon: IconName;
  label: string;
  placeholder: string;
  query: URLSearchParams;
  /** Enter was pressed without a change. */
  onRepeat: () => void;
}

/** A parameter that Enter applies. An empty box applies at once, so that it never hides a value that is in force. */
function TextParameter({ name, icon, label, placeholder, query, onRepeat, children }: TextProps): JSX.Element {
  const input = useRef<HTMLInputElement>(null);
  const value = query.get(name) ?? "";
  useEffect(() => {
    if (input.current && input.current.value.trim() !== value) input.current.value = value;
  }, [value]);
  const clear = (box: HTMLInputElement): void => {
    box.value = "";
    setParameters({ [name]: undefined });
  };
  return (
    <form
      class={`search parameter-${name}`}
      onSubmit={(event) => {
        event.preventDefault();
        const typed = input.current?.value.trim();
        if (typed === value) onRepeat();
        else setParameters({ [name]: typed });
      }}
    >
      <Icon name={icon} />
      <input
        ref={input}
        name={name}
        type="search"
        aria-label={label}
        placeholder={placeholder}
        autocapitalize="off"
        spellcheck={false}
        onKeyDown={(event) => event.key === "Escape" && !event.isComposing && clear(event.currentTarget)}
        onInput={(event) => event.currentTarget.value === "" && clear(event.currentTarget)}
      />
      {children}
    </form>
  );
}

function Syntax(): JSX.Element {
  return (
    <div class="card panel examples">
      {EXAMPLES.map(([example, meaning]) => (
        <p key={example}>
          <code>{example}</code> <span class="muted">{meaning}</span>
        </p>
      ))}
    </div>
  );
}

const quoted = (name: string): string => (/^[\p{L}_@][\p{L}\d_-]*$/u.test(name) ? name : JSON.stringify(name));

function fieldsOf(value: unknown, path: string[]): string[] {
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  if (!isObject || path.length === 3) return path.length > 0 ? [path.join(".")] : [];
  return Object.entries(value).flatMap(([name, inner]) => fieldsOf(inner, [...path, quoted(name)]));
}

/** The fields of the listed records. A click adds a column or removes it. */
function FieldChoices({ scan, columns }: { scan: Scan; columns: string }): JSX.Element | null {
  // The choices stay while the list loads again.
  const seen = useRef(new Set<string>()).current;
  // From the link, because the list has the earlier columns until it has loaded again.
  const chosen = (columns.match(/(?:"(?:[^"\\]|\\.)*"|'[^']*'|[^,])+/g) ?? [])
    .map((name) => name.trim())
    .filter(Boolean);
  for (const { value, headers } of scan.records.slice(0, 20)) {
    try {
      for (const name of fieldsOf(JSON.parse(value?.decoded ?? value?.text ?? ""), [])) seen.add(name);
    } catch {
      // Only whole JSON has choices; other fields can be typed.
    }
    for (const { key } of headers) if (key.text) seen.add(`$headers.${quoted(key.text)}`);
  }
  const toggle = (name: string): void => {
    const others = chosen.filter((other) => other !== name);
    setParameters({ columns: (others.length < chosen.length ? others : [...others, name]).join(", ") });
  };
  return seen.size === 0 ? null : (
    <div class="choices">
      {[...seen].slice(0, CHOICES_MAX).map((name) => (
        <button key={name} type="button" aria-pressed={chosen.includes(name)} onClick={() => toggle(name)}>
          {name}
        </button>
      ))}
    </div>
  );
}
