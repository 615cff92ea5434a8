// The findings about a group, with links to their causes.

import type { JSX } from "preact";
import { href, topicHref } from "../../route";
import { Message, Notice } from "../../ui/basics";
import { summary } from "../../ui/finding";
import { Name } from "../../ui/names";
import type { Group } from "../group";

type Finding = Group["findings"][number];

const isBad = ({ code, severity }: Finding): boolean =>
  severity === "problem" || ["offline", "records_lost"].includes(code);

function Cause({ finding }: { finding: Finding }): JSX.Element {
  const { code, cause: text, record, remedy } = finding;
  const topic = finding.topics[0];
  const words =
    topic && text.startsWith(topic) ? (
      <>
        <Name name={topic} />
        {text.slice(topic.length)}
      </>
    ) : (
      text
    );
  return (
    <Notice tone={isBad(finding) ? "bad" : "warn"}>
      {finding.since_ms === null ? (
        words
      ) : (
        <>
          <Message text={summary(finding)} /> <Message text={remedy} />
        </>
      )}{" "}
      {topic && record && (
        <a href={topicHref(topic, "records", { from: "offset", partition: record[0], offset: record[1] })}>
          See the next record
        </a>
      )}
      {code === "offline" && <a href={href(["overview"])}>See the cause</a>}
      {code === "open_transaction" && (
        <a href={href(["why", "transactions"], { q: topic ?? "" })}>Which transaction?</a>
      )}
    </Notice>
  );
}

export function Causes({ group }: { group: Group }): JSX.Element {
  const findings = group.findings.toSorted((a, b) => Number(isBad(b)) - Number(isBad(a)));
  return (
    <>
      {findings.map((finding) => (
        <Cause key={finding.code} finding={finding} />
      ))}
    </>
  );
}
