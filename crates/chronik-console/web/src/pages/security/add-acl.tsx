// Adding ACLs: a preset of `chronik acl add`, or single operations.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call } from "../../api";
import { counted, word } from "../../format";
import type { Body, Item } from "../../openapi";
import { Action, Field, type Fields, Options } from "../../ui/dialog";

type Acl = Item<"GET /acls">;
type Preset = NonNullable<Body<"POST /acls/preset">>["preset"];

const CUSTOM = "custom";
const PRESETS: Record<Preset | typeof CUSTOM, string> = {
  producer: "Producer: writes a topic",
  consumer: "Consumer: reads a topic in a group",
  "producer-and-consumer": "Producer and consumer",
  viewer: "Viewer: reads everything, changes nothing",
  editor: "Editor: also manages topics, schemas and groups",
  admin: "Admin: also manages the cluster, users and ACLs",
  [CUSTOM]: "Single operations",
};
const RESOURCE_TYPES = ["TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"];
const OPERATIONS =
  "READ WRITE DESCRIBE CREATE DELETE ALTER DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE CLUSTER_ACTION CREATE_TOKENS DESCRIBE_TOKENS ALL".split(
    " ",
  );

/** As on the command line, a name without a type is a user. */
function principalOf(fields: Fields): string {
  const name = fields.text("principal").trim();
  return name.includes(":") ? name : `User:${name}`;
}

async function addOperations(fields: Fields): Promise<number> {
  const resource_type = fields.text("type");
  const items = fields.all("operation").map((operation) => ({
    principal: principalOf(fields),
    host: fields.text("host").trim(),
    permission: fields.text("permission") as Acl["permission"],
    operation,
    resource_type,
    pattern_type: fields.text("pattern") as Acl["pattern_type"],
    resource: resource_type === "CLUSTER" ? "kafka-cluster" : fields.text("resource").trim(),
  }));
  if (items.length === 0) throw new Error("choose at least one operation");
  await call("POST /acls", { body: { items } });
  return items.length;
}

async function addPreset(fields: Fields): Promise<number> {
  const name = (field: string): string | undefined => fields.text(field).trim() || undefined;
  const body = {
    principal: principalOf(fields),
    preset: fields.text("preset") as Preset,
    topic: name("topic"),
    group: name("group"),
    transactional_id: name("transactional-id"),
    prefixed: fields.text("prefixed") !== "",
  };
  return (await call("POST /acls/preset", { body })).added;
}

export function AddAcl({ onDone }: { onDone: () => void }): JSX.Element {
  const submit = async (fields: Fields): Promise<string> => {
    const added = await (fields.text("preset") === CUSTOM ? addOperations(fields) : addPreset(fields));
    onDone();
    return `Added ${counted(added, "ACL")}`;
  };
  return (
    <Action label="Add ACL" title="Add ACLs" needs="change_acls" kind="primary" submit={submit}>
      <Form />
    </Action>
  );
}

function Form(): JSX.Element {
  const [preset, setPreset] = useState("producer");
  const isProducer = preset.includes("producer");
  const isConsumer = preset.includes("consumer");
  return (
    <>
      <Field label="Principal">
        <input name="principal" placeholder="User:alice" required />
      </Field>
      <Field label="Rights">
        <select name="preset" value={preset} onChange={(event) => setPreset(event.currentTarget.value)}>
          <Options of={PRESETS} />
        </select>
      </Field>
      {(isProducer || isConsumer) && (
        <>
          <Field label="Topic">
            <input name="topic" placeholder="orders, or *" required />
          </Field>
          {isConsumer && (
            <Field label="Group">
              <input name="group" required />
            </Field>
          )}
          {isProducer && (
            <Field label="Transactional id" hint="Only for a producer that uses transactions.">
              <input name="transactional-id" />
            </Field>
          )}
          <label class="check">
            <input type="checkbox" name="prefixed" /> The names are prefixes
          </label>
        </>
      )}
      {preset === CUSTOM && <CustomFields />}
    </>
  );
}

function CustomFields(): JSX.Element {
  return (
    <>
      <div class="row">
        <Field label="Permission">
          <select name="permission">
            <Options of={{ ALLOW: "Allow", DENY: "Deny" }} />
          </select>
        </Field>
        <Field label="Host">
          <input name="host" defaultValue="*" required />
        </Field>
      </div>
      <div class="row">
        <Field label="Resource name">
          <input name="resource" placeholder="orders, or *" />
        </Field>
        <Field label="Type">
          <select name="type">
            <Options of={Object.fromEntries(RESOURCE_TYPES.map((type) => [type, word(type)]))} />
          </select>
        </Field>
        <Field label="Match">
          <select name="pattern">
            <Options of={{ LITERAL: "Whole name", PREFIXED: "Prefix" }} />
          </select>
        </Field>
      </div>
      <fieldset>
        <legend>Operations</legend>
        {OPERATIONS.map((operation) => (
          <label key={operation} class="check">
            <input type="checkbox" name="operation" value={operation} /> {word(operation)}
          </label>
        ))}
      </fieldset>
    </>
  );
}
