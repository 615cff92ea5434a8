//! Backup, tiered storage, tables and imports.

use super::*;

rows! {
    Topic LOCAL_RETENTION_MS = "local.retention.ms", Node LOG_LOCAL_RETENTION_MS = "log.local.retention.ms":
        i64 = long(-2, MAX).default("-2").live(),
        "Age after which the records of a tiered topic leave the disks, in milliseconds; -2 means retention.ms.";
    Topic LOCAL_RETENTION_BYTES = "local.retention.bytes", Node LOG_LOCAL_RETENTION_BYTES = "log.local.retention.bytes":
        i64 = long(-2, MAX).default("-2").live(),
        "Size above which the oldest records of a tiered partition leave the disks, in bytes; -2 means \
         retention.bytes.";
    Node REMOTE_URL = "chronik.remote.url": String = text(),
        "Store to which all topics and group offsets are backed up, as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX, or file:///PATH of a directory that all nodes share. Default: no backup.";
    Node REMOTE_INSTANCE_CREDENTIALS = "chronik.remote.instance.credentials": bool = boolean().default("false"),
        "Whether a node without other credentials for its bucket asks the cloud's instance-metadata service for the \
         machine's identity.";
    Node REMOTE_UPLOAD_INTERVAL_MS = "chronik.remote.upload.interval.ms":
        Duration = int(100, 86_400_000).default("300000"),
        "Interval at which the backup is brought up to date, in milliseconds; about as much is lost with the cluster.";
    Node REMOTE_RESTORE_WINDOW_MS = "chronik.remote.restore.window.ms":
        i64 = long(-1, MAX).default("432000000").live().can_delete(),
        "How far back a restore can go, in milliseconds. Deleted records and topics leave the backup after this time; \
         -1 deletes nothing. At least twice chronik.remote.upload.interval.ms is used.";
    Node REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND = "remote.log.manager.copy.max.bytes.per.second":
        u64 = long(1, MAX).default(NEVER).live(),
        "Limit for a node's uploads of tiered topics, in bytes per second.";
    Node REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND = "remote.log.manager.fetch.max.bytes.per.second":
        u64 = long(1, MAX).default(NEVER).live(),
        "Limit for a node's reads of evicted records from the store, in bytes per second.";
    Node TABLE_URL = "chronik.table.url": String = text(),
        "Store for the Iceberg tables of topics with chronik.table, in the forms of chronik.remote.url and with its \
         credentials, but apart from it. Default: no tables.";
    Node TABLE_WRITERS = "chronik.table.writers": usize = int(1, 64).default("1"),
        "Threads of low priority that write this node's tables. Each serves one table at a time, and takes up to 128 \
         MiB.";
    Node TABLE_WAIT_MAX_MS = "chronik.table.wait.max.ms": Duration = long(0, MAX).default("604800000"),
        "How long compaction and retention wait for a table that does not advance, beyond its interval, in \
         milliseconds. Deleting records or the topic waits at most 15 seconds.";
    Topic IMPORT_GROUPS = "chronik.import.groups": String = text().listed(Internal),
        "Checksums of the groups whose offsets of an importing topic chronik migrate has copied. The promotion \
         removes it.";
    Topic IMPORT_LEADER_EPOCH = "chronik.import.leader.epoch":
        u64 = int(0, 2_000_000_000).default("0").listed(Internal),
        "The first leader epoch of an importing topic's partitions, which lies above those of its source. The \
         promotion removes it.";
    Topic IMPORT_PROMOTED = "chronik.import.promoted": String = text().listed(Internal),
        "Where a topic was imported from, and its end offsets when chronik migrate promote opened it for writes. \
         Listed only for a client that names it.";
    Topic IMPORT_RECOVERED = "chronik.import.recovered": String = text().listed(Internal).needs(SafeDefaults),
        "When a restore or a forced promotion opened the topic for writes. Nothing is deleted by age for a day, and \
         new records skip offsets. Listed only for a client that names it.";
    Topic IMPORT_SETTINGS = "chronik.import.settings": String = text().listed(Internal),
        "The source's own settings when chronik migrate last copied them to an importing topic. The promotion removes \
         it.";
    Topic IMPORT_SOURCE = "chronik.import.source": String = text().listed(Internal),
        "The topic that chronik migrate copy or chronik backup restore is importing. Until the promotion the topic \
         refuses writes, and only the source's log start deletes records. Listed only where it is set.";
    Topic REMOTE_BACKUP = "chronik.remote.backup": bool = boolean().default("true").listed(Feature),
        "Whether the topic is backed up to the nodes' chronik.remote.url. Listed only where it is set.";
    Topic REMOTE_STORE_ID = "chronik.remote.store.id": String = text().listed(Internal),
        "The id of the store that has a tiered topic's evicted records. The cluster sets it. Listed only for a client \
         that names it.";
    Topic TABLE = "chronik.table": String = choice("off|append").default("off").can_delete().listed(Feature),
        "With append, each committed record becomes a row of an Iceberg table in the nodes' chronik.table.url. \
         Turning it on also needs the Read permission. Listed only where it is set.";
    Topic TABLE_ERASURES = "chronik.table.erasures": String = text().listed(Internal),
        "The last erasure of the topic's rows; chronik table erase sets it. A new table waits until its store lists \
         the erased rows, or until this is unset. Listed only where it is set.";
    Topic TABLE_HISTORY_MS = "chronik.table.history.ms": u64 = long(1000, MAX).default("3600000").listed(Feature),
        "Time for which a table keeps a superseded snapshot and its files, in milliseconds; a query must end within \
         it. Listed only where it is set.";
    Topic TABLE_INTERVAL_MS = "chronik.table.interval.ms": u64 = long(100, 86_400_000).default("60000").listed(Feature),
        "Interval at which a table takes the new records, in milliseconds. Listed only where it is set.";
    Topic TABLE_RESUME = "chronik.table.resume": String = text().listed(Internal),
        "The former topic of this name whose table this one continues; chronik table resume sets it. Listed only \
         where it is set.";
    Topic TABLE_RETENTION_MS = "chronik.table.retention.ms":
        i64 = long(-1, MAX).default("-1").can_delete().listed(Feature),
        "Time after its record's timestamp at which a row is deleted from the table, in milliseconds; -1 is \
         unlimited. Listed only where it is set.";
    Topic REMOTE_COPY_LAG_BYTES = "remote.copy.lag.bytes":
        i64 = long(-1, MAX).default("-1").inherits("log.remote.copy.lag.bytes").without_effect(reason::TIERING),
        "Bytes of newer records after which a segment is uploaded to tiered storage.";
    Topic REMOTE_COPY_LAG_MS = "remote.copy.lag.ms":
        i64 = long(-1, MAX).default("0").inherits("log.remote.copy.lag.ms").without_effect(reason::TIERING),
        "Age after which a segment is uploaded to tiered storage, in milliseconds.";
    Topic REMOTE_LOG_COPY_DISABLE = "remote.log.copy.disable": bool = boolean().default("false"),
        "Whether a tiered topic stops evicting records from the disks. Its backup continues.";
    Topic REMOTE_LOG_DELETE_ON_DISABLE = "remote.log.delete.on.disable": bool = boolean().default("false"),
        "Whether remote.storage.enable can be turned off, which deletes the records that have left the disks.";
    Topic REMOTE_STORAGE_ENABLE = "remote.storage.enable": bool = boolean().default("false").can_delete(),
        "Whether old records may leave the disks and be read from the store of chronik.remote.url.";
}
