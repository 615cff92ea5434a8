// One group: why it lags, its partitions, its members, and why it rebalanced.

import type { JSX } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { atLeast, compact, count, counted, duration, MISSING, sum } from "../format";
import type { Response } from "../openapi";
import { href, topicHref } from "../route";
import { Badge, Empty, Header, Loaded, Meter, Section, Stat } from "../ui/basics";
import { Chart, type Point } from "../ui/chart";
import { Action } from "../ui/dialog";
import { PARTITION } from "../ui/names";
import { type Column, Table } from "../ui/table";
import { Time } from "../ui/time";
import { Causes } from "./group/causes";
import { Jobs } from "./group/jobs";
import { OffsetsUndo, ResetOffsets } from "./group/reset";
import { type Sample, sampled, withHistory } from "./group/samples";
import { ShareDetails } from "./group/share";
import { GroupState } from "./groups";

export type Group = Response<"GET /group">;

const KINDS: Record<string, string> = {
  consumer: "consumer protocol (KIP-848)",
  share: "share group (KIP-932)",
  streams: "Streams group (KIP-1071)",
};

/** The members that read a partition; only a share group has several. */
function readers(row: { member_id: string | null; member_ids?: string[] }): string[] {
  return row.member_ids ?? [];
}

export function GroupPage({ name }: { name: string }): JSX.Element {
  const query = useQuery("GET /group", 2000, { name });
  const group = query.data;
  const [samples, setSamples] = useState<Sample[]>([]);
  useEffect(() => {
    if (group) setSamples((samples) => sampled(samples, group));
  }, [group]);
  const refusal = !!group?.members.length && "The group has members: stop its consumers first";
  const remove = async (): Promise<string> => {
    await call("DELETE /group", { name });
    location.hash = href(["groups"]);
    return `Deleted group ${name}`;
  };
  const failed = sum(group?.partitions ?? [], (row) => row.failed_jobs + row.retrying_jobs);
  const kind = group && (KINDS[group.type] ?? group.protocol_type);
  const about = group && [kind, group.protocol, `coordinated by node ${group.coordinator}`].filter(Boolean).join(" · ");
  return (
    <>
      <Header
        title={name}
        parent={["Groups", "groups"]}
        about={
          group && (
            <>
              <GroupState state={group.state} /> {about}
            </>
          )
        }
      >
        {group && (
          <>
            <Action
              label="Delete group"
              title="Delete this group?"
              kind="danger"
              needs="delete_group"
              confirm={name}
              refusal={refusal}
              submit={remove}
            >
              <p>
                {group.type === "share"
                  ? "Its start offsets and delivery state are deleted. It will start where share.auto.offset.reset says."
                  : "Its committed offsets are deleted. Its consumers will start where their auto.offset.reset says."}
              </p>
              {failed > 0 ? (
                <p>This discards {counted(failed, "failed job")}, and cannot be undone.</p>
              ) : (
                <OffsetsUndo />
              )}
            </Action>
            <ResetOffsets group={group} refusal={refusal} onReset={query.reload} />
          </>
        )}
      </Header>
      <Loaded query={query}>
        {(group) => (
          <>
            <Causes group={group} />
            <Figures group={group} samples={samples} />
            <Section title="Partitions">
              <Table
                rows={group.partitions.toSorted(
                  (a, b) => Number(b.high_watermark === null) - Number(a.high_watermark === null),
                )}
                columns={partitionColumns(group)}
                empty={<Empty title="No offsets and no assignments" />}
              />
            </Section>
            {group.type === "share" && <Jobs group={group} />}
            {group.members.length > 0 && (
              <Section title="Members">
                <Table id="members" rows={group.members} columns={memberColumns(group)} empty={null} />
              </Section>
            )}
            {group.type === "share" && <ShareDetails group={group} />}
            <Section title="Rebalances and events" note="as the current coordinator has seen them">
              <Table
                rows={group.events}
                page={10}
                columns={EVENTS}
                empty={<Empty title="No events since the coordinator loaded this group" />}
              />
            </Section>
          </>
        )}
      </Loaded>
    </>
  );
}

