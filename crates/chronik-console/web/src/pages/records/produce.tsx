// Producing one record.

import type { JSX } from "preact";
import { call } from "../../api";
import { Action, Field, type Fields, Options } from "../../ui/dialog";
import type { Topic } from "../topic";

export function Produce({ topic, onProduced }: { topic: Topic; onProduced: () => void }): JSX.Element {
  const submit = async (fields: Fields): Promise<string> => {
    const [key, text, format] = [fields.text("key"), fields.text("value"), fields.text("format")];
    if (format === "json") JSON.parse(text);
    const { partition, offset } = await call("POST /topics/{topic}/records", {
      topic: topic.name,
      body: {
        partition: fields.number("partition"),
        key: key === "" ? undefined : { text: key },
        value: format === "null" ? undefined : format === "base64" ? { base64: text.trim() } : { text },
        headers: fields.pairs("headers").map(([name, value]) => ({ key: { text: name }, value: { text: value } })),
      },
    });
    onProduced();
    return `Produced to partition ${partition} at offset ${offset}`;
  };
  return (
    <Action label="Produce" title="Produce a record" kind="primary" needs="produce" submit={submit}>
      <Field label="Key" hint="An empty key is sent as null.">
        <input name="key" />
      </Field>
      <Field label="Value">
        <textarea name="value" rows={6} />
      </Field>
      <div class="row">
        <Field label="Format">
          <select name="format">
            <Options of={{ text: "Text", json: "JSON, checked", base64: "Base64", null: "Null (tombstone)" }} />
          </select>
        </Field>
        <Field label="Partition">
          <input name="partition" type="number" min={0} max={topic.partitions.length - 1} placeholder="By key" />
        </Field>
      </div>
      <Field label="Headers" hint="Optional: one name=value per line.">
        <textarea name="headers" rows={2} />
      </Field>
    </Action>
  );
}
