// Times with their zone. A click copies one in the form that the commands take.

import type { JSX } from "preact";
import { ago, dateTime, MISSING, rfc3339, zoneOffset } from "../format";
import type { Children } from "./basics";
import { copy } from "./clipboard";

type Maybe = number | null | undefined;

export function TimeText({ ms, precise }: { ms: number; precise?: boolean }): JSX.Element {
  return (
    <time dateTime={rfc3339(ms)}>
      {precise ? dateTime(ms) : dateTime(ms).replace(/\.\d+$/, "")}
      <span class="zone">{zoneOffset(ms)}</span>
    </time>
  );
}

/** Shows the time, or `children` in its place. */
export function Time({ ms, precise, children }: { ms: Maybe; precise?: boolean } & Children): JSX.Element {
  if (ms == null) return <>{MISSING}</>;
  const text = rfc3339(Math.round(ms));
  return (
    <button type="button" class="time" title={`Copy ${text}`} onClick={() => copy(() => text, `Copied ${text}`)}>
      {children ?? <TimeText ms={ms} precise={precise} />}
    </button>
  );
}

/** How long ago something happened. */
export function Ago({ ms }: { ms: Maybe }): JSX.Element {
  return <Time ms={ms == null ? null : Date.now() - ms}>{ago(ms)}</Time>;
}
