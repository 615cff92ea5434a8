//! The members of two classic groups, on two hosts. They join, own partitions, commit growing offsets and read them
//! back, leave, stop heartbeating for longer than their session timeout, and rejoin.
//!
//! ```text
//! connect ─► join ─► sync ─► read offsets back ─► heartbeat, commit ... ─► leave
//!    ▲        ▲                                     │ another generation
//!    │        └─────────────────────────────────────┤
//!    └──────────────────────────────────────────────┘ no response: retry in this generation, or join
//! ```
//! After [`Groups::calm`], members neither leave nor stop heartbeating, and their groups must become stable.
//! Out of scope: reading the topic; an offset is only a number that grows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::Rng;
use chronik_protocol::Str;
use chronik_types::{ErrorCode, PartitionId};
use chronik_verify::history::{Operation, Outcome, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::wire::{Failed, GroupWire, Joined, Position, SESSION};
use crate::clients::{Clients, PARTITIONS, at, partitions};
use crate::machine_fault::millis;
use crate::recorder::Recorder;

const GROUPS: [&str; 2] = ["g-0", "g-1"];
/// The members on each host, as pairs of a process id and a group index.
const ON_HOST: [&[(u32, usize)]; 2] = [&[(41, 0), (42, 0), (43, 1)], &[(44, 0), (45, 1)]];
/// The maximum size of a commit's metadata, in bytes. The size is large so that `__consumer_offsets` grows quickly and
/// is soon compacted.
const METADATA_MAX: u64 = 12_000;

/// The state that the members share with the scenario driver.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    calm: Arc<AtomicBool>,
    held: Arc<Mutex<BTreeMap<u32, Held>>>,
}

/// A member's current assignment.
#[derive(Debug)]
struct Held {
    group: &'static str,
    generation: i32,
    partitions: Vec<i32>,
    /// When the coordinator last confirmed the assignment.
    confirmed_ns: u64,
}

impl Groups {
    fn held(&self) -> MutexGuard<'_, BTreeMap<u32, Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the members from leaving and from pausing their heartbeats.
    pub(crate) fn calm(&self) {
        self.calm.store(true, Ordering::Relaxed);
    }

    fn is_calm(&self) -> bool {
        self.calm.load(Ordering::Relaxed)
    }

    /// Whether, in each group, all members are in the same generation and together own all partitions. Only assignments
    /// confirmed after `since_ns` count.
    pub(crate) fn are_stable_since(&self, since_ns: u64) -> bool {
        let held = self.held();
        GROUPS.iter().all(|group| {
            let members = held.values().filter(|held| held.group == *group);
            let members = members.filter(|held| held.confirmed_ns > since_ns);
            let generations: BTreeSet<_> = members.clone().map(|held| held.generation).collect();
            let owned: BTreeSet<_> = members.flat_map(|held| &held.partitions).collect();
            generations.len() == 1 && owned.len() == partitions().count()
        })
    }

    /// Records in the history that no fault has hindered the groups since `since_ns`.
    pub(crate) fn record_undisturbed_since(recorder: &Recorder, since_ns: u64) {
        for group in GROUPS {
            let lives = Operation::GroupLives {
                group: group.to_owned(),
                partitions: partitions().map(at).collect(),
            };
            recorder.ended(0, since_ns, Outcome::Ok, lives);
        }
    }
}

impl Clients {
    /// Runs the members of one host until the scenario stops the clients.
    pub(crate) async fn join_groups(self, host: usize) -> turmoil::Result {
        let mut members = JoinSet::new();
        for (process, group) in ON_HOST[host] {
            let member = Member {
                rng: self.rng(*process),
                clients: self.clone(),
                process: *process,
                group: GROUPS[*group],
                id: Str::default(),
                before: None,
            };
            members.spawn(member.run());
        }
        members.join_all().await;
        Ok(())
    }

    /// Reads the groups' committed offsets, after all faults and members have ended.
    pub(crate) async fn read_committed_offsets(&self, process: u32) {
        for group in GROUPS {
            let read = || async {
                let wire = GroupWire::connect(&self.addresses, group).await?;
                let all: Vec<i32> = partitions().map(PartitionId::get).collect();
                let invoked = self.recorder.stamp();
                let committed = wire.committed(&all).await?;
                record_committed(&self.recorder, process, invoked, (group, None), &committed);
                Ok::<_, Failed>(())
            };
            let mut outcome = read().await;
            if let Err(Failed::Refused(
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress,
            )) = outcome
            {
                // One retry suffices, because leadership moves back to the preferred replicas only once after the
                // cluster has recovered.
                sleep(Duration::from_millis(500)).await;
                outcome = read().await;
            }
            if let Err(failed) = outcome {
                let text = format!("no committed offsets of {group} after the faults: {failed}");
                self.recorder.violation(text);
            }
        }
    }
}

struct Member {
    clients: Clients,
    rng: Rng,
    process: u32,
    group: &'static str,
    /// The member id, or an empty string if none is assigned.
    id: Str,
    /// The member's previous assignment.
    before: Option<Owned>,
}

