// The findings, what became of their alerts, and the mutes.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { counted } from "../format";
import type { Item, Response } from "../openapi";
import { Badge, Empty, Header, Loaded, Message, Notice, Section, type Tone } from "../ui/basics";
import { Action, Field, type Fields, Options } from "../ui/dialog";
import { FindingRow } from "../ui/finding";
import { type Column, Table } from "../ui/table";
import { Time } from "../ui/time";

type Alerts = Response<"GET /alerts">;
type Alert = Item<"GET /alerts">;
type Mute = Alerts["mutes"][number];

const HOUR = 3_600_000;
const DURATIONS = { [HOUR]: "1 hour", [8 * HOUR]: "8 hours", [24 * HOUR]: "1 day", [168 * HOUR]: "1 week" };
const STATES: Record<Alert["alert"], [Tone, string] | undefined> = {
  none: undefined,
  sent: ["good", "alert sent"],
  pending: ["plain", "alert pending"],
  muted: ["warn", "muted"],
  held: ["plain", "not sent again"],
  off: ["plain", "not sent"],
};

export function AlertsPage(): JSX.Element {
  const query = useQuery("GET /alerts", 5000);
  return (
    <>
      <Header title="Alerts" about="What the cluster has found, and what it has sent">
        <MuteAction label="Mute alerts" code="all" onDone={query.reload} />
        <Test isOff={query.data?.nodes_with_url.length === 0} />
      </Header>
      <Loaded query={query}>
        {(alerts) => (
          <>
            <Receivers alerts={alerts} />
            <Findings items={alerts.items} onDone={query.reload} />
            {alerts.mutes.length > 0 && <Mutes mutes={alerts.mutes} onDone={query.reload} />}
          </>
        )}
      </Loaded>
    </>
  );
}

function Receivers({ alerts }: { alerts: Alerts }): JSX.Element | null {
  if (alerts.nodes_without_url.length === 0) return null;
  return alerts.nodes_with_url.length === 0 ? (
    <Notice tone="plain">
      Alerts are off. Set <code>chronik.alerts.url</code> on every node to the webhook of Slack, Teams, Discord, ntfy,
      PagerDuty or Alertmanager.
    </Notice>
  ) : (
    <Notice tone="warn">
      Node {alerts.nodes_without_url.join(", ")} has no <code>chronik.alerts.url</code>, and cannot report that the
      others are down.
    </Notice>
  );
}

function Findings({ items, onDone }: { items: Alert[]; onDone: () => void }): JSX.Element {
  if (items.length === 0) {
    return (
      <div class="card">
        <Empty title="No findings">
          The nodes, the groups and the clients are checked every 30 seconds by default.
        </Empty>
      </div>
    );
  }
  return (
    <div class="card causes">
      {items.map(({ finding, alert }) => {
        const state = STATES[alert];
        const { code, subject } = finding;
        return (
          <FindingRow key={JSON.stringify([code, subject, finding.node === null && finding.cause])} finding={finding}>
            <span class="alert-state">
              <code>{code}</code>
              {state && <Badge tone={state[0]}>{state[1]}</Badge>}
              {state && alert !== "muted" && (
                <MuteAction label="Mute" kind="link" code={code} subject={subject.name} onDone={onDone} />
              )}
            </span>
          </FindingRow>
        );
      })}
    </div>
  );
}

interface MuteProps {
  label: string;
  kind?: "link";
  code: string;
  subject?: string;
  onDone: () => void;
}

function MuteAction({ label, kind, code, subject, onDone }: MuteProps): JSX.Element {
  const submit = async (fields: Fields): Promise<string> => {
    const body = {
      code: fields.text("code").trim(),
      subject: fields.text("subject").trim() || null,
      duration_ms: fields.number("duration") ?? HOUR,
    };
    await call("PUT /alerts/mutes", { body });
    onDone();
    return `Muted ${body.code}`;
  };
  return (
    <Action label={label} verb="Mute" title="Mute alerts" kind={kind} needs="change_alerts" submit={submit}>
      <p>The findings stay visible. Those that outlast the mute are sent when it ends.</p>
      <Field label="Code" hint="A code, a pattern such as records_*, or all.">
        <input name="code" defaultValue={code} required />
      </Field>
      <Field label="Subject" hint="A name, or a pattern such as test-*.">
        <input name="subject" defaultValue={subject} placeholder="Every subject" />
      </Field>
      <Field label="For">
        <select name="duration">
          <Options of={DURATIONS} />
        </select>
      </Field>
    </Action>
  );
}

function Mutes({ mutes, onDone }: { mutes: Mute[]; onDone: () => void }): JSX.Element {
  const end = async ({ code, subject }: Mute): Promise<string> => {
    await call("PUT /alerts/mutes", { body: { code, subject, duration_ms: 0 } });
    onDone();
    return "Ended the mute";
  };
  const columns: Column<Mute>[] = [
    { label: "Code", value: (mute) => mute.code, cell: (mute) => <code>{mute.code}</code> },
    { label: "Subject", kind: "wide", value: (mute) => mute.subject ?? "every subject" },
    { label: "Until", value: (mute) => mute.until_ms, cell: (mute) => <Time ms={mute.until_ms} /> },
    {
      label: "",
      kind: "number",
      cell: (mute) => (
        <Action label="Unmute" title="End this mute?" kind="link" needs="change_alerts" submit={() => end(mute)} />
      ),
    },
  ];
  return (
    <Section title="Mutes">
      <Table id="mutes" rows={mutes} columns={columns} empty={null} />
    </Section>
  );
}

function Test({ isOff }: { isOff: boolean }): JSX.Element {
  const [failures, setFailures] = useState<string[]>([]);
  const submit = async (): Promise<string | undefined> => {
    const { items, unavailable } = await call("POST /alerts/test");
    const failed = [
      ...items.flatMap(({ node, setting, error }) => (error ? [`node ${node}, ${setting}: ${error}`] : [])),
      ...unavailable.map(({ node, reason }) => `node ${node}: ${reason}`),
    ];
    setFailures(failed);
    const senders = new Set(items.map(({ node }) => node));
    return failed.length > 0 ? undefined : `Delivered the test from ${counted(senders.size, "node")}`;
  };
  return (
    <Action
      label="Send a test"
      title="Send a test"
      kind="primary"
      needs="change_alerts"
      refusal={isOff && "no node has chronik.alerts.url"}
      submit={submit}
      onClose={() => setFailures([])}
    >
      <p>Every node sends a message to its receiver, and a heartbeat if it has a URL for that.</p>
      {failures.map((failure) => (
        <Notice key={failure} tone="bad">
          <Message text={failure} />
        </Notice>
      ))}
    </Action>
  );
}
