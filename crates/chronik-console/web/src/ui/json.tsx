// Colours JSON without changing its text. The text may be cut off anywhere.

import type { ComponentChildren } from "preact";

const TOKEN = /("(?:[^"\\]|\\.?)*"?|[^\s{}[\],:"]+)/;

/** Text that does not begin like an object or an array stays as it is. */
export function coloured(text: string): ComponentChildren {
  if (!/^\s*(\{\s*"|\[\s*[{["])/.test(text)) return text;
  // Every second part is a token, and the others are punctuation.
  return text.split(TOKEN).map((part, index, parts) => {
    if (index % 2 === 0) return part;
    const kind = /^\s*:/.test(parts[index + 1] ?? "") ? "name" : part.startsWith('"') ? "string" : "literal";
    return (
      <span key={index} class={`json-${kind}`}>
        {part}
      </span>
    );
  });
}
