// The schema registry's subjects: all of them, or those of one topic. The node searches and pages the list.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Query, useQuery } from "../api";
import { count, counted, MISSING, schemaType } from "../format";
import type { Item, Response } from "../openapi";
import { setParameters, subjectHref, useParameter } from "../route";
import { useSession } from "../session";
import { Badge, Empty, Filter, Header, Loaded } from "../ui/basics";
import { Action, Field, type Fields } from "../ui/dialog";
import { type Column, Table } from "../ui/table";

const PAGE = 50;
const REFRESH_MS = 15_000;
const TYPING_MS = 250;

const COLUMNS: Column<Item<"GET /subjects">>[] = [
  {
    label: "Subject",
    kind: "wide",
    cell: ({ name, deleted }) => (
      <>
        <a href={subjectHref(name)}>{name}</a> {deleted && <Badge tone="warn">deleted</Badge>}
      </>
    ),
  },
  { label: "Format", cell: ({ latest }) => (latest ? schemaType(latest.type) : MISSING) },
  { label: "Latest version", kind: "number", cell: ({ latest }) => latest?.version ?? MISSING },
  { label: "Schema id", kind: "number", cell: ({ latest }) => latest?.id ?? MISSING },
];

export function NoRegistry(): JSX.Element {
  return (
    <div class="card">
      <Empty title="No schema registry is configured">
        With a registry, the console decodes Avro, Protobuf and JSON Schema records. Start the node with{" "}
        <code>--registry</code> for the built-in one, or set <code>chronik.console.registry.url</code> to use another.
        If the topic <code>_schemas</code> exists, the built-in registry uses it only after you stop the registry that
        wrote it and set <code>chronik.registry.owned=true</code> on it.
      </Empty>
    </div>
  );
}

export function SubjectsPage(): JSX.Element {
  return useSession().registry ? (
    <AllSubjects />
  ) : (
    <>
      <Header title="Schemas" />
      <NoRegistry />
    </>
  );
}

function AllSubjects(): JSX.Element {
  const { registry } = useSession();
  const [typed] = useParameter("q");
  const [offset] = useParameter("offset");
  const [deleted] = useParameter("deleted");
  const [search, setSearch] = useState(typed);
  useEffect(() => {
    if (typed === search) return;
    const timer = setTimeout(() => {
      setSearch(typed);
      setParameters({ offset: undefined });
    }, TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed, search]);
  const query = useQuery("GET /subjects", REFRESH_MS, { options: { search, offset, deleted: !!deleted } });
  const total = query.data && `${counted(query.data.total, search ? "matching subject" : "subject")} in the `;
  const open = async (fields: Fields): Promise<undefined> => {
    location.hash = subjectHref(fields.text("name").trim(), "new");
  };
  return (
    <>
      <Header title="Schemas" about={total ? `${total}${registry} registry` : query.error ? undefined : "Loading"}>
        <Action label="New subject" title="Add a subject" verb="Continue" kind="primary" submit={open}>
          <Field
            label="Name"
            hint="Serializers use TOPIC-value and TOPIC-key. The subject begins with its first schema."
          >
            <input name="name" required pattern=".*\S.*" placeholder="orders-value" />
          </Field>
        </Action>
      </Header>
      <Filter label="Search subjects">
        <label class="check">
          <input
            type="checkbox"
            checked={!!deleted}
            onChange={() => setParameters({ deleted: deleted ? undefined : 1, offset: undefined })}
          />{" "}
          Deleted subjects
        </label>
      </Filter>
      <SubjectTable query={query}>
        {search ? (
          <Empty title="No subject matches the search" />
        ) : (
          <Empty title="No subjects yet">
            A serializer registers its schema with its first record. Subjects of topics that you may not read or write
            are hidden.
          </Empty>
        )}
      </SubjectTable>
    </>
  );
}

export function TopicSubjects({ topic }: { topic: string }): JSX.Element {
  return useSession().registry ? <OfTopic topic={topic} /> : <NoRegistry />;
}

function OfTopic({ topic }: { topic: string }): JSX.Element {
  const [offset] = useParameter("offset");
  return (
    <SubjectTable query={useQuery("GET /subjects", REFRESH_MS, { topic, options: { offset } })}>
      <Empty title="No subject is named after this topic">
        Register a schema for its <a href={subjectHref(`${topic}-value`, "new")}>values</a> or its{" "}
        <a href={subjectHref(`${topic}-key`, "new")}>keys</a>. A record with a schema of another subject links to it.
      </Empty>
    </SubjectTable>
  );
}

function SubjectTable(props: { query: Query<Response<"GET /subjects">>; children: ComponentChildren }): JSX.Element {
  const turn = (offset: number): void => setParameters({ offset: offset > 0 ? offset : undefined });
  return (
    <Loaded query={props.query}>
      {({ items, offset, total }) => (
        <>
          <Table rows={items} columns={COLUMNS} empty={props.children} />
          {total > items.length && (
            <nav class="actions" aria-label="Pages">
              <span class="muted">
                {count(offset + 1)} to {count(offset + items.length)} of {count(total)}
              </span>
              <button type="button" disabled={offset === 0} onClick={() => turn(offset - PAGE)}>
                Previous
              </button>
              <button type="button" disabled={offset + items.length >= total} onClick={() => turn(offset + PAGE)}>
                Next
              </button>
            </nav>
          )}
        </>
      )}
    </Loaded>
  );
}
