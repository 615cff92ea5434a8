//! A property test that runs random operations of a few clients on two groups, and compares the shard with a simple
//! model.
//!
//! It checks invariant I9: the committed offsets are exactly the accepted commits, even on a shard that only replays
//! the log, and a client outside the current generation cannot commit. It checks I10: all members of a generation
//! receive the same protocol and leader, and each assignment has one owner and comes from one SyncGroup of the leader.
//! It also checks that an offset's last committed record in the log wins, even after compaction, and that every request
//! gets a response.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_coordinator::{
    AppendFailed, CoordinatorShard, GroupShard, GroupState, GroupView, Heartbeat, JoinGroup,
    LeaveGroup, Leaver, OffsetCommit, Reply, Request, Settings, SyncGroup, Ticket,
};
use chronik_protocol::Str;
use chronik_types::{ErrorCode, TransactionResult};
use proptest::prelude::*;

use crate::bench::{Bench, commit, consumer, error, protocol, seconds};

const CLIENTS: usize = 6;
const GROUPS: [&str; 2] = ["g", "h"];

/// Identifies a generation as (group, incarnation of the group, generation id). The incarnation changes when the group
/// is removed.
type Generation = (usize, usize, i32);

#[derive(Clone, Debug)]
enum Op {
    Join {
        client: usize,
        list: usize,
    },
    Sync {
        client: usize,
        stale: bool,
    },
    Heartbeat {
        client: usize,
    },
    Leave {
        client: usize,
        by_instance: bool,
    },
    Commit {
        client: usize,
        generation: i32,
        partition: i32,
    },
    CommitFromOutside {
        group: usize,
        partition: i32,
    },
    CommitInTransaction {
        producer: i64,
        group: usize,
        partition: i32,
    },
    EndTransaction {
        producer: i64,
        commits: bool,
    },
    Cancel {
        client: usize,
    },
    Crash {
        client: usize,
    },
    /// The clients of a group complete a normal rebalance: they join, wait and sync.
    Settle {
        group: usize,
        list: usize,
    },
    Pass {
        seconds: u64,
    },
    Fail {
        fail: bool,
    },
    Restart,
    DeleteGroup {
        group: usize,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let client = 0..CLIENTS;
    prop_oneof![
        6 => (client.clone(), 0..3_usize).prop_map(|(client, list)| Op::Join { client, list }),
        6 => (client.clone(), prop::bool::weighted(0.1))
            .prop_map(|(client, stale)| Op::Sync { client, stale }),
        3 => client.clone().prop_map(|client| Op::Heartbeat { client }),
        1 => (client.clone(), any::<bool>())
            .prop_map(|(client, by_instance)| Op::Leave { client, by_instance }),
        4 => (client.clone(), -1..2, 0..3)
            .prop_map(|(client, generation, partition)| Op::Commit {
                client,
                generation,
                partition,
            }),
        1 => (0..GROUPS.len(), 0..3)
            .prop_map(|(group, partition)| Op::CommitFromOutside { group, partition }),
        5 => (0..3_i64, 0..GROUPS.len(), 0..3).prop_map(|(producer, group, partition)| {
            Op::CommitInTransaction { producer, group, partition }
        }),
        3 => (0..3_i64, any::<bool>())
            .prop_map(|(producer, commits)| Op::EndTransaction { producer, commits }),
        1 => client.clone().prop_map(|client| Op::Cancel { client }),
        1 => client.prop_map(|client| Op::Crash { client }),
        4 => prop_oneof![4 => 0..8_u64, 1 => 8..100_u64].prop_map(|seconds| Op::Pass { seconds }),
        3 => (0..GROUPS.len(), 0..3_usize)
            .prop_map(|(group, list)| Op::Settle { group, list }),
        2 => prop::bool::weighted(0.3).prop_map(|fail| Op::Fail { fail }),
        1 => Just(Op::Restart),
        1 => (0..GROUPS.len()).prop_map(|group| Op::DeleteGroup { group }),
    ]
}

#[derive(Clone, Debug, Default)]
struct Client {
    member: Option<Str>,
    generation: i32,
    is_leader: bool,
    join: Option<Ticket>,
    sync: Option<Ticket>,
}

struct World {
    bench: Bench,
    /// A second shard that only replays the log.
    mirror: GroupShard,
    mirrored: usize,
    clients: Vec<Client>,
    /// The accepted offsets, by (group, partition).
    committed: BTreeMap<(usize, i32), i64>,
    /// The offsets of open transactions, by (producer, group, partition). The test commits increasing offsets, so a
    /// higher offset means a later record in the log.
    pending: BTreeMap<(i64, usize, i32), i64>,
    /// The protocol and leader that the members of each generation received. Static members that replaced another are
    /// left out, because they may receive an old leader id.
    received: BTreeMap<Generation, (Option<Str>, Str)>,
    /// For each generation, the number of the SyncGroup request in which the leader submitted the members' assignments.
    assigned: BTreeMap<Generation, u64>,
    /// A counter for each group that increases whenever the group is found to be removed.
    incarnations: [usize; GROUPS.len()],
    restarts: usize,
    next: i64,
}

/// Clients 0 to 3 belong to the first group, and the others to the second. Each group has one static instance id.
fn group_of(client: usize) -> usize {
    usize::from(client >= 4)
}

fn instance_of(client: usize) -> Option<Str> {
    [0, 1, 4].contains(&client).then(|| match client {
        // Two processes compete for the same instance id.
        0 | 1 => "i".into(),
        _ => "j".into(),
    })
}

impl World {
    fn new() -> Self {
        let settings = Settings {
            group_size_max: 3,
            pending_members_max: 3,
            ..Settings::default()
        };
        Self {
            mirror: GroupShard::new(settings.clone()),
            bench: Bench::with(settings),
            mirrored: 0,
            clients: vec![Client::default(); CLIENTS],
            committed: BTreeMap::new(),
            pending: BTreeMap::new(),
            received: BTreeMap::new(),
            assigned: BTreeMap::new(),
            incarnations: [0; GROUPS.len()],
            restarts: 0,
            next: 0,
        }
    }

