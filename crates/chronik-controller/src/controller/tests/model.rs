//! A model test that runs random steps on a small cluster and tracks the records of each replica. Whatever brokers,
//! operators and disks do, the leader has all committed records, or its epoch is marked as unclean.
//!
//! In the model, followers replicate from their leader. A leader commits the records that every ISR member has, if the
//! ISR meets min ISR. A restart may lose the records that the topic's durability does not guarantee. After every step
//! the image is checked for I3, I5 and I6, and for partitions that should have a leader but have none.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{LeaderEpoch, PartitionEpoch};

use super::*;
use crate::request::{
    AlterPartitionReassignments, ElectLeaders, ElectionType, PartitionReassignment, WantedReplicas,
};
use crate::{Operation, PartitionRegistration};

const INTERNAL: &str = "__consumer_offsets";
const MEMORY: &str = "memory";
const TOPICS: [&str; 3] = ["a", MEMORY, INTERNAL];

type Key = (TopicId, PartitionId);

/// A step: its kind, a number that selects the broker or topic, and two parameters.
type Step = (u8, u8, u8, u8);

type Logs = BTreeMap<(Key, NodeId), Vec<u32>>;

struct Model {
    world: World,
    /// The data directory of each broker.
    directories: BTreeMap<i32, u8>,
    next_directory: u8,
    /// The records of each replica.
    logs: Logs,
    /// The directories that were removed from brokers, with their logs.
    removed_directories: Vec<(i32, u8, Logs)>,
    next_record: u32,
    committed: BTreeMap<Key, Vec<u32>>,
    /// The leader of each leader epoch, which must be a single process.
    leaders: BTreeMap<(Key, LeaderEpoch), (NodeId, BrokerEpoch)>,
}

