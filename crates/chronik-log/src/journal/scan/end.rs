//! Decides whether the journal has lost synced frames at its end, or whether only its last write was torn (I13).
//!
//! The check uses the sync mark, the size of the newest file, and the frames in files that have no valid header. Out of
//! scope: detecting that frames written in the last second were overwritten, because such an overwrite looks like a
//! torn write. In that case, the log end offsets of the replicas decide which records are kept.

use chronik_io::fs::read_up_to;

use super::{Scanned, name_of};
use crate::error::FileError;
use crate::journal::file::{FRAMES_AT, JournalFile};
use crate::journal::frame::{FRAME_ALIGN, FRAME_HEADER_BYTES, FrameHeader, frame_bytes};
use crate::journal::mark::JournalMark;

impl Scanned {
    /// Checks whether synced frames are missing after `end`, the position after the last valid frame. If so, returns a
    /// description of how the loss was detected.
    pub(super) fn find_lost_end(
        &self,
        end: u64,
        mark: Option<JournalMark>,
    ) -> Result<Option<String>, FileError> {
        for file in &self.dead {
            if synced_sequence(file, self.last_sequence())?.is_some() {
                return Ok(Some(format!(
                    "the header of its newest file, {}, is corrupt",
                    name_of(file)
                )));
            }
        }
        let Some((header, file)) = self.live.last() else {
            return Ok(mark.map(|_| "it has no readable file".to_owned()));
        };
        if let Some(mark) = mark.filter(|mark| mark.header.sequence > header.sequence) {
            return Ok(Some(format!(
                "its newest file, {:08}.journal, is missing or erased",
                mark.slot
            )));
        }
        let is_next = |frame: &FrameHeader| {
            (frame.file_sequence, frame.frame_sequence) == (header.sequence, self.next_frame)
        };
        let next = frame_header(file, end)?.filter(is_next);
        let needed = end + next.map_or(FRAME_ALIGN, |frame| frame_bytes(frame.payload_bytes));
        let has_shrunk = match mark.filter(|mark| mark.header == *header) {
            Some(mark) => file.bytes < mark.file_bytes,
            None => next.is_some() || !file.bytes.is_multiple_of(FRAME_ALIGN),
        };
        let name = name_of(file);
        if has_shrunk && needed > file.bytes {
            return Ok(Some(format!(
                "{name} was cut short, to {} bytes",
                file.bytes
            )));
        }
        let missing = mark.map_or(0, |mark| mark.next_frame.saturating_sub(self.next_frame));
        Ok((missing > 0).then(|| {
            format!("at least {missing} synced frame(s) are missing from byte {end} of {name} on")
        }))
    }
}

/// The file sequence in the first frame of a file.
pub(super) fn sequence_of_frames(file: &JournalFile) -> Result<Option<u64>, FileError> {
    Ok(valid_frame(file, FRAMES_AT, 0)?.map(|frame| frame.file_sequence))
}

/// Detects a file that was in use but has lost its header. Returns the file sequence found in the file's frames, if two
/// conditions hold. First, the sequence is above `newest`. Second, some frame was written after the header had been
/// synced.
///
/// The second condition excludes an interrupted file switch or recovery. Such an interruption also leaves frames
/// without a header, but none of those frames was written after the header was synced.
pub(crate) fn synced_sequence(file: &JournalFile, newest: u64) -> Result<Option<u64>, FileError> {
    let mut at = FRAMES_AT;
    let mut first = None;
    while let Some(frame) = valid_frame(file, at, newest)? {
        if frame.durable_upto > *first.get_or_insert(frame.frame_sequence) {
            return Ok(Some(frame.file_sequence));
        }
        at += frame_bytes(frame.payload_bytes);
    }
    Ok(None)
}

/// The frame at a position, if its checksum matches and its file sequence is greater than `above`.
fn valid_frame(file: &JournalFile, at: u64, above: u64) -> Result<Option<FrameHeader>, FileError> {
    let is_wanted = |frame: &FrameHeader| {
        frame.file_sequence > above && at + frame_bytes(frame.payload_bytes) <= file.bytes
    };
    let Some(frame) = frame_header(file, at)?.filter(is_wanted) else {
        return Ok(None);
    };
    let bytes = read(file, at, FRAME_HEADER_BYTES + frame.payload_bytes)?;
    let payload = bytes.get(FRAME_HEADER_BYTES..).unwrap_or_default();
    Ok(frame.fits(&bytes, payload).then_some(frame))
}

fn frame_header(file: &JournalFile, at: u64) -> Result<Option<FrameHeader>, FileError> {
    Ok(FrameHeader::decode(&read(file, at, FRAME_HEADER_BYTES)?))
}

fn read(file: &JournalFile, at: u64, len: usize) -> Result<bytes::Bytes, FileError> {
    read_up_to(&*file.file, at, len).map_err(|e| FileError::new("read", &file.path, e))
}
