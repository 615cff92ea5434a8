// What `chronik security check` reports.

import type { JSX } from "preact";
import { useQuery } from "../../api";
import { counted } from "../../format";
import type { Response } from "../../openapi";
import { Badge, Loaded, Message, Notice, Section } from "../../ui/basics";
import { Cause } from "../../ui/cause";
import { type Column, Table } from "../../ui/table";
import { Time } from "../../ui/time";

type Report = Response<"GET /security-check">;

const ENTRY_POINTS: Column<Report["entry_points"][number]>[] = [
  { label: "Entry point", value: (row) => `${row.kind} ${row.name}` },
  { label: "Node", value: (row) => row.node },
  { label: "Address", value: (row) => row.address },
  { label: "TLS", cell: (row) => <Badge tone={row.tls ? "good" : "warn"}>{row.tls ? "yes" : "no"}</Badge> },
  { label: "Requires", kind: "wide", value: (row) => row.requires },
];

const CERTIFICATES: Column<Report["certificates"][number]>[] = [
  { label: "Subject", kind: "wide", value: (row) => row.subject },
  { label: "Node", value: (row) => row.node },
  { label: "Listener", value: (row) => row.listener },
  { label: "Store", value: (row) => row.store },
  { label: "Expires", value: (row) => row.expiry_ms, cell: (row) => <Time ms={row.expiry_ms} /> },
];

export function SecurityCheck(): JSX.Element {
  return (
    <Loaded query={useQuery("GET /security-check", 60_000)}>
      {({ findings, entry_points, certificates }) => (
        <>
          <div class="card causes">
            <Notice tone={findings.length > 0 ? "warn" : "good"}>
              <strong>{findings.length > 0 ? counted(findings.length, "finding") : "No findings"}.</strong>
            </Notice>
            {findings.map(({ code, message, nodes }) => (
              <Cause
                key={code + message}
                tone="warn"
                badge="finding"
                title={<Message text={message} />}
                note={
                  <>
                    <code>{code}</code>
                    {nodes.length > 0 && ` on node ${nodes.join(", ")}`}
                  </>
                }
              />
            ))}
          </div>
          <Section title="Entry points">
            <Table id="entries" rows={entry_points} columns={ENTRY_POINTS} empty={null} />
          </Section>
          {certificates.length > 0 && (
            <Section title="Certificates">
              <Table id="certificates" rows={certificates} columns={CERTIFICATES} empty={null} />
            </Section>
          )}
        </>
      )}
    </Loaded>
  );
}
