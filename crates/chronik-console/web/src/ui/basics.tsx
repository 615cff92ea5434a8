// The small parts that pages are made of.

import { type ComponentChildren, Fragment, type JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { ApiError, Query } from "../api";
import { sentence } from "../format";
import { href, useParameter } from "../route";
import { Refusals } from "./rights";

export type Tone = "good" | "warn" | "bad" | "plain";
export interface Children {
  children?: ComponentChildren;
}

const ICONS = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  topics: "M4 6h16M4 12h16M4 18h10",
  schemas:
    "M9 4H8a2 2 0 0 0-2 2v3a3 3 0 0 1-2 3 3 3 0 0 1 2 3v3a2 2 0 0 0 2 2h1M15 4h1a2 2 0 0 1 2 2v3a3 3 0 0 0 2 3 3 3 0 0 0-2 3v3a2 2 0 0 1-2 2h-1",
  groups:
    "M9 11a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7ZM2.5 20a6.5 6.5 0 0 1 13 0M16 4.5a3.5 3.5 0 0 1 0 6M18 14.5a6.5 6.5 0 0 1 3.5 5.5",
  why: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM9.5 9.5a2.5 2.5 0 1 1 3.5 2.3c-.7.3-1 .9-1 1.7M12 17v.01",
  alerts: "M6 17v-6a6 6 0 0 1 12 0v6l2 2H4ZM10 21.5h4",
  connect: "M9 3v5M15 3v5M6 8h12v4a6 6 0 0 1-12 0ZM12 18v4",
  security: "M12 3 4.5 6v6c0 4.5 3 7.5 7.5 9 4.5-1.5 7.5-4.5 7.5-9V6Z",
  undo: "M9 5 4 10l5 5M4 10h11a5 5 0 0 1 0 10h-4",
  backup: "M3 5h18v4H3ZM5 9v10h14V9M10 13h4",
  settings: "M4 7h9M17 7h3M4 17h3M11 17h9M15 9a2 2 0 1 0 0-4 2 2 0 0 0 0 4ZM9 19a2 2 0 1 0 0-4 2 2 0 0 0 0 4Z",
  manual: "M12 6c-2-1.5-5-2-9-1.5v14c4-.5 7 0 9 1.5 2-1.5 5-2 9-1.5v-14c-4-.5-7 0-9 1.5ZM12 6v14",
  search: "M11 18a7 7 0 1 0 0-14 7 7 0 0 0 0 14ZM20 20l-4-4",
  filter: "M4 5h16l-6 8v6l-4-2v-4Z",
  columns: "M4 5h16v14H4ZM9.5 5v14M14.5 5v14",
  chevron: "m9 6 6 6-6 6",
  good: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM8 12l3 3 5-6",
  warn: "M12 4 2.5 20h19ZM12 10v4M12 17v.01",
  bad: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM12 8v5M12 16v.01",
  plain: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18ZM12 11v5M12 8v.01",
};
export type IconName = keyof typeof ICONS;

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={ICONS[name]} />
    </svg>
  );
}

export function Badge({ tone = "plain", children }: { tone?: Tone } & Children): JSX.Element {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Notice({ tone, children }: { tone: Tone } & Children): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  );
}

/** A command line, which breaks only between its words. */
export function Command({ text }: { text: string }): JSX.Element {
  return (
    <code class="command">
      {text.split(/(?<!^--| --) /).map((word, index) => (
        <Fragment key={index}>
          {index > 0 && " "}
          <span>{word}</span>
        </Fragment>
      ))}
    </code>
  );
}

