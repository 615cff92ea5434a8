// The routes of /api/v1. The build writes them to openapi.json, and the pages take their types from here.

import { backup, deletedTopic } from "./openapi/backup";
import { items, maybeInteger, maybeString, nodes, unavailable } from "./openapi/common";
import { clientUsage, events, finding } from "./openapi/diagnostics";
import { operationRoutes } from "./openapi/operations";
import { producePaths } from "./openapi/produce";
import { backupWarning, ofNode, setting, settingChanges, settingsPreview } from "./openapi/settings";
import { signOnRoutes } from "./openapi/single-sign-on";
import { tableColumns, tables } from "./openapi/tables";
import { listedTopic, newStarts, topic, topicImport, topicTraffic, trimPreview } from "./openapi/topics";
import { trash } from "./openapi/trash";
import {
  about,
  array,
  boolean,
  choice,
  integer,
  map,
  nullable,
  number,
  object,
  type Schema,
  string,
  type Type,
} from "./schema";

const nothing = object({});
const partial = <T>(item: Schema<T>) => object({ items: array(item), unavailable });
const report = <T>(item: Schema<T>) => object({ items: array(item), left_out: integer, unavailable });

const session = object({
  principal: string,
  groups: about("Null for a kind of login that has no groups.", nullable(array(string))),
  account: about(
    "Of a single sign-on; renewable if it has a refresh token.",
    nullable(object({ name: string, renewable: boolean })),
  ),
  authenticated: boolean,
  read_only_reason: about("Why changes are refused; null if they are allowed.", maybeString),
  cluster_operations: about("Empty without Describe on the cluster.", array(string)),
  cluster_id: maybeString,
  node: about("The node that serves the console.", integer),
  nodes: about("The nodes that are not fenced.", nodes),
  version: string,
  registry: about("The schema registry that the console uses; null if none.", nullable(choice("built-in", "external"))),
});

const right = (action: string) => about(`${action}: null if allowed, else the reason why not.`, maybeString);
const rights = about(
  "As the node that serves the console decides now. The actions of a topic, group or subject need its query parameter.",
  object(
    {
      create_topic: right("Creating a topic of at least one name"),
      operate: right("Cluster operations"),
      change_alerts: right("Changing users"),
      change_users: right("Changing users"),
      change_acls: right("Changing ACLs"),
      change_quotas: right("Changing quotas"),
      configure_nodes: right("Changing the settings of nodes and the cluster"),
    },
    {
      produce: right("Producing to the topic"),
      add_partitions: right("Adding partitions"),
      configure_topic: right("Changing the topic's configuration"),
      delete_records: right("Deleting the topic's oldest records"),
      delete_topic: right("Deleting the topic"),
      reset_offsets: right("Resetting the group's offsets"),
      delete_group: right("Deleting the group"),
      register_schema: right("Registering a version of the subject"),
      configure_subject: right("Changing the subject's compatibility level"),
      delete_subject: right("Deleting the subject or a version"),
    },
  ),
);

const node = object({
  node: integer,
  address: maybeString,
  rack: maybeString,
  state: string,
  role: maybeString,
  metadata_behind: maybeInteger,
  heard_ms_ago: maybeInteger,
  disk_total_bytes: maybeInteger,
  disk_usable_bytes: maybeInteger,
  version: maybeString,
  maintenance: nullable(boolean),
  stepped_aside: about("The cause, if it holds up the others.", nullable(string)),
  drain: maybeString,
  replicas: maybeInteger,
  leaders: maybeInteger,
});

const missingReplicas = array(object({ node: integer, why: string }));

const unhealthyPartition = object({
  topic: string,
  partition: integer,
  state: string,
  leader: maybeInteger,
  replicas: nodes,
  isr: nodes,
  missing: missingReplicas,
  command: maybeString,
});

const partitionCause = object({
  state: string,
  missing: about("The replicas at fault.", missingReplicas),
  has_no_other_replica: about("Only offline partitions have this set.", boolean),
  allows_unclean_election: boolean,
  count: integer,
  topic_count: integer,
  topics: about("The first 100.", array(string)),
  partitions: about("The first 100.", array(unhealthyPartition)),
});

const plannedMove = { topic: string, partition: integer, from: nodes, to: nodes, bytes: integer };
const move = object({ ...plannedMove, copied_bytes: integer, cause: string, started: boolean, stall: maybeString });

