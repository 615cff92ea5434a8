// One subject: its versions, two of them side by side, and a new one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { call, useQuery } from "../api";
import { counted } from "../format";
import type { Response } from "../openapi";
import { href, subjectHref, topicHref } from "../route";
import { useSession } from "../session";
import { Empty, Header, Loaded, Tabs } from "../ui/basics";
import { Action, Field, type Fields, Options } from "../ui/dialog";
import { Comparison } from "./subject/comparison";
import { NewVersion } from "./subject/editor";
import { Versions } from "./subject/versions";
import { NoRegistry } from "./subjects";

export type Subject = Response<"GET /subject">;

const TABS = { versions: "Versions", compare: "Compare", new: "New version" };
const PARENT: [string, string] = ["Schemas", "schemas"];
const LEVELS = {
  BACKWARD: "BACKWARD: a new version reads the latest one's data",
  BACKWARD_TRANSITIVE: "BACKWARD_TRANSITIVE: it reads the data of all versions",
  FORWARD: "FORWARD: the latest version reads a new one's data",
  FORWARD_TRANSITIVE: "FORWARD_TRANSITIVE: all versions read its data",
  FULL: "FULL: backward and forward",
  FULL_TRANSITIVE: "FULL_TRANSITIVE: both, with all versions",
  NONE: "NONE: any change is accepted",
};

export function SubjectPage({ name, tab }: { name: string; tab: string }): JSX.Element {
  return useSession().registry ? (
    <Page name={name} tab={tab} />
  ) : (
    <>
      <Header title={name} parent={PARENT} />
      <NoRegistry />
    </>
  );
}

function Page({ name, tab }: { name: string; tab: string }): JSX.Element {
  const query = useQuery("GET /subject", 15_000, { name });
  const subject = query.data;
  const isMissing = query.error?.code === "SUBJECT_NOT_FOUND";
  return (
    <>
      <Header title={name} parent={PARENT} about={subject && <Summary subject={subject} />}>
        {subject && <Actions subject={subject} reload={query.reload} />}
      </Header>
      <Tabs base={["schemas", name]} tabs={TABS} current={tab} />
      {tab === "new" && (subject || isMissing) ? (
        <NewVersion name={name} latest={subject?.versions.at(-1)} reload={query.reload} />
      ) : isMissing ? (
        <div class="card">
          <Empty title="This subject does not exist">
            <a href={subjectHref(name, "new")}>Register its first schema</a>
          </Empty>
        </div>
      ) : (
        <Loaded query={query}>
          {(subject) =>
            tab === "compare" ? <Comparison subject={subject} /> : <Versions subject={subject} reload={query.reload} />
          }
        </Loaded>
      )}
    </>
  );
}

function Summary({ subject }: { subject: Subject }): JSX.Element {
  const { name, topic, versions, deleted_versions, compatibility, has_own_compatibility } = subject;
  return (
    <>
      {counted(versions.length, "version")}
      {deleted_versions.length > 0 && ` and ${counted(deleted_versions.length, "deleted version")}`}
      {compatibility && ` · compatibility ${compatibility}${has_own_compatibility ? "" : " (the default)"}`}
      {/-(key|value)$/.test(name) && (
        <>
          {" · topic "}
          <a href={topicHref(topic)}>{topic}</a>
        </>
      )}
    </>
  );
}

function Actions({ subject, reload }: { subject: Subject; reload: () => void }): JSX.Element {
  const { name } = subject;
  const permanent = subject.versions.length === 0;
  const remove = async (): Promise<string> => {
    await call("DELETE /subject", { name, options: { permanent } });
    location.hash = href(["schemas"]);
    return `Deleted subject ${name}`;
  };
  const configure = async (fields: Fields): Promise<string> => {
    await call("PUT /subject/compatibility", { name, body: { level: fields.text("level") } });
    reload();
    return `The compatibility level is ${fields.text("level")} now`;
  };
  return (
    <>
      {/* The key closes an open dialog, so that a soft delete never turns into a permanent one. */}
      <Action
        key={permanent}
        label={permanent ? "Delete subject permanently" : "Delete subject"}
        title={permanent ? "Delete this subject permanently?" : "Delete this subject?"}
        kind="danger"
        needs="delete_subject"
        confirm={name}
        submit={remove}
      >
        <p>
          {permanent
            ? "Records that were written with its schemas can no longer be decoded, unless another subject has them. This cannot be undone."
            : "Its versions are soft-deleted: existing records stay readable, but producers that do not register their schema fail."}
        </p>
      </Action>
      <Action
        label="Compatibility"
        title="Set the compatibility level"
        verb="Save"
        needs="configure_subject"
        submit={configure}
      >
        <Field label="Level" hint="It applies to versions that are registered from now on.">
          <LevelChoice initial={subject.compatibility ?? "BACKWARD"} />
        </Field>
      </Action>
    </>
  );
}

function LevelChoice({ initial }: { initial: string }): JSX.Element {
  const [level, setLevel] = useState(initial);
  return (
    <select name="level" value={level} onChange={(event) => setLevel(event.currentTarget.value)}>
      <Options of={LEVELS} />
    </select>
  );
}
