//! Random clients of both protocols against the coordinator, with lost and repeated requests, failed
//! appends, and failovers to compacted logs.
//!
//! The model is the set of partitions that each client believes it owns. No partition may be owned by two members, and
//! once the faults stop, the group must become stable with every partition of its topics assigned.

use std::collections::BTreeMap;

use chronik_coordinator::{AppendFailed, Ticket};
use chronik_protocol::Str;
use chronik_types::ErrorCode;
use proptest::prelude::*;

use super::migration::{classic_join, decode, send_sync};
use super::*;

const CLIENTS: usize = 4;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    None,
    LostResponse,
    Repeated,
    FailedAppend,
}

#[derive(Clone, Debug)]
enum Action {
    Step(usize, Fault),
    /// A client revokes the partitions that are no longer assigned to it.
    Revoke(usize),
    Subscribe(usize, usize),
    /// A client is replaced by a new process. The flags say whether the new process uses the classic protocol, and
    /// whether the old one leaves the group first.
    Restart(usize, bool, bool),
    Partitions(usize, usize),
    Wait(u64),
    /// A failover to a partly compacted log. The first field says how many eighths of the log are compacted, and the
    /// second whether compaction drops tombstones.
    Failover(usize, bool),
}

fn action() -> impl Strategy<Value = Action> {
    let client = || 0..CLIENTS;
    let fault = prop_oneof![
        6 => Just(Fault::None),
        1 => Just(Fault::LostResponse),
        1 => Just(Fault::Repeated),
        1 => Just(Fault::FailedAppend),
    ];
    prop_oneof![
        24 => (client(), fault).prop_map(|(at, fault)| Action::Step(at, fault)),
        6 => client().prop_map(Action::Revoke),
        2 => (client(), 0..8_usize).prop_map(|(at, topics)| Action::Subscribe(at, topics)),
        3 => (client(), any::<bool>(), prop::bool::weighted(0.8)).prop_map(|(at, a, b)| Action::Restart(at, a, b)),
        1 => (0..3_usize, 1..3_usize).prop_map(|(topic, more)| Action::Partitions(topic, more)),
        2 => prop_oneof![4 => 0..3_000_u64, 1 => 0..50_000_u64].prop_map(Action::Wait),
        2 => (0..=8_usize, any::<bool>()).prop_map(|(eighths, drop)| Action::Failover(eighths, drop)),
    ]
}

#[derive(Default, Debug)]
struct Consumer {
    id: Str,
    is_classic: bool,
    /// The subscription, with one bit for each of [`TOPICS`].
    topics: usize,
    /// The member epoch or generation, or 0 if the client must join.
    epoch: i32,
    owned: Partitions,
    assigned: Partitions,
    /// Whether the next heartbeat has all fields.
    is_full: bool,
    reported: Partitions,
    /// The pending JoinGroup or SyncGroup of a classic client.
    waiting: Option<Ticket>,
}

impl Consumer {
    fn topic_names(&self) -> Vec<&'static str> {
        let topics = (0..3).filter(|topic| self.topics >> topic & 1 == 1);
        topics.map(|topic| TOPICS[topic]).collect()
    }

    fn lose_partitions(&mut self) {
        (self.owned, self.assigned) = Default::default();
    }
}

struct World {
    bench: Bench,
    clients: [Consumer; CLIENTS],
    partitions: [usize; 3],
    processes: usize,
}

