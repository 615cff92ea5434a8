// Producing one record.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { call, useQuery } from "../../api";
import { schemaType } from "../../format";
import type { Item } from "../../openapi";
import { useSession } from "../../session";
import { Message, Notice } from "../../ui/basics";
import { Action, Field, type Fields, Options } from "../../ui/dialog";
import type { Topic } from "../topic";
import { template } from "./template";

/** A format that begins with this names the subject whose schema encodes the text. */
const SUBJECT = "subject:";
const VALUE_FORMATS = { text: "Text", json: "JSON, checked", base64: "Base64", null: "Null (tombstone)" };

function payload(text: string, format: string, message?: string) {
  if (format.startsWith(SUBJECT))
    return { schema: { subject: format.slice(SUBJECT.length), json: text, message: message || undefined } };
  if (format === "json") JSON.parse(text);
  return format === "null" ? undefined : format === "base64" ? { base64: text.trim() } : { text };
}

export function Produce({ topic, onProduced }: { topic: Topic; onProduced: () => void }): JSX.Element {
  const { registry } = useSession();
  const submit = async (fields: Fields): Promise<string> => {
    if (fields.text("loading"))
      throw new Error("the topic's schemas are still loading; check the format, and try again");
    const key = fields.text("key");
    const { partition, offset } = await call("POST /topics/{topic}/records", {
      topic: topic.name,
      body: {
        partition: fields.number("partition"),
        key: key === "" ? undefined : payload(key, fields.text("key-format")),
        value: payload(fields.text("value"), fields.text("format"), fields.text("message").trim()),
        headers: fields.pairs("headers").map(([name, value]) => ({ key: { text: name }, value: { text: value } })),
      },
    });
    onProduced();
    return `Produced to partition ${partition} at offset ${offset}`;
  };
  return (
    <Action label="Produce" title="Produce a record" kind="primary" needs="produce" submit={submit}>
      {registry ? <FormWithSubjects topic={topic} /> : <Form topic={topic} subjects={[]} />}
    </Action>
  );
}

function FormWithSubjects({ topic }: { topic: Topic }): JSX.Element {
  const { data, error } = useQuery("GET /subjects", 60_000, { topic: topic.name });
  return (
    <>
      <Form topic={topic} subjects={data?.items ?? []} />
      {!data && !error && <input type="hidden" name="loading" value="true" />}
      {error && (
        <Notice tone="warn">
          The topic's schemas are not available. <Message text={error.message} />
        </Notice>
      )}
    </>
  );
}

/** The value's text. Until the user edits it, it is a template for the subject's latest schema. */
function Value({ subject }: { subject?: string }): JSX.Element {
  const [typed, setTyped] = useState<string>();
  const [example, setExample] = useState("");
  useEffect(() => {
    setExample("");
    if (subject === undefined) return;
    const stop = new AbortController();
    // Without the schema, the box simply stays empty.
    call("GET /subject/schema", { name: subject, signal: stop.signal }).then(
      ({ type, text }) => setExample(template(type, text)),
      () => {},
    );
    return () => stop.abort();
  }, [subject]);
  return (
    <textarea name="value" rows={6} value={typed ?? example} onInput={(event) => setTyped(event.currentTarget.value)} />
  );
}

function Form({ topic, subjects }: { topic: Topic; subjects: Item<"GET /subjects">[] }): JSX.Element {
  const [chosen, choose] = useState<{ key?: string; value?: string }>({});
  const formats = (part: "key" | "value"): Record<string, string> => {
    const other = `${topic.name}-${part === "key" ? "value" : "key"}`;
    const offered = subjects.filter(({ name }) => name !== other);
    return Object.fromEntries(offered.map(({ name }) => [SUBJECT + name, `Schema ${name}`]));
  };
  // Consumers of a topic that has a schema fail on plain text, so the schema is the default.
  const format = (part: "key" | "value"): string => {
    const own = `${SUBJECT}${topic.name}-${part}`;
    return chosen[part] ?? (own in formats(part) ? own : "text");
  };
  const bind = (part: "key" | "value") => ({
    value: format(part),
    onChange: (event: { currentTarget: { value: string } }) => choose({ ...chosen, [part]: event.currentTarget.value }),
  });
  const latest = subjects.find(({ name }) => SUBJECT + name === format("value"))?.latest;
  return (
    <>
      <div class="row">
        <Field
          label="Key"
          hint={`${format("key") === "text" ? "" : "JSON, so text needs quotes. "}An empty key is sent as null.`}
        >
          <input name="key" />
        </Field>
        {Object.keys(formats("key")).length > 0 && (
          <Field label="Key format">
            <select name="key-format" {...bind("key")}>
              <Options of={{ text: "Text", ...formats("key") }} />
            </select>
          </Field>
        )}
      </div>
      <Field
        label="Value"
        hint={latest ? `JSON for version ${latest.version} of the ${schemaType(latest.type)} schema.` : undefined}
      >
        <Value subject={latest ? format("value").slice(SUBJECT.length) : undefined} />
      </Field>
      <div class="row">
        <Field label="Format">
          <select name="format" {...bind("value")}>
            <Options of={{ ...formats("value"), ...VALUE_FORMATS }} />
          </select>
        </Field>
        <Field label="Partition">
          <input name="partition" type="number" min={0} max={topic.partitions.length - 1} placeholder="By key" />
        </Field>
      </div>
      {latest?.type === "PROTOBUF" && (
        <Field label="Message">
          <input name="message" placeholder="The schema's first message" />
        </Field>
      )}
      <Field label="Headers" hint="Optional: one name=value per line.">
        <textarea name="headers" rows={2} />
      </Field>
    </>
  );
}
