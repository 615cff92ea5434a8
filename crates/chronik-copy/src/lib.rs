//! Turns the records of one topic into records for another. `chronik topic copy` and the console use this crate.
//!
//! ```text
//! record ─► destination: the target, or a dead letter's origin ─► checks ─► schema ids ─► partition ─► producer
//! ```
//! Invariant: records with the same key from one partition go to one partition, so they keep their order.
//! Out of scope: selecting and reading the records, and sending them. The callers do that at their own pace.

mod copier;
mod error;
mod limits;
mod placement;
mod redrive;
mod schemas;
mod superseded;

pub use chronik_client::partitioners::Partitioner;
pub use copier::{Copier, CopyOptions, Outgoing, Prepared, Route};
pub use error::CopyError;
pub use limits::TopicLimits;
pub use placement::PartitionChoice;
pub use redrive::{OtherReaders, REDRIVES_MAX_DEFAULT, Skip};
pub use schemas::{SchemaCheck, Schemas, has_schema_id};
