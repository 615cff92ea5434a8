//! Journal files. Each is filled with zeros once and then reused under new sequence numbers; its name is only a slot
//! number. Only recovery reads the files, so they are kept out of the page cache.
//!
//! ```text
//!  0 magic "CHRJ" | 4 format version u32 = 1 | 8 file sequence u64 | 16 first live sequence u64
//! 24 first frame sequence u64 | 32 crc32c u32 of bytes 0..32 | zeros up to 4096 | frames
//! ```
//!
//! A file is obsolete if its sequence is below the "first live sequence" in the newest file's header. Every file begins
//! with the state of every partition, so an earlier file is needed only while it holds operations that no checkpoint
//! has covered yet.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_io::fs::{Disk, File, OpenMode, read_up_to};

use super::frame::FRAME_ALIGN;
use crate::batch::checksum;
use crate::error::{FileError, OpenError};

/// Where the first frame of a file begins.
pub(crate) const FRAMES_AT: u64 = FRAME_ALIGN;
/// The format version that this release writes. Newer versions cannot be read.
const VERSION: u32 = 1;
const MAGIC: u32 = 0x4348_524a;
const HEADER_BYTES: usize = 36;
const SUFFIX: &str = ".journal";

/// A file header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileHeader {
    pub(crate) sequence: u64,
    /// Files with a lower sequence than this are superseded.
    pub(crate) first_live: u64,
    /// The sequence of the file's first frame.
    pub(crate) first_frame: u64,
}

/// A journal file that is open.
#[derive(Clone, Debug)]
pub(crate) struct JournalFile {
    pub(crate) slot: u32,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn File>,
    pub(crate) bytes: u64,
}

impl FileHeader {
    /// Encodes the header as the first block of the file.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(FRAMES_AT as usize);
        out.put_u32(MAGIC);
        out.put_u32(VERSION);
        out.put_u64(self.sequence);
        out.put_u64(self.first_live);
        out.put_u64(self.first_frame);
        let crc = checksum(&out);
        out.put_u32(crc);
        out.put_bytes(0, FRAMES_AT as usize - HEADER_BYTES);
        out.freeze()
    }

    /// Parses a header. Returns `Ok(None)` if the file was prepared but never used, or if its header is torn or
    /// corrupt; `scan/end.rs` distinguishes these cases.
    pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<Option<Self>, OpenError> {
        let Some(mut input) = bytes.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let computed_crc = checksum(&input[..HEADER_BYTES - 4]);
        if input.get_u32() != MAGIC {
            return Ok(None);
        }
        let version = input.get_u32();
        let header = Self {
            sequence: input.get_u64(),
            first_live: input.get_u64(),
            first_frame: input.get_u64(),
        };
        if input.get_u32() != computed_crc {
            return Ok(None);
        }
        if version > VERSION {
            return Err(OpenError::NewerJournal {
                path: path.to_owned(),
                version,
            });
        }
        Ok(Some(header))
    }
}

impl JournalFile {
    /// Creates a file of `bytes` zeros in a new slot. It is durable after [`File::sync`] and a sync of its directory.
    pub(crate) fn prepare(
        disk: &dyn Disk,
        dir: &Path,
        slot: u32,
        bytes: u64,
    ) -> Result<Self, FileError> {
        let made = Self::allocate(disk, dir, slot, bytes)?;
        made.fill(disk, 0..made.bytes)?;
        Ok(made)
    }

    /// The first half of [`Self::prepare`]: allocates the file's blocks without writing them.
    pub(crate) fn allocate(
        disk: &dyn Disk,
        dir: &Path,
        slot: u32,
        bytes: u64,
    ) -> Result<Self, FileError> {
        let bytes = bytes.next_multiple_of(FRAME_ALIGN).max(8 * FRAME_ALIGN);
        let path = dir.join(format!("{slot:08}{SUFFIX}"));
        let file = disk
            .open(&path, OpenMode::CreateNew)
            .map_err(|e| FileError::new("create", &path, e))?;
        let made = Self {
            slot,
            path,
            file,
            bytes,
        };
        made.file
            .allocate(bytes)
            .map_err(|error| made.remove_after_error(disk, error))?;
        Ok(made)
    }

    /// The second half of [`Self::prepare`]: writes zeros to a range. On an error the file is deleted.
    pub(crate) fn fill(&self, disk: &dyn Disk, range: Range<u64>) -> Result<(), FileError> {
        write_zeros(&*self.file, range).map_err(|error| self.remove_after_error(disk, error))
    }

