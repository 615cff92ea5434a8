//! The interface of the upload state machine: its requests to the object store, and their results.

use std::sync::Arc;

use chronik_types::{Offset, Timestamp};

use crate::manifest::{Entry, Manifest, Page};
use crate::object::Version;
use crate::view::Sample;

/// The list of chunks that a step works on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Track {
    /// The next manifest.
    Main,
    /// The chunks that will replace its older ones, with the number of that replacement.
    Replacement(u64),
}

/// Requests to the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Finds the greatest manifest, and reads the greatest that is intact.
    ReadManifest,
    /// Reads this page.
    ReadPage(Entry),
    /// Reads the log, and stores its batches.
    StoreChunks(ChunkPlan),
    /// Stores this page.
    StorePage(Page),
    /// Stores a manifest.
    Publish(Publication),
    /// Stores one chunk with the batches of these, from the offset on.
    Merge(Vec<Entry>, Offset),
}

/// Which records to store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkPlan {
    /// That of the first chunk's entry.
    pub base: Offset,
    /// Where the read begins.
    pub from: Offset,
    /// Where it ends at the latest; `None` is the last stable offset when it begins.
    pub upto: Option<Offset>,
    /// A chunk is full once it has this many bytes.
    pub chunk_bytes: u64,
    /// The log has grown by this much since it was last read.
    pub bytes_min: u64,
    /// Whether the records are old, so that reading them is throttled.
    pub is_backlog: bool,
}

/// A manifest to store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publication {
    /// Its contents.
    pub manifest: Arc<Manifest>,
    /// Its name. The caller gives it a random suffix, and may give it a later time.
    pub version: Version,
    /// It is stored only if this one is still there. Otherwise its chunks are gone too.
    pub previous: Option<Version>,
    /// It has all records that were committed before this time.
    pub(super) covers: Option<Timestamp>,
    /// Whether it has all records that were asked for.
    pub(super) is_done: bool,
}

/// What [`Step::ReadManifest`] has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredManifest {
    /// The greatest version.
    pub newest: Version,
    /// Whether that is corrupt.
    pub is_corrupt: bool,
    /// The greatest intact one, or else an empty one.
    pub manifest: Manifest,
}

/// What [`Step::StoreChunks`] has stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredChunks {
    /// Contiguous.
    pub chunks: Vec<Entry>,
    /// They have all batches below this offset.
    pub position: Offset,
    /// Whether that is where the read was to end.
    pub is_at_end: bool,
    /// From before the read.
    pub sample: Option<Sample>,
}

/// How a step has succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// Of [`Step::ReadManifest`].
    Manifest(Option<StoredManifest>),
    /// Of [`Step::ReadPage`].
    Page(Page),
    /// Of [`Step::StoreChunks`].
    Chunks(StoredChunks),
    /// Of [`Step::StorePage`] and [`Step::Merge`].
    Stored(Entry),
    /// Of [`Step::Publish`].
    Published(Version),
}

/// How a step has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The log or its leader has changed, or the step has given way. The next one finds out what to do.
    Overtaken,
    /// [`Publication::previous`] is missing.
    ManifestGone,
    /// This chunk is missing or corrupt.
    Damaged(Entry),
    /// The write of a chunk has failed.
    Refused(String),
    /// Another request has failed, or the log cannot be read.
    Other(String),
}

/// What the caller does at once, without a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// This is the greatest manifest now.
    Newest(Arc<Manifest>),
    /// The backup has made progress, and needs the tombstones and markers from this offset on.
    HoldRemoval(Offset),
    /// The same without the progress.
    LowerRemovalHold(Offset),
    /// The node's index should be written again.
    IndexChanged,
    /// The records from this offset on are uploaded again, because the store has lost some.
    Repairing(Offset),
    /// The store has lost the evicted record with this offset.
    Lost(Offset),
    /// The log has lost records. The backup ends at this offset.
    Longer(Offset),
}
