//! Copies topics into Iceberg tables: each committed record becomes exactly one row.
//!
//! ```text
//! Writer ─► a task for each table ─► round: Fetcher ─► rows ─► Parquet file ─► Table::commit ─► store
//!                                 └► upkeep: merge, apply retention, expire snapshots, sweep
//! ```
//! The table itself holds the next offset of every partition, and the cluster stores nothing. So any number of
//! writers may serve a table, and crash at any time.
//! Absent: a node that runs a [`Writer`] and serves the [`catalog`], and upserts.

pub mod catalog;
mod error;
mod progress;
mod round;
mod rows;
mod status;
mod table;
mod task;
mod typed;
mod writer;

pub use error::Error;
pub use progress::{Gap, Takeover};
pub use status::Status;
pub use task::Settings;
pub use writer::{Assignments, Writer};
