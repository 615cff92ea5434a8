// How a finding looks in lists.

import type { JSX } from "preact";
import type { Response } from "../openapi";
import { groupHref, manualHref, topicHref } from "../route";
import { Badge, type Children, Message, type Tone } from "./basics";
import { Cause } from "./cause";
import { Time } from "./time";

export type Finding = Response<"GET /cluster">["findings"][number];

const CLIENTS_SHOWN = 5;
export const TONES: Record<Finding["severity"], Tone> = { problem: "bad", warning: "warn", note: "plain" };

export function FindingBadge({ finding }: { finding: Finding }): JSX.Element {
  return (
    <>
      {" "}
      <Badge tone={TONES[finding.severity]}>{finding.code.replace("group_", "").replaceAll("_", " ")}</Badge>
    </>
  );
}

/** The cause, with its count and its clients. */
export function summary({ cause, clients, count }: Finding): string {
  const more = clients.length > CLIENTS_SHOWN ? ` and ${clients.length - CLIENTS_SHOWN} more` : "";
  const from = clients.length > 0 ? `, from ${clients.slice(0, CLIENTS_SHOWN).join(", ")}${more}` : "";
  return `${cause}${(count ?? 0) > 1 ? ` (${count} times)` : ""}${from}`;
}

export function FindingRow({ finding, children }: { finding: Finding } & Children): JSX.Element {
  const { severity, remedy, since_ms: since } = finding;
  const { type, name = "" } = finding.subject;
  // The status's own findings have their advice in the cause.
  const note = finding.node !== null && (
    <>
      <Message text={remedy} />{" "}
      {since !== null && (
        <>
          Since <Time ms={since} />.{" "}
        </>
      )}
      {type === "group" && <a href={groupHref(name)}>See the group</a>}
      {type === "topic" && finding.code !== "topic_missing" && <a href={topicHref(name, "clients")}>See its clients</a>}
    </>
  );
  const title = <Message text={summary(finding)} />;
  return (
    <Cause
      tone={TONES[severity]}
      badge={severity}
      title={title}
      note={
        <>
          {note} <a href={manualHref("findings", "", finding.code)}>Read about {finding.code}</a> {children}
        </>
      }
    />
  );
}
