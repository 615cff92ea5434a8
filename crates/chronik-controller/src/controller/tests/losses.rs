//! A randomized test in which a cluster loses nodes permanently, and a simulated operator runs the commands that the
//! cluster's messages suggest. Each run, called a walk, must end in a healthy cluster that has every record that a
//! surviving replica had.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::{LeaderEpoch, Offset, Timestamp};

use super::operations::{factor, reassign};
use super::*;
use crate::request::{
    AlterPartitionReassignments, ElectLeaders, ElectionType, PartitionReassignment, WantedReplicas,
};
use crate::{
    LogEnd, LogEnds, Operate, Operation, PartitionRegistration, QuorumRecovery, RecoveryPlan, Usage,
};

const INTERNAL: &str = "__consumer_offsets";
const TOPICS: [&str; 3] = ["a", "b", INTERNAL];
/// The limit on commands in one walk. It suffices even if the operator picks the least useful printed command several
/// times.
const COMMANDS_MAX: usize = 100;

type Key = (TopicId, PartitionId);

struct Walk {
    world: World,
    random: Seeded,
    voters: BTreeSet<NodeId>,
    /// The number of records in each replica. A length describes a log completely, because all logs of a partition are
    /// prefixes of the same sequence of records.
    lengths: BTreeMap<(Key, NodeId), i64>,
    /// The messages that the operator has read, and the commands that were run.
    transcript: Vec<String>,
}

impl Walk {
    fn new(seed: u64) -> Self {
        let mut random = Seeded(seed);
        let nodes = 2 + random.below(5);
        let voters = [1, 3, 3, 5][random.below(4)].min(nodes);
        let mut walk = Self {
            world: World::of_nodes(nodes as i32),
            random,
            voters: (1..=voters as i32).map(node).collect(),
            lengths: BTreeMap::new(),
            transcript: vec![format!("seed {seed}")],
        };
        walk.world.controller.set_voters(walk.voters.clone());
        for name in TOPICS {
            let mut created = topic(name, 2, 1 + walk.random.below(nodes.min(4)) as i16);
            if walk.random.below(3) == 0 {
                let min_isr = (1 + walk.random.below(3)).to_string();
                created.configs = vec![("min.insync.replicas".to_owned(), Some(min_isr))];
            }
            walk.world.create(vec![created]);
        }
        assert_eq!(walk.world.image.topic_count(), TOPICS.len());
        walk
    }

    fn partitions(&self) -> Vec<(Key, PartitionRegistration)> {
        let topics = self.world.image.topics();
        let all = topics.flat_map(|t| t.partitions().map(move |(id, s)| ((t.id, id), s.clone())));
        all.collect()
    }

    fn registered(&self) -> Vec<i32> {
        self.world.image.brokers().map(|b| b.node.get()).collect()
    }

    fn some_nodes(&mut self, count_max: usize) -> Vec<i32> {
        let mut nodes = self.registered();
        let count = 1 + self.random.below(count_max.min(nodes.len()));
        let draw = |_| nodes.swap_remove(self.random.below(nodes.len()));
        (0..count).map(draw).collect()
    }

    fn length(&self, key: Key, node: NodeId) -> i64 {
        self.lengths.get(&(key, node)).copied().unwrap_or(0)
    }

    fn delete_moved_logs(&mut self) {
        let states: BTreeMap<_, _> = self.partitions().into_iter().collect();
        self.lengths
            .retain(|(key, node), _| states[key].replicas.contains(node));
    }

    /// Each running follower fetches up to `records` records. A follower that is ahead of its leader is truncated.
    fn replicate(&mut self, records: i64) {
        for (key, state) in self.partitions() {
            let Some(leader) = state.leader else { continue };
            for node in state.replicas {
                if self.world.image.is_active(node) {
                    let length = (self.length(key, node) + records).min(self.length(key, leader));
                    self.lengths.insert((key, node), length);
                }
            }
        }
    }

    fn catch_up(&mut self) {
        self.replicate(1000);
        self.world.expand_isrs();
    }

