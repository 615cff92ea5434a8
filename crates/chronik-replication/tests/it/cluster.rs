//! A simulated cluster of three nodes with one partition, and a network that delays, reorders and drops messages.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_replication::{
    Acks, Diverging, EpochRefused, FetchPosition, Follower, FollowerEffect, FollowerFetch,
    IsrProposal, Leader, LeaderEffects, LeaderFetchResponse, LeaderSettings, MinIsr, Registration,
};
use chronik_types::{BrokerEpoch, Durability, ErrorCode, Instant, LeaderEpoch, NodeId, Offset};

use crate::controller::{Controller, Metadata};
use crate::log::{Log, Record, index, offset};
use crate::random::Random;

const LAG_MAX: Duration = Duration::from_secs(3);

/// The limit on messages in flight. More would only add queueing delay.
const IN_FLIGHT_MAX: usize = 8;

struct Node {
    id: NodeId,
    log: Log,
    /// The checkpointed high watermark.
    known: Offset,
    /// `None` while the process is down.
    broker_epoch: Option<BrokerEpoch>,
    /// How many states of the metadata log the node has applied.
    seen: usize,
    role: Role,
}

enum Role {
    None,
    Leader(Leader),
    Follower(Follower, Option<NodeId>),
}

/// A message in the network. Every request gets a response; if either is lost, the response is an error.
enum Message {
    Fetch(NodeId, BrokerEpoch, NodeId, FetchPosition),
    Fetched(
        NodeId,
        BrokerEpoch,
        FetchPosition,
        LeaderFetchResponse,
        Vec<Record>,
    ),
    Propose(NodeId, BrokerEpoch, IsrProposal),
    Proposed(
        NodeId,
        BrokerEpoch,
        IsrProposal,
        Result<Registration, ErrorCode>,
    ),
}

pub(crate) struct Cluster {
    random: Random,
    now: Instant,
    settings: LeaderSettings,
    controller: Controller,
    nodes: Vec<Node>,
    network: Vec<Message>,
    /// Every record that any leader has ever committed. Consumers may have read these records, and they were
    /// acknowledged to producers with acks=all.
    committed: Vec<Record>,
    /// The leader of each leader epoch.
    led: BTreeMap<LeaderEpoch, (NodeId, BrokerEpoch)>,
    values: u64,
}

impl Cluster {
    pub(crate) fn new(mut random: Random) -> Self {
        let ids = [1, 2, 3].map(NodeId::new);
        let min_isr = random.between(1, 2);
        let durability = match random.below(4) {
            0 => Durability::QuorumMemory,
            _ => Durability::QuorumFsync,
        };
        let node = |id| Node {
            id,
            log: Log::default(),
            known: Offset::ZERO,
            broker_epoch: Some(BrokerEpoch::new(0)),
            seen: 0,
            role: Role::None,
        };
        Self {
            random,
            now: Instant::default(),
            settings: LeaderSettings {
                durability,
                min_isr: MinIsr(min_isr),
                lag_max: LAG_MAX,
            },
            controller: Controller::new(&ids, min_isr),
            nodes: ids.map(node).into(),
            network: Vec::new(),
            committed: Vec::new(),
            led: BTreeMap::new(),
            values: 0,
        }
    }

    pub(crate) fn committed(&self) -> usize {
        self.committed.len()
    }

    pub(crate) fn step(&mut self) {
        let millis = u64::try_from(self.random.below(60)).unwrap();
        self.now = self.now + Duration::from_millis(millis);
        let at = self.random.below(self.nodes.len());
        match self.random.below(201) {
            0..40 => self.append(at),
            40..70 => self.sync(at),
            70..110 => self.fetch(at),
            110..165 => self.deliver_any(),
            165..170 => self.lose_any(),
            170..188 => self.apply_next_metadata(at),
            188 => self.crash(at),
            189..192 => self.start(at),
            192 => self.controller.set_active(self.nodes[at].id, false),
            193..199 => self.unfence(at),
            199 => self.resign(at),
            _ => self.delete(at),
        }
        self.tick(at);
        self.check();
    }

    /// Stops the faults, and asserts that the partition converges within bounded time (I12).
    pub(crate) fn heal(&mut self) {
        for _ in 0..200 {
            self.now = self.now + Duration::from_millis(100);
            for at in 0..self.nodes.len() {
                self.start(at);
                while self.nodes[at].seen < self.controller.history.len() {
                    self.apply_next_metadata(at);
                    self.check();
                }
                self.unfence(at);
                self.sync(at);
                self.fetch(at);
                self.tick(at);
            }
            for _ in 0..self.network.len() {
                self.deliver(0);
            }
            self.check();
            if self.has_converged() {
                return;
            }
        }
        panic!("I12: the partition does not converge\n{}", self.describe());
    }

