// The schemas of topics, their traffic and imports, and of deleting their records.

import { about, array, boolean, choice, integer, nullable, object, string } from "../schema";
import { maybeInteger, maybeString, nodes, unavailable } from "./common";
import { undo } from "./trash";

const importing = about("A migration or a restore is filling the topic, which refuses other writes.", boolean);

export const listedTopic = object({
  name: string,
  internal: boolean,
  importing,
  tiered: boolean,
  partitions: integer,
  replication_factor: integer,
  offline: integer,
  under_replicated: integer,
  under_min_isr: about("Of the under-replicated partitions; 0 without Describe on the cluster.", integer),
  records: about("End offsets minus start offsets; null if a leader did not respond.", maybeInteger),
  bytes: about("The leaders' replicas; null without Describe on the cluster.", maybeInteger),
  remote_bytes: about("For a tiered topic: in the store; null if a leader does not know it.", maybeInteger),
});

export const topic = object({
  name: string,
  id: maybeString,
  internal: boolean,
  importing,
  tiered: boolean,
  replication_factor: integer,
  operations: array(string),
  partitions: array(
    object({
      partition: integer,
      leader: maybeInteger,
      leader_epoch: maybeInteger,
      replicas: nodes,
      isr: nodes,
      adding_replicas: about("Those that a move adds; empty without Describe on the cluster.", nodes),
      fenced_replicas: nodes,
      log_start_offset: maybeInteger,
      last_stable_offset: maybeInteger,
      high_watermark: maybeInteger,
      bytes: maybeInteger,
      remote_bytes: about("For a tiered topic: in the store, with the records that the disks have too.", maybeInteger),
    }),
  ),
  unavailable,
});

export const topicTraffic = object({
  nodes: array(
    object({
      node: integer,
      at_ms: integer,
      items: array(
        object({
          topic: string,
          produced_records: integer,
          produced_bytes: integer,
          fetched_bytes: integer,
          imported_ms_ago: maybeInteger,
        }),
      ),
    }),
  ),
  unavailable,
});

export const topicImport = object({
  source: about(
    "Null without DescribeConfigs on the topic, or if it is not being imported.",
    nullable(object({ kind: choice("cluster", "backup"), cluster_id: string })),
  ),
  newest_record_ms: about("The greatest timestamp.", maybeInteger),
  last_batch_ms_ago: about("Null if no batch has arrived since the nodes' start.", maybeInteger),
  unavailable,
});

export const trimPreview = object({
  text: maybeString,
  undo,
  topic_id: maybeString,
  items: array(object({ partition: integer, start_offset: integer, offset: integer, end_offset: integer })),
});

export const newStarts = array(object({ partition: integer, offset: integer }));