function Figures({ group, samples: live }: { group: Group; samples: Sample[] }): JSX.Element {
  const history = useQuery("GET /group/history", 60_000, { name: group.name }).data;
  const loadedAt = useMemo(Date.now, [history]);
  // The history has only partitions with a commit, so it would understate this group's lag.
  const isComparable = group.partitions.every((row) => row.committed_offset !== null || !row.lag);
  const samples = withHistory(live, isComparable ? (history?.items ?? []) : [], loadedAt);
  const unknown = group.partitions.filter((row) => row.high_watermark === null).length;
  const omissions = [
    unknown > 0 && `The current figures leave out ${counted(unknown, "unavailable partition")}.`,
    !isComparable && "The charts begin when the page was opened, because a partition has no committed offset.",
  ].filter(Boolean);
  const times = group.partitions.flatMap((row) => (row.lag ? (row.lag_ms ?? []) : []));
  const lag = sum(group.partitions, (row) => row.lag);
  const rates = samples.flatMap(({ time, rates }): Point[] => (rates ? [[time, rates.consumed, rates.produced]] : []));
  return (
    <>
      <div class="card stats">
        <Stat
          label="Lag"
          value={atLeast(
            group.partitions.map((row) => (row.high_watermark === null ? null : (row.lag ?? 0))),
            count,
          )}
          note="records"
        />
        <Stat
          label="Lag in time"
          value={lag === 0 ? "0 s" : times.length > 0 ? duration(Math.max(...times)) : MISSING}
          note="age of the oldest unread record"
        />
        <Stat
          label="Members"
          value={count(group.members.length)}
          note={`for ${counted(group.partitions.length, "partition")}`}
        />
      </div>
      <div class="grid">
        <Chart title="Lag" series={["records"]} points={samples.map(({ time, lag }) => [time, lag])} format={compact} />
        <Chart title="Records per second" series={["consumed", "produced"]} points={rates} format={compact} />
      </div>
      {omissions.length > 0 && <small class="footnote">{omissions.join(" ")}</small>}
    </>
  );
}

function partitionColumns(group: Group): Column<Group["partitions"][number]>[] {
  const highest = group.partitions.reduce((highest, row) => Math.max(highest, row.lag ?? 0), 100);
  const clients = new Map(group.members.map((member) => [member.id, member.client_id || member.id]));
  const client = (id: string): string => clients.get(id) ?? id;
  const isShared = group.type === "share";
  const lost: Column<Group["partitions"][number]> = { label: "Lost", kind: "number", value: (row) => row.lost };
  const failed: typeof lost = { label: "Failed jobs", kind: "number", value: (row) => row.failed_jobs };
  return [
    PARTITION,
    {
      label: isShared ? "Members" : "Member",
      kind: "wide",
      value: (row) => readers(row).map(client).join(", ") || null,
    },
    {
      label: isShared ? "Start offset" : "Committed",
      kind: "number",
      value: (row) => row.committed_offset,
      cell: ({ topic, partition, committed_offset: offset }) =>
        offset === null ? (
          MISSING
        ) : (
          <a
            href={topicHref(topic, "records", { from: "offset", partition, offset })}
            title="The next record to be read"
          >
            {count(offset)}
          </a>
        ),
    },
    { label: "High watermark", kind: "number", value: (row) => row.high_watermark },
    {
      label: "Lag",
      kind: "number",
      value: (row) => row.lag,
      cell: (row) =>
        row.high_watermark === null ? (
          <Badge tone="bad">unavailable</Badge>
        ) : (
          <Meter share={(row.lag ?? 0) / highest} tone="warn">
            {count(row.lag)}
          </Meter>
        ),
    },
    ...(group.partitions.some((row) => row.lost > 0) ? [lost] : []),
    ...(group.partitions.some((row) => row.failed_jobs > 0) ? [failed] : []),
    { label: "Lag in time", kind: "number", value: (row) => row.lag_ms, cell: (row) => duration(row.lag_ms) },
  ];
}

function memberColumns(group: Group): Column<Group["members"][number]>[] {
  const owned = (id: string): Group["partitions"] => group.partitions.filter((row) => readers(row).includes(id));
  return [
    {
      label: "Client",
      kind: "wide",
      value: (member) => member.client_id,
      cell: (member) => <a href={href(["why", "clients"], { q: member.client_id })}>{member.client_id}</a>,
    },
    { label: "Member id", kind: "wide", cell: (member) => <code>{member.instance_id ?? member.id}</code> },
    { label: "Host", value: (member) => member.host.replace(/^\//, "") },
    { label: "Partitions", kind: "number", value: (member) => owned(member.id).length },
    { label: "Lag", kind: "number", value: (member) => sum(owned(member.id), (row) => row.lag) },
  ];
}

const EVENTS: Column<Group["events"][number]>[] = [
  { label: "Time", cell: (event) => <Time ms={event.at_ms} /> },
  { label: "Generation", kind: "number", cell: (event) => event.generation },
  { label: "Event", kind: "wide", cell: (event) => event.what },
];