const moveGroup = object({
  cause: string,
  state: choice("stalled", "running", "queued"),
  stall: maybeString,
  count: integer,
  bytes: integer,
  copied_bytes: integer,
  moves: about("The first 100.", array(move)),
});

const operation = object(
  { operation: choice("drain", "undrain", "maintenance-on", "maintenance-off", "rebalance", "cancel-moves") },
  {
    node: about("Required for a drain and for maintenance.", integer),
    topic: about("Cancels only the moves of this topic.", string),
    partition: about("Cancels only the move of this partition of the topic.", integer),
  },
);

const load = object({ replicas: integer, leaders: integer, bytes: integer });
const plan = object(
  {
    refusal: about("Why a dry run's operation would be refused.", maybeString),
    move_count: about("The moves that the operation adds or cancels.", integer),
    bytes: integer,
    moves: about("The first 500.", array(object(plannedMove))),
    nodes: array(
      object({
        node: integer,
        before: load,
        after: load,
        disk_total_bytes: maybeInteger,
        disk_usable_bytes_after: maybeInteger,
      }),
    ),
    unplaced_count: integer,
    unplaced: about("The first 500.", array(object({ topic: string, partition: integer, reason: string }))),
  },
  {
    maintenance: about(
      "Only in a dry run of maintenance.",
      object({ leaderships_moved: integer, leaderships_kept: integer, restart_blockers: array(string) }),
    ),
  },
);

const cluster = about(
  "The output of `chronik cluster status --json`, with at most 500 unhealthy partitions and moves.",
  object({
    cluster_id: string,
    healthy: boolean,
    findings: array(finding),
    metadata: nullable(
      object({ controller: integer, epoch: integer, voters: maybeInteger, failures_tolerated: maybeInteger }),
    ),
    moves: nullable(object({ count: integer, stalled: integer, bytes: integer, copied_bytes: integer })),
    move_list: array(move),
    move_groups: about("At most 50, the stalled ones first.", array(moveGroup)),
    nodes: array(node),
    topics: about("Including the internal ones.", integer),
    partitions: about("Including those of internal topics.", integer),
    internal_topics: integer,
    internal_partitions: integer,
    partition_causes: about("All unhealthy partitions by cause: at most 50, the worst first.", array(partitionCause)),
    unhealthy_partitions: array(unhealthyPartition),
    unhealthy_partition_count: integer,
    faulty_links: array(object({ from: integer, to: integer, address: string, reason: string })),
  }),
);

const counters = object({
  node: integer,
  at_ms: integer,
  produced_bytes: integer,
  produced_records: integer,
  fetched_bytes: integer,
  connections: integer,
  produce_latency: about(
    "Pairs of an upper bound in seconds (null is infinite) and a cumulative count.",
    array(array(nullable(number))),
  ),
});

const trafficHistory = object({
  interval_ms: integer,
  items: about(
    "The sum of the nodes' traffic in each interval, the newest first.",
    array(
      object({
        produced_bytes: integer,
        produced_records: integer,
        fetched_bytes: integer,
        produce_latency: about("Cumulative counts, for the bounds of GET /traffic.", array(integer)),
      }),
    ),
  ),
  nodes: about("How many of the intervals each node has.", array(object({ node: integer, intervals: integer }))),
  unavailable,
});

const schemaType = choice("AVRO", "PROTOBUF", "JSON");
const reference = object({ name: string, subject: string, version: integer });
const subjectVersion = object({ subject: string, version: integer });

const subjects = object({
  items: about(
    "At most 50, by name.",
    array(
      object({
        name: string,
        deleted: about("Whether all its versions are soft-deleted.", boolean),
        latest: about(
          "Null if the subject is deleted, or if the registry did not return the version in time.",
          nullable(object({ version: integer, id: integer, type: string })),
        ),
      }),
    ),
  ),
  offset: integer,
  total: about("All subjects that match.", integer),
});

const subject = object({
  name: string,
  topic: about("The topic whose ACLs apply. It may not exist.", string),
  versions: about("Ascending, without the soft-deleted ones.", array(integer)),
  deleted_versions: array(integer),
  compatibility: about("The level that applies; null if the registry does not return it.", maybeString),
  has_own_compatibility: boolean,
});

const schemaVersion = object({
  version: integer,
  id: integer,
  type: string,
  text: about("Avro and JSON Schema are indented.", string),
  references: array(reference),
  referenced_by: about("The versions of the first 20 schemas that refer to this one.", array(subjectVersion)),
});

