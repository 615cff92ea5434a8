//! Reads the segments at startup.
//!
//! Maintains I13: an incomplete batch is treated as the end of the log only if it is in the last segment and no later
//! batch follows it. The rest of the segment is then zeroed and synced before the log is used. The sync mark records
//! how many batches were synced. A log with fewer batches has lost data, so it is rejected and left unchanged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_io::fs::{Disk, File, OpenMode, SyncMark, read_up_to};

use super::frame::{
    BATCH_HEADER_LEN, FileHeader, HEADER_LEN, Item, holds_later_batch, read_batch,
    read_file_header, read_items, without_trailing_zeros,
};
use super::memory::Memory;
use crate::error::RaftStartError;

const SUFFIX: &str = ".raftlog";
/// The name of the file that holds the log's [`SyncMark`], which records how far the log is known to be durable. Its
/// value is the number of a synced batch plus one, and only batches with an entry or a vote advance it.
pub(crate) const MARK_FILE: &str = "synced";

/// A segment that contains items.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) path: PathBuf,
    /// The highest index of an entry in the segment.
    pub(crate) max_index: Option<u64>,
}

/// The last segment, and the position at which writing continues.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) file: Arc<dyn File>,
    pub(crate) segment: Segment,
    pub(crate) end: u64,
}

/// The state that was recovered from the directory.
pub(crate) struct Recovered {
    pub(crate) memory: Memory,
    pub(crate) closed: Vec<Segment>,
    pub(crate) tail: Option<Tail>,
    pub(crate) next_batch: u64,
    pub(crate) next_sequence: u64,
}

pub(crate) fn segment_path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:020}{SUFFIX}"))
}

pub(crate) fn io_error(
    doing: &'static str,
    path: &Path,
) -> impl FnOnce(std::io::Error) -> RaftStartError {
    let path = path.to_owned();
    move |error| RaftStartError::Io { doing, path, error }
}

pub(crate) async fn recover(disk: &dyn Disk, dir: &Path) -> Result<Recovered, RaftStartError> {
    loop {
        if let Some(recovered) = read_segments(disk, dir).await? {
            return Ok(recovered);
        }
    }
}

/// Reads all segments. If the creation of the last segment was never completed, removes that segment and returns
/// `None`, and the caller must call again. The second pass prepares the previous segment for appends, because a full
/// disk would have no space for a new one.
async fn read_segments(disk: &dyn Disk, dir: &Path) -> Result<Option<Recovered>, RaftStartError> {
    let paths = segments(disk, dir)?;
    let [synced] = SyncMark::read(disk, &dir.join(MARK_FILE)).unwrap_or([0]);
    let check_end = |path: &Path, offset: u64, next: Option<u64>| match next.unwrap_or(0) {
        next if next < synced => Err(RaftStartError::Damaged {
            path: path.to_owned(),
            offset,
            why: format!("it ends after {next} writes, but {synced} were synced"),
        }),
        _ => Ok(()),
    };
    if paths.is_empty() {
        check_end(dir, 0, None)?;
    }
    let mut items = Vec::new();
    let mut closed = Vec::new();
    let mut tail = None;
    let mut expected = None;
    let mut next_sequence = 0;
    for (at, (sequence, path)) in paths.iter().enumerate() {
        let last = at + 1 == paths.len();
        next_sequence = sequence + 1;
        let file = disk
            .open(path, OpenMode::ReadWrite)
            .map_err(io_error("open", path))?;
        let len = file.len().map_err(io_error("read", path))?;
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let bytes = read_up_to(file.as_ref(), 0, len).map_err(io_error("read", path))?;
        let read = read_segment(path, *sequence, &bytes, last, &mut expected)?;
        if last {
            check_end(path, read.as_ref().map_or(0, |read| read.end), expected)?;
        }
        let Some(read) = read else {
            // The segment's creation was interrupted before anything in it was acknowledged.
            disk.remove_file(path).map_err(io_error("remove", path))?;
            disk.sync_dir(dir).await.map_err(io_error("sync", dir))?;
            return Ok(None);
        };
        let segment = Segment {
            sequence: *sequence,
            path: path.clone(),
            max_index: read.items.iter().filter_map(index_of).max(),
        };
        items.extend(read.items);
        if last {
            // Rewrite the valid bytes before anything is appended. After a failed sync, the page cache may hold pages
            // that are marked clean but never reached the disk, so a sync alone would not write them.
            let kept = usize::try_from(read.end)
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            // The rest is zeroed instead of truncated, because on a full disk the freed blocks could not be allocated
            // again.
            let zeros = vec![0; without_trailing_zeros(&bytes[kept..]).len()];
            file.commit(vec![bytes.slice(..kept), zeros.into()], 0)
                .await
                .map_err(io_error("rewrite", path))?;
            disk.sync_dir(dir).await.map_err(io_error("sync", dir))?;
            tail = Some(Tail {
                file,
                segment,
                end: read.end,
            });
        } else {
            closed.push(segment);
        }
    }
    Ok(Some(Recovered {
        memory: replay(dir, items)?,
        closed,
        tail,
        next_batch: expected.unwrap_or(0),
        next_sequence,
    }))
}

