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
    /// The chunks that will replace the manifest's older chunks. The number identifies the replacement.
    Replacement(u64),
}

/// Requests to the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Finds the manifest with the highest version, and reads the highest intact manifest.
    ReadManifest,
    /// Reads the page that the entry refers to.
    ReadPage(Entry),
    /// Reads the log, and stores its batches.
    StoreChunks(ChunkPlan),
    /// Stores this page.
    StorePage(Page),
    /// Stores a manifest.
    Publish(Publication),
    /// Merges the batches of the given chunks, from the given offset on, into one new chunk.
    Merge(Vec<Entry>, Offset),
}

/// Which records to store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkPlan {
    /// The base offset of the first chunk's entry.
    pub base: Offset,
    /// Where the read begins.
    pub from: Offset,
    /// The offset at which the read ends at the latest. `None` means the last stable offset at the start of the read.
    pub upto: Option<Offset>,
    /// A chunk is full once it has this many bytes.
    pub chunk_bytes: u64,
    /// The number of bytes by which the log has grown since it was last read.
    pub bytes_min: u64,
    /// Whether the records are old, so that reading them is throttled.
    pub is_backlog: bool,
}

/// A manifest to store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publication {
    /// The contents of the manifest.
    pub manifest: Arc<Manifest>,
    /// The manifest's version, which is its name. The caller adds a random suffix, and may set a later time.
    pub version: Version,
    /// The new manifest is stored only if this previous manifest still exists. If the previous manifest is gone, so are
    /// its chunks.
    pub previous: Option<Version>,
    /// The manifest has all records that were committed before this time.
    pub(super) covers: Option<Timestamp>,
    /// Whether the manifest has all records that were due for upload.
    pub(super) is_done: bool,
}

/// The result of [`Step::ReadManifest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredManifest {
    /// The highest manifest version in the store.
    pub newest: Version,
    /// Whether the manifest with the highest version is corrupt.
    pub is_corrupt: bool,
    /// The intact manifest with the highest version, or an empty manifest if none is intact.
    pub manifest: Manifest,
}

/// The result of [`Step::StoreChunks`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredChunks {
    /// The stored chunks, which are contiguous.
    pub chunks: Vec<Entry>,
    /// The chunks have all batches below this offset.
    pub position: Offset,
    /// Whether `position` has reached the planned end of the read.
    pub is_at_end: bool,
    /// The high watermark, sampled before the read.
    pub sample: Option<Sample>,
}

/// The result of a successful step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The result of [`Step::ReadManifest`].
    Manifest(Option<StoredManifest>),
    /// The result of [`Step::ReadPage`].
    Page(Page),
    /// The result of [`Step::StoreChunks`].
    Chunks(StoredChunks),
    /// The result of [`Step::StorePage`] or [`Step::Merge`].
    Stored(Entry),
    /// The result of [`Step::Publish`].
    Published(Version),
}

/// Why a step has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The step is obsolete: the log or its leader has changed, or the step was canceled for more urgent work. The next
    /// step is planned from the new state.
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

/// An action that the caller applies immediately, without a request to the store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// This manifest is now the newest in the store.
    Newest(Arc<Manifest>),
    /// The backup has made progress, and needs the tombstones and markers from this offset on.
    HoldRemoval(Offset),
    /// The backup needs the tombstones and markers from this offset on. Unlike [`Self::HoldRemoval`], this does not
    /// mean that the backup has made progress.
    LowerRemovalHold(Offset),
    /// The node's index should be written again.
    IndexChanged,
    /// The records from this offset on are uploaded again, because the store has lost some.
    Repairing(Offset),
    /// The store has lost the record at this offset, which was already evicted from the log.
    Lost(Offset),
    /// The log has lost records, so the backup is longer than the log. The backup ends at this offset.
    Longer(Offset),
}