    fn next(&mut self) -> i64 {
        self.next += 1;
        self.next
    }

    fn view(&self, group: usize) -> Option<GroupView> {
        self.bench.shard.group(GROUPS[group], 0)
    }

    fn apply(&mut self, op: &Op) {
        match *op {
            Op::Join { client, list } => self.join(client, list),
            Op::Sync { client, stale } => self.sync(client, stale),
            Op::Heartbeat { client } => self.heartbeat(client),
            Op::Leave {
                client,
                by_instance,
            } => self.leave(client, by_instance),
            Op::Commit {
                client,
                generation,
                partition,
            } => self.commit(client, generation, partition),
            Op::CommitFromOutside { group, partition } => {
                let empty = self
                    .view(group)
                    .is_none_or(|v| v.state == GroupState::Empty);
                self.commit_as(
                    group,
                    partition,
                    OffsetCommit {
                        ..commit("t", 0, 0)
                    },
                    empty,
                );
            }
            Op::CommitInTransaction {
                producer,
                group,
                partition,
            } => self.commit_in(producer, group, partition),
            Op::EndTransaction { producer, commits } => self.end_transaction(producer, commits),
            Op::Cancel { client } => {
                let client = &mut self.clients[client];
                for ticket in [client.join.take(), client.sync.take()]
                    .into_iter()
                    .flatten()
                {
                    self.bench.shard.cancel(ticket);
                }
            }
            Op::Settle { group, list } => self.settle(group, list),
            Op::Crash { client } => self.clients[client] = Client::default(),
            Op::Pass { seconds: time } => self.bench.pass(seconds(time)),
            Op::Fail { fail } => self.bench.fail = fail.then_some(AppendFailed::TimedOut),
            Op::Restart => {
                self.restarts += 1;
                self.bench.restart();
            }
            Op::DeleteGroup { group } => self.delete(group),
        }
        self.read_responses();
        self.check();
    }

    fn join(&mut self, client: usize, list: usize) {
        let lists: [&[&str]; 3] = [&["range"], &["range", "sticky"], &["sticky", "range"]];
        let join = JoinGroup {
            group: GROUPS[group_of(client)].into(),
            member: self.clients[client].member.clone(),
            instance: instance_of(client),
            protocols: lists[list].iter().map(|n| protocol(n, &["t"])).collect(),
            requires_known_member_id: instance_of(client).is_none(),
            ..consumer("c")
        };
        if self.clients[client].join.is_none() {
            let ticket = self.bench.send_join(join);
            self.clients[client].join = Some(ticket);
        }
    }

