// A button that copies text to the clipboard.

import type { JSX } from "preact";
import { asError } from "../api";
import { DONE } from "./dialog";

async function write(text: string): Promise<void> {
  // Browsers offer this only on HTTPS and on localhost.
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  const fill = (event: ClipboardEvent): void => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) throw new Error("the browser refused");
}

interface Props {
  label: string;
  title?: string;
  kind?: "link";
  text: () => string | Promise<string>;
}

export async function copy(text: Props["text"], done = "Copied to the clipboard"): Promise<void> {
  let detail = done;
  try {
    await write(await text());
  } catch (thrown) {
    detail = `Nothing was copied: ${asError(thrown).message}`;
  }
  dispatchEvent(new CustomEvent(DONE, { detail }));
}

export function Copy({ label, title, kind, text }: Props): JSX.Element {
  return (
    <button type="button" class={kind} title={title} onClick={() => copy(text)}>
      {label}
    </button>
  );
}
