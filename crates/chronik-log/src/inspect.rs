//! Read-only inspection of a stopped node's files, for `chronik log dump` and `chronik log check`.
//!
//! A path is a file (`.log`, `.index`, `.timeindex`, `.txnindex`, `.snapshot`, `.journal`, `leader-epoch-checkpoint`,
//! `cleaner-offset`) or a directory, in which every such file is read. The first corrupt byte of each file is reported,
//! and the `directory` module detects missing data. Out of scope: the metadata log, which has its own crate.

mod directory;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use chronik_io::fs::{Disk, File, OpenMode, read_up_to};
use chronik_types::Offset;

use self::directory::Directories;
use crate::batch::{HEADER_BYTES, Header};
use crate::epochs::LeaderEpochs;
use crate::error::{FileError, OpenError};
use crate::index::{Entry, OffsetEntry, TimeEntry};
use crate::journal::file::{FRAMES_AT, FileHeader};
use crate::journal::frame::{FRAME_ALIGN, FRAME_HEADER_BYTES, FrameHeader, frame_bytes};
use crate::journal::record::{RECORD_HEADER_BYTES, Record, RecordHeader};
use crate::log::decode_cleaned;
use crate::producers;
use crate::transactions::{self, AbortedTransaction, ControlRecord};

/// The first corrupt byte of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// The byte's position.
    pub position: u64,
    /// What is wrong there.
    pub reason: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: byte {}: {}",
            self.path.display(),
            self.position,
            self.reason
        )
    }
}

/// The result of an inspection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Inspection {
    /// Files read.
    pub files: usize,
    /// The first corruption in each corrupt file.
    pub damage: Vec<Damage>,
    /// The files that a crash has left incomplete. They do not count as corrupt, because startup does not need the
    /// missing part.
    pub incomplete: Vec<PathBuf>,
    /// The compacted logs in which the offset gaps between segments could not be verified. Verification needs a list of
    /// the gaps that compaction created, and these logs have no valid list.
    pub unverified: BTreeSet<PathBuf>,
}

/// Reads `path`, and passes a description of each item found to `line`.
pub fn inspect(
    disk: &dyn Disk,
    path: &Path,
    line: &mut dyn FnMut(&str),
) -> Result<Inspection, OpenError> {
    let mut inspection = Inspection::default();
    let mut directories = Directories::read(disk, path)?;
    let mut paths = vec![path.to_owned()];
    while let Some(path) = paths.pop() {
        match disk.list(&path) {
            Ok(mut entries) => {
                entries.reverse();
                paths.extend(entries.iter().map(|entry| path.join(&entry.name)));
            }
            Err(_) => inspect_file(disk, &path, line, &mut inspection, &mut directories)?,
        }
    }
    let found = directories.finish(disk);
    inspection.unverified = found.unverified;
    for damage in found.damage {
        if !inspection
            .damage
            .iter()
            .any(|known| known.path.starts_with(&damage.path))
        {
            line(&format!("{}:", damage.path.display()));
            line(&format!(
                "  CORRUPT at byte {}: {}",
                damage.position, damage.reason
            ));
            inspection.damage.push(damage);
        }
    }
    Ok(inspection)
}