impl World {
    fn new(protocols: [bool; CLIENTS]) -> Self {
        let initial_rebalance_delay = Duration::ZERO;
        let mut world = Self {
            bench: start(Settings {
                initial_rebalance_delay,
                ..Settings::default()
            }),
            clients: Default::default(),
            partitions: [4, 2, 0],
            processes: 0,
        };
        world.apply(Action::Partitions(0, 1));
        for (at, is_classic) in protocols.into_iter().enumerate() {
            world.apply(Action::Restart(at, is_classic, false));
        }
        world
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::Step(at, fault) => {
                self.bench.fail = (fault == Fault::FailedAppend).then_some(AppendFailed::TimedOut);
                if self.clients[at].is_classic {
                    self.step_classic(at)
                } else {
                    self.step(at, fault)
                }
                self.bench.fail = None;
            }
            Action::Revoke(at) => self.clients[at].owned = self.clients[at].assigned.clone(),
            Action::Subscribe(at, topics) if !self.clients[at].is_classic => {
                self.clients[at].topics = topics;
                self.clients[at].is_full = true;
            }
            Action::Subscribe(..) => {}
            Action::Restart(at, is_classic, leaves) => self.restart(at, is_classic, leaves),
            Action::Partitions(topic, more) => {
                self.partitions[topic] += more;
                // In this model the classic leader does not watch the topic metadata, so the classic clients are made
                // to rejoin.
                for client in self.clients.iter_mut().filter(|client| client.is_classic) {
                    client.is_full = true;
                }
                self.bench
                    .set_cluster(self.partitions, Duration::from_millis(500));
            }
            Action::Wait(millis) => self.bench.pass(Duration::from_millis(millis)),
            Action::Failover(eighths, drops_tombstones) => {
                self.fail_over(eighths, drops_tombstones)
            }
        }
        self.check_owners();
    }

    fn restart(&mut self, at: usize, is_classic: bool, leaves: bool) {
        self.processes += 1;
        let id = if is_classic {
            String::new()
        } else {
            format!("new-{}", self.processes)
        };
        let new = Consumer {
            id: id.into(),
            is_classic,
            topics: [7, 7, 3, 1][at],
            ..Consumer::default()
        };
        let old = std::mem::replace(&mut self.clients[at], new);
        if leaves && old.is_classic {
            self.bench.leave(&[(Some(&old.id), None)]);
        } else if leaves {
            self.bench.beat(Beat {
                member_epoch: if at == 0 { -2 } else { -1 },
                ..request(at, &old)
            });
        }
        self.bench.pass(Duration::ZERO);
    }

    fn step(&mut self, at: usize, fault: Fault) {
        let client = &mut self.clients[at];
        let request = request(at, client);
        let response = self.bench.send_beat(request.clone());
        if fault == Fault::Repeated {
            let again = self.bench.send_beat(request.clone());
            // The duplicate must succeed too if it lists its owned partitions. Without that list it may be fenced,
            // because it may carry the previous epoch.
            assert!(
                response.error_code != 0
                    || request.topic_partitions.is_none()
                    || again.error_code == 0
            );
        }
        client.reported = client.owned.clone();
        client.is_full = fault != Fault::None;
        match error(response.error_code) {
            _ if fault == Fault::LostResponse => {}
            ErrorCode::None => {
                client.epoch = response.member_epoch;
                if let Some(assigned) = assigned(&response) {
                    client.owned.extend(&assigned);
                    client.assigned = assigned;
                }
            }
            ErrorCode::CoordinatorNotAvailable => {}
            ErrorCode::UnknownMemberId
            | ErrorCode::GroupIdNotFound
            | ErrorCode::UnreleasedInstanceId => {
                client.lose_partitions();
                client.epoch = 0;
            }
            other => panic!("{other}: a correct client is never fenced: {client:?}"),
        }
    }

    /// Runs one step of a classic consumer. It rebalances eagerly, so it revokes all partitions before it joins.
    fn step_classic(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let code = match client.waiting {
            Some(ticket) if !self.bench.has_response(ticket) => return,
            Some(ticket) => return self.receive_classic(at, ticket),
            None if client.epoch == 0 || client.is_full => ErrorCode::RebalanceInProgress,
            None => self.bench.heartbeat(&client.id, client.epoch),
        };
        if code != ErrorCode::None {
            client.lose_partitions();
            let id = Some(client.id.as_str()).filter(|id| !id.is_empty());
            let mut join = classic_join(id, &client.topic_names(), &client.owned);
            join.requires_known_member_id = true;
            client.waiting = Some(self.bench.send_join(join));
            client.epoch = 0;
            client.is_full = false;
            self.bench.pass(Duration::ZERO);
        }
    }

    fn receive_classic(&mut self, at: usize, ticket: Ticket) {
        self.clients[at].waiting = None;
        let code = match self.bench.reply(ticket) {
            Reply::JoinGroup(joined) => {
                let id = joined.member_id;
                let generation = joined.generation_id;
                if joined.error_code == 0 {
                    let ids: Vec<Str> = joined
                        .members
                        .into_iter()
                        .map(|member| member.member_id)
                        .collect();
                    let assignments = self.assign_as_leader(&ids);
                    let ticket = send_sync(&mut self.bench, &id, generation, &assignments);
                    self.clients[at].waiting = Some(ticket);
                    self.clients[at].epoch = generation;
                }
                if !id.is_empty() {
                    self.clients[at].id = id;
                }
                error(joined.error_code)
            }
            Reply::SyncGroup(synced) => {
                // If the member has been removed meanwhile, `check_owners` discards this assignment.
                let client = &mut self.clients[at];
                client.owned = decode(&synced.assignment);
                client.assigned = client.owned.clone();
                error(synced.error_code)
            }
            other => panic!("{other:?}"),
        };
        if code != ErrorCode::None {
            self.clients[at].epoch = 0;
        }
        if code == ErrorCode::UnknownMemberId {
            self.clients[at].id = Str::EMPTY;
        }
    }

    /// Assigns the partitions round robin to the members that are still running, as a classic group leader would.
    fn assign_as_leader(&self, ids: &[Str]) -> Vec<(Str, Partitions)> {
        let mut assigned: BTreeMap<Str, Partitions> = BTreeMap::new();
        for (n, partition) in self.all_partitions(7).into_iter().enumerate() {
            let subscribes = |consumer: &&Consumer| {
                ids.contains(&consumer.id) && consumer.topics >> partition.0 & 1 == 1
            };
            if let Some(client) = self.clients.iter().filter(subscribes).cycle().nth(n) {
                assigned
                    .entry(client.id.clone())
                    .or_default()
                    .insert(partition);
            }
        }
        assigned.into_iter().collect()
    }

    fn all_partitions(&self, topics: usize) -> Partitions {
        let topics = (0..3).filter(|topic| topics >> topic & 1 == 1);
        let indexes = |topic: usize| {
            (0..)
                .take(self.partitions[topic])
                .map(move |index| (topic, index))
        };
        topics.flat_map(indexes).collect()
    }

    fn fail_over(&mut self, eighths: usize, drops_tombstones: bool) {
        let before = self.bench.describe();
        let tail = self.bench.log.split_off(self.bench.log.len() * eighths / 8);
        let kept = self
            .bench
            .compacted()
            .into_iter()
            .map(|at| self.bench.log[at].clone());
        let kept = kept.filter(|record| record.value.is_some() || !drops_tombstones);
        self.bench.log = kept.chain(tail).collect();
        self.bench.restart();
        if before.error_code == 0 {
            assert_eq!(self.bench.describe(), before);
        } else {
            assert_ne!(self.bench.describe().error_code, 0);
        }
    }

    fn check_owners(&mut self) {
        let group = self.bench.shard.group("g", 0);
        let members = group.map(|group| group.members).unwrap_or_default();
        let mut owned = Partitions::new();
        for client in &mut self.clients {
            // A removed client does not count as an owner, because its offset commits are fenced.
            if !members.iter().any(|member| member.id == client.id) {
                client.lose_partitions();
                // Make the client rejoin. It might not notice its removal otherwise, because after a failover a classic
                // group forgets an unfinished rebalance, including the members that were removed in it.
                client.is_full = true;
            }
            for partition in &client.owned {
                assert!(owned.insert(*partition), "{partition:?} has two owners");
            }
        }
    }

    fn settle(&mut self) {
        let topics = self
            .clients
            .iter()
            .fold(0, |topics, client| topics | client.topics);
        for _ in 0..60 {
            for at in [0, 1, 2, 3, 0, 1, 2, 3] {
                self.apply(Action::Step(at, Fault::None));
                self.apply(Action::Revoke(at));
            }
            let owned: Partitions = self
                .clients
                .iter()
                .flat_map(|client| client.owned.clone())
                .collect();
            if self.bench.state() == "Stable" && owned == self.all_partitions(topics) {
                return;
            }
            self.apply(Action::Wait(4_000));
        }
        panic!(
            "not stable: {:#?}\n{}",
            self.clients,
            self.bench.transcript()
        );
    }
}

/// The next heartbeat of a client. The first client is a static member.
fn request(at: usize, client: &Consumer) -> Beat {
    let mut request = beat(&client.id, client.epoch);
    request.instance_id = (at == 0).then(|| "host-1".into());
    if client.is_full || client.epoch == 0 {
        let names = client.topic_names().into_iter().map(Str::from);
        request.subscribed_topic_names = Some(names.collect());
        request.rebalance_timeout_ms = 20_000;
        request.server_assignor = (at == 3).then(|| "range".into());
    } else if client.owned == client.reported {
        return request;
    }
    owning(request, &client.owned)
}

proptest! {
    #![proptest_config(crate::bench::cases(30))]

    #[test]
    fn a_partition_never_has_two_owners_and_a_stable_group_owns_all(
        protocols in prop::array::uniform4(prop::bool::weighted(0.4)),
        actions in prop::collection::vec(action(), 0..150),
    ) {
        let mut world = World::new(protocols);
        for action in actions {
            world.apply(action);
        }
        world.settle();
    }
}
