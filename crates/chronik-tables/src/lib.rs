//! Copies topics into Iceberg tables: each committed record becomes exactly one row.
//!
//! ```text
//! Writer ─► a task for each table ─► round: Fetcher ─► rows ─► Parquet file ─► Table::commit ─► store
//!                                 └► maintenance: merge, apply retention, erase keys, expire snapshots, sweep
//! ```
//! The table itself holds the next offset of every partition, and the cluster stores nothing. Any number of writers
//! may therefore serve a table, and may crash at any time.
//! Out of scope: upserts.

pub mod catalog;
mod erasure;
mod error;
mod limits;
mod node;
mod progress;
mod round;
mod rows;
mod status;
mod table;
mod task;
mod typed;
mod writer;

pub(crate) use error::Error;
pub use node::Node;
pub use writer::{Assignments, Writer};