    fn settle(&mut self, group: usize, list: usize) {
        let clients = (0..CLIENTS).filter(|client| group_of(*client) == group);
        // Client 1 stays out, because it shares its instance id with client 0.
        let clients: Vec<_> = clients.filter(|client| *client != 1).collect();
        for _ in 0..2 {
            for client in &clients {
                self.join(*client, list);
                self.read_responses();
            }
        }
        self.bench.pass(seconds(6));
        self.read_responses();
        for client in &clients {
            self.sync(*client, false);
            self.read_responses();
        }
    }

    fn sync(&mut self, client: usize, stale: bool) {
        let group = group_of(client);
        let Client {
            member: Some(member),
            generation,
            is_leader,
            join: None,
            sync: None,
        } = self.clients[client].clone()
        else {
            return;
        };
        let number = self.next();
        // The request is meant to carry a stale generation. After a failover, however, the group may be back at exactly
        // that generation, and then a normal request is sent.
        let current = self.view(group).map(|v| v.generation);
        let stale = stale && current != Some(generation - 1);
        let members = self.view(group).map(|v| v.members).unwrap_or_default();
        let assignments = members.iter().filter(|_| is_leader).map(|m| {
            let text = format!("{number} {}", m.id);
            (m.id.clone(), Bytes::from(text))
        });
        let ticket = self.bench.send_request(Request::SyncGroup(SyncGroup {
            group: GROUPS[group].into(),
            generation: generation - i32::from(stale),
            member,
            instance: instance_of(client),
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        }));
        if stale {
            let received = error(self.bench.sync_reply(ticket).error_code);
            assert_ne!(received, ErrorCode::None);
        } else {
            self.clients[client].sync = Some(ticket);
        }
    }

    fn heartbeat(&mut self, client: usize) {
        let Some(member) = self.clients[client].member.clone() else {
            return;
        };
        let ticket = self.bench.send_request(Request::Heartbeat(Heartbeat {
            group: GROUPS[group_of(client)].into(),
            generation: self.clients[client].generation,
            member,
            instance: instance_of(client),
        }));
        let Reply::Heartbeat(reply) = self.bench.reply(ticket) else {
            panic!("another reply");
        };
        if error(reply.error_code) == ErrorCode::UnknownMemberId {
            self.clients[client].member = None;
        }
    }

    fn leave(&mut self, client: usize, by_instance: bool) {
        let instance = instance_of(client);
        let by_instance = by_instance && instance.is_some();
        let member = self.clients[client].member.take();
        let ticket = self.bench.send_request(Request::LeaveGroup(LeaveGroup {
            group: GROUPS[group_of(client)].into(),
            members: vec![Leaver {
                member: member.filter(|_| !by_instance),
                instance,
                reason: None,
            }],
        }));
        self.bench.reply(ticket);
    }

    /// Commits as a member, with the client's own generation or an earlier or later one.
    fn commit(&mut self, client: usize, later: i32, partition: i32) {
        let group = group_of(client);
        let Some(member) = self.clients[client].member.clone() else {
            return;
        };
        let generation = self.clients[client].generation + later;
        let instance = instance_of(client);
        // The naive rule: a known member of the current generation may commit, except while the group waits for its
        // assignment.
        let allowed = self.view(group).is_some_and(|view| {
            let known = view.members.iter().find(|m| m.id == member);
            let known = known.is_some_and(|m| m.instance == instance);
            let ours = view.generation == generation;
            known && ours && view.state != GroupState::CompletingRebalance
        });
        let from_outside = generation < 0
            && self
                .view(group)
                .is_none_or(|v| v.state == GroupState::Empty);
        let commit = OffsetCommit {
            generation: Some(generation).filter(|g| *g >= 0),
            member: Some(member),
            instance,
            ..commit("t", 0, 0)
        };
        self.commit_as(group, partition, commit, allowed || from_outside);
    }

    fn commit_as(&mut self, group: usize, partition: i32, commit: OffsetCommit, allowed: bool) {
        let offset = self.next();
        let mut commit = OffsetCommit {
            group: GROUPS[group].into(),
            ..commit
        };
        commit.topics = crate::bench::commit("t", partition, offset).topics;
        let received = self.bench.commit(commit.clone());
        let expected = allowed && self.bench.fail.is_none();
        assert_eq!(
            received == ErrorCode::None,
            expected,
            "{received}: {commit:?}"
        );
        if expected {
            self.committed.insert((group, partition), offset);
        }
    }

