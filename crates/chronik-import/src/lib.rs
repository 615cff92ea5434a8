//! Imports topics with the same offsets: from another cluster (`chronik migrate`), or from a backup (`restore`).
//!
//! ```text
//! source ─ Fetch ─► copy ─ ImportBatches ─► target: importing ─ promote ─► writable ─ back ─► source
//! ```
//! Keeps: only `back` writes to the source, and all state is in the clusters, so every step can be
//! interrupted and run again. Absent from a migration: users, whose passwords no request returns.

mod back;
mod brokers;
mod comparison;
mod copy;
mod endpoint;
mod finding;
mod follow;
mod groups;
mod hidden;
mod plan;
mod promote;
mod quiet;
mod reader;
mod requests;
mod restore;
mod selection;
mod settings;
mod standby;
mod target;
mod throttle;
mod topics;
mod transactions;
mod verify;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

use chronik_client::{Client, ClientError};

pub use back::Returned;
use copy::Copier;
pub use copy::{CopyProgress, CopyReport, Until};
use endpoint::{Endpoint, Side};
pub use finding::Finding;
pub use follow::{CopyOptions, CopyRun, Followed};
pub use plan::{MovePlan, PlanOptions, TopicPlan, plan};
pub use promote::{PromoteOptions, Promoted};
pub use quiet::QuietOptions;
pub use restore::{
    DamagedObject, ListedCluster, ListedTopic, Moment, PlannedTopic, Restore, RestoreOptions,
    Restored, SecurityPlan, Source, TargetState, Verified, VerifiedTopic, VerifyOptions,
    acl_binding, deleted_topics, list_backups, verify_backups,
};
pub use selection::{Pattern, Selection};
pub use standby::{Forced, ForcedTopic, Stalest, Standby, Status, TopicState, TopicStatus};
pub use topics::{IfAbsent, TopicCopy};
pub use verify::{Difference, TopicVerdict};

/// A source, a target, and the receiver of messages for the operator.
pub struct Migration<'a> {
    source: Endpoint,
    target: Endpoint,
    observer: &'a dyn Observer,
    /// The warnings that a later step may find again.
    warned: RefCell<BTreeSet<String>>,
}

impl<'a> Migration<'a> {
    /// Sends no request yet.
    pub fn new(source: Client, target: Client, observer: &'a dyn Observer) -> Self {
        Self {
            source: Endpoint::new(source, Side::Source),
            target: Endpoint::new(target, Side::Target),
            observer,
            warned: RefCell::default(),
        }
    }

    fn warn_once(&self, text: String) {
        if self.warned.borrow_mut().insert(text.clone()) {
            self.observer.warning(&text);
        }
    }
}

/// Receives what the operator should see while a step runs.
pub trait Observer {
    /// Something that was done, or that the step waits for.
    fn notice(&self, text: &str);
    /// Something that the operator may have to act on.
    fn warning(&self, text: &str);
    /// The state of a copy, about once a second.
    fn copying(&self, progress: &CopyProgress);
    /// How many partitions have been compared.
    fn verifying(&self, done: usize, total: usize);
    /// What a running copy has followed beside the records, after each interval.
    fn following(&self, _: &Followed) {}
    /// How many records have been copied back.
    fn returning(&self, _: u64) {}
    /// Of how many partitions the manifests have been read from a backup, and how many there are.
    fn planning(&self, _: usize, _: usize) {}
    /// How many bytes of a backup have been checked, and how many there are.
    fn checking(&self, _: u64, _: u64) {}
}

/// Why a step failed.
#[derive(Debug)]
pub enum Error {
    /// A request to the source failed.
    Source(ClientError),
    /// A request to the target failed.
    Target(ClientError),
    /// A name means several topics of a backup.
    Ambiguous(Vec<ListedTopic>),
    /// The cause and, where there is one, the remedy.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Source(error) => write!(f, "source: {error}"),
            Self::Target(error) => write!(f, "target: {error}"),
            Self::Ambiguous(topics) => {
                let name = topics.first().map_or("", |it| &it.topic.name);
                write!(
                    f,
                    "the backup has {} topics named {name}; restore one by its id",
                    topics.len()
                )
            }
            Self::Failed(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}