    fn write(&mut self) {
        for (key, state) in self.partitions() {
            let name = &self.world.image.topic_by_id(key.0).unwrap().name;
            if state.isr.len() >= self.world.image.min_isr(name, &state) {
                for node in state.isr {
                    *self.lengths.entry((key, node)).or_default() += 3;
                }
            }
        }
    }

    /// Applies the requested voter changes as the server does in `metadata/membership/voters.rs`: a change is made only
    /// if a majority of the new voters is running.
    fn change_voters(&mut self) {
        let image = self.world.image.clone();
        for (node, intent) in image.node_intents() {
            let mut voters = self.voters.clone();
            match intent.vote {
                Some(true) if image.is_active(node) => voters.insert(node),
                Some(false) => voters.remove(&node),
                _ => continue,
            };
            if voters.iter().filter(|n| image.is_active(**n)).count() * 2 > voters.len() {
                self.voters = voters;
            }
        }
        self.world.controller.set_voters(self.voters.clone());
    }

    /// Runs one random event, as part of the cluster's history before it loses nodes. The controller may reject the
    /// event's operation.
    fn random_event(&mut self) {
        let nodes = self.some_nodes(3);
        let first = nodes[0];
        let name = TOPICS[self.random.below(TOPICS.len())];
        let partition = self.random.below(2) as i32;
        match self.random.below(20) {
            0..4 => self.write(),
            4..6 => drop(self.world.status(first, WantedStatus::Fenced)),
            6..8 => drop(self.world.status(first, WantedStatus::Unfenced)),
            8 => self.replicate(1),
            9 => self.catch_up(),
            10..13 => self.world.advance(2),
            13 => drop(self.world.operate(Operation::Drain(node(first)))),
            14 => drop(self.world.operate(Operation::RemoveNode(node(first)))),
            15 => drop(self.world.operate(factor(name, nodes.len() as i16))),
            16 => drop(self.world.operate(reassign(name, partition, &nodes))),
            17 => self.reassign_with_kafkas_api(name, partition, &nodes),
            18 => self.raise_internal_topic(),
            _ => self.change_voters(),
        }
        self.delete_moved_logs();
    }

    fn reassign_with_kafkas_api(&mut self, name: &str, partition: i32, nodes: &[i32]) {
        let requested = PartitionReassignment {
            partition: PartitionId::new(partition),
            replicas: Some(nodes.iter().copied().map(node).collect()),
        };
        let request = AlterPartitionReassignments {
            topics: vec![(name.to_owned(), vec![requested])],
            may_change_factor: true,
        };
        self.world
            .submit(ControllerRequest::AlterPartitionReassignments(request));
    }

    fn raise_internal_topic(&mut self) {
        let topic = INTERNAL.to_owned();
        let factor = 3;
        let wanted = vec![WantedReplicas { topic, factor }];
        self.world
            .submit(ControllerRequest::RaiseInternalTopics { wanted });
    }

    /// Destroys some nodes, recovers the quorum if it has lost its majority, and starts all other nodes.
    fn lose_nodes(&mut self) {
        let all = self.registered();
        let mut lost = self.some_nodes(all.len());
        lost.truncate(all.len() - 1);
        let survivors: Vec<_> = all.into_iter().filter(|id| !lost.contains(id)).collect();
        self.transcript.push(format!("lost {lost:?}"));
        self.lengths
            .retain(|(_, node), _| !lost.contains(&node.get()));
        let lost_voters = lost.iter().filter(|id| self.voters.contains(&node(**id)));
        let lost_voters: Vec<_> = lost_voters.copied().collect();
        if lost_voters.len() * 2 >= self.voters.len() {
            self.recover(&lost_voters, &survivors);
        }
        for id in lost {
            self.world.status(id, WantedStatus::Fenced);
            if self.random.below(10) == 0 {
                // Simulates `kafka-cluster unregister`, which leaves the replicas assigned.
                self.world
                    .submit(ControllerRequest::RemoveBroker { node: node(id) });
            }
        }
        for id in survivors {
            self.world.status(id, WantedStatus::Unfenced);
        }
    }