/** A message of the server, with its `chronik` commands set off. */
export function Message({ text }: { text: string }): JSX.Element {
  const parts = sentence(text).split(/`(chronik [^`]*)`/);
  return <>{parts.map((part, index) => (index % 2 === 1 ? <Command key={index} text={part} /> : part))}</>;
}

export function Header(
  props: { title: string; parent?: [string, string]; about?: ComponentChildren } & Children,
): JSX.Element {
  useEffect(() => {
    document.title = `${props.title} · Chronik`;
  }, [props.title]);
  return (
    <header class="header">
      <div>
        {props.parent && (
          <a class="parent" href={href([props.parent[1]])}>
            {props.parent[0]}
          </a>
        )}
        <h1>{props.title}</h1>
        {props.about && <div class="about">{props.about}</div>}
      </div>
      <div class="actions">{props.children}</div>
      <Refusals />
    </header>
  );
}

export function Tabs({
  base,
  tabs,
  current,
}: {
  base: string[];
  tabs: Record<string, string>;
  current: string;
}): JSX.Element {
  const strip = useRef<HTMLElement>(null);
  useEffect(() => {
    strip.current?.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  }, [current]);
  return (
    <nav ref={strip} class="tabs" aria-label="Sections">
      {Object.entries(tabs).map(([id, label]) => (
        <a key={id} href={href([...base, id])} aria-current={id === current ? "page" : undefined}>
          {label}
        </a>
      ))}
    </nav>
  );
}

export function Section({
  title,
  note,
  actions,
  children,
}: { title: string; note?: ComponentChildren; actions?: ComponentChildren } & Children): JSX.Element {
  return (
    <section>
      <div class="spread">
        <h2>
          {title} {note && <small>{note}</small>}
        </h2>
        {actions}
      </div>
      {children}
    </section>
  );
}

export function Stat({
  label,
  value,
  note,
}: {
  label: string;
  value: ComponentChildren;
  note?: ComponentChildren;
}): JSX.Element {
  return (
    <div class="stat">
      <span>{label}</span>
      <strong>{value}</strong>
      {note && <small>{note}</small>}
    </div>
  );
}

export function Meter({ share, tone = "good", children }: { share: number; tone?: Tone } & Children): JSX.Element {
  return (
    <span class={`meter ${tone}`}>
      <span aria-hidden="true">
        <i style={{ width: `${Math.min(100, Math.max(0, share * 100 || 0))}%` }} />
      </span>
      {children}
    </span>
  );
}

export function Empty({ title, children }: { title: string } & Children): JSX.Element {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children && <p>{children}</p>}
    </div>
  );
}

export function Failure({ error, retry }: { error: ApiError; retry: () => void }): JSX.Element {
  const titles: Record<number, string> = { 403: "Not allowed", 404: "Not found" };
  return (
    <div class="card empty" role="alert">
      <strong>
        {error.code === "SECURITY_DISABLED"
          ? "Authorization is off"
          : (titles[error.status] ?? "This could not be loaded")}
      </strong>
      <p>
        {error.code.endsWith("AUTHORIZATION_FAILED") && "The ACLs do not allow this. "}
        {error.code === "SECURITY_DISABLED" ? (
          "Every client has full access. Set authorizer.class.name on every node to use ACLs."
        ) : (
          <Message text={error.message} />
        )}{" "}
        {error.code.endsWith("AUTHORIZATION_FAILED") && <a href={href(["why", "denials"])}>See the denied requests</a>}
      </p>
      <button type="button" onClick={retry}>
        Try again
      </button>
    </div>
  );
}

/** Shows a query's data, with what is missing from it or why there is none. */
export function Loaded<T extends object>({
  query,
  children,
}: {
  query: Query<T>;
  children: (data: T) => ComponentChildren;
}): JSX.Element {
  const { data, error } = query;
  if (!data)
    return error ? (
      <Failure error={error} retry={query.reload} />
    ) : (
      <div class="card loading" role="status" aria-label="Loading" />
    );
  const { unavailable, left_out } = data as { unavailable?: { node: number; reason: string }[]; left_out?: number };
  return (
    <>
      {error && (
        <Notice tone="warn">
          This page is not current. <Message text={error.message} />
        </Notice>
      )}
      {unavailable?.map(({ node, reason }) => (
        <Notice key={node} tone="warn">
          The data of node {node} is missing. <Message text={reason} />
        </Notice>
      ))}
      {!!left_out && <Notice tone="plain">The list is too long: {left_out} more are left out.</Notice>}
      {children(data)}
    </>
  );
}

/** The filter of a list. Its text is the parameter `q`, and the key `/` moves to it. */
export function Filter({ label, children }: { label: string } & Children): JSX.Element {
  const [text, setText] = useParameter("q");
  return (
    <div class="toolbar">
      <label class="search">
        <Icon name="search" />
        <input
          type="search"
          aria-label={label}
          placeholder={label}
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <kbd>/</kbd>
      </label>
      {children}
    </div>
  );
}

/** Node ids; those outside `inSync` are marked as missing, unless a move is `adding` them. */
export function Nodes(props: { nodes: number[]; inSync?: number[]; adding?: number[] }): JSX.Element {
  const { nodes, inSync = nodes, adding = [] } = props;
  return (
    <span class="nodes">
      {nodes.map((node) => {
        const isAdded = adding.includes(node);
        const isMissing = !isAdded && !inSync.includes(node);
        const title = isAdded ? "Being added by a move" : isMissing ? "Not in sync" : undefined;
        return (
          <span key={node} class={isMissing ? "bad" : ""} title={title}>
            {isAdded && "+"}
            {node}
          </span>
        );
      })}
    </span>
  );
}
