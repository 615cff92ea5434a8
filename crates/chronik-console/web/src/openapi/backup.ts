// The schemas of the backup's status and of its deleted topics.

import { about, array, boolean, integer, nullable, object, string } from "../schema";
import { maybeInteger, maybeString } from "./common";

export const backup = object({
  enabled: boolean,
  healthy: boolean,
  would_be_lost: about("The records and group commits that the backup lacks, in words.", maybeString),
  restore_window_ms: about("Null if nothing is deleted.", maybeInteger),
  same_store: boolean,
  lag_offsets: about("Null if it is unknown for a partition.", maybeInteger),
  lag_ms: maybeInteger,
  unknown_partitions: integer,
  opted_out_topics: array(string),
  incomplete_topics: about("Those whose first backup is not finished.", array(string)),
  shortened_partitions: about("Those that have lost records which the backup still has.", array(string)),
  nodes: array(
    object({
      id: integer,
      responds: boolean,
      url: maybeString,
      store_id: maybeString,
      interval_ms: maybeInteger,
      partitions: maybeInteger,
      lag_offsets: maybeInteger,
      lag_ms: maybeInteger,
      lagging_partition: maybeString,
      last_round_ms: about("The age of the node's last complete upload.", maybeInteger),
      behind: nullable(boolean),
      error: maybeString,
    }),
  ),
  problems: array(string),
});

export const deletedTopic = object({
  name: string,
  id: string,
  partitions: integer,
  deleted_ms: about("Null for a topic that the metadata has lost.", maybeInteger),
  opted_out: about("Whether it had chronik.remote.backup=false.", boolean),
  command: string,
});
