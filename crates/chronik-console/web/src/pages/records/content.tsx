// A record's bytes as JSON, text or hex. They are always rendered as text nodes.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { schemaType, size } from "../../format";
import { subjectHref } from "../../route";
import { Message, Notice } from "../../ui/basics";
import { Copy } from "../../ui/clipboard";
import { coloured, colouredToken } from "../../ui/json";
import type { KafkaRecord } from "./scan";

export type Bytes = KafkaRecord["value"];
type View = "JSON" | "Integer" | "UUID" | "Text" | "Hex";

const DECODED_VIEWS: Record<string, View> = { integer: "Integer", uuid: "UUID", json: "JSON" };

/** More than this is shown only on request, so that a large record does not freeze the page. */
const SHOWN_BYTES = 32 << 10;
const PREVIEW_CHARACTERS = 400;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;

function decode(bytes: NonNullable<Bytes>): Uint8Array {
  if (bytes.text !== undefined) return new TextEncoder().encode(bytes.text);
  const binary = atob(bytes.base64 ?? "");
  const decoded = new Uint8Array(binary.length);
  // `Uint8Array.from` with a function is many times slower.
  for (let at = 0; at < binary.length; at++) decoded[at] = binary.charCodeAt(at);
  return decoded;
}

const hex = (bytes: Uint8Array): string => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

function hexDump(bytes: Uint8Array): string {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const text = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(line).padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

function isJson(text: string | undefined): boolean {
  try {
    return typeof JSON.parse(text ?? "") === "object";
  } catch {
    return false;
  }
}

/** Decodes the escapes of visible characters beyond ASCII, so that `M\u00fcller` can be read. */
function readable(json: string): string {
  return json.replace(/\\\\|\\ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|\\u[\da-f]{4}/gi, (escaped) => {
    const character: string = JSON.parse(`"${escaped.toLowerCase()}"`);
    return character > "\x7f" && !/[\p{C}\p{Z}]/u.test(character) ? character : escaped;
  });
}

/** Where a search matches, roughly as on the node: in any case, and with any white space between its words. */
function find(text: string, search: string): [number, number] | undefined {
  const words = readable(search.slice(0, 500)).match(/[{}[\],:"]|[^\s{}[\],:"]+/g);
  const pattern = words?.map((word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join("\\s*");
  const match = pattern && new RegExp(pattern, "i").exec(text);
  return match ? [match.index, match.index + match[0].length] : undefined;
}

const textOf = (bytes: Uint8Array): string => new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);

/** The text of a list's cell. A search may match later than the cell shows at first. */
export function previewText(bytes: NonNullable<Bytes>, search = ""): string {
  if (bytes.format === "hex") return hex(decode(bytes).subarray(0, search ? 2048 : PREVIEW_CHARACTERS / 3));
  const text = bytes.decoded ?? bytes.text ?? textOf(decode(bytes));
  return /^\s*[{["]/.test(text) ? readable(text) : text;
}

/** Indents the original tokens: parsing and printing would round large numbers. */
function prettyJson(text: string): ComponentChildren[] {
  const tokens = text.match(JSON_TOKEN) ?? [];
  let depth = 0;
  const line = (): string => `\n${"  ".repeat(Math.min(depth, 40))}`;
  return tokens.map((token, index) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return line() + token;
    }
    if (token === ",") return token + line();
    if (token === ":") return ": ";
    return colouredToken(readable(token), tokens[index + 1] === ":", index);
  });
}

/** One line, with the first match of a search marked. */
export function Preview({ bytes, search = "" }: { bytes: Bytes; search?: string }): JSX.Element {
  if (!bytes || bytes.size === 0) return <i class="muted">{bytes ? "empty" : "null"}</i>;
  const text = previewText(bytes, search);
  const match = find(text, search);
  if (!match)
    return (
      <span class={bytes.format === "hex" ? "muted" : undefined}>{coloured(text.slice(0, PREVIEW_CHARACTERS))}</span>
    );
  const [at, end] = match;
  const start = at > 60 ? at - 40 : 0;
  return (
    <>
      {start > 0 && "…"}
      {text.slice(start, at)}
      <mark>{text.slice(at, end)}</mark>
      {text.slice(end, end + 300)}
    </>
  );
}

function SchemaLink({ schema }: { schema: NonNullable<NonNullable<Bytes>["schema"]> }): JSX.Element {
  const { id, type, subject, version } = schema;
  return (
    <p class="muted schema-link">
      {schemaType(type)} schema {id}
      {subject !== null && (
        <>
          :{" "}
          <a href={subjectHref(subject, "versions", { version: version ?? undefined })}>
            {subject}
            {version !== null && `, version ${version}`}
          </a>
        </>
      )}
    </p>
  );
}

export function Content({
  label,
  bytes,
  isWhole,
}: {
  label: string;
  bytes: NonNullable<Bytes>;
  isWhole: boolean;
}): JSX.Element {
  const first = DECODED_VIEWS[bytes.format] ?? (isJson(bytes.text) && "JSON");
  const views: View[] = first ? [first, "Text", "Hex"] : ["Text", "Hex"];
  const [chosen, choose] = useState<View>();
  const [limit, setLimit] = useState(SHOWN_BYTES);
  const view = chosen ?? (bytes.format === "hex" ? "Hex" : views[0]);
  const shown = decode(bytes).subarray(0, limit);
  const decoded = view === first ? bytes.decoded : undefined;
  const text = decoded?.slice(0, limit) ?? textOf(shown);
  const whole = (): string => decoded ?? (view === "Hex" ? hex(decode(bytes)) : textOf(decode(bytes)));
  return (
    <div class="content">
      <div>
        <h3>
          {label} <small>{size(bytes.size)}</small>
        </h3>
        {isWhole && <Copy label={`Copy ${label.toLowerCase()}`} kind="link" text={whole} />}
        <span class="segments">
          {views.map((name) => (
            <button key={name} type="button" aria-pressed={name === view} onClick={() => choose(name)}>
              {name}
            </button>
          ))}
        </span>
      </div>
      <pre>{view === "JSON" ? prettyJson(text) : view === "Hex" ? hexDump(shown) : text}</pre>
      {bytes.schema && <SchemaLink schema={bytes.schema} />}
      {bytes.undecoded && (
        <Notice tone="warn">
          <strong>Not decoded.</strong> <Message text={bytes.undecoded} />
        </Notice>
      )}
      {(decoded?.length ?? bytes.size) > limit && (
        <button type="button" class="link" onClick={() => setLimit(limit * 4)}>
          Showing {size(limit)}. Show more
        </button>
      )}
    </div>
  );
}
