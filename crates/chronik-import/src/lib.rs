//! Imports topics with the same offsets: from another cluster (`chronik migrate`), or from a backup (`restore`).
//!
//! ```text
//! source ─ Fetch ─► copy ─ ImportBatches ─► target: importing ─ promote ─► writable ─ back ─► source
//! ```
//! Invariant: only the `back` step writes to the source. All state is kept in the clusters, so every step can be
//! interrupted and run again. A migration does not copy users, because no Kafka request returns their passwords.

mod back;
mod brokers;
mod comparison;
mod copy;
mod endpoint;
mod error;
mod finding;
mod follow;
mod groups;
mod hidden;
mod listed_topic;
mod migration;
mod observer;
mod plan;
mod promote;
mod quiet;
mod reader;
mod requests;
mod restore;
mod route;
mod selection;
mod settings;
mod standby;
mod target;
mod throttle;
mod topic_copy;
mod topics;
mod transactions;
mod verify;

pub use back::CopyBackReport;
pub use copy::{CopyReport, StoppedPartition, Until};
pub use error::Error;
pub use finding::Finding;
pub use follow::{CopyOptions, CopyRun};
pub use listed_topic::ListedTopic;
pub use migration::Migration;
pub use observer::{CopyProgress, Followed, Observer};
pub use plan::{MovePlan, PlanOptions, TopicPlan, plan};
pub use promote::{PromoteOptions, Promoted};
pub use quiet::QuietOptions;
pub use restore::{
    DamagedObject, ListedCluster, Moment, PlannedTopic, Restore, RestoreOptions, Restored,
    SecurityPlan, SettingsPlan, Source, TargetState, Verified, VerifiedTopic, VerifyOptions,
    deleted_topics, list_backups, verify_backups,
};
pub use selection::{Pattern, Selection};
pub use standby::{Forced, ForcedTopic, Stalest, Standby, Status, TopicState, TopicStatus};
pub use topic_copy::TopicCopy;
pub use topics::IfAbsent;
pub use verify::{Difference, TopicVerdict};