const newSchema = object({ type: schemaType, text: string }, { references: array(reference) });
const problems = array(
  object({
    rule: about("Null if the registry's message has another form than the built-in one's.", maybeString),
    field: maybeString,
    direction: about("Which version cannot read which.", maybeString),
    message: string,
  }),
);
const line = nullable(object({ number: integer, text: string }));
const comparison = object({
  rows: array(object({ left: line, right: line, changed: boolean })),
  left_out: about("The rows after the first 10,000.", integer),
  problems: about("What `to` breaks of `from` at the subject's level; null if that is unknown.", nullable(problems)),
});

const bytes = about(
  "Has `text` if the bytes are UTF-8 with few control characters, else `base64`.",
  object(
    {
      size: integer,
      format: about(
        "How the bytes are shown, searched and filtered.",
        choice("text", "integer", "uuid", "hex", "json"),
      ),
    },
    {
      text: string,
      base64: string,
      decoded: about(
        "The integer, the UUID, or the JSON that the schema gives. It is text, so that numbers stay exact.",
        string,
      ),
      schema: object({
        id: about("A number or a GUID.", string),
        type: string,
        subject: maybeString,
        version: maybeInteger,
      }),
      undecoded: about("Why bytes that begin like a schema id are not decoded.", string),
    },
  ),
);
const newBytes = about("Exactly one of the two.", object({}, { text: string, base64: string }));
const newPart = about(
  "Exactly one of the three.",
  object(
    {},
    {
      text: string,
      base64: string,
      schema: about(
        "JSON that is encoded with a subject's schema, by default the latest.",
        object(
          { subject: string, json: string },
          { version: integer, message: about("Of Protobuf; the default is the first.", string) },
        ),
      ),
    },
  ),
);
const record = object({
  partition: integer,
  offset: integer,
  timestamp_ms: integer,
  key: nullable(bytes),
  value: nullable(bytes),
  headers: array(object({ key: bytes, value: nullable(bytes) })),
  fields: about(
    "The text of each of `columns`, up to 256 bytes; null if the record lacks the field.",
    array(maybeString),
  ),
  transaction: about(
    "Null outside a transaction. A pending record is above the last stable offset, and its outcome was not found.",
    nullable(choice("committed", "aborted", "open", "pending")),
  ),
  truncated: about("Whether a part is cut; scan with `full` for all of it.", boolean),
});
const offsets = nullable(about("The end is exclusive.", object({ start: integer, end: integer })));

const encoding = choice("auto", "text", "integer", "uuid", "hex");
const scanRequest = object(
  {},
  {
    topic_id: about("The first response's. The request fails with 409 if the topic was created again since.", string),
    direction: about("The default is backward: the newest first.", choice("forward", "backward")),
    ranges: about(
      "The default is all partitions, whole.",
      array(object({ partition: integer }, { start: integer, end: integer })),
    ),
    time_ms: about("Leaves out the offsets before the first record at or after this time.", integer),
    limit: about("From 1 to 1000; the default is 50. An export or copy has up to 10,000, the default.", integer),
    search: about(
      "A substring. Case, JSON's escapes and JSON's indentation are ignored. A header is searched as key=value.",
      string,
    ),
    search_in: choice("all", "key", "value", "headers"),
    filter: about('Conditions on fields, such as status = "PAID" and total > 100.', string),
    window: about("The previous response's, so that a long scan keeps its pace.", integer),
    now_ms: about("What the filter's relative times count from; pass on the first response's.", integer),
    columns: about("Fields with commas between them.", string),
    key_format: encoding,
    value_format: encoding,
    read_committed: boolean,
    full: about("Return records whole. Only forward.", boolean),
    quick: about("Read about 1 MiB at most, for a live tail.", boolean),
  },
);

const coverage = {
  complete: about("Whether all requested offsets were scanned. Otherwise, continue with the remaining ones.", boolean),
  partitions: array(
    object({
      partition: integer,
      log: offsets,
      scanned: offsets,
      remaining: offsets,
      deleted: about("Requested offsets below the start of the log.", integer),
      open_transaction: about("Whether a scan of committed records ends early, at an open transaction.", boolean),
      error: maybeString,
    }),
  ),
  topic_id: string,
  partition_count: integer,
  read_records: integer,
  read_bytes: integer,
  now_ms: integer,
  window: about("The offsets of each partition that the scan would have read next.", integer),
  missing_fields: about("The filter's fields that none of the records read had.", array(string)),
  undecoded: about(
    "The records read whose key or value has a schema id but was not decoded, and the first reason.",
    nullable(object({ count: integer, reason: string })),
  ),
};

