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
//! Invariants: no key is used twice, and the highest version in a folder is the current one. Only `archive`, `check`,
//! `chunk_reader`, `point`, `records`, `salvage` and `sweep` make requests.
//!
//! A node makes its decisions in state machines that do no I/O (decision 0042). The modules `upload`, `eviction` and
//! `sweep/schedule` each have one state machine per partition that the node leads. The modules `rounds`, `cache` and
//! `read_problems` each have one per node.

mod aborted;
mod archive;
mod backoff;
mod cache;
mod catalog;
mod check;
mod chunk;
mod chunk_reader;
mod damage;
mod draft;
mod eviction;
mod horizon;
mod manifest;
mod node_index;
mod object;
mod offsets;
mod point;
mod read_problems;
mod records;
mod rounds;
mod salvage;
mod sweep;
#[cfg(test)]
mod tests;
mod upload;
mod view;

pub use aborted::{Aborted, AbortedSet};
pub use archive::{Archive, ArchiveError, Cause, Counters, StoreIds, clusters};
pub use backoff::{Backoff, WriteGate};
pub use cache::{Cache, Lookup, PARTS_AHEAD, PartKey, READ_STALLS_AFTER, Stream};
pub use catalog::{Catalog, CatalogTopic, Setting};
pub use check::check;
pub use chunk::{ChunkBuilder, Sizes};
pub use chunk_reader::{ChunkIndex, ChunkReader, Span};
pub use damage::{Damage, OnDamage};
pub use draft::LogView;
pub use eviction::{Evict, Eviction, EvictionCheck, EvictionView, Finding, Findings};
pub use horizon::Horizon;
pub use manifest::{Entry, Generation, Manifest, Page};
pub use node_index::{IndexedPartition, NodeIndex};
pub use object::{Folder, Object, PartitionKey, Version};
pub use offsets::{GroupOffsets, Position, Snapshot};
pub use point::{Backup, Choice, Fingerprint, Offsets, PartitionPoint};
pub use read_problems::{ReadProblem, ReadProblems};
pub use records::{Piece, Reading};
pub use rounds::{Round, Rounds};
pub use sweep::schedule::{SweepDecision, SweepEnd, SweepSchedule, repeated_error, sweep_backoff};
pub use sweep::{Garbage, Listing, PageListing, PartitionSweep, Sweep};
pub use upload::{
    ChunkPlan, Claim, Coverage, Effect, Failure, Outcome, Publication, Published, Step,
    StoredChunks, StoredManifest, Track, Upload,
};
pub use view::{PartitionView, Sample, TieringState, UploadSettings};
