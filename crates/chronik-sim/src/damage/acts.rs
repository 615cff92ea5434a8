//! The mistakes that an operator makes with the data directory of a stopped node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use chronik_io::fs::{Disk as _, OpenMode, SimDisk, read_up_to};

use super::files::{self, DamageKind};
use super::records::{KEYED, PLAIN};
use crate::machine::{DATA_DIR, Machine};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OperatorAction {
    /// Old files are deleted from the partition directories, as by `find -mtime +N -delete`.
    OldFilesDeleted,
    /// Old files are deleted from the partition directories of all nodes.
    OldFilesDeletedEverywhere,
    /// One bit is flipped in every replica. This is not an operator's mistake. It is included because the advice that
    /// the nodes give is meant for this case.
    CorruptEverywhere,
    /// Every replica loses its newest records, so that its log goes offline.
    CutEverywhere,
    /// The replicas on all nodes but one lose their newest records.
    CutOnOthers,
    OlderFile,
    OlderDirectory,
    OldOverNew,
    NewOverOld,
    /// The volume is not mounted, so the node runs once on the empty mount point.
    VolumeMissing,
    MovedAside,
    /// The node stays down until the other nodes have served the topics.
    StaysDown,
}

pub(super) const OPERATOR_ACTIONS: [OperatorAction; 12] = [
    OperatorAction::OldFilesDeleted,
    OperatorAction::OldFilesDeletedEverywhere,
    OperatorAction::CorruptEverywhere,
    OperatorAction::CutEverywhere,
    OperatorAction::CutOnOthers,
    OperatorAction::OlderFile,
    OperatorAction::OlderDirectory,
    OperatorAction::OldOverNew,
    OperatorAction::NewOverOld,
    OperatorAction::VolumeMissing,
    OperatorAction::MovedAside,
    OperatorAction::StaysDown,
];

impl OperatorAction {
    pub(super) const fn is_on_several_nodes(self) -> bool {
        matches!(
            self,
            Self::OldFilesDeletedEverywhere | Self::CorruptEverywhere
        ) || self.cuts_logs()
    }

    pub(super) const fn cuts_logs(self) -> bool {
        matches!(self, Self::CutEverywhere | Self::CutOnOthers)
    }

    /// Whether the action affects a node. `is_chosen` is true for the node that the matrix cell selects.
    pub(super) const fn affects(self, is_chosen: bool) -> bool {
        match self {
            Self::CutOnOthers => !is_chosen,
            _ => is_chosen || self.is_on_several_nodes(),
        }
    }

    /// Applies the action to a machine's disk, and returns the files that were changed. `random` chooses among files.
    pub(super) fn apply(
        self,
        machine: &mut Machine,
        older: &SimDisk,
        random: usize,
    ) -> Vec<PathBuf> {
        let disk = machine.disk.clone();
        let mut old = contents(older);
        let new = contents(&disk);
        old.retain(|path, bytes| new.get(path) != Some(bytes));
        match self {
            Self::OldFilesDeleted | Self::OldFilesDeletedEverywhere => {
                let mut gone = Vec::new();
                for topic in [PLAIN, KEYED] {
                    let (all, segments) = partition_files(&disk, topic);
                    // The first segment is sometimes spared, because its file is not old if compaction has just
                    // rewritten it.
                    let old = segments
                        .get(random % 2..segments.len() / 2 + 1)
                        .unwrap_or_default();
                    let is_old = |path: &PathBuf| {
                        path.extension().is_none_or(|suffix| suffix == "metadata")
                            || old
                                .iter()
                                .any(|segment| segment.file_stem() == path.file_stem())
                    };
                    gone.extend(all.into_iter().filter(is_old));
                }
                gone.retain(|path| disk.remove_file(path).is_ok());
                return gone;
            }
            Self::CorruptEverywhere => {
                let segments = [PLAIN, KEYED].map(|topic| partition_files(&disk, topic).1);
                let chosen = segments
                    .iter()
                    .filter_map(|all| all.get(random.checked_rem(all.len())?));
                let damage_kind = [
                    DamageKind::BitInHead,
                    DamageKind::BitInMiddle,
                    DamageKind::BitAtEnd,
                ][random / 16 % 3];
                return chosen
                    .filter(|path| disk.rot(path, |bytes| files::corrupt_bytes(bytes, damage_kind)))
                    .cloned()
                    .collect();
            }
            Self::CutEverywhere | Self::CutOnOthers => {
                let newest = [PLAIN, KEYED].map(|topic| partition_files(&disk, topic).1.pop());
                return newest
                    .into_iter()
                    .flatten()
                    .filter(|path| {
                        disk.rot(path, |bytes| {
                            files::corrupt_bytes(bytes, DamageKind::CutShort)
                        })
                    })
                    .collect();
            }
            Self::OlderFile => {
                old = BTreeMap::from_iter(old.clone().into_iter().nth(random % old.len()))
            }
            Self::OldOverNew => {}
            Self::NewOverOld => old.retain(|path, _| !new.contains_key(path)),
            Self::OlderDirectory => {
                machine.put_disk(older.clone());
                old.clear();
            }
            Self::VolumeMissing | Self::MovedAside => {
                machine.replace_disk();
                old.clear();
            }
            Self::StaysDown => old.clear(),
        }
        for (path, bytes) in &old {
            let written = disk.open(path, OpenMode::CreateOrOpen).and_then(|file| {
                file.set_len(0)?;
                file.write_at(std::slice::from_ref(bytes), 0)
            });
            written.expect("the disk has space and no fault");
        }
        old.into_keys().collect()
    }
}

/// Returns all files of a topic's partition, and separately its segment files.
fn partition_files(disk: &SimDisk, topic: &str) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let all = files::list(disk, &Path::new(DATA_DIR).join(format!("{topic}-0")));
    let segments = all
        .iter()
        .filter(|path| path.extension().is_some_and(|suffix| suffix == "log"))
        .cloned()
        .collect();
    (all, segments)
}

fn contents(disk: &SimDisk) -> BTreeMap<PathBuf, Bytes> {
    let read = |path: PathBuf| {
        let file = disk.open(&path, OpenMode::Read).ok()?;
        Some((
            path,
            read_up_to(&*file, 0, usize::try_from(file.len().ok()?).ok()?).ok()?,
        ))
    };
    files::list(disk, DATA_DIR.as_ref())
        .into_iter()
        .filter_map(read)
        .collect()
}