    fn remove_after_error(&self, disk: &dyn Disk, error: std::io::Error) -> FileError {
        // Ignore a failed deletion, because a file without a header is harmless. The next start finds the file again.
        let _ = disk.remove_file(&self.path);
        FileError::new("write", &self.path, error)
    }

    /// Opens every journal file of a directory, by slot.
    pub(crate) fn open_all(
        disk: &dyn Disk,
        dir: &Path,
        mode: OpenMode,
    ) -> Result<Vec<Self>, FileError> {
        let mut files = Vec::new();
        for entry in disk.list(dir).map_err(|e| FileError::new("list", dir, e))? {
            let Some(slot) = entry.name.strip_suffix(SUFFIX).and_then(|s| s.parse().ok()) else {
                continue;
            };
            let path = dir.join(&entry.name);
            let file = disk
                .open(&path, mode)
                .map_err(|e| FileError::new("open", &path, e))?;
            files.push(Self {
                slot,
                path,
                file,
                bytes: entry.len,
            });
        }
        Ok(files)
    }

    /// Overwrites the whole file with zeros. An interrupted recovery or file switch may have left frames in the file.
    /// Those frames would appear valid if the file were given the same sequence number again. The zeros are durable
    /// once the file is synced.
    pub(crate) fn clear(&self) -> Result<(), FileError> {
        write_zeros(&*self.file, 0..self.bytes).map_err(|e| FileError::new("write", &self.path, e))
    }

    /// Rewrites the last block of an unused file, so that the next sync makes the file's size durable. The rewrite is
    /// needed because an earlier sync of the file may have failed. A later sync does not retry the writes of a failed
    /// sync.
    pub(crate) fn rewrite_end(&self) -> Result<(), FileError> {
        write_zeros(&*self.file, self.bytes - FRAME_ALIGN..self.bytes)
            .map_err(|e| FileError::new("write", &self.path, e))
    }

    /// Truncates an unused file to at most `bytes`.
    pub(crate) fn shrink(&mut self, bytes: u64) -> Result<(), FileError> {
        if self.bytes > bytes {
            let cut = self.file.set_len(bytes);
            cut.map_err(|e| FileError::new("truncate", &self.path, e))?;
            self.bytes = bytes;
        }
        Ok(())
    }

    /// Durably marks the file as unused. A checkpoint must have covered every operation in it.
    pub(crate) async fn erase_header(&self) -> Result<(), FileError> {
        let zeros = Bytes::from_static(&[0; FRAMES_AT as usize]);
        self.file
            .commit_uncached(vec![zeros], 0)
            .await
            .map_err(|e| FileError::new("write and sync", &self.path, e))
    }

    /// Whether the header is neither valid nor erased.
    pub(crate) fn has_corrupt_header(&self) -> bool {
        let bytes = read_up_to(&*self.file, 0, HEADER_BYTES).unwrap_or_default();
        matches!(FileHeader::decode(&self.path, &bytes), Ok(None))
            && bytes.iter().any(|byte| *byte != 0)
    }

    pub(crate) fn header(&self) -> Result<Option<FileHeader>, OpenError> {
        let bytes = read_up_to(&*self.file, 0, HEADER_BYTES)
            .map_err(|e| FileError::new("read", &self.path, e))?;
        FileHeader::decode(&self.path, &bytes)
    }
}

fn write_zeros(file: &dyn File, range: Range<u64>) -> std::io::Result<()> {
    static ZEROS: [u8; 1 << 18] = [0; 1 << 18];
    let mut at = range.start;
    while at < range.end {
        let step = (range.end - at).min(ZEROS.len() as u64);
        file.write_at(&[Bytes::from_static(&ZEROS[..step as usize])], at)?;
        at += step;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_reads_back_damage_is_noticed_and_newer_formats_are_refused_by_name() {
        let header = FileHeader {
            sequence: 9,
            first_live: 7,
            first_frame: 1234,
        };
        let bytes = header.encode();
        let path = Path::new("00000001.journal");
        assert_eq!(FileHeader::decode(path, &bytes).unwrap(), Some(header));
        for at in 0..HEADER_BYTES {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 4;
            assert_eq!(
                FileHeader::decode(path, &damaged).unwrap(),
                None,
                "byte {at}"
            );
        }
        let mut newer = bytes.to_vec();
        newer[7] = 2;
        let crc = checksum(&newer[..32]);
        newer[32..36].copy_from_slice(&crc.to_be_bytes());
        assert!(FileHeader::decode(path, &newer).is_err());
    }
}
