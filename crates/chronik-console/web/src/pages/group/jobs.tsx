// The jobs of a share group: which have failed or wait, and the buttons that retry or discard the failed ones.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../../api";
import { count, counted, MISSING, sum } from "../../format";
import type { Item } from "../../openapi";
import { topicHref } from "../../route";
import { Badge, Empty, Loaded, Section } from "../../ui/basics";
import { Action, type DryRun, Field, Fields, Options } from "../../ui/dialog";
import { PARTITION } from "../../ui/names";
import { type Column, Table } from "../../ui/table";
import { Time } from "../../ui/time";
import type { Group } from "../group";

type Job = Item<"POST /group/jobs">;
type Change = "POST /group/jobs/retry" | "POST /group/jobs/discard";

const TONES = { waiting: "warn", running: "plain", failed: "bad", done: "good" } as const;

const COLUMNS: Column<Job>[] = [
  PARTITION,
  {
    label: "Offset",
    kind: "number",
    cell: ({ topic, partition, offset }) => (
      <a href={topicHref(topic, "records", { from: "offset", partition, offset })}>{count(offset)}</a>
    ),
  },
  { label: "Key", kind: "text", cell: (job) => <bdi>{job.key ?? MISSING}</bdi> },
  { label: "State", cell: (job) => <Badge tone={TONES[job.state]}>{job.state}</Badge> },
  { label: "Attempts", kind: "number", value: (job) => job.attempts },
  { label: "Failed", cell: (job) => (job.failed_at_ms === null ? MISSING : <Time ms={job.failed_at_ms} />) },
  { label: "Reason", kind: "wide", cell: (job) => <bdi>{job.reason}</bdi> },
];

export function Jobs({ group }: { group: Group }): JSX.Element {
  const { name } = group;
  const [{ key, filter, failed }, setSearch] = useState({ key: "", filter: "", failed: true });
  const total = sum(group.partitions, (row) => row.failed_jobs);
  // A search reads the whole topic, so it is rarely repeated.
  const jobs = useQuery("POST /group/jobs", key || filter ? 60_000 : 5000, { name, body: { key, filter, failed } });
  const search = (form: HTMLFormElement): void => {
    const fields = new Fields(new FormData(form));
    setSearch({ key: fields.text("key"), filter: fields.text("filter"), failed: fields.text("state") === "failed" });
    jobs.reload();
  };
  const which = key || filter ? " that the search selects" : "";
  const preview = (route: Change) => async (): Promise<DryRun> => {
    const { jobs } = await call(route, { name, body: { key, filter, dry_run: true } });
    return { result: <p>This affects {counted(jobs, "failed job") + which}.</p>, isPossible: jobs > 0 };
  };
  const submit = (route: Change, done: string) => async (): Promise<string> => {
    const changed = await call(route, { name, body: { key, filter } });
    jobs.reload();
    return `${done} ${counted(changed.jobs, "failed job")}`;
  };
  const actions = total > 0 && (
    <div class="actions">
      <Action
        label="Discard"
        title="Discard failed jobs?"
        kind="danger"
        needs="reset_offsets"
        confirm={name}
        dryRun={preview("POST /group/jobs/discard")}
        submit={submit("POST /group/jobs/discard", "Discarded")}
      >
        <p>The group forgets them. Their records stay in the topic. This cannot be undone.</p>
      </Action>
      <Action
        label="Retry"
        title="Retry failed jobs?"
        needs="reset_offsets"
        dryRun={preview("POST /group/jobs/retry")}
        submit={submit("POST /group/jobs/retry", "Retrying")}
      >
        <p>Only this group gets them again, with fresh attempts.</p>
      </Action>
    </div>
  );
  return (
    <Section title="Jobs" note={`${count(total)} failed`} actions={actions}>
      <form
        class="card job-search"
        onSubmit={(event) => {
          event.preventDefault();
          search(event.currentTarget);
        }}
      >
        <Field label="State">
          <select name="state">
            <Options of={{ failed: "Failed", any: "Any" }} />
          </select>
        </Field>
        <Field label="Key">
          <input name="key" />
        </Field>
        <Field label="Filter">
          <input name="filter" placeholder={'country = "CH"'} />
        </Field>
        <button type="submit">Search</button>
      </form>
      <Loaded query={jobs}>
        {({ items, complete }) => (
          <>
            <Table id="jobs" rows={items} page={10} columns={COLUMNS} empty={<Empty title="No such jobs" />} />
            {!complete && <small class="footnote">The list is not complete. chronik group jobs lists all.</small>}
          </>
        )}
      </Loaded>
    </Section>
  );
}
