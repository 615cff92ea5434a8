//! A producer's `acks` setting, and the error for an ISR that is too small for it.

/// How many in-sync replicas a produce with acks=all needs, at least 1: the effective
/// `min.insync.replicas`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MinIsr(pub usize);

/// The `acks` of a produce request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// `acks=0`: there is no response.
    None,
    /// `acks=1`: every in-sync replica has the records, however few these are. With `quorum-memory`, the leader has
    /// them.
    Leader,
    /// `acks=all`: every in-sync replica has the records, and these are at least `min.insync.replicas`.
    All,
}

impl Acks {
    /// Parses the wire value: 0, 1 or -1. Returns `None` for any other value, which is rejected with
    /// INVALID_REQUIRED_ACKS.
    pub const fn from_wire(acks: i16) -> Option<Self> {
        match acks {
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            -1 => Some(Self::All),
            _ => None,
        }
    }
}

/// Why nothing was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendRefused {
    /// The ISR is smaller than `min.insync.replicas`.
    NotEnoughReplicas {
        /// The size of the ISR.
        in_sync: usize,
        /// The effective `min.insync.replicas`.
        required: MinIsr,
    },
}
