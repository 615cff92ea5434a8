// What only a share group has: redeliveries, a dead-letter topic, and the settings that govern them.

import type { JSX } from "preact";
import { useQuery } from "../../api";
import { count, MISSING } from "../../format";
import type { Item } from "../../openapi";
import { topicHref } from "../../route";
import { Badge, Loaded, Section, Stat } from "../../ui/basics";
import { Name } from "../../ui/names";
import { type Column, Table } from "../../ui/table";
import type { Group } from "../group";

const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";

const SETTINGS: Column<Item<"GET /group/share-configs">>[] = [
  { label: "Setting", kind: "wide", cell: (row) => <code>{row.name}</code> },
  { label: "Value", kind: "wide", cell: (row) => <bdi>{row.value || MISSING}</bdi> },
  { label: "Source", cell: (row) => (row.source === "group" ? <Badge tone="plain">this group</Badge> : row.source) },
];

export function ShareDetails({ group }: { group: Group }): JSX.Element {
  // Each request of a user without DescribeConfigs is a line in the audit log, so it is rare.
  const settings = useQuery("GET /group/share-configs", 60_000, { name: group.name });
  const topic = settings.data?.items.find((row) => row.name === DEAD_LETTER_TOPIC)?.value?.trim();
  const { delivery } = group;
  const link =
    topic === "(hidden)" ? (
      "in a topic that you may not describe"
    ) : topic ? (
      <a href={topicHref(topic, "records")}>
        in <Name name={topic} />
      </a>
    ) : (
      settings.data && "the group has no dead-letter topic"
    );
  return (
    <>
      <Section title="Deliveries" note="since the start of each node">
        <div class="card stats">
          <Stat
            label="Redelivered"
            value={count(delivery?.redelivered ?? null)}
            note={`of ${count(delivery?.delivered ?? null)} deliveries`}
          />
          <Stat label="Dead letters" value={count(delivery?.dead_letters_written ?? null)} note={link} />
          <Stat
            label="Dropped letters"
            value={count(delivery?.dead_letters_dropped ?? null)}
            note="refused by the dead-letter topic"
          />
        </div>
      </Section>
      <Section title="Settings">
        <Loaded query={settings}>
          {({ items }) => <Table id="settings" rows={items} columns={SETTINGS} empty={null} />}
        </Loaded>
      </Section>
    </>
  );
}
