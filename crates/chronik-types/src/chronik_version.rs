//! The levels of the feature `chronik.version`.

/// A level of `chronik.version`. Each variant lists the records, peer messages and settings that the level introduces.
/// Nodes write those only after the cluster has finalised the level, which requires that every node supports it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i16)]
pub enum ChronikVersion {
    /// Release 0.7.0, the oldest that a node can run beside. The controller raises the metadata of an older release to
    /// this level before it registers a broker, so every node that serves has it.
    Baseline = 27,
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