const scan = object({
  records: about("Every match within the scanned offsets.", array(record)),
  columns: array(string),
  ...coverage,
});

const exportPage = object({
  text: about("A line for every match within the scanned offsets.", string),
  header: about("The first line of CSV.", maybeString),
  count: integer,
  skipped: about("Matches that are not committed.", integer),
  ...coverage,
});

const copyRequest = object(
  { scan: about("Always forward. It needs `ranges`, each with an `end`.", scanRequest) },
  {
    target: about("Required unless `redrive` is set.", string),
    redrive: about("Send each dead letter back to the topic that its headers name.", boolean),
    redrive_to: about("The topics that a redrive may write to; required in a cluster with ACLs.", array(string)),
    dry_run: about("Count the records, and send none.", boolean),
    keep_partitions: about("By default the key chooses the partition.", boolean),
    keep_timestamps: about("By default the records get the current time.", boolean),
    uncommitted: about("Also send aborted, open and pending records.", boolean),
    retry: about(
      "For failed records: below each `end`, only the listed offsets are sent.",
      array(object({ partition: integer, end: integer, offsets: array(integer) })),
    ),
  },
);

const copyPage = object({
  sent: integer,
  skipped: about("Matches that are not committed.", integer),
  skipped_letters: about("Dead letters that do not return.", array(object({ reason: string, count: integer }))),
  origins: about(
    "The topics to which dead letters return, with the groups that read them although they did not fail.",
    array(object({ topic: string, other_groups: array(string), has_unchecked_groups: boolean })),
  ),
  failed: array(
    object({
      partition: integer,
      offset: integer,
      error: string,
      maybe_written: boolean,
      rejected: about("Whether the target refuses the record itself, so that a retry would fail too.", boolean),
    }),
  ),
  ...coverage,
});

const RECENT_REBALANCES = "Those that began in the last 15 minutes, counted up to 10.";

const listedGroup = object({
  name: string,
  state: string,
  protocol_type: string,
  coordinator: integer,
  members: maybeInteger,
  topics: array(string),
  lag: maybeInteger,
  known_lag: about("The lag in the partitions that are available; `lag` is null if one is not.", integer),
  recent_rebalances: about(RECENT_REBALANCES, maybeInteger),
  findings: array(finding),
  last_rebalance: nullable(object({ at_ms: integer, what: string })),
});

const position = { topic: string, partition: integer, offset: integer };

const job = object({
  ...position,
  key: maybeString,
  state: choice("waiting", "running", "failed", "done"),
  attempts: maybeInteger,
  failed_at_ms: maybeInteger,
  reason: string,
});

const jobSelection = { key: string, filter: about("As in a scan of records.", string) };

const jobChange = {
  query: "name",
  change: true,
  body: object({}, { ...jobSelection, dry_run: about("Only counts the jobs.", boolean) }),
  response: object({ jobs: integer }),
} as const;

const group = object({
  name: string,
  state: string,
  protocol_type: string,
  type: about("`classic`, `consumer` (KIP-848), `share` or `streams`.", string),
  protocol: string,
  coordinator: maybeInteger,
  members: array(object({ id: string, instance_id: maybeString, client_id: string, host: string })),
  partitions: array(
    object({
      topic: string,
      partition: integer,
      committed_offset: maybeInteger,
      log_start_offset: maybeInteger,
      high_watermark: maybeInteger,
      lag: maybeInteger,
      lost: about("The most records that were deleted before the group had read them.", integer),
      retrying_jobs: about("The failed jobs that are being retried. They count as lag.", integer),
      failed_jobs: about("The failed jobs of a share group.", integer),
      lag_ms: about(
        "The age of the first unread record, for the 64 partitions with the most lag. Needs Read.",
        maybeInteger,
      ),
      member_id: maybeString,
      member_ids: about("Several members of a share group may read one partition.", array(string)),
    }),
  ),
  events: about("The latest first.", array(object({ at_ms: integer, generation: integer, what: string }))),
  recent_rebalances: about(RECENT_REBALANCES, integer),
  findings: about("Causes of lag and of lost dead letters.", array(finding)),
  delivery: about(
    "For a share group: numbers of records, since the start of each node.",
    nullable(
      object({
        delivered: integer,
        redelivered: integer,
        dead_letters_written: integer,
        dead_letters_dropped: integer,
      }),
    ),
  ),
  unavailable,
});