fn inspect_file(
    disk: &dyn Disk,
    path: &Path,
    line: &mut dyn FnMut(&str),
    inspection: &mut Inspection,
    directories: &mut Directories,
) -> Result<(), OpenError> {
    let name = path
        .file_name()
        .map_or_else(String::new, |name| name.to_string_lossy().into_owned());
    let base = name
        .split_once('.')
        .and_then(|(stem, _)| stem.parse().ok())
        .map_or(Offset::ZERO, Offset::new);
    let suffix = name.rsplit_once('.').map_or(&*name, |(_, suffix)| suffix);
    if !matches!(
        suffix,
        "log"
            | "index"
            | "timeindex"
            | "txnindex"
            | "snapshot"
            | "journal"
            | "leader-epoch-checkpoint"
            | "cleaner-offset"
    ) {
        return Ok(());
    }
    let dir = path.parent().unwrap_or(path);
    // Skip the metadata log's snapshots, because their format differs from that of producer snapshots.
    if suffix == "snapshot" && dir.ends_with("metadata") {
        return Ok(());
    }
    let file = disk
        .open(path, OpenMode::Read)
        .map_err(|e| FileError::new("open", path, e))?;
    inspection.files += 1;
    line(&format!("{}:", path.display()));
    let reader = Reader { file: &*file, path };
    let damage = match suffix {
        "log" => {
            let mut end = Offset::ZERO;
            let damage = reader.log(&mut end, line)?;
            directories.note_segment(
                dir,
                base,
                reader.len()?,
                damage.is_none().then_some(end.max(base)),
            );
            damage
        }
        "index" => reader.offset_index(base, line)?,
        "timeindex" => reader.time_index(base, line)?,
        "txnindex" => reader.transaction_index(line)?,
        "snapshot" => reader.snapshot(line)?,
        "journal" => reader.journal(line)?,
        "cleaner-offset" => reader.cleaner_offset(line)?,
        _ => reader.epochs(line)?,
    };
    if let Some((position, reason)) = damage {
        let is_incomplete = match suffix {
            "log" => directories.is_unsynced(dir, base, position),
            "index" | "timeindex" | "txnindex" => directories.is_unsynced(dir, base, u64::MAX),
            "snapshot" => producers::is_torn(&reader.all()?),
            _ => false,
        };
        if is_incomplete {
            line(&format!(
                "  incomplete from byte {position} on, as after a crash; a start does not need the rest"
            ));
            inspection.incomplete.push(path.to_owned());
            return Ok(());
        }
        line(&format!("  CORRUPT at byte {position}: {reason}"));
        inspection.damage.push(Damage {
            path: path.to_owned(),
            position,
            reason,
        });
    }
    Ok(())
}

/// The position and the description of a file's first corruption, if it has one.
type Found = Option<(u64, String)>;

struct Reader<'a> {
    file: &'a dyn File,
    path: &'a Path,
}

