// A subject's versions, and the schema of the chosen one with its references.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../../api";
import { schemaType } from "../../format";
import type { Response } from "../../openapi";
import { setParameters, subjectHref, useParameter } from "../../route";
import { Badge, Loaded, Section } from "../../ui/basics";
import { Copy } from "../../ui/clipboard";
import { Action } from "../../ui/dialog";
import { coloured } from "../../ui/json";
import type { Subject } from "../subject";

type Version = Response<"GET /subject/schema">;

/** The list shows this many versions around the chosen one. */
const LISTED = 15;

export const allVersions = ({ versions, deleted_versions }: Subject): number[] =>
  [...versions, ...deleted_versions].sort((a, b) => b - a);

/** A field for a version's number, because a subject can have too many for a list. */
export function VersionField({
  label,
  parameter,
  value,
}: {
  label: string;
  parameter: string;
  value: number;
}): JSX.Element {
  return (
    <label class="check">
      {label}
      <input
        key={value}
        class="short"
        type="number"
        min={1}
        defaultValue={value}
        onChange={(event) => setParameters({ [parameter]: event.currentTarget.value })}
      />
    </label>
  );
}

export function Versions({ subject, reload }: { subject: Subject; reload: () => void }): JSX.Element {
  const { name } = subject;
  const all = allVersions(subject);
  const [parameter] = useParameter("version");
  const chosen = Number(parameter) || (subject.versions.at(-1) ?? all[0] ?? 1);
  const query = useQuery("GET /subject/schema", 60_000, { name, options: { version: chosen } });
  const start = Math.max(0, Math.min(all.length - LISTED, all.indexOf(chosen) - (LISTED >> 1)));
  const isDeleted = (version: number): boolean => subject.deleted_versions.includes(version);
  const previous = all.find((version) => version < chosen);
  return (
    <div class="subject">
      <nav class="card versions" aria-label="Versions">
        {all.length > LISTED && <VersionField label="Go to" parameter="version" value={chosen} />}
        {all.slice(start, start + LISTED).map((version) => (
          <a
            key={version}
            href={subjectHref(name, "versions", { version })}
            aria-current={version === chosen || undefined}
          >
            Version {version} {version === subject.versions.at(-1) && <Badge tone="good">latest</Badge>}
            {isDeleted(version) && <Badge tone="warn">deleted</Badge>}
          </a>
        ))}
      </nav>
      <div class="fields">
        <Loaded query={query}>
          {(version) => (
            <>
              <Section
                title={`Version ${version.version}`}
                note={`${schemaType(version.type)}, schema id ${version.id}`}
                actions={
                  <div class="actions">
                    {previous && (
                      <a href={subjectHref(name, "compare", { from: previous, to: chosen })}>
                        Compare with version {previous}
                      </a>
                    )}
                    <Copy label="Copy schema" text={() => version.text} />
                    <DeleteVersion name={name} version={chosen} permanent={isDeleted(chosen)} reload={reload} />
                  </div>
                }
              >
                <SchemaText text={version.text} />
              </Section>
              <References version={version} />
            </>
          )}
        </Loaded>
      </div>
    </div>
  );
}

/** More than this is shown only on request, so that a large schema does not freeze the page. */
const SHOWN_CHARACTERS = 128 << 10;

function SchemaText({ text }: { text: string }): JSX.Element {
  const [isWhole, setWhole] = useState(false);
  return (
    <>
      <pre class="schema">{isWhole ? text : coloured(text.slice(0, SHOWN_CHARACTERS))}</pre>
      {!isWhole && text.length > SHOWN_CHARACTERS && (
        <button type="button" onClick={() => setWhole(true)}>
          Show the rest
        </button>
      )}
    </>
  );
}

function References({ version }: { version: Version }): JSX.Element {
  const list = (title: string, items: { name?: string; subject: string; version: number }[]) =>
    items.length > 0 && (
      <Section title={title}>
        <ul class="card references">
          {items.map(({ name, subject, version }, index) => (
            <li key={index}>
              <a href={subjectHref(subject, "versions", { version })}>
                {subject}, version {version}
              </a>{" "}
              {name !== undefined && <code class="muted">{name}</code>}
            </li>
          ))}
        </ul>
      </Section>
    );
  return (
    <>
      {list("References", version.references)}
      {list("Referenced by", version.referenced_by)}
    </>
  );
}

function DeleteVersion(props: { name: string; version: number; permanent: boolean; reload: () => void }): JSX.Element {
  const { name, version, permanent } = props;
  const remove = async (): Promise<string> => {
    await call("DELETE /subject", { name, options: { version, permanent } });
    setParameters({ version: permanent ? undefined : version });
    props.reload();
    return `Deleted version ${version}`;
  };
  return (
    <Action
      key={permanent}
      label={permanent ? "Delete version permanently" : "Delete version"}
      title={`Delete version ${version}${permanent ? " permanently" : ""}?`}
      kind="danger"
      needs="delete_subject"
      confirm={name}
      submit={remove}
    >
      <p>
        {permanent
          ? "Records that were written with it can no longer be decoded, unless another subject has the schema. This cannot be undone."
          : "The version is soft-deleted: existing records stay readable, and new versions are no longer checked against it."}
      </p>
    </Action>
  );
}
