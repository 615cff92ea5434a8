// Checking and registering a new version, beginning with the text of the latest one.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { asError, call } from "../../api";
import { SCHEMA_TYPES } from "../../format";
import type { Body, Response } from "../../openapi";
import { subjectHref } from "../../route";
import { Message, Notice } from "../../ui/basics";
import { DONE, Field, Options } from "../../ui/dialog";
import { useRefusal } from "../../ui/rights";
import { Problems } from "./problems";

type NewSchema = Body<"POST /subject/check">;
interface Draft {
  type: string;
  text: string;
  references: string;
}

/** The edited drafts by subject, which outlast their tab. */
const drafts = new Map<string, Draft>();

function toBody({ type, text, references }: Draft): NewSchema {
  const lines = references.split("\n").filter((line) => line.trim() !== "");
  return {
    type: type as NewSchema["type"],
    text,
    references: lines.map((line) => {
      const [, name, subject, version] = /^(.+?)=(.+):\s*(\d+)$/.exec(line.trim()) ?? [];
      if (!name || !subject) throw new Error(`the reference "${line}" is not of the form name=subject:version`);
      return { name: name.trim(), subject: subject.trim(), version: Number(version) };
    }),
  };
}

export function NewVersion({
  name,
  latest,
  reload,
}: {
  name: string;
  latest?: number;
  reload: () => void;
}): JSX.Element {
  const [draft, setDraft] = useState(drafts.get(name));
  const [verdict, setVerdict] = useState<Response<"POST /subject/check">>();
  const [error, setError] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  const refusal = useRefusal("Register", "register_schema");
  // Only once: a version that another user registers must not replace the draft.
  useEffect(() => {
    if (draft) return;
    const empty = { type: "AVRO", text: "", references: "" };
    if (latest === undefined) return setDraft(empty);
    call("GET /subject/schema", { name, options: { version: latest } }).then(
      ({ type, text, references }) =>
        setDraft({
          type,
          text,
          references: references.map((to) => `${to.name}=${to.subject}:${to.version}`).join("\n"),
        }),
      (thrown) => {
        setDraft(empty);
        setError(asError(thrown).message);
      },
    );
  }, []);
  if (!draft) return <div class="card loading" role="status" aria-label="Loading" />;

  const register = async (body: NewSchema): Promise<void> => {
    const { id, version } = await call("POST /subject/versions", { name, body });
    const isKnown = version !== null && latest !== undefined && version <= latest;
    const detail = isKnown ? `Version ${version} already has this schema` : `Registered the schema with id ${id}`;
    drafts.delete(name);
    dispatchEvent(new CustomEvent(DONE, { detail }));
    reload();
    location.hash = subjectHref(name, "versions", { version: version ?? undefined });
  };
  const run = async (registers: boolean): Promise<void> => {
    setBusy(true);
    setVerdict(undefined);
    setError(undefined);
    try {
      const body = toBody(draft);
      const checked = await call("POST /subject/check", { name, body });
      if (registers && checked.compatible) await register(body);
      else setVerdict(checked);
    } catch (thrown) {
      setError(asError(thrown).message);
    }
    setBusy(false);
  };
  const bind = (field: keyof Draft) => ({
    name: field,
    value: draft[field],
    disabled: isBusy,
    onInput: (event: { currentTarget: { value: string } }) => {
      const edited = { ...draft, [field]: event.currentTarget.value };
      drafts.set(name, edited);
      setDraft(edited);
      // The problems stay while they are corrected, but an approval holds only for the checked text.
      if (verdict?.compatible) setVerdict(undefined);
    },
  });
  const isIdle = !isBusy && draft.text.trim() !== "";
  return (
    <div class="editor">
      <Field label="Schema">
        <textarea {...bind("text")} rows={26} spellcheck={false} autocapitalize="off" />
      </Field>
      <div class="fields">
        <Field label="Format">
          <select {...bind("type")}>
            <Options of={SCHEMA_TYPES} />
          </select>
        </Field>
        <Field label="References" hint="Optional: one name=subject:version per line.">
          <textarea {...bind("references")} rows={2} spellcheck={false} placeholder="shop.Customer=customer:1" />
        </Field>
        <div class="actions">
          <button type="button" disabled={!isIdle} onClick={() => run(false)}>
            Check
          </button>
          <button
            type="button"
            class="primary"
            disabled={!isIdle || !!refusal}
            title={refusal}
            onClick={() => run(true)}
          >
            Register
          </button>
        </div>
        {verdict?.compatible && <Notice tone="good">The schema is valid and compatible.</Notice>}
        {verdict && !verdict.compatible && (
          <Problems title="The schema cannot be registered." problems={verdict.problems} />
        )}
        {error && (
          <Notice tone="bad">
            <Message text={error} />
          </Notice>
        )}
      </div>
    </div>
  );
}