impl Reader<'_> {
    fn read(&self, position: u64, len: usize) -> Result<Bytes, FileError> {
        read_up_to(self.file, position, len).map_err(|e| FileError::new("read", self.path, e))
    }

    fn len(&self) -> Result<u64, FileError> {
        self.file
            .len()
            .map_err(|e| FileError::new("get the size of", self.path, e))
    }

    fn all(&self) -> Result<Bytes, FileError> {
        let len = self.len()?;
        self.read(0, usize::try_from(len).unwrap_or(usize::MAX))
    }

    /// Checks a segment, and advances `end` past each intact batch.
    fn log(&self, end: &mut Offset, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        let len = self.len()?;
        let mut at = 0;
        while at < len {
            let head = self.read(at, HEADER_BYTES)?;
            let Some(header) = Header::parse(&head) else {
                return Ok(Some((at, "invalid batch header".to_owned())));
            };
            if at + header.size as u64 > len {
                return Ok(Some((
                    at,
                    format!("truncated batch of {} bytes", header.size),
                )));
            }
            let batch = self.read(at, header.size)?;
            if !header.checksum_matches(&batch) {
                return Ok(Some((at, "batch checksum mismatch".to_owned())));
            }
            if header.base_offset < *end {
                return Ok(Some((
                    at,
                    format!(
                        "offset {} is out of order: expected at least {end}",
                        header.base_offset
                    ),
                )));
            }
            let producer = header.producer.map_or_else(String::new, |producer| {
                format!(
                    " producer {} epoch {} sequence {}",
                    producer.id,
                    producer.epoch,
                    producer
                        .first_sequence
                        .map_or(-1, |sequence| sequence.get())
                )
            });
            let transaction = describe_transaction(&header, &batch);
            line(&format!(
                "  {at}: offsets {}..={} leader epoch {} records {} bytes {} time {}..={} \
                 attributes {:#06x}{producer}{transaction}",
                header.base_offset,
                header.last_offset(),
                header.leader_epoch,
                header.count,
                header.size,
                header.base_timestamp,
                header.max_timestamp,
                header.attributes
            ));
            *end = header.next_offset();
            at += header.size as u64;
        }
        Ok(None)
    }

    fn offset_index(&self, base: Offset, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        self.entries::<OffsetEntry>(line, |entry| {
            format!(
                "offset {} at byte {}",
                base.plus(i64::from(entry.relative)),
                entry.position
            )
        })
    }

    fn time_index(&self, base: Offset, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        self.entries::<TimeEntry>(line, |entry| {
            format!(
                "time {} offset {}",
                entry.timestamp,
                base.plus(i64::from(entry.relative))
            )
        })
    }

    fn entries<E: Entry>(
        &self,
        line: &mut dyn FnMut(&str),
        describe: impl Fn(&E) -> String,
    ) -> Result<Found, FileError> {
        let bytes = self.all()?;
        let mut last = None;
        for (n, chunk) in bytes.chunks(E::BYTES).enumerate() {
            let at = (n * E::BYTES) as u64;
            if chunk.len() < E::BYTES {
                return Ok(Some((at, "truncated index entry".to_owned())));
            }
            let entry = E::read(chunk);
            if last.is_some_and(|last| last >= entry.key()) {
                return Ok(Some((at, "index entry out of order".to_owned())));
            }
            last = Some(entry.key());
            line(&format!("  {at}: {}", describe(&entry)));
        }
        Ok(None)
    }

    fn transaction_index(&self, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        let mut next = Offset::ZERO;
        for (n, bytes) in self.all()?.chunks(transactions::ENTRY_BYTES).enumerate() {
            let at = (n * transactions::ENTRY_BYTES) as u64;
            let entry = AbortedTransaction::decode(bytes);
            let Some(entry) = entry.filter(|entry| entry.last_offset >= next) else {
                return Ok(Some((at, "invalid transaction index entry".to_owned())));
            };
            next = entry.last_offset.next();
            line(&format!(
                "  {at}: producer {} aborted offsets {}..={} last stable offset {}",
                entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset
            ));
        }
        Ok(None)
    }

    fn snapshot(&self, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        let Ok(snapshot) = producers::decode(&self.all()?) else {
            return Ok(Some((
                0,
                "invalid producer snapshot, or checksum mismatch".to_owned(),
            )));
        };
        for producer in snapshot.producers.describe() {
            let open = producer.txn_first_offset;
            let open = open.map(|first| format!(" open transaction from offset {first}"));
            line(&format!(
                "  producer {} epoch {} last sequence {} last time {}{}",
                producer.id,
                producer.epoch,
                producer.last_sequence.map_or(-1, |sequence| sequence.get()),
                producer.last_timestamp.as_millis(),
                open.unwrap_or_default()
            ));
        }
        for (base, digest) in &snapshot.indexes {
            line(&format!(
                "  transaction index of segment {base}: entries {} last offset {} checksum {:08x}",
                digest.entries, digest.last_offset, digest.crc
            ));
        }
        Ok(None)
    }

    fn cleaner_offset(&self, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        let bytes = self.all()?;
        let cleaned = decode_cleaned(&bytes);
        Ok(match cleaned {
            Some(cleaned) => {
                line(&format!("  compacted below offset {cleaned}"));
                None
            }
            None => Some((0, "invalid cleaner offset checkpoint".to_owned())),
        })
    }

    fn epochs(&self, line: &mut dyn FnMut(&str)) -> Result<Found, FileError> {
        let bytes = self.all()?;
        let Some(epochs) = std::str::from_utf8(&bytes)
            .ok()
            .and_then(LeaderEpochs::decode)
        else {
            return Ok(Some((0, "invalid leader epoch checkpoint".to_owned())));
        };
        for (epoch, start) in epochs.entries() {
            line(&format!("  leader epoch {epoch} starts at {start}"));
        }
        Ok(None)
    }

    fn journal(&self, line: &mut dyn FnMut(&str)) -> Result<Found, OpenError> {
        let len = self.len()?;
        let head = self.read(0, FRAME_ALIGN as usize)?;
        let Some(header) = FileHeader::decode(self.path, &head)? else {
            let unused = head.iter().all(|byte| *byte == 0);
            line("  preallocated, never used");
            return Ok((!unused).then(|| (0, "header checksum mismatch".to_owned())));
        };
        line(&format!(
            "  file sequence {}, live from {}, first frame {}",
            header.sequence, header.first_live, header.first_frame
        ));
        let mut at = FRAMES_AT;
        let mut next = header.first_frame;
        while at + FRAME_ALIGN <= len {
            let Some((frame, payload)) = self.frame(at, &header, next)? else {
                return Ok(self.proof_of_hole(at, len, &header, next)?.map(|proof| {
                    (
                        at,
                        format!("frame {next} is unreadable, but the frame at byte {proof} shows that it was durable"),
                    )
                }));
            };
            line(&format!(
                "  {at}: frame {} durable up to {} bytes {}",
                frame.frame_sequence, frame.durable_upto, frame.payload_bytes
            ));
            if let Some(damage) = records(at, &payload, line) {
                return Ok(Some(damage));
            }
            at += frame_bytes(frame.payload_bytes);
            next += 1;
        }
        Ok(None)
    }

    fn frame(
        &self,
        at: u64,
        header: &FileHeader,
        sequence: u64,
    ) -> Result<Option<(FrameHeader, Bytes)>, FileError> {
        let head = self.read(at, FRAME_HEADER_BYTES)?;
        let Some(frame) = FrameHeader::decode(&head).filter(|frame| {
            frame.file_sequence == header.sequence && frame.frame_sequence == sequence
        }) else {
            return Ok(None);
        };
        let payload = self.read(at + FRAME_HEADER_BYTES as u64, frame.payload_bytes)?;
        Ok(frame.fits(&head, &payload).then_some((frame, payload)))
    }

    /// Searches for a later frame that proves that the missing frame was durable. Returns the later frame's position.
    fn proof_of_hole(
        &self,
        at: u64,
        len: u64,
        header: &FileHeader,
        missing: u64,
    ) -> Result<Option<u64>, FileError> {
        let mut at = at + FRAME_ALIGN;
        while at + FRAME_ALIGN <= len {
            let head = self.read(at, FRAME_HEADER_BYTES)?;
            if let Some(frame) = FrameHeader::decode(&head)
                && frame.durable_upto > missing
                && self.frame(at, header, frame.frame_sequence)?.is_some()
            {
                return Ok(Some(at));
            }
            at += FRAME_ALIGN;
        }
        Ok(None)
    }
}

