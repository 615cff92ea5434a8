//! Corrupts files in the partition directories of one node: the segments, and the files that are derived from them.

use std::path::PathBuf;
use std::time::Duration;

use chronik_io::Rng;
use chronik_io::fs::{Disk as _, SimDisk};
use chronik_log::PartitionLog;
use chronik_protocol::BatchIter;

use super::disks::paths;
use crate::clients::{KEYED, TOPIC};
use crate::machine::DATA_DIR;
use crate::world::{Stuck, World};

const DERIVED_SUFFIXES: [&str; 8] = [
    ".index",
    ".timeindex",
    ".txnindex",
    ".snapshot",
    "leader-epoch-checkpoint",
    "partition.metadata",
    "cleaner-offset",
    "high-watermarks",
];
/// Topics that have a replica on every node, and whether they are compacted.
const REPLICATED: [(&str, bool); 3] = [(TOPIC, false), (KEYED, true), ("__consumer_offsets", true)];
/// This wait is longer than the pause between two passes of the scrub.
const SCRUB_WAIT: Duration = Duration::from_secs(4);
const SCRUB_WAITS_MAX: usize = 10;

fn below(rng: &Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).unwrap_or(0)
}

/// Returns the files with this suffix in the partition directories whose names start with `prefix`.
fn partition_files(disk: &SimDisk, prefix: &str, suffix: &str) -> Vec<PathBuf> {
    let entries = disk.list(DATA_DIR.as_ref()).unwrap_or_default().into_iter();
    let dirs = entries.filter(|dir| {
        let is_partition = dir.name.ends_with(|c: char| c.is_ascii_digit());
        dir.is_dir && is_partition && dir.name.starts_with(prefix)
    });
    dirs.flat_map(|dir| paths(disk, &dir.name, suffix))
        .collect()
}

/// Damages a third of the derived files: each is removed, emptied, filled with garbage, or replaced by its version on
/// the `old` disk.
pub(super) fn spoil_derived_files(disk: &SimDisk, old: &SimDisk, rng: &Rng) -> String {
    let mut spoilt = Vec::new();
    for suffix in DERIVED_SUFFIXES {
        let mut files = partition_files(disk, "", suffix);
        files.extend(paths(disk, "", suffix));
        for path in files {
            let mut contents = Vec::new();
            let how = match rng.below(12) {
                0 => "missing",
                1 => "empty",
                2 => {
                    old.damage(&path, |bytes| contents.clone_from(bytes));
                    "stale"
                }
                3 => {
                    contents.extend((0..below(rng, 200)).map(|_| rng.next_u64().to_le_bytes()[0]));
                    "garbage"
                }
                _ => continue,
            };
            disk.damage(&path, |bytes| *bytes = contents);
            // A file that cannot be removed stays empty.
            if how != "missing" || disk.remove_file(&path).is_ok() {
                spoilt.push(format!("{} is {how}", path.display()));
            }
        }
    }
    spoilt.join(", ")
}

/// Flips a bit in or near the header of one batch of each replicated topic.
pub(super) fn flip_bytes(disk: &SimDisk, rng: &Rng) -> String {
    let mut flipped = Vec::new();
    for (topic, is_compacted) in REPLICATED {
        let segments = partition_files(disk, &format!("{topic}-"), ".log");
        let Some(path) = segments.get(below(rng, segments.len().max(1))) else {
            continue;
        };
        disk.damage(path, |bytes| {
            let batches: Vec<_> = BatchIter::new(bytes).map_while(Result::ok).collect();
            let Some((start, header)) = batches.get(below(rng, batches.len().max(1))) else {
                return;
            };
            // No CRC covers the base offset (bytes 0 to 7) or the leader epoch (bytes 12 to 15), and a node cannot
            // detect some small changes to them (decision 0016). A flip in the leader epoch, or in the base offset of a
            // compacted topic's batch, is therefore moved to the field's most significant byte.
            let byte = match below(rng, header.size().min(100)) {
                1..8 if is_compacted => 0,
                13..16 => 12,
                byte => byte,
            };
            bytes[start + byte] ^= 1 << rng.below(8);
            flipped.push(format!(
                "byte {byte} of the batch at {start} in {}",
                path.display()
            ));
        });
    }
    format!("flipped {}", flipped.join(", "))
}

/// Waits until the scrub has had time to find the damage, and every log of the node is intact.
pub(crate) fn until_repaired(world: &mut World<'_>, at: usize) -> Result<(), Stuck> {
    for _ in 0..SCRUB_WAITS_MAX {
        world.run_for(SCRUB_WAIT)?;
        let replicas = world.machines[at].inspector().map(|node| node.replicas());
        if replicas.is_some_and(|all| all.iter().all(|replica| is_intact(&replica.log))) {
            return Ok(());
        }
    }
    let name = world.machines[at].name;
    let text = format!("I12: {name} does not repair its corrupt segments");
    world.recorder.violation(text);
    Ok(())
}

fn is_intact(log: &PartitionLog) -> bool {
    let offsets = log.offsets();
    let mut from = offsets.log_start;
    loop {
        match log.read_verified(from, 1 << 20, offsets.log_end) {
            Ok(read) if read.batches.is_empty() => return log.findings().is_empty(),
            Ok(read) => from = read.next_offset,
            Err(_) => return false,
        }
    }
}