    fn recover(&mut self, lost_voters: &[i32], survivors: &[i32]) {
        let image = self.world.image.clone();
        let member = |id: &i32| (node(*id), image.broker(node(*id)).unwrap().directory_id);
        let mark = QuorumRecovery {
            node: node(survivors[0]),
            time: Timestamp::from_millis(0),
            last_index: image.applied().unwrap(),
            lost_voters: lost_voters.iter().map(member).collect(),
        };
        let plan = RecoveryPlan::new(&image, mark, &survivors.iter().map(member).collect());
        let decided = MetadataEntry::decided(image.last_decision().unwrap(), plan.records);
        self.world.write(decided);
        self.voters.retain(|voter| survivors.contains(&voter.get()));
        self.voters.insert(node(survivors[0]));
        self.world.controller.set_voters(self.voters.clone());
    }

    /// Runs the cluster's automatic steps until nothing changes.
    fn wait(&mut self) {
        loop {
            let before = (self.world.log.len(), self.voters.clone());
            self.world.advance(64);
            self.catch_up();
            self.change_voters();
            if self.world.image.has_unplanned_drain() {
                self.world.operate(Operation::ContinueDrains);
            }
            self.delete_moved_logs();
            if before == (self.world.log.len(), self.voters.clone()) {
                return;
            }
        }
    }

    fn is_healthy(&self) -> bool {
        let image = &self.world.image;
        let mut nodes = image.brokers().map(|b| b.node).chain(self.voters.clone());
        let is_whole = |(_, state): &(Key, PartitionRegistration)| {
            state.isr.len() == state.replicas.len() && state.reassignment.is_none()
        };
        nodes.all(|node| image.is_active(node))
            && self.partitions().iter().all(is_whole)
            && image.planned_move_count() == 0
    }

    fn status(&self) -> String {
        let advice = self.world.image.advice(&self.voters);
        advice.unwrap_or_else(|| panic!("no advice: {}", self.report()))
    }

    /// Returns the next message that the operator reads. That is the advice of `cluster status`, or sometimes the
    /// reason that `cluster moves` gives for a stalled move.
    fn read(&mut self) -> String {
        let image = &self.world.image;
        let mut stalls = Vec::new();
        for topic in image.topics() {
            for (id, state) in topic.partitions() {
                if state.reassignment.is_some() || image.planned_move(topic.id, id).is_some() {
                    stalls.extend(image.move_stall(topic, id, state));
                }
            }
        }
        if stalls.is_empty() || self.random.below(2) == 0 {
            self.status()
        } else {
            stalls.swap_remove(self.random.below(stalls.len()))
        }
    }

    /// Runs one of the commands that a message suggests, and returns the resulting message.
    fn follow_advice(&mut self, message: &str) -> Option<String> {
        let commands: Vec<_> = message.split('`').skip(1).step_by(2).collect();
        self.transcript.push(message.to_owned());
        assert!(!commands.is_empty(), "a dead end: {}", self.report());
        let command = commands[self.random.below(commands.len())];
        self.transcript.push(format!("$ {command}"));
        let id = |text: &str| node(text.parse().unwrap());
        let operation = match command.split(' ').skip(1).collect::<Vec<_>>()[..] {
            ["cluster", "status"] => return Some(self.status()),
            ["cluster", "moves", "--wait"] => return None,
            ["cluster", "elect-leaders", "--unclean"] => return self.elect_uncleanly(),
            ["cluster", "remove-node", lost] if self.random.below(5) == 0 => {
                return self.start_empty(id(lost).get());
            }
            ["cluster", "moves", "--cancel"] => Operation::CancelMoves(Vec::new()),
            ["cluster", "remove-node", lost] => Operation::RemoveNode(id(lost)),
            ["cluster", "remove-node", n, "--shrink"] => Operation::RemoveNodeAndShrink(id(n)),
            ["cluster", "undrain", drained] => Operation::Undrain(id(drained)),
            ["cluster", "add-voter", voter] => Operation::AddVoter(id(voter)),
            ["cluster", "recreate-partitions", "--lost-nodes", lost] => {
                let lost = lost.split(',').map(id).collect();
                let topics = Vec::new();
                Operation::RecreatePartitions { lost, topics }
            }
            ["topic", "alter", "TOPIC", "--replication-factor", count] => {
                let named = message.split("more replicas: ").nth(1).unwrap();
                factor(
                    named.split([',', '.']).next().unwrap(),
                    count.parse().unwrap(),
                )
            }
            _ => panic!("an unknown command: {}", self.report()),
        };
        self.world.operate(operation).refusal?.message
    }

