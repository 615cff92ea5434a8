//! Handles severe journal damage, where recovery cannot tell whether the partitions' logs are complete.
//!
//! In that case, startup fails before any log is truncated (I1, I13). If a salvage was requested, recovery continues
//! instead, and recovers the logs from their own files.

use std::collections::BTreeMap;

use chronik_io::MOVE_ASIDE;
use chronik_types::Durability;
use chronik_types::words::shell_word;

use crate::error::{FileError, OpenError};
use crate::journal::record::LogId;
use crate::journal::scan::{JournaledPartition, Scanned};
use crate::log::{Loss, OWNER_FILE, PartitionKey, Shared, dir_name_of, is_partition_dir};

/// Fails if damage in the journal could make incomplete logs look complete. In a salvage, this function returns true
/// instead of failing. It then also adds the partitions that are known only from their directories to `scanned`.
pub(super) fn check_journal(shared: &Shared, scanned: &mut Scanned) -> Result<bool, OpenError> {
    if scanned.lost_end.is_none() && scanned.hole.is_none() && !scanned.live.is_empty() {
        return Ok(false);
    }
    let disk = &*shared.env.disk;
    let root = &shared.layout.root;
    let mut entries = disk
        .list(root)
        .map_err(|e| FileError::new("list", root, e))?;
    entries.retain(|entry| {
        is_partition_dir(&entry.name)
            && disk
                .exists(&root.join(&entry.name).join(OWNER_FILE))
                .unwrap_or(true)
    });
    let keys = entries
        .iter()
        .filter_map(|entry| PartitionKey::of_directory(disk, root, &entry.name));
    let unknown: Vec<_> = keys.filter(|key| !scanned.knows(&key.id())).collect();
    let reason = match (entries.first(), &scanned.lost_end, &scanned.hole) {
        // The journal is durable before the first partition is created. If there are partitions but no journal, the
        // journal was therefore lost.
        (Some(first), ..) if scanned.live.is_empty() => format!(
            "it has no readable file, but the data directory has partitions, such as {}",
            first.name
        ),
        (_, Some(reason), _) => reason.clone(),
        (_, _, Some(hole)) if scanned.has_unknown_logs() || !unknown.is_empty() => format!(
            "a corrupt range at byte {} of {} hides which partitions exist",
            hole.position, hole.file
        ),
        _ => return Ok(false),
    };
    if !shared.options.salvages {
        let root = root.display();
        return Err(OpenError::DamagedJournal {
            path: shared.layout.journal(),
            reason: format!(
                "{reason}. {MOVE_ASIDE}, or keep what the segments hold with `chronik log salvage {}`",
                shell_word(root)
            ),
        });
    }
    for key in unknown {
        // Drop any entry for an earlier topic of the same name, because the directory now belongs to this topic.
        scanned
            .partitions
            .retain(|id, traced| id.partition != key.partition || traced.name != key.topic);
        scanned.partitions.insert(
            key.id(),
            JournaledPartition::new(key.topic, Durability::QuorumFsync),
        );
    }
    Ok(true)
}

/// On a case-insensitive filesystem, two logs whose names differ only in case map to the same directory. Returns each
/// log whose directory belongs to the other log.
pub(super) fn case_conflicts(shared: &Shared, scanned: &Scanned) -> BTreeMap<LogId, Loss> {
    let mut by_directory = BTreeMap::<_, Vec<_>>::new();
    for (id, traced) in &scanned.partitions {
        let name = dir_name_of(&traced.name, id.partition);
        by_directory
            .entry(name.to_ascii_lowercase())
            .or_default()
            .push((*id, name));
    }
    let mut conflicts = BTreeMap::new();
    for (directory, mut logs) in by_directory.into_iter().filter(|(_, logs)| logs.len() > 1) {
        let owner = PartitionKey::of_directory(&*shared.env.disk, &shared.layout.root, &directory)
            .map(|key| key.id());
        let (_, name) = logs.remove(
            logs.iter()
                .position(|(id, _)| Some(*id) == owner)
                .unwrap_or(0),
        );
        for (id, _) in logs {
            conflicts.insert(id, Loss::SharedDirectory(name.clone()));
        }
    }
    conflicts
}