/// A member's partitions in one generation, and its positions in them.
struct Owned {
    generation: i32,
    /// The member id under which the partitions are owned.
    member: Str,
    requested_ns: u64,
    from_ns: u64,
    positions: BTreeMap<i32, i64>,
    /// Whether the positions have been initialised from the group's committed offsets.
    has_positions: bool,
}

impl Member {
    async fn run(mut self) {
        let mut owned = None;
        while !self.clients.is_stopping() {
            let ended_with = match GroupWire::connect(&self.clients.addresses, self.group).await {
                Ok(wire) => self.run_connection(&wire, &mut owned).await,
                Err(failed) => Err(failed),
            };
            if let Err(failed) = ended_with {
                self.note(format_args!("loses its coordinator: {failed}"));
                sleep(millis(&self.rng, 20, 80)).await;
            }
        }
        self.release_partitions(&mut owned);
    }

    fn note(&self, event: std::fmt::Arguments<'_>) {
        let Self { process, group, .. } = self;
        self.clients
            .recorder
            .note(format_args!("{process} of {group} {event}"));
    }

    /// Takes part in one generation after another on one connection, until the connection fails.
    async fn run_connection(
        &mut self,
        wire: &GroupWire,
        owned: &mut Option<Owned>,
    ) -> Result<(), Failed> {
        while !self.clients.is_stopping() {
            let result = self.generation(wire, owned).await;
            let keeps_partitions = match &result {
                Ok(()) => false,
                Err(Failed::Lost(_)) => self.rng.below(2) == 0,
                Err(Failed::Refused(_)) => false,
            };
            if !keeps_partitions {
                self.release_partitions(owned);
            }
            match result {
                Ok(()) => {}
                Err(Failed::Refused(
                    code @ (ErrorCode::IllegalGeneration
                    | ErrorCode::UnknownMemberId
                    | ErrorCode::RebalanceInProgress),
                )) => {
                    self.note(format_args!("joins again: {}", code.name()));
                    if code == ErrorCode::UnknownMemberId {
                        self.id = Str::default();
                    }
                }
                failed @ Err(_) => return failed,
            }
        }
        Ok(())
    }

    /// Joins a generation unless the member is already in one, then heartbeats and commits until the membership ends.
    async fn generation(
        &mut self,
        wire: &GroupWire,
        owned: &mut Option<Owned>,
    ) -> Result<(), Failed> {
        if owned.is_none() {
            let joined = wire.join(&mut self.id).await?;
            let own = owned.insert(self.sync(wire, &joined).await?);
            self.publish_assignment(own);
            let generation = own.generation;
            self.commit_late(wire, generation).await?;
        }
        while let Some(own) = owned {
            // Fetch the committed offsets if the member lacks them. This also covers a member that lost its connection
            // between joining and fetching them.
            if !own.has_positions {
                self.read_back(wire, own).await?;
            }
            if self.clients.is_stopping() {
                return self.leave(wire).await;
            }
            sleep(millis(&self.rng, 10, 100)).await;
            match self.rng.below(60) {
                0 if !self.clients.groups.is_calm() => return self.leave(wire).await,
                1 if !self.clients.groups.is_calm() => {
                    self.note(format_args!("is silent"));
                    sleep(SESSION + millis(&self.rng, 50, 700)).await;
                    // The member does not know yet that its session has expired.
                    self.commit(wire, own).await?;
                }
                _ => {}
            }
            let alive = wire.heartbeat(&self.id, own.generation).await;
            if alive.is_ok() {
                self.publish_assignment(own);
            }
            // Like real clients, the member may commit once more before it rejoins.
            if self.rng.below(3) > 0 {
                self.commit(wire, own).await?;
            }
            alive?;
            if self.rng.below(4) == 0 {
                self.read_back(wire, own).await?;
            }
        }
        Ok(())
    }

    async fn sync(&self, wire: &GroupWire, joined: &Joined) -> Result<Owned, Failed> {
        let requested_ns = self.clients.recorder.stamp();
        let assigned = |member: &Str| assignment(member, joined);
        let partitions = wire.sync(&self.id, joined, assigned).await?;
        let mut positions = BTreeMap::new();
        for partition in partitions {
            let partition = i32::from(partition);
            if !(0..PARTITIONS).contains(&partition) || positions.insert(partition, 0).is_some() {
                let text = format!("{} was assigned {partition}", self.process);
                self.clients.recorder.violation(text);
            }
        }
        Ok(Owned {
            generation: joined.generation,
            member: self.id.clone(),
            requested_ns,
            from_ns: self.clients.recorder.stamp(),
            positions,
            has_positions: false,
        })
    }

    /// Publishes the member's assignment to the scenario driver.
    fn publish_assignment(&self, own: &Owned) {
        let held = Held {
            group: self.group,
            generation: own.generation,
            partitions: own.positions.keys().copied().collect(),
            confirmed_ns: self.clients.recorder.stamp(),
        };
        self.clients.groups.held().insert(self.process, held);
    }