    fn has_converged(&self) -> bool {
        let all = self.committed.len();
        let is_done = |node: &Node| node.log.end() == all && index(node.high_watermark()) == all;
        self.controller.newest().registration.isr.len() == self.nodes.len()
            && self.nodes.iter().all(is_done)
    }

    fn append(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Role::Leader(leader) = &mut node.role else {
            return;
        };
        if leader.check_append(Acks::All).is_err() {
            return;
        }
        for _ in 0..self.random.between(1, 3) {
            self.values += 1;
            node.log.records.push(Record {
                epoch: leader.epoch(),
                value: self.values,
            });
        }
        leader.on_append(self.now, offset(node.log.end()));
    }

    fn sync(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let end = self.random.between(node.log.synced, node.log.end());
        node.sync(end);
    }

    /// Advances the log start offset, as retention and DeleteRecords do.
    fn delete(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Role::Leader(leader) = &node.role {
            let limit = index(leader.high_watermark()).max(node.log.start);
            let start = self.random.between(node.log.start, limit);
            node.log.move_start(start);
        }
    }

    /// Makes the node resign if it is the leader.
    fn resign(&mut self, at: usize) {
        if let Role::Leader(leader) = &mut self.nodes[at].role {
            let effects = leader.resign();
            self.send_proposal(at, effects);
        }
    }

    fn crash(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.broker_epoch.take().is_some() {
            node.known = node.high_watermark();
            node.role = Role::None;
            node.log.crash(&mut self.random);
            let known = index(node.known).min(node.log.end());
            node.known = offset(self.random.between(0, known));
        }
    }

    fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.broker_epoch.is_none() {
            node.broker_epoch = Some(self.controller.register(node.id));
            node.seen = 0;
        }
    }

    /// A broker is unfenced once it has seen its own registration.
    fn unfence(&mut self, at: usize) {
        let node = &self.nodes[at];
        let seen = node
            .seen
            .checked_sub(1)
            .map(|last| &self.controller.history[last]);
        if seen.is_some_and(|seen| node.broker_epoch == Some(seen.brokers_by_id[&node.id].0)) {
            self.controller.set_active(node.id, true);
        }
    }

    /// The node applies the next state of the metadata.
    fn apply_next_metadata(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(metadata) = self.controller.history.get(node.seen) else {
            return;
        };
        let Some(broker_epoch) = node.broker_epoch else {
            return;
        };
        node.seen += 1;
        if metadata.brokers_by_id[&node.id].0 != broker_epoch {
            // This metadata predates the node's current broker epoch, so it must not make the node a leader or a
            // follower.
            return;
        }
        let registration = &metadata.registration;
        let epoch = registration.leader_epoch;
        let effects = match &mut node.role {
            Role::Leader(leader) if leader.epoch() == epoch => {
                let brokers = |id| metadata.active(id);
                leader.on_registration(self.now, registration, &brokers)
            }
            Role::Follower(follower, _) if follower.leader_epoch() == epoch => return,
            _ => {
                node.known = node.high_watermark().max(offset(node.log.start));
                node.role = lead_or_follow(node, self.now, metadata, self.settings);
                if let Role::Leader(_) = node.role {
                    let earlier = self.led.insert(epoch, (node.id, broker_epoch));
                    assert_eq!(earlier, None, "I3: two leaders of epoch {epoch}");
                }
                LeaderEffects::default()
            }
        };
        self.send_proposal(at, effects);
    }

    fn tick(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Role::Leader(leader) = &mut node.role
            && leader.next_check().is_some_and(|then| then <= self.now)
        {
            let metadata = &self.controller.history[node.seen - 1];
            let effects = leader.check(self.now, &|id| metadata.active(id));
            self.send_proposal(at, effects);
        }
    }

    fn send_proposal(&mut self, at: usize, effects: LeaderEffects) {
        let node = &self.nodes[at];
        if let (Some(proposal), Some(broker_epoch)) = (effects.proposal, node.broker_epoch) {
            self.network
                .push(Message::Propose(node.id, broker_epoch, proposal));
        }
    }

    fn fetch(&mut self, at: usize) {
        let node = &self.nodes[at];
        let Role::Follower(follower, Some(leader)) = &node.role else {
            return;
        };
        let position = node
            .log
            .as_follower(|log| follower.next_fetch(self.now, log));
        if let (Some(position), Some(broker_epoch)) = (position, node.broker_epoch)
            && self.network.len() < IN_FLIGHT_MAX
        {
            self.network
                .push(Message::Fetch(node.id, broker_epoch, *leader, position));
        }
    }

    fn deliver_any(&mut self) {
        if !self.network.is_empty() {
            let which = self.random.below(self.network.len());
            self.deliver(which);
        }
    }

    fn lose_any(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let which = self.random.below(self.network.len());
        let outcome = match self.network.remove(which) {
            Message::Fetch(node, broker_epoch, _, requested)
            | Message::Fetched(node, broker_epoch, requested, _, _) => Message::Fetched(
                node,
                broker_epoch,
                requested,
                failed(ErrorCode::NetworkException),
                vec![],
            ),
            Message::Propose(node, broker_epoch, proposal)
            | Message::Proposed(node, broker_epoch, proposal, _) => Message::Proposed(
                node,
                broker_epoch,
                proposal,
                Err(ErrorCode::RequestTimedOut),
            ),
        };
        self.network.push(outcome);
    }

    fn deliver(&mut self, which: usize) {
        match self.network.remove(which) {
            Message::Fetch(node, broker_epoch, leader, requested) => {
                let at = self.at(leader);
                let (response, records) = self.serve(at, node, broker_epoch, &requested);
                self.network.push(Message::Fetched(
                    node,
                    broker_epoch,
                    requested,
                    response,
                    records,
                ));
            }
            Message::Fetched(node, broker_epoch, requested, response, records) => {
                let at = self.at(node);
                if self.nodes[at].broker_epoch == Some(broker_epoch) {
                    self.nodes[at].take(self.now, &requested, &response, records);
                }
            }
            Message::Propose(node, broker_epoch, proposal) => {
                let is_registered = self.controller.newest().brokers_by_id[&node].0 == broker_epoch;
                let response = if is_registered {
                    self.controller.alter(node, &proposal)
                } else {
                    Err(ErrorCode::StaleBrokerEpoch)
                };
                self.network
                    .push(Message::Proposed(node, broker_epoch, proposal, response));
            }
            Message::Proposed(node, broker_epoch, proposal, response) => {
                let at = self.at(node);
                let node = &mut self.nodes[at];
                if let Role::Leader(leader) = &mut node.role
                    && node.broker_epoch == Some(broker_epoch)
                {
                    let metadata = &self.controller.history[node.seen - 1];
                    let response = response.as_ref().map_err(|code| *code);
                    let brokers = |id| metadata.active(id);
                    let effects = leader.on_response(self.now, &proposal, response, &brokers);
                    self.send_proposal(at, effects);
                }
            }
        }
    }

    /// Serves one follower fetch, as the server does around [`Leader`].
    fn serve(
        &mut self,
        at: usize,
        from: NodeId,
        broker_epoch: BrokerEpoch,
        requested: &FetchPosition,
    ) -> (LeaderFetchResponse, Vec<Record>) {
        let node = &mut self.nodes[at];
        let Role::Leader(leader) = &mut node.role else {
            return (failed(ErrorCode::NotLeaderOrFollower), vec![]);
        };
        match leader.check_epoch(Some(requested.leader_epoch)) {
            Err(EpochRefused::Fenced) => return (failed(ErrorCode::FencedLeaderEpoch), vec![]),
            Err(EpochRefused::Unknown) => return (failed(ErrorCode::UnknownLeaderEpoch), vec![]),
            Ok(()) => {}
        }
        let mut response = LeaderFetchResponse {
            error: ErrorCode::None,
            diverging: None,
            high_watermark: Some(leader.high_watermark()),
            log_start: Some(offset(node.log.start)),
            has_records: false,
        };
        let from_offset = index(requested.fetch_offset);
        let end = requested
            .last_fetched_epoch
            .map(|epoch| (epoch, node.log.epoch_end(epoch)));
        response.diverging = match end {
            Some((asked_epoch, Some((epoch, end)))) => {
                let diverges = epoch < asked_epoch || end < requested.fetch_offset;
                diverges.then_some(Diverging {
                    epoch,
                    end_offset: end,
                })
            }
            _ => None,
        };
        if from_offset < node.log.start || matches!(end, Some((_, None))) {
            response.error = ErrorCode::OffsetOutOfRange;
            return (response, vec![]);
        }
        if response.diverging.is_some() {
            return (response, vec![]);
        }
        let fetch = FollowerFetch {
            node: from,
            broker_epoch,
            fetch_offset: requested.fetch_offset,
            durable_offset: match self.settings.durability {
                Durability::QuorumFsync => requested.durable_offset,
                Durability::QuorumMemory => None,
            },
            log_start: requested.log_start,
            cleanup: chronik_replication::CleanupReport::default(),
        };
        let metadata = &self.controller.history[node.seen - 1];
        let effects = match leader.on_fetch(self.now, &fetch, offset(node.log.start), &|id| {
            metadata.active(id)
        }) {
            Ok(effects) => effects,
            Err(_) => return (failed(ErrorCode::NotLeaderOrFollower), vec![]),
        };
        response.high_watermark = Some(leader.high_watermark());
        let upto = self.random.between(from_offset, node.log.end());
        let records = node.log.records[from_offset..upto].to_vec();
        response.has_records = !records.is_empty();
        self.send_proposal(at, effects);
        (response, records)
    }

    fn at(&self, node: NodeId) -> usize {
        self.nodes.iter().position(|n| n.id == node).unwrap()
    }

    fn describe(&self) -> String {
        let mut text = format!(
            "{} committed, {:?}",
            self.committed(),
            self.controller.newest()
        );
        for node in &self.nodes {
            let role = match &node.role {
                Role::None => "down or new".to_owned(),
                Role::Leader(leader) => format!("{leader:?}"),
                Role::Follower(follower, leader) => format!("{follower:?} of {leader:?}"),
            };
            let log = node.log.describe();
            text += &format!(
                "\n{}: {log}, committed {}, {role}",
                node.id,
                node.high_watermark()
            );
        }
        text
    }

    fn check(&mut self) {
        if self.settings.durability == Durability::QuorumMemory {
            // Treat every write as synced. `quorum-memory` only promises to survive a killed process, and a killed
            // process loses nothing that it has written.
            self.nodes.iter_mut().for_each(Node::sync_all);
        }
        for node in &self.nodes {
            let end = index(node.high_watermark());
            if let Role::Leader(_) = node.role
                && end > self.committed.len()
            {
                let more = &node.log.records[self.committed.len()..end];
                self.committed.extend_from_slice(more);
            }
        }
        for node in self.nodes.iter().filter(|node| node.broker_epoch.is_some()) {
            let end = index(node.high_watermark());
            let holds = end <= self.committed.len() && node.log.holds(&self.committed, end);
            let name = node.id;
            assert!(
                holds,
                "I2: {name} has other records below {end}\n{}",
                self.describe()
            );
        }
        let newest = &self.controller.newest().registration;
        for member in newest.isr.iter().chain(&newest.elr) {
            let log = &self.nodes[self.at(*member)].log;
            let end = self.committed.len();
            assert!(
                log.synced >= end && log.holds(&self.committed, end),
                "I1, I6: {member} may be elected but lacks records below {end}\n{}",
                self.describe()
            );
        }
    }
}