const groupSample = about(
  "Sums over the partitions with a committed offset.",
  object({ age_ms: integer, partitions: integer, lag: integer, high_watermarks: integer, committed_offsets: integer }),
);

const plannedOffset = object({ ...position, committed_offset: maybeInteger, lag: integer, clamped: boolean });

const follower = object(
  {
    node: about("The leader.", integer),
    topic: string,
    partition: integer,
    follower: integer,
    fenced: boolean,
    records_behind: about("Null until the follower has fetched from this leader.", maybeInteger),
    caught_up_ms_ago: maybeInteger,
    syncing_backlog: boolean,
    throttled: boolean,
  },
  { being_added: about("Whether a move adds this replica.", boolean) },
);

const transaction = object({
  topic: string,
  partition: integer,
  start_offset: integer,
  holds_last_stable_offset: boolean,
  transactional_id: maybeString,
  producer_id: integer,
  producer_epoch: integer,
  started_ms: maybeInteger,
  hanging: about("Why no coordinator will end it.", maybeString),
});

const denial = object({
  node: integer,
  at_ms: integer,
  count: integer,
  principal: string,
  address: string,
  request: string,
  operation: string,
  resource_type: string,
  resource: string,
  rule: about("Null without Describe on the cluster.", maybeString),
});

const client = object({
  node: integer,
  principal: string,
  client_id: string,
  address: string,
  listener: string,
  software: maybeString,
  connections: integer,
  connected_ms_ago: integer,
  last_request_ms_ago: integer,
  apis: array(object({ api: string, version: integer, requests: integer, bytes: integer })),
});

const clientInstance = object({
  node: about("The node that the client pushes to.", integer),
  instance_id: string,
  principal: string,
  client_id: string,
  address: string,
  software: maybeString,
  interval_ms: integer,
  pushed_ms_ago: about("Null before the first push.", maybeInteger),
  bytes: about("The size of the latest push.", integer),
  terminated: boolean,
});

const clientMetric = object({
  name: string,
  kind: choice("gauge", "sum", "other"),
  labels: map(string),
  value: about("Null if it is not a finite number.", nullable(number)),
});

const acl = object({
  principal: string,
  host: string,
  permission: choice("ALLOW", "DENY"),
  operation: string,
  resource_type: string,
  pattern_type: choice("LITERAL", "PREFIXED"),
  resource: string,
});

const entity = about("By type (user, client-id, ip); null is the type's default.", map(maybeString));

const limit: Schema<number | string | null> = {
  type: ["number", "string", "null"],
  description: "A byte rate may be text with a unit, such as 10MB.",
};

export interface Route {
  summary: string;
  response: Schema;
  body?: Schema;
  /** `name` is required, `topic` is a filter, and `either` has both as options. */
  query?: "name" | "topic" | "either";
  /** Whether the query must also name a node. */
  node?: true;
  /** Further query parameters, all optional, with their descriptions. */
  options?: Record<string, string>;
  /** Whether it is refused while the console is read-only. */
  change?: true;
}