fn segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<(u64, PathBuf)>, RaftStartError> {
    let mut paths = Vec::new();
    for entry in disk.list(dir).map_err(io_error("list", dir))? {
        let number = entry.name.strip_suffix(SUFFIX).map(str::parse);
        if let Some(Ok(sequence)) = number {
            paths.push((sequence, dir.join(entry.name)));
        }
    }
    paths.sort_unstable();
    Ok(paths)
}

struct SegmentRead {
    items: Vec<Item>,
    end: u64,
}

fn read_segment(
    path: &Path,
    sequence: u64,
    bytes: &[u8],
    last: bool,
    expected: &mut Option<u64>,
) -> Result<Option<SegmentRead>, RaftStartError> {
    let damaged = |offset: usize, why: &str| RaftStartError::Damaged {
        path: path.to_owned(),
        offset: offset as u64,
        why: why.to_owned(),
    };
    match read_file_header(bytes) {
        FileHeader::Segment { sequence: found } if found == sequence => {}
        FileHeader::Segment { .. } => {
            return Err(damaged(0, "its header has the wrong segment number"));
        }
        FileHeader::Newer { version } => {
            return Err(damaged(
                0,
                &format!(
                    "its format version {version} is newer than this version of Chronik supports"
                ),
            ));
        }
        FileHeader::Torn if last && !holds_later_batch(bytes, expected.map_or(0, |n| n + 1)) => {
            return Ok(None);
        }
        FileHeader::Torn => return Err(damaged(0, "its header cannot be read")),
    }
    let mut items = Vec::new();
    let mut at = HEADER_LEN;
    while let Some(batch) = bytes.get(at..).and_then(read_batch) {
        if expected.is_some_and(|expected| batch.number != expected) {
            return Err(damaged(at, "batches are missing before this one"));
        }
        *expected = Some(batch.number + 1);
        let unreadable = |error| RaftStartError::Unreadable {
            path: path.to_owned(),
            error,
        };
        items.extend(read_items(batch.body).map_err(unreadable)?);
        at += BATCH_HEADER_LEN + batch.body.len();
    }
    let rest = bytes.get(at..).unwrap_or_default();
    if holds_later_batch(rest, expected.map_or(0, |number| number + 1)) {
        return Err(damaged(at, "unreadable batch before valid batches"));
    }
    if !last && !without_trailing_zeros(rest).is_empty() {
        return Err(damaged(at, "unreadable batch before later segments"));
    }
    if last && items.is_empty() {
        return Ok(None);
    }
    Ok(Some(SegmentRead {
        items,
        end: at as u64,
    }))
}

fn index_of(item: &Item) -> Option<u64> {
    match item {
        Item::Entry(entry) => Some(entry.log_id.index),
        Item::Vote(_) | Item::Committed(_) | Item::Truncate(_) | Item::Purge(_) => None,
    }
}

/// Builds the in-memory log from the items. Purges are applied first, and purged entries are skipped, because the
/// segments that held some of those entries may already be deleted.
fn replay(dir: &Path, items: Vec<Item>) -> Result<Memory, RaftStartError> {
    let mut memory = Memory::default();
    for item in &items {
        if let Item::Purge(upto) = item {
            memory.purge(*upto);
        }
    }
    let purged = memory.purged.map(|id| id.index);
    for item in items {
        match item {
            Item::Vote(vote) => memory.vote = Some(vote),
            Item::Committed(id) => memory.committed = id,
            Item::Truncate(last) => memory.truncate_after(last),
            Item::Purge(_) => {}
            Item::Entry(entry) => {
                if purged.is_some_and(|purged| entry.log_id.index <= purged) {
                    continue;
                }
                if !memory.continues(&entry) {
                    return Err(RaftStartError::Damaged {
                        path: dir.to_owned(),
                        offset: 0,
                        why: format!("entry {} is out of order", entry.log_id),
                    });
                }
                let bytes = super::store::entry_len(&entry);
                memory.push(entry, bytes);
            }
        }
    }
    // Clamp the committed index. It cannot exceed the last entry, although the stored value may have become durable
    // before the entries that it covers. It cannot be below the purged index, because purged entries were committed.
    memory.committed = memory.committed.min(memory.last()).max(memory.purged);
    Ok(memory)
}
