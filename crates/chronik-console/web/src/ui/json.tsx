// Colours JSON without changing its text. The text may be cut off anywhere.

import type { ComponentChildren } from "preact";

const TOKEN = /("(?:[^"\\]|\\.?)*"?|[^\s{}[\],:"]+)/;

/** Text that does not begin like an object or an array stays as it is. */
export function coloured(text: string): ComponentChildren {
  if (!/^\s*(\{\s*"|\[\s*[{["])/.test(text)) return text;
  // Every second part is a token, and the others are punctuation.
  return text.split(TOKEN).map((part, index, parts) => {
    if (index % 2 === 0) return part;
    return colouredToken(part, /^\s*:/.test(parts[index + 1] ?? ""), index);
  });
}

export function colouredToken(token: string, isName: boolean, key: number): ComponentChildren {
  const kind = isName ? "name" : token.startsWith('"') ? "string" : "literal";
  return (
    <span key={key} class={`json-${kind}`}>
      {token}
    </span>
  );
}