    fn commit_in(&mut self, producer: i64, group: usize, partition: i32) {
        let offset = self.next();
        let request = OffsetCommit {
            group: GROUPS[group].into(),
            ..commit("t", partition, offset)
        };
        let is_accepted = self.bench.commit_in(producer, request) == ErrorCode::None;
        assert_eq!(is_accepted, self.bench.fail.is_none());
        if is_accepted {
            self.pending.insert((producer, group, partition), offset);
        }
    }

    fn end_transaction(&mut self, producer: i64, commits: bool) {
        let result = TransactionResult::from_committed(commits);
        if self.bench.end(producer, result) != ErrorCode::None {
            return;
        }
        self.pending.retain(|&(writer, group, partition), offset| {
            if writer == producer && commits {
                let committed = self.committed.entry((group, partition)).or_default();
                *committed = (*offset).max(*committed);
            }
            writer != producer
        });
    }

    fn delete(&mut self, group: usize) {
        let ticket = self
            .bench
            .send_request(Request::DeleteGroups(vec![GROUPS[group].into()]));
        let Reply::DeleteGroups(results) = self.bench.reply(ticket) else {
            panic!("another reply");
        };
        if results[0].error_code == 0 {
            self.committed.retain(|(of, _), _| *of != group);
            self.pending.retain(|(_, of, _), _| *of != group);
        }
    }

    fn read_responses(&mut self) {
        for group in 0..GROUPS.len() {
            if self.view(group).is_none() {
                self.incarnations[group] += 1;
            }
        }
        for client in 0..CLIENTS {
            self.read_join(client);
            self.read_sync(client);
        }
    }

    fn read_join(&mut self, client: usize) {
        let ticket = self.clients[client].join;
        let Some(ticket) = ticket.filter(|t| self.bench.has_response(*t)) else {
            return;
        };
        let reply = self.bench.join_reply(ticket);
        let state = &mut self.clients[client];
        state.join = None;
        match error(reply.error_code) {
            ErrorCode::None => {
                assert!(state.member.is_none() || state.member == Some(reply.member_id.clone()));
                let took_over = state.member.is_none() && instance_of(client).is_some();
                state.is_leader = reply.leader == reply.member_id && !reply.skip_assignment;
                state.member = Some(reply.member_id.clone());
                state.generation = reply.generation_id;
                if !reply.members.is_empty() {
                    let names = reply.members.iter().map(|m| &m.member_id);
                    assert!(names.collect::<BTreeSet<_>>().contains(&reply.member_id));
                }
                if !took_over {
                    self.check_join_response(client, (reply.protocol_name, reply.leader));
                }
            }
            ErrorCode::MemberIdRequired => state.member = Some(reply.member_id),
            ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId => state.member = None,
            ErrorCode::GroupMaxSizeReached => state.member = None,
            ErrorCode::InconsistentGroupProtocol
            | ErrorCode::RebalanceInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => {}
            other => panic!("{other}"),
        }
    }

    /// Checks that one coordinator sends the same protocol to all members of a generation.
    fn check_join_response(&mut self, client: usize, received: (Option<Str>, Str)) {
        let group = group_of(client);
        let incarnation = self.incarnations[group] * 10_000 + self.restarts;
        let generation = self.clients[client].generation;
        // Static members are skipped, because a static leader gets a new member id when it is replaced.
        if group_of(client) == group && instance_of(client).is_none() {
            let key = (group, incarnation, generation);
            let first = self.received.entry(key).or_insert_with(|| received.clone());
            assert_eq!(first.0, received.0, "the protocol of {key:?}");
        }
    }

    fn read_sync(&mut self, client: usize) {
        let ticket = self.clients[client].sync;
        let Some(ticket) = ticket.filter(|t| self.bench.has_response(*t)) else {
            return;
        };
        let reply = self.bench.sync_reply(ticket);
        let group = group_of(client);
        self.clients[client].sync = None;
        if reply.error_code != 0 || reply.assignment.is_empty() {
            return;
        }
        let number = number_of(&reply.assignment);
        let key = (
            group,
            self.incarnations[group],
            self.clients[client].generation,
        );
        let first = *self.assigned.entry(key).or_insert(number);
        assert_eq!(first, number, "the assignment of {key:?}");
    }

