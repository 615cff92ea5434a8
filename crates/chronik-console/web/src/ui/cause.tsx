// Lists with one row for each cause. A row opens to show what the cause affects.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { count } from "../format";
import { Badge, type Children, Icon, type Tone } from "./basics";

interface Props extends Children {
  tone: Tone;
  badge: string;
  title: ComponentChildren;
  note?: ComponentChildren;
  isOpen?: boolean;
}

export function Cause({ tone, badge, title, note, isOpen: opensAtFirst, children }: Props): JSX.Element {
  const [isOpen, setOpen] = useState(!!opensAtFirst);
  const row = (
    <>
      <span>
        <Badge tone={tone}>{badge}</Badge>
      </span>
      <div>
        {title}
        {note && <small>{note}</small>}
      </div>
    </>
  );
  if (!children) return <div class="cause">{row}</div>;
  return (
    <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary class="cause">
        {row}
        <Icon name="chevron" />
      </summary>
      {isOpen && children}
    </details>
  );
}

/** The first rows, and a button for the others. */
export function FirstRows({ rows, max, noun }: { rows: JSX.Element[]; max: number; noun: string }): JSX.Element {
  const [showsAll, setShowsAll] = useState(false);
  const shown = showsAll || rows.length <= max + 1 ? rows : rows.slice(0, max);
  return (
    <>
      {shown}
      {shown.length < rows.length && (
        <div class="cause">
          <span />
          <button type="button" class="link" onClick={() => setShowsAll(true)}>
            Show {count(rows.length - max)} more {noun}
          </button>
        </div>
      )}
    </>
  );
}

/** Says that a list has only the first of its items. */
export function Rest({ shown, total, children }: { shown: number; total: number } & Children): JSX.Element | null {
  if (shown >= total) return null;
  return (
    <div class="more">
      <span>
        The first {count(shown)} of {count(total)}. {children}
      </span>
    </div>
  );
}
