// A record's bytes as JSON, text or hex. They are always rendered as text nodes.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { size } from "../../format";
import type { KafkaRecord } from "./scan";

export type Bytes = KafkaRecord["value"];
type View = "JSON" | "Text" | "Hex";

/** More than this is shown only on request, so that a large record does not freeze the page. */
const SHOWN_BYTES = 32 << 10;
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;

function decode(bytes: NonNullable<Bytes>): Uint8Array {
  if (bytes.text !== undefined) return new TextEncoder().encode(bytes.text);
  return Uint8Array.from(atob(bytes.base64 ?? ""), (character) => character.charCodeAt(0));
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
    const kind = tokens[index + 1] === ":" ? "name" : token.startsWith('"') ? "string" : "literal";
    return (
      <span key={index} class={`json-${kind}`}>
        {token}
      </span>
    );
  });
}

/** One line, with the first match of a search marked. */
export function Preview({ bytes, search = "" }: { bytes: Bytes; search?: string }): JSX.Element {
  if (!bytes || bytes.size === 0) return <i class="muted">{bytes ? "empty" : "null"}</i>;
  if (bytes.text === undefined) return <span class="muted">{hex(decode(bytes).subarray(0, 64))}</span>;
  const lower = (text: string): string => text.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
  const at = search ? lower(bytes.text).indexOf(lower(search)) : -1;
  if (at < 0) return <>{bytes.text.slice(0, 300)}</>;
  const [start, end] = [at > 60 ? at - 40 : 0, at + search.length];
  return (
    <>
      {start > 0 && "…"}
      {bytes.text.slice(start, at)}
      <mark>{bytes.text.slice(at, end)}</mark>
      {bytes.text.slice(end, end + 300)}
    </>
  );
}

export function Content({ label, bytes }: { label: string; bytes: NonNullable<Bytes> }): JSX.Element {
  const views: View[] = isJson(bytes.text) ? ["JSON", "Text", "Hex"] : ["Text", "Hex"];
  const [chosen, choose] = useState<View>();
  const [limit, setLimit] = useState(SHOWN_BYTES);
  const view = chosen ?? (bytes.text === undefined ? "Hex" : views[0]);
  const shown = decode(bytes).subarray(0, limit);
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(shown);
  return (
    <div class="content">
      <div>
        <h3>
          {label} <small>{size(bytes.size)}</small>
        </h3>
        <span class="segments">
          {views.map((name) => (
            <button key={name} type="button" aria-pressed={name === view} onClick={() => choose(name)}>
              {name}
            </button>
          ))}
        </span>
      </div>
      <pre>{view === "JSON" ? prettyJson(text) : view === "Hex" ? hexDump(shown) : text}</pre>
      {bytes.size > limit && (
        <button type="button" class="link" onClick={() => setLimit(limit * 4)}>
          Showing {size(limit)}. Show more
        </button>
      )}
    </div>
  );
}
