//! Disk faults: an old copy of a disk, an unreadable end or middle part, and the loss of two of three disks.
//!
//! The other nodes stay up during these faults, because a node cannot tell whether its disk silently lost the latest
//! writes or never received them. Each fault begins and ends with a healthy cluster. A node may refuse to start on a
//! damaged disk, provided that its error message tells the operator what to do. The scenario then gives the node an
//! empty disk.

use std::path::PathBuf;
use std::time::Duration;

use chronik_io::Rng;
use chronik_io::fs::{Disk as _, SimDisk};

use super::cluster_faults::any;
use super::{corruption, is_whole};
use crate::machine::DATA_DIR;
use crate::machine_fault::millis;
use crate::world::{Stuck, World};

/// The advice that a node logs when it refuses to start on its disk.
const REFUSAL: &str = "Move the data directory aside and restart";
/// The message that a node logs when it cannot join a cluster that has no majority.
const NO_MAJORITY: &str = "needs a majority of the voters";
/// The alignment of journal frames, and the magic numbers of journal files and frames (`docs/contributing/format.md`).
const FRAME_ALIGN: usize = 4096;
const FILE_MAGIC: &[u8] = b"CHRJ";
const FRAME_MAGIC: &[u8] = b"CHJF";

/// What happens to a disk while its machine has no power.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Damage {
    /// The disk is reset to its state of `age` ago.
    OldCopy { age: Duration },
    /// The metadata log is truncated.
    ShortMetadata,
    /// The last frames of the journal are overwritten with garbage.
    JournalTail,
    /// A frame in the middle of the journal is overwritten with garbage.
    JournalHole,
    /// Derived files are missing or wrong. Stale files have their contents of `age` ago.
    DerivedFiles { age: Duration },
    /// Some batches have a flipped bit.
    FlippedBytes,
}

/// Damages one disk, and waits until the cluster is healthy again.
pub(super) fn damage(world: &mut World<'_>, at: usize, damage: Damage) -> Result<(), Stuck> {
    until_healthy(world, "the cluster is not whole before a disk is damaged")?;
    let mut copy = None;
    if let Damage::OldCopy { age } | Damage::DerivedFiles { age } = damage {
        copy = Some(world.machines[at].copy_disk());
        world.run_for(age)?;
        until_healthy(world, "the cluster is not whole before an old disk comes")?;
    }
    let must_heal = matches!(damage, Damage::DerivedFiles { .. } | Damage::FlippedBytes);
    world.machines[at].may_refuse = (!must_heal).then_some(REFUSAL);
    world.cut_power(at);
    let machine = &mut world.machines[at];
    machine.disk_changes += 1;
    let what = match damage {
        Damage::OldCopy { .. } => {
            copy.map(|copy| machine.put_disk(copy));
            "an old copy".to_owned()
        }
        Damage::ShortMetadata => cut_metadata(&machine.disk, &world.rng),
        Damage::JournalTail => spoil_journal(&machine.disk, &world.rng, true),
        Damage::JournalHole => spoil_journal(&machine.disk, &world.rng, false),
        Damage::DerivedFiles { .. } => {
            let old = copy.as_ref().unwrap_or(&machine.disk);
            corruption::spoil_derived_files(&machine.disk, old, &world.rng)
        }
        Damage::FlippedBytes => corruption::flip_bytes(&machine.disk, &world.rng),
    };
    world.note(&format!(
        "the disk of {} has changed: {what}",
        world.machines[at].name
    ));
    let healed = until_healthy(world, "the cluster does not heal a damaged disk");
    world.machines[at].may_refuse = None;
    healed?;
    if damage == Damage::FlippedBytes {
        corruption::until_repaired(world, at)?;
        until_healthy(world, "the cluster is not whole after a repair")?;
    }
    Ok(())
}

fn until_healthy(world: &mut World<'_>, otherwise: &str) -> Result<(), Stuck> {
    world.until("power cuts do not end", World::is_powered)?;
    world.until_ready()?;
    world.until(otherwise, is_whole)
}