impl Node {
    fn high_watermark(&self) -> Offset {
        match &self.role {
            Role::None => self.known,
            Role::Leader(leader) => leader.high_watermark(),
            Role::Follower(follower, _) => follower.high_watermark(),
        }
    }

    fn sync(&mut self, end: usize) {
        if self.broker_epoch.is_some() {
            self.log.synced = end;
            if let Role::Leader(leader) = &mut self.role {
                leader.on_local_durable(offset(end));
            }
        }
    }

    fn sync_all(&mut self) {
        self.sync(self.log.end());
    }

    /// Handles one fetch response, as the server does around [`Follower`].
    fn take(
        &mut self,
        now: Instant,
        requested: &FetchPosition,
        response: &LeaderFetchResponse,
        records: Vec<Record>,
    ) {
        let Role::Follower(follower, _) = &mut self.role else {
            return;
        };
        let log = &mut self.log;
        match log.as_follower(|log| follower.on_response(now, requested, response, log)) {
            FollowerEffect::None | FollowerEffect::Pause(_) | FollowerEffect::AwaitMetadata => {
                return;
            }
            FollowerEffect::Advance(progress) => {
                log.move_start(index(progress.log_start));
                return;
            }
            FollowerEffect::Append { epoch_max } => {
                let records = records.into_iter().take_while(|r| r.epoch <= epoch_max);
                log.records.extend(records);
            }
            FollowerEffect::TruncateTo(end) => log.truncate(index(end)),
            FollowerEffect::ResetTo(start) => log.reset(index(start)),
            effect @ FollowerEffect::CommittedDataMissing { .. } => {
                panic!("I2: {} finds {effect:?}", self.id)
            }
        }
        if let Some(progress) = log.as_follower(|log| follower.on_changed(log)) {
            log.move_start(index(progress.log_start));
        }
    }
}

fn lead_or_follow(
    node: &mut Node,
    now: Instant,
    metadata: &Metadata,
    settings: LeaderSettings,
) -> Role {
    let registration = &metadata.registration;
    let epoch = registration.leader_epoch;
    if metadata.leader == Some(node.id) {
        node.log.note_epoch(epoch);
        let log = node.log.as_leader();
        Role::Leader(Leader::new(
            now,
            node.id,
            registration,
            node.known,
            log,
            settings,
        ))
    } else {
        Role::Follower(Follower::new(epoch, None, node.known), metadata.leader)
    }
}

fn failed(error: ErrorCode) -> LeaderFetchResponse {
    LeaderFetchResponse {
        error,
        diverging: None,
        high_watermark: None,
        log_start: None,
        has_records: false,
    }
}
