//! The kinds of file in a data directory, and the ways to damage them.
//!
//! Every run lists the data directory, and fails if it finds a kind of file that is not in [`TARGETS`].

use std::path::{Path, PathBuf};

use chronik_io::fs::{Disk as _, OpenMode, SimDisk, read_up_to};

use super::{Cell, Moment, Role};
use crate::machine::DATA_DIR;
use crate::world::Stuck;

/// A file to damage. In its name, `#` stands for a number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) dir: &'static str,
    name: &'static str,
    which: Which,
}

/// Selects one of several matching files, which are ordered from oldest to newest.
#[derive(Clone, Copy, Debug)]
enum Which {
    First,
    Middle,
    Last,
}

const fn target(dir: &'static str, name: &'static str, which: Which) -> Target {
    Target { dir, name, which }
}

pub(super) const TARGETS: [Target; 33] = [
    target("", ".lock", Which::Last),
    target("", ".kafka_cleanshutdown", Which::Last),
    target("", "meta.properties", Which::Last),
    target("", "disk-probe", Which::Last),
    target("", "diagnostics.json", Which::Last),
    target("", "brokers-down", Which::Last),
    target("", "high-watermarks", Which::Last),
    target("", "journal-synced", Which::Last),
    target("", "cleaner-offset-checkpoint", Which::Last),
    target("", "log-start-offset-checkpoint", Which::Last),
    target("", "recovery-point-offset-checkpoint", Which::Last),
    target("", "replication-offset-checkpoint", Which::Last),
    target("journal", "#.journal", Which::First),
    target("journal", "#.journal", Which::Last),
    target("metadata", "#.raftlog", Which::Last),
    target("metadata", "#-#.snapshot", Which::Last),
    target("metadata", "synced", Which::Last),
    target("plain-0", "#.log", Which::First),
    target("plain-0", "#.log", Which::Middle),
    target("plain-0", "#.log", Which::Last),
    target("plain-0", "#.index", Which::Middle),
    target("plain-0", "#.timeindex", Which::Middle),
    target("plain-0", "#.txnindex", Which::Middle),
    target("plain-0", "#.snapshot", Which::Last),
    target("plain-0", "leader-epoch-checkpoint", Which::Last),
    target("plain-0", "partition.metadata", Which::Last),
    target("keyed-0", "#.log", Which::First),
    target("keyed-0", "#.log", Which::Middle),
    target("keyed-0", "#.log", Which::Last),
    target("keyed-0", "cleaner-offset", Which::Last),
    target("keyed-0", "removal-offset", Which::Last),
    target("keyed-0", "segment-gaps", Which::Last),
    target("", "clock", Which::Last),
];

/// The suffixes of the temporary files of a write, a deletion or a compaction in progress.
const TRANSIENT: [&str; 5] = [".tmp", ".deleted", ".cleaned", ".swap", ".unfinished"];

/// A kind of damage. Head, middle and end refer to the bytes in use, excluding a file's preallocated zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DamageKind {
    BitInHead,
    BitInMiddle,
    BitAtEnd,
    CutShort,
    Zeroed,
    Missing,
    Unreadable,
}

pub(super) const DAMAGE_KINDS: [DamageKind; 7] = [
    DamageKind::BitInHead,
    DamageKind::BitInMiddle,
    DamageKind::BitAtEnd,
    DamageKind::CutShort,
    DamageKind::Zeroed,
    DamageKind::Missing,
    DamageKind::Unreadable,
];

/// Damages the file that the cell selects, and returns a description for the event log.
pub(super) fn damage(disk: &SimDisk, cell: Cell) -> Result<String, Stuck> {
    let Cell {
        target,
        damage_kind,
        ..
    } = cell;
    let mut files = list(disk, DATA_DIR.as_ref());
    let is_covered = |kind: &String| {
        TARGETS.iter().any(|target| target.name == kind)
            || TRANSIENT.iter().any(|suffix| kind.ends_with(suffix))
    };
    if let Some(kind) = files
        .iter()
        .map(|path| kind_of(path))
        .find(|kind| !is_covered(kind))
    {
        return Err(Stuck(format!("the matrix lacks the kind of file {kind}")));
    }
    let dir = Path::new(DATA_DIR).join(target.dir);
    files.retain(|path| path.parent() == Some(&dir) && kind_of(path) == target.name);
    if target.dir == "journal" {
        // Journal files are ordered by the sequence number in their header.
        files.sort_by_key(|path| read(disk, path, 16));
    }
    let path = match target.which {
        Which::First => files.first(),
        Which::Middle => files.get(files.len() / 2),
        Which::Last => files.last(),
    };
    let Some(path) = path else {
        if may_be_absent(cell) {
            return Ok("there is no such file".to_owned());
        }
        return Err(Stuck("the file to damage does not exist".to_owned()));
    };
    let is_done = match damage_kind {
        DamageKind::Missing => disk.remove_file(path).is_ok(),
        DamageKind::Unreadable => disk.make_unreadable(path),
        _ => disk.rot(path, |bytes| corrupt_bytes(bytes, damage_kind)),
    };
    assert!(is_done, "{} was listed", path.display());
    Ok(format!("{}: {damage_kind:?}", path.display()))
}

fn may_be_absent(cell: Cell) -> bool {
    match cell.target.name {
        ".kafka_cleanshutdown" => cell.moment != Moment::AfterStop,
        "disk-probe" | "#-#.snapshot" => cell.role == Role::Alone,
        // These files may not exist yet. `brokers-down` is written some time after a node was down, and
        // `removal-offset` after all replicas have compacted.
        "brokers-down" | "removal-offset" => true,
        _ => false,
    }
}

pub(super) fn corrupt_bytes(bytes: &mut Vec<u8>, damage_kind: DamageKind) {
    let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else {
        return;
    };
    // Skip zero bytes, so that the damage does not land in a frame's padding.
    let middle = (last / 2..last).find(|at| bytes[*at] != 0).unwrap_or(last);
    match damage_kind {
        DamageKind::BitInHead => bytes[20.min(last / 4)] ^= 1,
        DamageKind::BitInMiddle => bytes[middle] ^= 1,
        DamageKind::BitAtEnd => bytes[last] ^= 1,
        DamageKind::CutShort => bytes.truncate(middle),
        DamageKind::Zeroed => bytes.fill(0),
        DamageKind::Missing | DamageKind::Unreadable => unreachable!("these leave the bytes alone"),
    }
}

/// Lists all files below a directory, recursively.
pub(super) fn list(disk: &SimDisk, dir: &Path) -> Vec<PathBuf> {
    let entries = disk.list(dir).unwrap_or_default().into_iter();
    entries
        .flat_map(|entry| {
            let path = dir.join(entry.name);
            if entry.is_dir {
                list(disk, &path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn read(disk: &SimDisk, path: &Path, len: usize) -> Option<bytes::Bytes> {
    read_up_to(&*disk.open(path, OpenMode::Read).ok()?, 0, len).ok()
}

fn kind_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut kind: Vec<_> = name
        .chars()
        .map(|c| if c.is_ascii_digit() { '#' } else { c })
        .collect();
    kind.dedup_by(|a, b| (*a, *b) == ('#', '#'));
    kind.into_iter().collect()
}