export const routes = {
  ...signOnRoutes,
  ...operationRoutes,
  "POST /session": { summary: "Log in with Basic credentials or a Bearer token", response: object({ token: string }) },
  "DELETE /session": { summary: "Log out", response: nothing },
  "GET /session": { summary: "The user and its rights", response: session },
  "GET /rights": {
    summary: "The actions that the user may take, also on a topic, and on the group `name`",
    query: "either",
    options: { subject: "A subject of the schema registry." },
    response: rights,
  },
  "GET /cluster": { summary: "Health, nodes, quorum and moves", response: cluster },
  "POST /operations/preview": { summary: "The dry run of a cluster operation", body: operation, response: plan },
  "POST /operations": { summary: "Start a cluster operation", change: true, body: operation, response: plan },
  "GET /traffic": {
    summary: "Each node's counters since its start",
    response: object({ nodes: array(counters), unavailable }),
  },
  "GET /traffic/history": { summary: "The traffic of the last hour", response: trafficHistory },
  "GET /traffic/topics": {
    summary: "Each node's counters since its start, of the topics that have had traffic",
    query: "topic",
    response: topicTraffic,
  },
  "GET /backup": { summary: "The backup's status, as chronik backup status --json", response: backup },
  "GET /backup/deleted-topics": {
    summary: "The deleted topics that can be restored, the newest first; reads the store",
    response: items(deletedTopic),
  },
  "GET /manual": { summary: "A page of the manual", query: "name", response: object({ html: string }) },
  "GET /manual/search": {
    summary: "The sections of the manual that fit some words, the best first",
    options: { q: "The words, or the name of a setting, finding, event or metric." },
    response: object({
      items: array(
        object({ page: string, title: string, heading: string, anchor: string, name: maybeString, html: string }),
      ),
    }),
  },
  "GET /trash": { summary: "The changes that the user can undo, the newest first", response: trash },
  "POST /trash/undo": {
    summary: "Undo a change; if a deleted topic's name is in use again, start to merge the topics",
    change: true,
    body: object({ id: string }),
    response: nothing,
  },
  "GET /settings": { summary: "The settings of the cluster or of a node", options: ofNode, response: items(setting) },
  "POST /settings/preview": {
    summary: "Validate a change of settings, and count the records that it would delete",
    options: ofNode,
    body: settingChanges,
    response: settingsPreview,
  },
  "PATCH /settings": {
    summary: "Change settings of the cluster or of a node",
    change: true,
    options: ofNode,
    body: settingChanges,
    response: backupWarning,
  },
  "GET /topics": { summary: "List topics", response: partial(listedTopic) },
  "POST /topics": {
    summary: "Create a topic",
    change: true,
    body: object({ name: string }, { partitions: integer, replication_factor: integer, configs: map(string) }),
    response: nothing,
  },
  "GET /topics/{topic}": { summary: "A topic's partitions", response: topic },
  "PATCH /topics/{topic}": {
    summary: "Either add partitions or change configs; null resets a config",
    change: true,
    body: object({}, { partitions: integer, configs: map(maybeString) }),
    response: backupWarning,
  },
  "DELETE /topics/{topic}": {
    summary: "Delete a topic, after its last records are uploaded to the backup",
    options: { force: "`true` allows deleting an internal topic." },
    change: true,
    response: backupWarning,
  },
  "GET /topics/{topic}/configs": {
    summary: "A topic's configuration, its own values first",
    response: items(setting),
  },
  "POST /topics/{topic}/configs/preview": {
    summary: "Validate a change of a topic's configuration, and count the records that it would delete",
    body: settingChanges,
    response: settingsPreview,
  },
  "GET /topics/{topic}/delete-preview": {
    summary: "Count the records that deleting a topic would delete, and warn of what its table would lose",
    response: settingsPreview,
  },
  "GET /topics/{topic}/growth-preview": {
    summary: "The harm of adding partitions to a topic whose keys must stay together",
    response: object({ warning: maybeString }),
  },
  "GET /topics/{topic}/import": {
    summary: "The source of an importing topic, and its progress",
    response: topicImport,
  },
  "GET /topics/{topic}/table": {
    summary: "The topic's Iceberg table if it has one, as chronik table status --json",
    response: tables,
  },
  "GET /topics/{topic}/table-columns": {
    summary: "Where the topic's table is, and its columns if the user may read the topic",
    response: tableColumns,
  },
  "POST /topics/{topic}/trim-preview": {
    summary: "The new start offsets for deleting the records before an offset, a time or the end",
    body: object(
      { before: choice("offset", "time", "end") },
      { value: about("The offset, or milliseconds since 1970.", integer), partition: integer },
    ),
    response: trimPreview,
  },
  "POST /topics/{topic}/trim": {
    summary: "Delete the records before these offsets, after they are uploaded to the backup",
    change: true,
    body: object({ items: newStarts }, { topic_id: about("Refuses a topic with another id.", maybeString) }),
    response: object({ items: newStarts, backup_warning: maybeString }),
  },
  "POST /topics/{topic}/scan": { summary: "Read or search records", body: scanRequest, response: scan },
  "POST /topics/{topic}/export": {
    summary: "One page of matches, whole and forward, as `chronik consume --json` or `--csv` prints them",
    body: object(
      { scan: scanRequest, format: choice("json", "csv") },
      { uncommitted: about("Also export aborted, open and pending records.", boolean) },
    ),
    response: exportPage,
  },
  "POST /topics/{topic}/copy": {
    summary: "Produce one page of matches to a topic, with acks=all",
    change: true,
    body: copyRequest,
    response: copyPage,
  },
  "POST /topics/{topic}/records": {
    summary: "Produce a record with acks=all",
    change: true,
    body: object(
      {},
      {
        partition: integer,
        key: newPart,
        value: newPart,
        headers: array(object({ key: newBytes }, { value: newBytes })),
      },
    ),
    response: object({ partition: integer, offset: maybeInteger }),
  },
  "GET /subjects": {
    summary: "A page of the schema registry's subjects",
    query: "topic",
    options: {
      search: "Words that the name must contain, in any case.",
      offset: "The number of subjects to skip.",
      deleted: "`true` includes soft-deleted subjects.",
    },
    response: subjects,
  },
  "GET /subject": { summary: "A subject's versions and compatibility level", query: "name", response: subject },
  "DELETE /subject": {
    summary: "Soft-delete a subject or a version, or delete a soft-deleted one permanently",
    query: "name",
    options: { version: "Only this version.", permanent: "`true` deletes permanently." },
    change: true,
    response: nothing,
  },
  "GET /subject/schema": {
    summary: "One version of a subject, also a soft-deleted one",
    query: "name",
    options: { version: "The default is the latest." },
    response: schemaVersion,
  },
  "GET /subject/comparison": {
    summary: "Two versions line by line",
    query: "name",
    options: { from: "The version on the left.", to: "The version on the right. Both default to the latest." },
    response: comparison,
  },
  "POST /subject/check": {
    summary: "Check a schema against the subject's compatibility level, without registering it",
    query: "name",
    body: newSchema,
    response: object({ compatible: boolean, problems }),
  },
  "POST /subject/versions": {
    summary: "Register a schema; an incompatible one gets 409",
    query: "name",
    change: true,
    body: newSchema,
    response: object({ id: integer, version: maybeInteger }),
  },
  "PUT /subject/compatibility": {
    summary: "Set a subject's compatibility level",
    query: "name",
    change: true,
    body: object({ level: string }),
    response: nothing,
  },
  "GET /groups": { summary: "List groups with their lag", query: "topic", response: partial(listedGroup) },
  "GET /group": { summary: "A group's members, lag, events and causes of lag", query: "name", response: group },
  "GET /group/share-configs": {
    summary: "The settings of a share group, its own values first",
    query: "name",
    response: items(object({ name: string, value: maybeString, source: string })),
  },
  "GET /group/history": {
    summary: "A group's lag in the last hour, the oldest sample first",
    query: "name",
    response: partial(groupSample),
  },
  "DELETE /group": { summary: "Delete a group without members", query: "name", change: true, response: nothing },
  "POST /group/reset-preview": {
    summary: "Compute new offsets for a group, without committing them",
    query: "name",
    body: object(
      { to: choice("earliest", "latest", "time", "offset", "shift") },
      {
        value: about("The time in milliseconds, the offset, or the shift.", integer),
        topic: string,
        partition: integer,
      },
    ),
    response: items(plannedOffset),
  },
  "PUT /group/offsets": {
    summary: "Commit offsets for a group without members",
    query: "name",
    change: true,
    body: items(object(position)),
    response: nothing,
  },
  "POST /group/jobs": {
    summary: "A share group's unfinished and failed jobs; with a key or a filter, also the done ones",
    query: "name",
    body: object({}, { ...jobSelection, failed: about("Lists only the failed jobs.", boolean) }),
    response: object({ items: array(job), complete: about("False if the list or the search was cut short.", boolean) }),
  },
  "POST /group/jobs/retry": { summary: "Deliver failed jobs again, to their group alone", ...jobChange },
  "POST /group/jobs/discard": { summary: "Give up failed jobs", ...jobChange },
  "GET /replicas": { summary: "Followers that are out of sync, as their leaders see them", response: report(follower) },
  "GET /transactions": {
    summary: "Open transactions by partition",
    query: "topic",
    response: object({
      items: array(transaction),
      left_out: integer,
      unchecked_partitions: integer,
      unchecked_reason: maybeString,
    }),
  },
  "GET /denials": {
    summary: "The latest denials; without Describe on the cluster, the user's own",
    response: report(denial),
  },
  "GET /clients": { summary: "Connected clients and their requests", response: report(client) },
  "GET /client-usage": {
    summary: "Who writes and reads, also clients that have left",
    query: "topic",
    response: clientUsage,
  },
  "GET /events": {
    summary: "The events that the nodes keep, the oldest first",
    options: { hours: "How far back; 12 by default." },
    response: events,
  },
  "GET /client-metrics": {
    summary: "Client instances that have a metrics subscription",
    response: object({
      items: array(clientInstance),
      left_out: integer,
      unavailable,
      subscriptions: about("The number of subscriptions; null if no node has responded.", maybeInteger),
      invalid_subscriptions: about("The number of those that have an invalid pattern.", maybeInteger),
    }),
  },
  "GET /client-metrics/instance": {
    summary: "The latest metrics of a client instance; name is its id",
    query: "name",
    node: true,
    response: object({
      instance: clientInstance,
      items: array(clientMetric),
      left_out: integer,
      error: about("Why the metrics cannot be shown.", maybeString),
    }),
  },
  "GET /users": { summary: "List SCRAM users", response: items(object({ name: string, mechanisms: array(string) })) },
  "POST /users": {
    summary: "Create a user; 409 if it exists",
    query: "name",
    change: true,
    body: object({ password: string }),
    response: nothing,
  },
  "PUT /users": {
    summary: "Create a user or set its password",
    query: "name",
    change: true,
    body: object({ password: string }),
    response: nothing,
  },
  "DELETE /users": {
    summary: "Delete a user, with its ALLOW ACLs and quotas",
    query: "name",
    change: true,
    response: object({ acls: number, quotas: number, warnings: array(string) }),
  },
  "GET /acls": { summary: "List ACLs", response: items(acl) },
  "POST /acls": { summary: "Create ACLs", change: true, body: items(acl), response: nothing },
  "DELETE /acls": { summary: "Delete exactly these ACLs", change: true, body: items(acl), response: nothing },
  "GET /quotas": { summary: "List client quotas", response: items(object({ entity, limits: map(number) })) },
  "PUT /quotas": {
    summary: "Set limits; null removes one",
    change: true,
    body: object({ entity, limits: map(limit) }),
    response: nothing,
  },
} satisfies Record<string, Route>;