    fn start_empty(&mut self, id: i32) -> Option<String> {
        self.transcript
            .push(format!("instead, node {id} starts empty"));
        self.world
            .register_from(id, 100 + id as u8, DirectoryState::Lost);
        self.world.status(id, WantedStatus::Unfenced);
        None
    }

    fn elect_uncleanly(&mut self) -> Option<String> {
        let mut ends = LogEnds::new();
        for (node, logs) in self.world.image.logs_to_compare(None) {
            let end = |key: Key| ((key.0, key.1, node), log_end(self.length(key, node)));
            ends.extend(logs.into_iter().map(end));
        }
        self.world.submit(unclean_election(ends));
        None
    }

    fn report(&self) -> String {
        let topics = TOPICS.map(|name| format!("{name}:\n{}", self.world.partitions(name)));
        format!("{}\n{}", self.transcript.join("\n"), topics.concat())
    }

    /// Runs the whole walk, and returns the commands that the operator ran.
    fn run(mut self) -> Vec<String> {
        for _ in 0..self.random.below(40) {
            self.random_event();
        }
        self.lose_nodes();
        let surviving = self.lengths.clone();
        let mut message = None;
        for _ in 0..COMMANDS_MAX {
            self.wait();
            if self.is_healthy() {
                break;
            }
            let text = message.take().unwrap_or_else(|| self.read());
            message = self.follow_advice(&text);
        }
        assert!(self.is_healthy(), "no end: {}", self.report());
        let states: BTreeMap<_, _> = self.partitions().into_iter().collect();
        for ((key, node), length) in surviving {
            let kept = self.length(key, states[&key].leader.unwrap());
            assert!(kept >= length, "node {node} had more: {}", self.report());
        }
        self.transcript.retain(|line| line.starts_with('$'));
        self.transcript
    }
}

fn log_end(records: i64) -> LogEnd {
    LogEnd {
        is_usable: true,
        last_epoch: (records > 0).then_some(LeaderEpoch::new(0)),
        offset: Offset::new(records),
    }
}

fn unclean_election(ends: LogEnds) -> ControllerRequest {
    ControllerRequest::ElectLeaders(ElectLeaders {
        kind: ElectionType::Unclean,
        topics: None,
        log_ends: Some(ends),
    })
}

/// Set `PROPTEST_CASES` to run more walks.
#[test]
fn after_any_loss_of_nodes_the_printed_advice_leads_to_health_and_keeps_surviving_records() {
    let walks = 250.max(u64::from(ProptestConfig::default().cases));
    let commands: Vec<_> = (0..walks).flat_map(|seed| Walk::new(seed).run()).collect();
    for kind in [
        "--unclean",
        "--lost-nodes",
        "--shrink",
        "topic alter",
        "undrain",
    ] {
        let is_used = commands.iter().any(|command| command.contains(kind));
        assert!(is_used, "no walk needed {kind}");
    }
}

/// Node 1 is lost, and nodes 2 and 3 run but are out of sync.
fn with_two_stale_replicas() -> World {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    world.status(2, WantedStatus::Fenced);
    world.status(3, WantedStatus::Fenced);
    world.register(3, DirectoryState::Lost);
    world.status(1, WantedStatus::Fenced);
    world.status(2, WantedStatus::Unfenced);
    world.status(3, WantedStatus::Unfenced);
    world
}

