//! A cluster's backup in an object store (decision 0042).
//!
//! ```text
//! <cluster id>/id/<store id>
//!              horizon/<version>                 the earliest time that can be restored
//!              catalog/<version>                 topics and settings, by the controller
//!              nodes/<node>/<version>            the newest objects of a node, and their times
//!              groups/<partition>/<version>      the offsets of one partition of __consumer_offsets
//!              topics/<topic id>/<partition>/manifests/<version>
//!                                            pages/<offset>-<suffix>
//!                                            chunks/<offset>-<suffix>
//! ```
//! Keeps: no key is used twice, and of several versions the greatest counts. Only `archive`, `check`, `chunk_reader`,
//! `point` and `sweep` make requests.

mod archive;
mod catalog;
mod check;
mod chunk;
mod chunk_reader;
mod draft;
mod horizon;
mod manifest;
mod node_index;
mod object;
mod offsets;
mod point;
mod sweep;
#[cfg(test)]
mod tests;

pub use archive::{Archive, ArchiveError, Cause, Counters, clusters};
pub use catalog::{Catalog, CatalogTopic, Setting};
pub use check::check;
pub use chunk::{Aborted, ChunkBuilder, Sizes};
pub use chunk_reader::{ChunkIndex, ChunkReader, Span};
pub use draft::{Draft, LogView, Resumed, Retention};
pub use horizon::Horizon;
pub use manifest::{Entry, Generation, Manifest, Page};
pub use node_index::{IndexedPartition, NodeIndex};
pub use object::{Folder, Object, Place, Version};
pub use offsets::{GroupOffsets, Position, Snapshot};
pub use point::{Backup, Choice, Offsets, PartitionPoint};
pub use sweep::{Listing, PartitionSweep, Sweep};