    fn check(&mut self) {
        let appended = self.mirrored..self.bench.log.len();
        self.bench.replay(&mut self.mirror, appended);
        self.mirrored = self.bench.log.len();
        for group in 0..GROUPS.len() {
            self.check_offsets(group, &[&self.bench.shard, &self.mirror]);
            self.check_stable_offsets(group);
            self.check_owners(group);
        }
    }

    /// Checks that OffsetFetch with `require_stable` returns an offset only if no open transaction can replace it.
    fn check_stable_offsets(&mut self, group: usize) {
        let expected = (0..3).filter_map(|partition| {
            let committed = self.committed.get(&(group, partition));
            let mut pending = self.pending.iter();
            let is_unstable = pending.any(|(&(_, of, p), offset)| {
                (of, p) == (group, partition) && Some(offset) > committed
            });
            if is_unstable {
                Some(Err(ErrorCode::UnstableOffsetCommit))
            } else {
                committed.copied().map(Ok)
            }
        });
        let expected: Vec<_> = expected.collect();
        assert_eq!(self.bench.fetch_all(GROUPS[group], true), expected);
    }

    fn check_offsets(&self, group: usize, shards: &[&GroupShard]) {
        let accepted = self.committed.range((group, i32::MIN)..=(group, i32::MAX));
        let accepted: Vec<_> = accepted.map(|((_, p), offset)| (*p, *offset)).collect();
        for shard in shards {
            let view = shard.group(GROUPS[group], usize::MAX);
            let offsets = view.map(|v| v.offsets).unwrap_or_default();
            let offsets = offsets.iter().map(|(_, p, c)| (p.get(), c.offset.get()));
            assert_eq!(offsets.collect::<Vec<_>>(), accepted);
        }
    }

    /// Checks that a stable group matches the log, and that its assignment comes from a single SyncGroup.
    fn check_owners(&self, group: usize) {
        let Some(view) = self.view(group) else {
            return;
        };
        if view.state != GroupState::Stable {
            return;
        }
        let stored = self.mirror.group(GROUPS[group], 0);
        let stored = stored.expect("it is stored");
        assert_eq!(stored.generation, view.generation);
        assert_eq!(stored.protocol, view.protocol);
        assert_eq!(stored.leader, view.leader);
        assert_eq!(stored.members, view.members);
        let assignments = view.members.iter().map(|m| &m.assignment);
        let assignments: Vec<_> = assignments.filter(|a| !a.is_empty()).collect();
        let owners: BTreeSet<_> = assignments.iter().collect();
        assert_eq!(
            owners.len(),
            assignments.len(),
            "an assignment has one owner"
        );
        let numbers: BTreeSet<_> = assignments.iter().map(|a| number_of(a)).collect();
        assert!(
            numbers.len() <= 1,
            "assignments of several leaders: {numbers:?}"
        );
        let key = (group, self.incarnations[group], view.generation);
        if let (Some(received), Some(held)) = (self.assigned.get(&key), numbers.first()) {
            assert_eq!(received, held, "the assignment of {key:?}");
        }
    }

    /// Stops all clients, and checks that every waiting request gets a response and that no member memory remains.
    fn end(mut self) {
        self.bench.fail = None;
        self.bench.pass(seconds(7_200));
        self.read_responses();
        for (number, client) in self.clients.iter().enumerate() {
            assert_eq!((client.join, client.sync), (None, None), "client {number}");
        }
        let shard = &self.bench.shard;
        let members: usize = shard.sizes().map(|(_, _, members)| members).sum();
        assert_eq!((members, shard.facts().held_bytes), (0, 0));
        self.check();
        let mut compacted = GroupShard::new(Settings::default());
        self.bench.replay(&mut compacted, self.bench.compacted());
        for group in 0..GROUPS.len() {
            self.check_offsets(group, &[&compacted]);
        }
    }
}

fn number_of(assignment: &Bytes) -> u64 {
    let text = std::str::from_utf8(assignment).unwrap();
    text.split(' ').next().unwrap().parse().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases(),
        failure_persistence: None,
        max_shrink_iters: 20_000,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_histories_keep_the_offset_and_assignment_invariants(ops in prop::collection::vec(op(), 1..120)) {
        let mut world = World::new();
        for op in &ops {
            world.apply(op);
        }
        world.end();
    }
}

/// The number of cases, which `CHRONIK_COORDINATOR_CASES` overrides.
fn cases() -> u32 {
    let requested = std::env::var("CHRONIK_COORDINATOR_CASES").ok();
    requested.map_or(400, |cases| cases.parse().unwrap())
}
