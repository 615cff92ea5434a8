//! The levels of the feature `chronik.version`.

/// A level of `chronik.version`. Each variant lists the records, peer messages and settings that the level introduces.
/// Nodes write those only after the cluster has finalised the level, which requires that every node supports it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i16)]
pub enum ChronikVersion {
    /// The preview of release 0.1.0.
    Initial = 1,
    /// Cluster operations (moves, drains, voter changes, recovery) and the repair of replicas.
    Operations = 2,
    /// ACLs, SCRAM credentials, delegation tokens and client quotas.
    Security = 3,
    /// Transactions: control batches, `__transaction_state` and the peer messages of its coordinator.
    Transactions = 4,
    /// The peer message with which nodes check each other's TLS certificates.
    TlsReports = 5,
    /// The data that nodes exchange to clean logs safely, and to recover from the loss of nodes.
    ///
    /// - The cleaner and removal offsets in replica and range fetches.
    /// - The peer message that reads a voter's clock, and the owner in a value of `__transaction_state`.
    /// - The peer messages of console sessions.
    /// - The console's requests for a node's history, and the peer message that reads log bounds for that history.
    /// - The peer message that reads log end offsets, and the controller requests that elect a leader by those offsets,
    ///   recreate partitions, and shrink partitions for a removal.
    Maintenance = 6,
    /// Consumer, share and Streams groups: their records in `__consumer_offsets`, and the peer messages
    /// for share state and dead letters.
    Groups = 7,
    /// The schema registry: its ownership of `_schemas`, and its peer messages.
    Registry = 8,
    /// The partition count in the state of a share group. Nodes that support this level serve DescribeShareDelivery,
    /// and check the records of `_schemas` before a handover.
    ShareState = 9,
    /// Importing topics: `chronik.import.source`, `chronik.import.promoted` and ImportBatches.
    Import = 10,
    /// The backup: its objects of format 1, `chronik.remote.backup`, version 1 of the node report, and stored keys
    /// in AlterUserScramCredentials.
    Backup = 11,
    /// Deletion from the backup, the objects that mark the backup's horizon (the earliest time that can be restored),
    /// and version 2 of the node report.
    BackupSweep = 12,
    /// Tiered storage: `remote.storage.enable=true`, `chronik.remote.store.id`, and manifests that may hold the only
    /// copy of some records.
    Tiering = 13,
    /// `chronik.import.leader.epoch`, `.settings` and `.groups`, imported transactional ids, and
    /// `internal.segment.bytes`. Nodes that support this level serve FlushBackup, ImportTransactions, and the console's
    /// request for the traffic of each topic.
    CutOver = 14,
    /// `chronik.table` and the topic configurations with that prefix, and the requests of the table writer's principal.
    /// Nodes that support this level serve DescribeTables.
    Tables = 15,
    /// Leader elections by log end offset, the disk faults of brokers, and the `segment-gaps` file of a compacted log.
    DiskFaults = 16,
    /// Table format 2, and the second copies of the backup's catalogs, indexes and group offsets. Nodes that support
    /// this level serve InspectTable and EraseTableRows, and report their tables' positions.
    Safeguards = 17,
    /// ACLs of `Group:` principals apply, and peer messages carry a principal's groups.
    GroupAcls = 18,
    /// `Oidc:` principals, and the peer messages about their console sessions.
    SingleSignOn = 19,
    /// A broker that slows down the others can step aside: it gives up its leaderships and ISR memberships, except
    /// where a partition needs it. Nodes that support this level probe their links to other nodes.
    Progress = 20,
    /// The `ControllerElected` records in the metadata log, and the Raft messages with which nodes compare their
    /// histories of those elections. Every compacted log has a `segment-gaps` file. Nodes that support this level serve
    /// SalvageLogs.
    Histories = 21,
    /// The cluster stores what the files of `chronik.apply` have declared. Nodes that support this level serve
    /// RecordAppliedFiles. A console session stores the UserInfo data from its login.
    AppliedFiles = 22,
    /// Nodes that support this level serve DescribeDiagnostics and AlterAlerts, and keep `diagnostics.json`.
    Findings = 23,
    /// Replica fetches have a flow-control window, so that a follower can have several fetches waiting at the leader at
    /// once.
    ReplicationWindow = 24,
    /// The metadata stores how often each log that holds schema ids or producer epochs may have lost records. It also
    /// lists the erasures of tables. Nodes that support this level take over a backup's record of the files that
    /// `chronik.apply` has applied.
    Decisions = 25,
    /// Nodes that support this level report their disk fault and their clients' load in link probes. The controller
    /// then writes such a node's fault to the metadata, whereas older nodes write their own.
    HealthReports = 26,
    /// The group configuration `chronik.share.order`.
    KeyOrder = 27,
    /// The arrival times of records, in replica fetches and in version 2 of manifests and pages. Topics without a
    /// replication factor grow with the cluster. Markers carry the time of their transaction's decision, and recovered
    /// topics have `chronik.import.recovered`. Nodes that support this level share their settings that delete,
    /// and their protections. They serve AlterSecurity, RecordCopiedAcls and the peer message for the protections.
    /// The trash has its records and requests from this level on, and share groups store failed jobs and changes.
    SafeDefaults = 28,
}

impl ChronikVersion {
    /// The feature's name.
    pub const NAME: &str = "chronik.version";
    /// The level at which a new cluster starts.
    pub const NEWEST: Self = Self::SafeDefaults;
}
