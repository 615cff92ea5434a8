//! One partition's replica state: its leader, its ISR, its high watermark, and where a follower fetches and truncates.
//!
//! ```text
//! metadata: this node leads epoch e ──► Leader      another node leads ──► Follower
//!
//!   Follower::next_fetch ─────── fetch ───────► Leader::on_fetch ──► high watermark, ISR proposal
//!   Follower::on_response ◄─ records, positions ─                                │
//!        └─► append, truncate, reset, advance           controller ◄─────────────┘
//!                                                           └─► Leader::on_registration
//! ```
//!
//! This crate has no logs, sockets or clocks: it returns effects, which the server applies. Each replica is represented
//! by a [`Leader`] or a [`Follower`], which is created anew in every leader epoch. The server makes these calls under
//! the partition's lock:
//!
//! | when | [`Leader`] | [`Follower`] |
//! |---|---|---|
//! | the metadata has a new leader epoch | `new` | `new` |
//! | a newer partition epoch | `on_registration` | |
//! | records arrive | `check_append`, append, `on_append` | `check_response`, `on_response`, append, `on_changed` |
//! | the journal has synced | `on_local_durable` | `next_fetch` |
//! | a follower fetches | `check_epoch`, compare epochs, `on_fetch`, read | |
//! | the controller responds to a proposal | `on_response` | |
//! | time passes | `check` at `next_check` | `next_fetch` after a backoff |
//! | the cleaner's interval ends | `review_removal` | |
//! | a broker is registered, fenced, unfenced | `check` | |
//!
//! Upholds invariant I2 (the high watermark never goes back within an epoch, and nothing below it is
//! truncated), I3 (older epochs are fenced) and I6 (the ISR holds everything below the high
//! watermark).

mod acks;
mod backlog_sync;
mod cleanup;
mod follower;
pub mod health;
mod leader;
mod registration;

pub use acks::{Acks, AppendRefused, MinIsr};
pub use backlog_sync::{BacklogSync, Replicated};
pub use cleanup::{CleanupNotice, CleanupReport, CleanupStep, Compacted};
pub use follower::{
    Checked, Diverging, FetchPosition, FetchedBatches, Follower, FollowerEffect, FollowerLog,
    LeaderFetchResponse, Progress,
};
pub use leader::LongerLog;
pub use leader::{
    Absences, EpochRefused, FetchRefused, FollowerFetch, FollowerProgress, IsrProposal, Leader,
    LeaderEffects, LeaderLog, LeaderSettings, RemovalReview,
};
pub use registration::{Brokers, Registration};
