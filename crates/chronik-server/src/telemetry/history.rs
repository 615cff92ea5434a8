//! The last hour of this node's traffic and of its groups' lag, for the console's charts.
//!
//! Upholds invariant I14: both histories have a fixed size limit. Times are monotonic, and are reported as ages, so
//! that the nodes' clocks need not agree. Out of scope: sampling (`tasks/history.rs`), and storage on disk.

mod groups;
mod traffic;

use std::time::Duration;

use chronik_io::sync::Mutex;

pub(crate) use self::groups::{GROUPS_MAX, GroupHistory, GroupTotals};
pub(crate) use self::traffic::{TrafficCounters, TrafficHistory};

/// How long a sample is kept.
const SPAN: Duration = Duration::from_secs(3600);

/// The samples behind the console's charts.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) traffic: Mutex<TrafficHistory>,
    pub(crate) groups: Mutex<GroupHistory>,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