#[test]
fn an_unclean_election_takes_a_usable_log_with_the_latest_epoch_and_waits_for_every_report() {
    let later = LogEnd {
        last_epoch: Some(LeaderEpoch::new(1)),
        ..log_end(1)
    };
    let damaged = LogEnd {
        is_usable: false,
        ..log_end(9)
    };
    let reset = LogEnd {
        last_epoch: None,
        ..log_end(7)
    };
    let cases = [
        (vec![log_end(5), reset], Some(3)),
        (vec![reset, log_end(8)], Some(3)),
        (vec![log_end(5), log_end(5)], Some(2)),
        (vec![log_end(0), log_end(5)], Some(3)),
        (vec![log_end(5), later], Some(3)),
        (vec![damaged, log_end(1)], Some(3)),
        (vec![log_end(5)], None),
    ];
    for (ends, expected) in cases {
        let mut world = with_two_stale_replicas();
        let topic = world.topic_id("a");
        let id = PartitionId::new(0);
        let replicas = [2, 3].map(|n| (topic, id, node(n))).into_iter();
        world.submit(unclean_election(replicas.zip(ends.clone()).collect()));
        let state = world.image.topic("a").unwrap().partition(id).unwrap();
        assert_eq!(state.leader, expected.map(node), "{ends:?}");
    }
}

#[test]
fn only_partitions_that_lie_wholly_on_the_named_nodes_are_recreated() {
    let mut world = World::of_nodes(4);
    for (name, replicas) in [
        ("a", &[2, 3][..]),
        ("b", &[3]),
        ("c", &[3, 4]),
        ("d", &[3, 1]),
    ] {
        world.manual(name, replicas);
    }
    for id in 2..=4 {
        world.status(id, WantedStatus::Fenced);
    }
    let recreate = |lost: &[i32], topics: &[&str]| Operation::RecreatePartitions {
        lost: lost.iter().copied().map(node).collect(),
        topics: topics.iter().map(ToString::to_string).collect(),
    };
    let running = world.refusal(recreate(&[1, 3], &[]));
    assert!(running.contains("Node 1 is running"), "{running}");
    for (topics, expected) in [(&["b", "c"][..], &["b"][..]), (&[], &["a"]), (&[], &[])] {
        let moves = world.accept(recreate(&[2, 3], topics)).moves;
        let recreated: Vec<_> = moves.iter().map(|m| m.topic.as_str()).collect();
        assert_eq!(recreated, expected);
    }
    let recreated = "0: leader 1 isr [1] elr [] of [1] epochs 3/3, 3 unclean\n";
    assert_eq!(world.partitions("a"), recreated);
}

#[test]
fn a_lower_replication_factor_does_not_wait_for_a_dead_replica_to_drop_another_dead_one() {
    let mut world = World::of_nodes(3);
    world.manual("a", &[1, 2, 3]);
    world.status(2, WantedStatus::Fenced);
    world.status(3, WantedStatus::Fenced);
    world.accept(factor("a", 2));
    world.settle();
    assert_eq!(world.replica_sets("a"), [[1, 2]]);
}

/// The stored samples must stay readable in later releases.
#[test]
fn stored_requests_of_level_6_are_read() {
    let operate = |operation| {
        ControllerRequest::Operate(Operate {
            operation,
            usage: Usage::default(),
            dry_run: false,
        })
    };
    let recreate = Operation::RecreatePartitions {
        lost: vec![node(2)],
        topics: vec!["a".to_owned()],
    };
    let replica = (TopicId::new(uuid(b'a')), PartitionId::new(1), node(2));
    let samples: [(&[u8], _); 3] = [
        (
            b"\x10\0\x0d\0\0\0\x02\0\0\0\0\0\0\0\0\0",
            operate(Operation::RemoveNodeAndShrink(node(2))),
        ),
        (
            b"\x10\0\x0e\0\0\0\x01\0\0\0\x02\0\0\0\x01\0\0\0\x01a\0\0\0\0\0\0\0\0\0",
            operate(recreate),
        ),
        (
            b"\x0b\0\x02\0\0\0\x01aaaaaaaaaaaaaaaa\0\0\0\x01\0\0\0\x02\
              \x01\x01\0\0\0\0\0\0\0\0\0\0\0\x09\0",
            unclean_election([(replica, log_end(9))].into()),
        ),
    ];
    for (stored, request) in samples {
        assert_eq!(request.encode(), stored);
        assert_eq!(ControllerRequest::decode(stored), Ok(request));
    }
}
