// Users, ACLs, quotas and the security check.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { count, MISSING, size, word } from "../format";
import type { Item } from "../openapi";
import { href, useParameter } from "../route";
import { Badge, Empty, Filter, Header, Loaded, Tabs } from "../ui/basics";
import { Copy } from "../ui/clipboard";
import { Action, Field, type Fields } from "../ui/dialog";
import { type Column, Table } from "../ui/table";
import { AddAcl } from "./security/add-acl";
import { SecurityCheck } from "./security/check";

type Acl = Item<"GET /acls">;
type Quota = Item<"GET /quotas">;

export function SecurityPage({ tab }: { tab: string }): JSX.Element {
  return (
    <>
      <Header title="Security" about="Who can log in, what they may do, and how much" />
      <Tabs
        base={["security"]}
        tabs={{ users: "Users", acls: "ACLs", quotas: "Quotas", check: "Check" }}
        current={tab}
      />
      {tab === "acls" ? <Acls /> : tab === "quotas" ? <Quotas /> : tab === "check" ? <SecurityCheck /> : <Users />}
    </>
  );
}

function randomPassword(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

function Password(): JSX.Element {
  const [password, setPassword] = useState("");
  const [isGenerated, setGenerated] = useState(false);
  const generate = (): void => {
    setPassword(randomPassword());
    setGenerated(true);
  };
  const hint = isGenerated
    ? "Copy it now: it is not shown again."
    : "It is stored as SCRAM-SHA-256 and SCRAM-SHA-512 credentials.";
  return (
    <>
      <Field label="Password" hint={hint}>
        <input
          name="password"
          {...(isGenerated ? { type: "text" } : { type: "password" })}
          value={password}
          onInput={(event) => setPassword(event.currentTarget.value)}
          autocomplete="new-password"
          required
        />
      </Field>
      <div class="row">
        <button type="button" class="link" onClick={generate}>
          Generate a password
        </button>
        {isGenerated && <Copy label="Copy" kind="link" text={() => password} />}
      </div>
    </>
  );
}

function Users(): JSX.Element {
  const query = useQuery("GET /users", 10_000);
  const setPassword = async (name: string, fields: Fields): Promise<string> => {
    await call("PUT /users", { name, body: { password: fields.text("password") } });
    query.reload();
    return `Set the password of ${name}`;
  };
  const create = async (fields: Fields): Promise<string> => {
    const name = fields.text("name").trim();
    await call("POST /users", { name, body: { password: fields.text("password") } });
    query.reload();
    return `Created user ${name}`;
  };
  const remove = async (name: string): Promise<string> => {
    const { warnings } = await call("DELETE /users", { name });
    query.reload();
    return [`Deleted user ${name}`, ...warnings].join("; ");
  };
  const columns: Column<Item<"GET /users">>[] = [
    { label: "User", kind: "wide", value: (user) => user.name, cell: (user) => <strong>{user.name}</strong> },
    { label: "Mechanisms", cell: (user) => user.mechanisms.map((name) => <Badge key={name}>{name}</Badge>) },
    {
      label: "",
      kind: "number",
      cell: ({ name }) => (
        <>
          <a class="link" href={href(["security", "acls"], { principal: `User:${name}` })}>
            ACLs
          </a>
          <Action
            label="Change password"
            title={`Change the password of ${name}`}
            kind="link"
            needs="change_users"
            submit={(fields) => setPassword(name, fields)}
          >
            <Password />
          </Action>
          <Action
            label="Delete"
            title="Delete this user?"
            needs="change_users"
            kind="link"
            confirm={name}
            submit={() => remove(name)}
          >
            <p>Its connections are closed. The ACLs that allow it something are removed, and so are its quotas.</p>
          </Action>
        </>
      ),
    },
  ];
  const empty = (
    <Empty title="No SCRAM users">
      Users of sasl.jaas.config, OAuth and client certificates are not stored in the cluster.
    </Empty>
  );
  return (
    <>
      <Filter label="Filter users">
        <Action label="Create user" title="Create a user" needs="change_users" kind="primary" submit={create}>
          <Field label="Name">
            <input name="name" required />
          </Field>
          <Password />
        </Action>
      </Filter>
      <Loaded query={query}>
        {({ items }) => <Table rows={items} columns={columns} text={(user) => user.name} empty={empty} />}
      </Loaded>
    </>
  );
}

function Acls(): JSX.Element {
  const query = useQuery("GET /acls", 10_000);
  const [principal, setPrincipal] = useParameter("principal");
  const applies = (acl: Acl): boolean => !principal || [principal, "User:*"].includes(acl.principal);
  const remove = async (acl: Acl): Promise<string> => {
    await call("DELETE /acls", { body: { items: [acl] } });
    query.reload();
    return "Deleted the ACL";
  };
  const columns: Column<Acl>[] = [
    { label: "Principal", kind: "wide", value: (acl) => acl.principal },
    {
      label: "Permission",
      value: (acl) => acl.permission,
      cell: (acl) => <Badge tone={acl.permission === "ALLOW" ? "good" : "bad"}>{word(acl.permission)}</Badge>,
    },
    { label: "Operation", value: (acl) => word(acl.operation) },
    { label: "Type", value: (acl) => word(acl.resource_type) },
    {
      label: "Resource",
      kind: "wide",
      value: (acl) => acl.resource,
      cell: (acl) => (
        <>
          <code>{acl.resource}</code> {acl.pattern_type === "PREFIXED" && <Badge>prefix</Badge>}
        </>
      ),
    },
    { label: "Host", value: (acl) => acl.host },
    {
      label: "",
      kind: "number",
      cell: (acl) => (
        <Action
          label="Delete"
          title="Delete this ACL?"
          needs="change_acls"
          kind="link"
          confirm={acl.principal}
          submit={() => remove(acl)}
        >
          <p>
            {word(acl.permission)} {word(acl.operation)} on {word(acl.resource_type).toLowerCase()}{" "}
            <code>{acl.resource}</code> from host {acl.host}.
          </p>
        </Action>
      ),
    },
  ];
  const empty = (
    <Empty title="No ACLs">Only super users have access, unless allow.everyone.if.no.acl.found is set.</Empty>
  );
  return (
    <>
      <Filter label="Filter by principal, operation or resource">
        {principal && (
          <label class="check">
            <input type="checkbox" checked onChange={() => setPrincipal("")} /> Only for {principal}
          </label>
        )}
        <AddAcl onDone={query.reload} />
      </Filter>
      <Loaded query={query}>
        {({ items }) => (
          <Table
            rows={items.filter(applies)}
            columns={columns}
            text={(acl) => Object.values(acl).join(" ")}
            empty={items.length > 0 ? <Empty title="No ACL names this user" /> : empty}
          />
        )}
      </Loaded>
    </>
  );
}

const ENTITY_TYPES = { user: "User", "client-id": "Client id", ip: "IP address" };
const DEFAULT_ENTITY = "<default>";
const perSecond = (value: number): string => `${count(value)}/s`;
const LIMITS: [string, string, (value: number) => string][] = [
  ["producer_byte_rate", "Produce", (value) => `${size(value)}/s`],
  ["consumer_byte_rate", "Fetch", (value) => `${size(value)}/s`],
  ["request_percentage", "Request time", (value) => `${value} %`],
  ["controller_mutation_rate", "Mutations", perSecond],
  ["connection_creation_rate", "Connections", perSecond],
];

const entityName = (quota: Quota): string =>
  Object.entries(quota.entity)
    .map(([type, name]) => `${type} ${name ?? DEFAULT_ENTITY}`)
    .join(", ");

function LimitFields({ limits }: { limits: Quota["limits"] }): JSX.Element {
  return (
    <div class="pairs">
      {LIMITS.map(([name]) => (
        <Field key={name} label={name}>
          <input
            name={name}
            placeholder={name.endsWith("_byte_rate") ? "No limit; such as 10MB" : "No limit"}
            defaultValue={String(limits[name] ?? "")}
          />
        </Field>
      ))}
    </div>
  );
}

function Quotas(): JSX.Element {
  const query = useQuery("GET /quotas", 10_000);
  /** Without fields, removes every limit. */
  const save = async ({ entity, limits: before }: Quota, fields?: Fields): Promise<string> => {
    const changes = LIMITS.map(([name]) => [name, fields?.text(name).trim() || null] as const);
    const limits = Object.fromEntries(changes.filter(([name, value]) => value !== null || name in before));
    if (Object.keys(limits).length === 0) throw new Error("set at least one limit");
    await call("PUT /quotas", { body: { entity, limits } });
    query.reload();
    return fields ? "Saved the quota" : "Deleted the quota";
  };
  const add = (fields: Fields): Promise<string> => {
    const types = Object.keys(ENTITY_TYPES).filter((type) => fields.text(type) !== "");
    const entity = Object.fromEntries(
      types.map((type) => [type, fields.text(type) === DEFAULT_ENTITY ? null : fields.text(type)]),
    );
    return save({ entity, limits: {} }, fields);
  };
  const columns: Column<Quota>[] = [
    { label: "Applies to", kind: "wide", value: entityName },
    ...LIMITS.map(
      ([name, label, format]): Column<Quota> => ({
        label,
        kind: "number",
        value: (quota) => quota.limits[name] ?? null,
        cell: ({ limits }) => (limits[name] === undefined ? MISSING : format(limits[name])),
      }),
    ),
    {
      label: "",
      kind: "number",
      cell: (quota) => (
        <>
          <Action
            label="Edit"
            verb="Save"
            title={`Quota of ${entityName(quota)}`}
            needs="change_quotas"
            kind="link"
            submit={(fields) => save(quota, fields)}
          >
            <LimitFields limits={quota.limits} />
          </Action>
          <Action
            label="Delete"
            title="Delete this quota?"
            needs="change_quotas"
            kind="link"
            confirm={entityName(quota)}
            submit={() => save(quota)}
          />
        </>
      ),
    },
  ];
  const empty = <Empty title="No quotas">A quota limits a user, a client id or an address, on each node.</Empty>;
  return (
    <>
      <Filter label="Filter quotas">
        <Action label="Add quota" title="Add a quota" needs="change_quotas" kind="primary" submit={add}>
          <p>
            Name a user, a client id, both, or an address. <code>{DEFAULT_ENTITY}</code> stands for each one that has no
            quota of its own.
          </p>
          <div class="row">
            {Object.entries(ENTITY_TYPES).map(([type, label]) => (
              <Field key={type} label={label}>
                <input name={type} />
              </Field>
            ))}
          </div>
          <LimitFields limits={{}} />
        </Action>
      </Filter>
      <Loaded query={query}>
        {({ items }) => <Table rows={items} columns={columns} text={entityName} empty={empty} />}
      </Loaded>
    </>
  );
}
