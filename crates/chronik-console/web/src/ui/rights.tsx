// What the user may do on the current page, and the note that says why an action is disabled.

import { type ComponentChildren, createContext, type JSX } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";
import { useQuery } from "../api";
import { sentence } from "../format";
import type { Response } from "../openapi";
import { useLocation } from "../route";
import { useSession } from "../session";

type Rights = Response<"GET /rights">;
export type Right = keyof Rights;

const RightsContext = createContext<Partial<Rights>>({});
const CHANGED = "chronik.refusals";
/** The disabled actions on the page. */
const refusals = new Set<{ label: string; reason: string }>();

/** Loads the rights on the cluster, and on the topic, group or subject of the current page. */
export function WithRights({ children }: { children: ComponentChildren }): JSX.Element {
  const [section, name] = useLocation().path;
  const target = { topics: { topic: name || undefined }, groups: { name }, schemas: { options: { subject: name } } }[
    section ?? ""
  ];
  const { data } = useQuery("GET /rights", 10_000, target);
  return <RightsContext.Provider value={data ?? {}}>{children}</RightsContext.Provider>;
}

/**
 * Why the user cannot take an action, which `Refusals` then shows too. `obstacle` is a reason other than a missing
 * right. Until the rights have loaded an action is enabled, because the node checks it anyway.
 */
export function useRefusal(label: string, needs?: Right, obstacle?: string | false): string | undefined {
  const { read_only_reason } = useSession();
  const rights = useContext(RightsContext);
  const denial = read_only_reason ? `the console is read-only: ${read_only_reason}` : needs && rights[needs];
  const reason = denial || obstacle ? sentence(denial || obstacle || "") : undefined;
  useEffect(() => {
    if (!reason) return;
    const refusal = { label, reason };
    refusals.add(refusal);
    dispatchEvent(new Event(CHANGED));
    return () => {
      refusals.delete(refusal);
      dispatchEvent(new Event(CHANGED));
    };
  }, [label, reason]);
  return reason;
}

/** The reasons as text, because a disabled button's tooltip needs a mouse. */
export function Refusals(): JSX.Element | null {
  const [, update] = useState(0);
  useEffect(() => {
    const changed = (): void => update((count) => count + 1);
    addEventListener(CHANGED, changed);
    changed();
    return () => removeEventListener(CHANGED, changed);
  }, []);
  const labels = new Map<string, Set<string>>();
  for (const { label, reason } of refusals) labels.set(reason, (labels.get(reason) ?? new Set<string>()).add(label));
  if (labels.size === 0) return null;
  return (
    <ul class="refusals" aria-label="Disabled actions">
      {[...labels].map(([reason, names]) => (
        <li key={reason}>
          <strong>{[...names].join(", ")}:</strong> {reason}
        </li>
      ))}
    </ul>
  );
}