    fn release_partitions(&mut self, owned: &mut Option<Owned>) {
        let Some(own) = owned.take() else { return };
        self.clients.groups.held().remove(&self.process);
        let partitions = own.positions.keys();
        let operation = Operation::Own {
            group: self.group.to_owned(),
            generation: own.generation.unsigned_abs(),
            member: own.member.to_string(),
            from_ns: own.from_ns,
            partitions: partitions
                .map(|partition| topic_partition(*partition))
                .collect(),
        };
        let recorder = &self.clients.recorder;
        recorder.ended(self.process, own.requested_ns, Outcome::Ok, operation);
        self.before = Some(own);
    }

    /// Fetches the group's committed offsets, and advances the member's positions to them.
    async fn read_back(&self, wire: &GroupWire, own: &mut Owned) -> Result<(), Failed> {
        let partitions: Vec<i32> = own.positions.keys().copied().collect();
        if partitions.is_empty() {
            own.has_positions = true;
            return Ok(());
        }
        let invoked = self.clients.recorder.stamp();
        let committed = wire.committed(&partitions).await?;
        let requester = (self.group, Some(own.generation.unsigned_abs()));
        let recorder = &self.clients.recorder;
        record_committed(recorder, self.process, invoked, requester, &committed);
        for (partition, offset) in committed {
            let offset = offset.and_then(|offset| i64::try_from(offset).ok());
            let position = own.positions.entry(partition).or_default();
            *position = (*position).max(offset.unwrap_or(0));
        }
        own.has_positions = true;
        Ok(())
    }

    /// Advances the positions of some partitions a little, and commits them.
    async fn commit(&self, wire: &GroupWire, own: &mut Owned) -> Result<(), Failed> {
        let mut positions = Vec::new();
        for (partition, offset) in &mut own.positions {
            if self.rng.below(3) > 0 {
                *offset += 1 + i64::try_from(self.rng.below(20)).unwrap_or(0);
                positions.push(Position {
                    partition: *partition,
                    offset: *offset,
                });
            }
        }
        if positions.is_empty() {
            return Ok(());
        }
        let length = usize::try_from(self.rng.below(METADATA_MAX)).unwrap_or(0);
        let metadata = "m".repeat(length);
        let invoked = self.clients.recorder.stamp();
        let committing = wire.commit(&self.id, own.generation, &positions, &metadata);
        let result = committing.await;
        let outcome = result
            .as_ref()
            .map_or_else(Failed::outcome, |()| Outcome::Ok);
        for position in positions {
            let operation = Operation::CommitOffset {
                group: self.group.to_owned(),
                at: topic_partition(position.partition),
                offset: position.offset.unsigned_abs(),
                generation: Some(own.generation.unsigned_abs()),
                reset: false,
            };
            let recorder = &self.clients.recorder;
            recorder.ended(self.process, invoked, outcome, operation);
        }
        result
    }

    /// Sends a commit for a generation before `generation`, which the coordinator must refuse.
    async fn commit_late(&mut self, wire: &GroupWire, generation: i32) -> Result<(), Failed> {
        let before = self.before.take();
        let Some(mut before) = before.filter(|before| before.generation < generation) else {
            return Ok(());
        };
        match self.commit(wire, &mut before).await {
            Ok(()) | Err(Failed::Refused(_)) => Ok(()),
            lost @ Err(Failed::Lost(_)) => lost,
        }
    }

    async fn leave(&mut self, wire: &GroupWire) -> Result<(), Failed> {
        self.note(format_args!("leaves"));
        let member = std::mem::take(&mut self.id);
        wire.leave(&member).await?;
        sleep(Duration::from_millis(self.rng.below(400))).await;
        Ok(())
    }
}

/// Returns a member's assignment. The partitions rotate by one member in every generation.
fn assignment(member: &Str, joined: &Joined) -> Bytes {
    let members = joined.members.iter().flatten().count();
    let member_index = joined
        .members
        .iter()
        .flatten()
        .position(|each| each == member);
    let generation = usize::try_from(joined.generation).unwrap_or(0);
    let mine = (0_u8..).take(partitions().count()).filter(|partition| {
        Some((usize::from(*partition) + generation) % members.max(1)) == member_index
    });
    mine.collect()
}

fn topic_partition(partition: i32) -> TopicPartition {
    at(PartitionId::new(partition))
}

/// Records an OffsetFetch in the history. `requester` holds the group id and, if the client is a member of the group,
/// its generation.
fn record_committed(
    recorder: &Recorder,
    process: u32,
    invoked: u64,
    requester: (&str, Option<u32>),
    committed: &[(i32, Option<u64>)],
) {
    for (partition, offset) in committed {
        let operation = Operation::FetchOffset {
            group: requester.0.to_owned(),
            at: topic_partition(*partition),
            generation: requester.1,
            offset: *offset,
        };
        recorder.ended(process, invoked, Outcome::Ok, operation);
    }
}