fn common_prefix(a: &[u32], b: &[u32]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl Model {
    fn new(brokers: i32) -> Self {
        let mut model = Self {
            world: World::at_newest_level(),
            directories: (1..=brokers).map(|id| (id, 100 + id as u8)).collect(),
            next_directory: 150,
            logs: BTreeMap::new(),
            removed_directories: Vec::new(),
            next_record: 0,
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
        };
        for id in 1..=brokers {
            model.register(id, DirectoryState::Clean);
            model.world.status(id, WantedStatus::Unfenced);
        }
        model
    }

    fn register(&mut self, id: i32, state: DirectoryState) {
        self.world.register_from(id, self.directories[&id], state);
    }

    fn log(&mut self, key: Key, node: NodeId) -> &mut Vec<u32> {
        self.logs.entry((key, node)).or_default()
    }

    fn partitions(&self) -> Vec<(TopicName, Key, PartitionRegistration)> {
        let topics = self.world.image.topics();
        let all = topics.flat_map(|topic| {
            let partitions = topic.partitions();
            partitions.map(|(id, state)| (topic.name.clone(), (topic.id, id), state.clone()))
        });
        all.collect()
    }

    /// Restarts a broker: after a clean shutdown, after a crash, or with another disk.
    fn restart(&mut self, id: i32, how: u8, cut: u8) {
        let me = node(id);
        let mine = self.partitions().into_iter();
        let mine: Vec<_> = mine
            .filter(|(.., state)| state.replicas.contains(&me))
            .collect();
        let state = match how % 6 {
            0 => DirectoryState::Clean,
            1..=4 => DirectoryState::Intact,
            _ => DirectoryState::Lost,
        };
        if state == DirectoryState::Lost {
            // Skip the disk change while the broker is unfenced, because the controller rejects a different directory
            // as long as the previous process has a session.
            let registered = self.world.image.broker(me);
            if registered.is_some_and(|broker| !broker.fenced) {
                return;
            }
            return self.change_disks(id, cut);
        }
        for (name, key, _) in mine {
            if state == DirectoryState::Intact && name.as_str() == MEMORY {
                let log = self.log(key, me);
                log.truncate(log.len().saturating_sub(usize::from(cut % 4)));
            }
        }
        self.register(id, state);
    }

    /// Gives a broker a new disk, or one of its former disks, which reports a clean shutdown.
    fn change_disks(&mut self, id: i32, how: u8) {
        let me = node(id);
        let (mine, others) = std::mem::take(&mut self.logs)
            .into_iter()
            .partition(|((_, node), _)| *node == me);
        self.logs = others;
        let removed = self.directories[&id];
        let old = self
            .removed_directories
            .iter()
            .position(|(owner, ..)| *owner == id);
        let state = match old.filter(|_| how.is_multiple_of(2)) {
            Some(old) => {
                let (_, directory, logs) = self.removed_directories.remove(old);
                self.directories.insert(id, directory);
                self.logs.extend(logs);
                DirectoryState::Clean
            }
            None => {
                self.next_directory += 1;
                self.directories.insert(id, self.next_directory);
                DirectoryState::Lost
            }
        };
        self.removed_directories.push((id, removed, mine));
        self.register(id, state);
    }

    /// Each leader appends records, followers truncate and fetch, and the leader commits.
    fn replicate(&mut self, how: u8, length: u8) {
        for (name, key, state) in self.partitions() {
            let Some(leader) = state.leader else { continue };
            for _ in 0..how % 3 {
                let record = self.next_record;
                self.next_record += 1;
                self.log(key, leader).push(record);
            }
            let led = self.log(key, leader).clone();
            for (at, follower) in state.replicas.iter().enumerate() {
                let is_there = self.world.image.broker(*follower).is_some();
                if *follower != leader && is_there && (how >> at) & 1 == 1 {
                    let log = self.log(key, *follower);
                    let common = common_prefix(log, &led);
                    let copied = (common + usize::from(length % 5)).min(led.len());
                    *log = led[..copied].to_vec();
                }
            }
            if state.isr.len() < self.world.image.min_isr(&name, &state) {
                continue;
            }
            let held = state.isr.iter().map(|node| {
                let log = self.logs.get(&(key, *node));
                log.map_or(0, |log| common_prefix(log, &led))
            });
            let end = held.min().unwrap_or(0);
            let committed = self.committed.entry(key).or_default();
            if end > committed.len() {
                assert!(
                    led.starts_with(committed),
                    "{name}: committed records changed"
                );
                *committed = led[..end].to_vec();
            }
        }
    }

    /// Every leader proposes an ISR of itself and those caught-up replicas that the bit mask `wanted` selects. For some
    /// values of `wanted`, a leader finds its own log damaged and leaves the ISR.
    fn propose(&mut self, wanted: u8) {
        for (name, key, state) in self.partitions() {
            let Some(leader) = state.leader else { continue };
            let committed = self.committed.get(&key).cloned().unwrap_or_default();
            let image = self.world.image.clone();
            let topic = image.topic(name.as_str()).expect("exists");
            let has_all = |node: &NodeId| {
                let log = self.logs.get(&(key, *node));
                log.map_or(&[][..], Vec::as_slice).starts_with(&committed)
            };
            let members = state.replicas.iter().enumerate().filter(|(at, member)| {
                let caught_up = has_all(member)
                    && image.is_active(**member)
                    && may_follow(&self.world.controller, &image, topic, &state, **member);
                **member == leader || (caught_up && (wanted >> at) & 1 == 1)
            });
            let mut isr: Vec<_> = members.map(|(_, member)| (*member, None)).collect();
            let resigns = wanted >= 0xe0 && isr.len() > 1;
            if resigns {
                isr.retain(|(member, _)| *member != leader);
            }
            let item = AlterPartitionItem {
                partition: key.1,
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr,
            };
            let broker_epoch = self.world.image.broker(leader).expect("leads").broker_epoch;
            let response = self
                .world
                .submit(ControllerRequest::AlterPartition(AlterPartition {
                    attempt: 0,
                    node: leader,
                    broker_epoch,
                    topics: [(key.0, vec![item])].into(),
                }));
            let ControllerResponse::AlterPartition(Ok(results)) = response else {
                panic!("{response:?}")
            };
            results[&key.0][0].1.as_ref().expect("a correct proposal");
            if resigns {
                // Clear the former leader's damaged log, so that it is replicated again from the start.
                self.log(key, leader).clear();
            }
        }
    }

    fn create(&mut self, which: u8, factor: u8) {
        let name = TOPICS[usize::from(which) % TOPICS.len()];
        let factor = if name == INTERNAL {
            1
        } else {
            i16::from(factor % 3) + 1
        };
        let mut wanted = topic(name, 2, factor);
        if name == MEMORY {
            let config = (
                "chronik.durability".to_owned(),
                Some("quorum-memory".to_owned()),
            );
            wanted.configs.push(config);
        }
        self.world.create(vec![wanted]);
    }

    /// Starts or cancels the reassignment of a partition.
    fn reassign(&mut self, which: u8, how: u8, count: u8) {
        let brokers = i32::try_from(self.directories.len()).expect("few");
        let replicas = (0..brokers).map(|at| node((i32::from(how) + at) % brokers + 1));
        let replicas = replicas.take(usize::from(count) % 3 + 1);
        let requested = PartitionReassignment {
            partition: PartitionId::new(i32::from(which) % 2),
            replicas: (how < 0xc0).then(|| replicas.collect()),
        };
        let name = TOPICS[usize::from(which) % TOPICS.len()].to_owned();
        let request = AlterPartitionReassignments {
            topics: vec![(name, vec![requested])],
            may_change_factor: true,
        };
        self.world
            .submit(ControllerRequest::AlterPartitionReassignments(request));
    }

    /// An operator starts or cancels an operation; the controller may refuse it.
    fn operate(&mut self, id: i32, how: u8, more: u8) {
        let name = TOPICS[usize::from(more) % TOPICS.len()].to_owned();
        let operation = match how % 9 {
            0 => Operation::Drain(node(id)),
            1 => Operation::Undrain(node(id)),
            2 => Operation::RemoveNode(node(id)),
            3 => Operation::Maintenance(node(id), more.is_multiple_of(2)),
            4 | 5 => Operation::SetReplicationFactor(vec![(name, i16::from(more % 4) + 1)]),
            6 => Operation::Rebalance {
                dead: vec![node(id)],
            },
            7 => Operation::ContinueDrains,
            _ => Operation::CancelMoves(Vec::new()),
        };
        self.world.operate(operation);
    }

    /// Active brokers delete the logs of partitions that have moved to other brokers.
    fn delete_moved(&mut self) {
        let image = &self.world.image;
        self.logs.retain(|((topic, partition), node), _| {
            let topic = image.topic_by_id(*topic);
            let state = topic.and_then(|topic| topic.partition(*partition));
            let is_replica = state.is_none_or(|state| state.replicas.contains(node));
            is_replica || !image.is_active(*node)
        });
    }

    fn configure(&mut self, which: u8, value: u8) {
        let name = TOPICS[usize::from(which) % TOPICS.len()];
        let (config, value) = match value % 6 {
            0 => ("min.insync.replicas", None),
            1 => ("unclean.leader.election.enable", Some("true")),
            2 => ("unclean.leader.election.enable", None),
            3 => ("min.insync.replicas", Some("1")),
            4 => ("min.insync.replicas", Some("2")),
            _ => ("min.insync.replicas", Some("3")),
        };
        let op = value.map_or(AlterConfigOp::Delete, |v| {
            AlterConfigOp::Set(Some(v.to_owned()))
        });
        let alteration = ConfigAlteration {
            resource: ConfigResource::Topic(TopicName::new(name).expect("legal")),
            ops: vec![(config.to_owned(), op)],
            replace: false,
        };
        let request = IncrementalAlterConfigs {
            author: None,
            resources: vec![alteration],
            validate_only: false,
        };
        self.world
            .submit(ControllerRequest::IncrementalAlterConfigs(request));
    }

    fn step(&mut self, (what, who, how, more): Step) {
        let brokers = i32::try_from(self.directories.len()).expect("few");
        let id = i32::from(who) % brokers + 1;
        let is_registered = self.world.image.broker(node(id)).is_some();
        let elect = |kind| {
            ControllerRequest::ElectLeaders(ElectLeaders {
                kind,
                topics: None,
                log_ends: None,
            })
        };
        match what {
            0..=5 => self.replicate(how, more),
            6..=8 => self.propose(how),
            9 | 10 => self.restart(id, how, more),
            11 => self.create(who, how),
            12 => self.configure(who, how),
            13 => {
                self.world.submit(elect(ElectionType::Preferred));
            }
            14 if how % 4 == 0 => {
                self.world.submit(elect(ElectionType::Unclean));
            }
            14 => {
                self.world.submit(ControllerRequest::BalanceLeaders);
            }
            15 => {
                let wanted = vec![WantedReplicas {
                    topic: INTERNAL.to_owned(),
                    factor: 3,
                }];
                self.world
                    .submit(ControllerRequest::RaiseInternalTopics { wanted });
            }
            16 if how % 4 == 0 => {
                let name = TOPICS[usize::from(who) % TOPICS.len()].to_owned();
                self.world.delete(vec![TopicRef::Name(name)]);
            }
            16 if how % 4 == 1 => {
                self.world
                    .submit(ControllerRequest::RemoveBroker { node: node(id) });
            }
            22 | 23 => self.reassign(who, how, more),
            24 | 25 => self.operate(id, how, more),
            26..=28 => {
                let concurrent_max = u32::from(how % 3) + 1;
                self.world
                    .submit(ControllerRequest::AdvanceMoves { concurrent_max });
            }
            _ if !is_registered => {}
            17 if how % 3 == 0 => {
                self.world.status(id, WantedStatus::DiskFull);
            }
            19 if how % 3 == 0 => {
                self.world.status(id, WantedStatus::DiskFreed);
            }
            16 | 19 if how % 4 == 1 => {
                let fault = (how % 8 == 1).then_some(chronik_types::DiskFault::SlowSyncs);
                self.world.status(id, WantedStatus::DiskFault(fault));
            }
            17 if how % 4 == 1 => {
                let status = if how % 8 == 1 {
                    WantedStatus::Unreachable
                } else {
                    WantedStatus::Aside(None)
                };
                self.world.status(id, status);
            }
            16 | 17 => {
                self.world.status(id, WantedStatus::Fenced);
            }
            18 => {
                self.world.status(id, WantedStatus::ShuttingDown);
            }
            _ => {
                self.world.status(id, WantedStatus::Unfenced);
            }
        }
    }

    /// Checks the invariants that must hold after every decision.
    fn check(&mut self, before: &MetadataImage) {
        for (name, key, state) in self.partitions() {
            let image = &self.world.image;
            let what = format!("{name}-{}: {state:?}", key.1);
            let is_replica = |node: &NodeId| state.replicas.contains(node);
            let distinct: BTreeSet<_> = state.replicas.iter().collect();
            assert_eq!(distinct.len(), state.replicas.len(), "{what}");
            for members in [&state.isr, &state.elr, &state.adding] {
                assert!(members.iter().all(is_replica), "{what}");
            }
            let others = state.elr.iter().chain(&state.adding);
            assert!(
                !others.clone().any(|node| state.isr.contains(node)),
                "{what}"
            );
            assert!(
                state.isr.iter().all(|node| image.is_active(*node)),
                "I5, I6: {what}"
            );
            match state.leader {
                Some(leader) => {
                    assert!(
                        state.isr.contains(&leader) && state.last_leader.is_none(),
                        "{what}"
                    );
                    let has_space = |node: &NodeId| {
                        let broker = image.broker(*node);
                        broker.is_some_and(|broker| !broker.disk_full)
                    };
                    assert!(
                        has_space(&leader) || !state.isr.iter().any(has_space),
                        "its disk is full: {what}"
                    );
                }
                None => {
                    assert!(state.isr.is_empty(), "{what}");
                    let config = image.topic_config(&name, "unclean.leader.election.enable");
                    let may_lead = |node: &&NodeId| match config {
                        Some("true") => !state.adding.contains(node),
                        _ => state.elr.contains(node),
                    };
                    let mut candidates = state.replicas.iter().filter(may_lead);
                    let is_there = candidates.any(|node| image.is_active(*node));
                    assert!(!is_there, "no leader despite an eligible replica: {what}");
                }
            }
            let earlier = before
                .topic_by_id(key.0)
                .and_then(|topic| topic.partition(key.1));
            self.check_epochs(&what, key, &state, earlier);
        }
    }

    fn check_epochs(
        &mut self,
        what: &str,
        key: Key,
        state: &PartitionRegistration,
        earlier: Option<&PartitionRegistration>,
    ) {
        let none = PartitionEpoch::new(-1);
        let before = earlier.map_or(none, |earlier| earlier.partition_epoch);
        assert_eq!(
            earlier != Some(state),
            state.partition_epoch > before,
            "{what}"
        );
        if let Some(earlier) = earlier {
            let has_changed = earlier.leader != state.leader;
            assert!(state.leader_epoch >= earlier.leader_epoch, "{what}");
            assert!(
                !has_changed || state.leader_epoch > earlier.leader_epoch,
                "I3: {what}"
            );
        }
        let Some(leader) = state.leader else { return };
        let broker_epoch = self
            .world
            .image
            .broker(leader)
            .expect("active")
            .broker_epoch;
        let epoch = (key, state.leader_epoch);
        if let Some(known) = self.leaders.insert(epoch, (leader, broker_epoch)) {
            assert_eq!(known, (leader, broker_epoch), "I3: {what}");
            return;
        }
        let log = self.logs.get(&(key, leader)).cloned().unwrap_or_default();
        let committed = self.committed.entry(key).or_default();
        if state.unclean_epoch == Some(state.leader_epoch) {
            committed.truncate(common_prefix(committed, &log));
        }
        assert!(
            log.starts_with(committed),
            "I1: {committed:?} and {log:?} of {what}"
        );
    }
}

proptest! {
    #[test]
    fn whatever_happens_a_clean_leader_has_what_was_committed(
        brokers in 3..6,
        steps in proptest::collection::vec((0_u8..29, any::<u8>(), any::<u8>(), any::<u8>()), 1..150),
    ) {
        let mut model = Model::new(brokers);
        for which in 0..3 {
            model.create(which, 2);
        }
        for step in steps {
            let before = model.world.image.clone();
            model.step(step);
            model.delete_moved();
            model.check(&before);
        }
    }
}