export type RouteName = keyof typeof routes;
export type Response<R extends RouteName> = Type<(typeof routes)[R]["response"]>;
export type Body<R extends RouteName> = (typeof routes)[R] extends { body: infer B } ? Type<B> : never;
export type Item<R extends RouteName> = Response<R> extends { items: (infer I)[] } ? I : never;

/** The OpenAPI 3.1 document. */
export function document(): object {
  const json = (schema: Schema) => ({ "application/json": { schema } });
  const paths: Record<string, Record<string, object>> = {};
  for (const [name, route] of Object.entries<Route>(routes)) {
    const [method = "", path = ""] = name.split(" ");
    const parameters = [
      path.includes("{topic}") && { name: "topic", in: "path", required: true, schema: string },
      ...(route.query === "either" ? ["topic", "name"] : [route.query]).map(
        (query) => query && { name: query, in: "query", required: route.query === "name", schema: string },
      ),
      route.node && { name: "node", in: "query", required: true, schema: integer },
      ...Object.entries(route.options ?? {}).map(([name, description]) => ({
        name,
        in: "query",
        description,
        schema: string,
      })),
    ];
    paths[path] = {
      ...paths[path],
      [method.toLowerCase()]: {
        summary: route.summary,
        "x-change": route.change,
        parameters: parameters.filter(Boolean),
        requestBody: route.body && { required: true, content: json(route.body) },
        responses: {
          200: { description: "Success", content: json(route.response) },
          default: { $ref: "#/components/responses/error" },
        },
      },
    };
  }
  const error = object({
    error: about("The name of a Kafka error code, or one of the console's own.", string),
    message: string,
  });
  return {
    openapi: "3.1.0",
    info: {
      title: "Chronik console API",
      version: "1",
      description: "Later releases add routes and keys, and remove none.",
    },
    servers: [{ url: "/api/v1" }],
    security: [{}, { basic: [] }, { bearer: [] }, { session: [] }],
    paths: { ...paths, ...producePaths },
    components: {
      responses: { error: { description: "Failure", content: json(error) } },
      securitySchemes: {
        basic: { type: "http", scheme: "basic" },
        bearer: { type: "http", scheme: "bearer" },
        session: {
          type: "apiKey",
          in: "header",
          name: "Authorization",
          description: "`Session TOKEN`, from POST /session.",
        },
      },
    },
  };
}
