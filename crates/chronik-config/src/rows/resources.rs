//! Connections, memory, disk and throttles.

use super::*;

rows! {
    Node PARTITIONS_PER_NODE_MAX = "chronik.partitions.per.node.max": usize = int(1, MAX).default("50000"),
        "Maximum number of partition replicas on one node; creating or reassigning partitions beyond it is refused, \
         except for internal topics. The active controller's value applies.";
    Node SOCKET_RECEIVE_BUFFER_BYTES = "socket.receive.buffer.bytes": i64 = int(-1, MAX).default("102400"),
        "Receive buffer of new client connections, in bytes, once a node has too many for the kernel to grow their \
         buffers freely; -1 always leaves it to the kernel.";
    Node SOCKET_REQUEST_MAX_BYTES = "socket.request.max.bytes": usize = int(1024, MAX).default("104857600"),
        "Maximum size of a request, in bytes; capped at 39% of the memory budget, which is 100 MiB by default.";
    Node CONNECTIONS_MAX_IDLE_MS = "connections.max.idle.ms": i64 = long(-1, MAX).default("600000"),
        "Idle time after which a connection is closed, in milliseconds; -1 disables the timeout.";
    Node FETCH_MAX_BYTES = "fetch.max.bytes": usize = int(1024, MAX).default("57671680"),
        "Maximum size of the records in one fetch response, in bytes; capped at 8% of the memory budget, which is 20 \
         MiB by default.";
    Node MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS = "max.incremental.fetch.session.cache.slots":
        usize = int(0, 1_000_000).default("1000"),
        "Maximum number of cached incremental fetch sessions.";
    Node MEMORY_BUDGET_BYTES = "chronik.memory.budget.bytes": usize = long(0, MAX).default("0"),
        "Memory limit for client requests and responses, in bytes; consumer groups get a separate limit of the same \
         size, connections one of half that, and produce requests over HTTP one of a quarter. 0 means 256 MiB or a \
         quarter of the memory, whichever is smaller, and lets connections also take a sixteenth of the memory above \
         1 GiB.";
    Node PRODUCE_PIPELINE_MAX = "chronik.produce.pipeline.max": usize = int(1, 1000).default("256"),
        "Maximum number of in-flight produce requests per connection. They are also limited to 8 MiB together, or \
         less with a small memory budget.";
    Node JOURNAL_DIR = "chronik.journal.dir": String = path(),
        "Existing directory for the journal, on a device of its own; the journal is moved at the next start when this \
         changes. Default: the data directory.";
    Node JOURNAL_BYPASS_BYTES = "chronik.journal.bypass.bytes": u64 = long(0, MAX).default("524288"),
        "Bytes for one partition in one group commit from which they are synced in their segment instead of being \
         written to the journal too. On a saturated disk the node lowers this threshold while it measures that to be \
         faster. 0 journals everything.";
    Node OLD_READS_BYTES_PER_SECOND = "chronik.old.reads.bytes.per.second": Option<u64> = long(0, MAX),
        "Throttle shared by all cold reads (consumers far behind the log end) while the node is taking writes, in \
         bytes per second; 0 is unlimited. Default: unlimited.";
    Node SCRUB_BYTES_PER_SECOND = "chronik.scrub.bytes.per.second": u64 = long(0, MAX).default("4194304"),
        "Throttle for the scrub, which verifies all segments and indexes in the background, in bytes per second; 0 \
         turns the scrub off. Unless it is set, it is raised so that a pass takes at most a week.";
    Node SCRUB_INTERVAL_MS = "chronik.scrub.interval.ms": Duration = long(1, MAX).default("3600000"),
        "Pause between two passes of the scrub, in milliseconds. The first pass begins within 15 seconds after the \
         node is ready.";
    Node JOURNAL_FILE_BYTES = "chronik.journal.file.bytes":
        u64 = long(1_048_576, 1_099_511_627_776).default("134217728"),
        "Size of each file of the journal, the write-ahead log shared by all partitions, in bytes; capped so that all \
         journal files together take a sixteenth of the volume.";
    Node JOURNAL_FILES_MAX = "chronik.journal.files.max": usize = int(2, 64).default("4"),
        "Maximum number of journal files.";
    Node CHECKPOINT_MAX_BYTES = "chronik.checkpoint.max.bytes":
        u64 = long(65536, 1_099_511_627_776).default("134217728"),
        "Journal data that can await a checkpoint, in bytes; a larger value lengthens crash recovery. \
         Capped at a sixteenth of the volume divided by twice chronik.journal.files.max.";
    Node DISK_RESERVE_BYTES = "chronik.disk.reserve.bytes": u64 = long(0, MAX).default("0"),
        "Free disk space below which produce requests are rejected, in bytes; 0 means 1 GiB or 5% of the file system, \
         whichever is smaller.";
    Node TELEMETRY_MAX_BYTES = "telemetry.max.bytes": usize = int(1, MAX).default("1048576"),
        "Maximum size of a client metrics request, in bytes.";
    Node MAX_CONNECTIONS = "max.connections": u64 = int(0, MAX).default(UNLIMITED).live(),
        "Maximum number of client connections of a node; further clients wait. With the prefix listener.name.NAME. it \
         is a further limit for one listener.";
    Node MAX_CONNECTION_CREATION_RATE = "max.connection.creation.rate": u64 = int(0, MAX).default(UNLIMITED).live(),
        "Maximum number of new client connections per second; beyond it, each is delayed by up to a second. With the \
         prefix listener.name.NAME. it is a further limit for one listener.";
    Node MAX_CONNECTIONS_PER_IP = "max.connections.per.ip": u64 = int(0, MAX).default(UNLIMITED).live(),
        "Maximum number of client connections from one IP address; further ones are closed. 0 admits only the \
         addresses in max.connections.per.ip.overrides.";
    Node MAX_CONNECTIONS_PER_IP_OVERRIDES = "max.connections.per.ip.overrides":
        String = text().live().null_on_brokers(false),
        "Comma-separated ADDRESS:COUNT pairs that replace max.connections.per.ip for single IP addresses.";
    Node QUOTA_WINDOW_NUM = "quota.window.num": u64 = int(1, 1000).default("11"),
        "Number of samples for client quotas.";
    Node QUOTA_WINDOW_SIZE_SECONDS = "quota.window.size.seconds": u64 = int(1, 3600).default("1"),
        "Length of a sample for client quotas, in seconds.";
    Node CONTROLLER_QUOTA_WINDOW_NUM = "controller.quota.window.num": u64 = int(1, 1000).default("11"),
        "Number of samples for controller mutation quotas.";
    Node CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS = "controller.quota.window.size.seconds": u64 = int(1, 3600).default("1"),
        "Length of a sample for controller mutation quotas, in seconds.";
}
