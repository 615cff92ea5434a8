//! The levels of the feature `group.version`.

use crate::ChronikVersion;

/// A level of `group.version` above 0, at which only the classic protocol is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i16)]
pub enum GroupVersion {
    /// Consumer groups (KIP-848) and their records in `__consumer_offsets`.
    Consumer = 1,
}

impl GroupVersion {
    /// The feature's name.
    pub const NAME: &str = "group.version";
    /// The level of `chronik.version` that it depends on. That one cannot be lowered, so a node that
    /// ignores the records of consumer groups never coordinates after they were written.
    pub const NEEDS: ChronikVersion = ChronikVersion::Maintenance;
}
