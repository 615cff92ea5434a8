//! The Raft log on disk: votes, entries, truncations, purges and the committed index, one after the
//! other in append-only segments.
//!
//! ```text
//! [LogStore] ─ memory (all entries since the last snapshot) ◄─ readers
//!     └─ commands ─► [writer task] ─ one batch, one sync ─► segment files
//! ```
//! One writer serialises all writes, so the files contain one history, and a crash cuts it at a single point.
//! Truncations and purges are records too, so written bytes never change. A truncation is written together with the
//! entries that replace the truncated ones.
//! Maintains I13: a torn last batch is cut off, because it was never acknowledged. Damage that a later batch follows
//! is corruption, and is reported.
//! All entries stay in memory, which is possible because a snapshot is taken every 20 MiB. So readers never access
//! the disk.

mod frame;
mod memory;
mod recovery;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use frame::crc32c;
pub(crate) use recovery::io_error;
pub(crate) use store::LogStore;
pub(crate) use writer::Progress;
