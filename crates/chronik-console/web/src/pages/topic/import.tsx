// The source of a topic that is being imported, and how recent the topic is.

import type { JSX } from "preact";
import { useQuery } from "../../api";
import { ago } from "../../format";
import { Loaded, Notice, Stat } from "../../ui/basics";
import { Ago, Time } from "../../ui/time";

export function Import({ topic }: { topic: string }): JSX.Element {
  const query = useQuery("GET /topics/{topic}/import", 3000, { topic });
  const kind = query.data?.source?.kind;
  const ends = {
    cluster: <code>chronik migrate promote</code>,
    backup: "its restore has finished",
    unknown: "its migration or restore has finished",
  };
  return (
    <>
      <Notice tone="warn">This topic is being imported. It refuses writes until {ends[kind ?? "unknown"]}.</Notice>
      <Loaded query={query}>
        {({ source, newest_record_ms: newest, last_batch_ms_ago: arrived }) => (
          <div class="card stats">
            <Stat
              label="Source"
              value={source ? { cluster: "Another cluster", backup: "A backup" }[source.kind] : "Unknown"}
              note={
                source ? (
                  <>
                    cluster <code>{source.cluster_id}</code>
                  </>
                ) : (
                  "needs DescribeConfigs on the topic"
                )
              }
            />
            <Stat
              label="Newest record"
              value={newest === null ? "None" : ago(Date.now() - newest)}
              note={newest !== null && <Time ms={newest} />}
            />
            <Stat
              label="Last batch arrived"
              value={arrived === null ? "None" : <Ago ms={arrived} />}
              note={arrived === null ? "since the nodes' start" : "an idle source sends none"}
            />
          </div>
        )}
      </Loaded>
    </>
  );
}