/// Removes two of three disks, and so a majority of the voters. The nodes with empty disks must not serve. Once the
/// disks are put back, the cluster must recover completely.
pub(super) fn lose_majority(world: &mut World<'_>) -> Result<(), Stuck> {
    until_healthy(world, "the cluster is not whole before two disks are lost")?;
    let survivor = any(world);
    let lost = world
        .roster
        .machines()
        .into_iter()
        .filter(|at| *at != survivor);
    let lost: Vec<_> = lost.map(|at| (at, world.lose_disk(at))).collect();
    let begun = world.recorder.noted();
    world.run_for(millis(&world.rng, 8_000, 12_000))?;
    for (at, _) in &lost {
        let machine = &world.machines[*at];
        if machine.is_ready() {
            let text = format!(
                "I4: {} serves, and two of three disks are lost",
                machine.name
            );
            world.recorder.violation(text);
        }
    }
    if !world.recorder.has_noted(begun, NO_MAJORITY) {
        let text = "no node reports that two of three disks are lost";
        world.recorder.violation(text);
    }
    for (at, disk) in lost {
        world.kill(at);
        world.machines[at].put_disk(disk);
    }
    until_healthy(world, "the cluster is not whole though all disks are back")
}

pub(super) fn paths(disk: &SimDisk, dir: &str, suffix: &str) -> Vec<PathBuf> {
    let dir = PathBuf::from(format!("{DATA_DIR}/{dir}"));
    let entries = disk.list(&dir).unwrap_or_default().into_iter();
    let names = entries.map(|entry| entry.name);
    let names = names.filter(|name| name.ends_with(suffix));
    names.map(|name| dir.join(name)).collect()
}

fn cut_metadata(disk: &SimDisk, rng: &Rng) -> String {
    let Some(path) = paths(disk, "metadata", ".raftlog").pop() else {
        return "there is no metadata log".to_owned();
    };
    let mut what = String::new();
    disk.damage(&path, |bytes| {
        let end = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        let kept = usize::try_from(rng.below(end as u64 + 1)).unwrap_or(end);
        bytes.truncate(kept);
        what = format!("{kept} of {end} bytes of the metadata log are left");
    });
    what
}

/// Overwrites the last frames of the newest journal file with garbage if `is_tail` is set, and otherwise one earlier
/// frame.
fn spoil_journal(disk: &SimDisk, rng: &Rng, is_tail: bool) -> String {
    let mut newest = None;
    for path in paths(disk, "journal", ".journal") {
        disk.damage(&path, |bytes| {
            let sequence = bytes.starts_with(FILE_MAGIC).then(|| bytes[8..16].to_vec());
            newest = newest
                .take()
                .max(sequence.map(|sequence| (sequence, path.clone())));
        });
    }
    let Some((sequence, path)) = newest else {
        return "there is no journal".to_owned();
    };
    let mut what = String::new();
    disk.damage(&path, |bytes| {
        let is_frame = |at: &usize| {
            let frame = &bytes[*at..];
            frame.starts_with(FRAME_MAGIC) && frame[8..16] == sequence
        };
        let frames: Vec<_> = (FRAME_ALIGN..bytes.len())
            .step_by(FRAME_ALIGN)
            .filter(is_frame)
            .collect();
        let below = |bound: usize| usize::try_from(rng.below(bound as u64)).unwrap_or(0);
        let spoilt = if is_tail {
            frames.len().saturating_sub(1 + below(5))..frames.len()
        } else {
            let one = below(frames.len().saturating_sub(2));
            one..frames.len().min(one + 1)
        };
        what = format!(
            "frames {spoilt:?} of {} in the journal are noise",
            frames.len()
        );
        for at in &frames[spoilt] {
            // Leave the frame's magic number intact, because a stale frame from an earlier use of the file would also
            // have a valid magic number.
            bytes[at + 16..at + 64].fill(0xa5);
        }
    });
    what
}