/// Describes a batch's role in a transaction, as a suffix for the batch's output line.
fn describe_transaction(header: &Header, batch: &[u8]) -> String {
    match ControlRecord::of_batch(batch) {
        Some(ControlRecord {
            result,
            coordinator_epoch,
        }) => {
            let result = if result.is_commit() {
                "COMMIT"
            } else {
                "ABORT"
            };
            format!(" marker {result} coordinator epoch {coordinator_epoch}")
        }
        None if header.is_control() => " control".to_owned(),
        None if header.is_transactional() => " transactional".to_owned(),
        None => String::new(),
    }
}

fn records(at: u64, payload: &Bytes, line: &mut dyn FnMut(&str)) -> Found {
    let mut from = 0;
    while from < payload.len() {
        let position = at + (FRAME_HEADER_BYTES + from) as u64;
        let parsed = RecordHeader::decode(&payload[from..]).and_then(|header| {
            let body = from + RECORD_HEADER_BYTES;
            let end = body + header.body_bytes;
            Some((
                header,
                Record::decode(header.kind, &payload.slice(body..end))?,
                end,
            ))
        });
        let Some((header, record, end)) = parsed else {
            return Some((position, "unknown record type in a valid frame".to_owned()));
        };
        let what = match record {
            Record::Append {
                base_offset,
                batches,
            } => {
                format!("append at {base_offset}, {} bytes", batches.len())
            }
            other => format!("{other:?}"),
        };
        line(&format!(
            "    {position}: {}-{} operation {} {what}",
            header.id.topic_id, header.id.partition, header.operation
        ));
        from = end;
    }
    None
}
