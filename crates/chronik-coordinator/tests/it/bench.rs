//! A test harness: a group shard with an in-memory log and a clock that the test advances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_coordinator::{
    After, Answer, AppendFailed, BatchKind, Client, ClusterMetadata, CommitPartition, CommitTopic,
    CoordinatorShard, Decision, FetchTopic, FollowUp, GroupShard, GroupView, Heartbeat, JoinGroup,
    LeaveGroup, Leaver, Now, OffsetCommit, OffsetFetch, Protocol, Record, Reply, Request, Settings,
    SyncGroup, Ticket, TxnOffsetCommit,
};
use chronik_protocol::generated::{
    JoinGroupResponse, LeaveGroupResponse, OffsetCommitResponse, SyncGroupResponse,
};
use chronik_protocol::{BatchBuilder, Codec, Str};
use chronik_types::{
    ErrorCode, Instant, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp,
    TransactionMarker, TransactionResult, TransactionVersion, Uuid,
};
use proptest::test_runner::Config as ProptestConfig;

/// The wall clock's start time, chosen so that the wall clock differs from the monotonic clock.
const WALL_START: i64 = 1_700_000_000_000;

pub(crate) struct Bench {
    pub(crate) shard: GroupShard,
    /// The metadata that a new coordinator gets.
    pub(crate) cluster: Option<Arc<dyn ClusterMetadata>>,
    settings: Settings,
    now_ms: u64,
    /// How far the wall clock has jumped ahead.
    pub(crate) wall_jump: Duration,
    pub(crate) is_expiry_suspended: bool,
    pub(crate) serving_since: Option<Instant>,
    pub(crate) log: Vec<Record>,
    /// The entries of `log` that are transactional or markers, by index. A marker has an empty record.
    kinds: BTreeMap<usize, BatchKind>,
    /// The size of the largest appended batch, in bytes.
    pub(crate) largest_batch: usize,
    /// While this is set, every append fails with this error.
    pub(crate) fail: Option<AppendFailed>,
    tickets: u64,
    answers: BTreeMap<Ticket, Answer<Reply>>,
    uuids: u32,
    skips_invariants: bool,
}

pub(crate) fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

/// Returns a proptest configuration with this number of cases, unless `PROPTEST_CASES` overrides it.
pub(crate) fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").map_or(cases, |cases| cases.parse().unwrap()),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

pub(crate) fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The JoinGroup of a dynamic consumer in group `g`, whose client supports MEMBER_ID_REQUIRED (KIP-394).
pub(crate) fn consumer(client: &str) -> JoinGroup {
    JoinGroup {
        group: "g".into(),
        member: None,
        instance: None,
        client: Client {
            id: client.into(),
            host: "/127.0.0.1".into(),
        },
        session_timeout: seconds(10),
        rebalance_timeout: seconds(60),
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range", &["orders"])],
        reason: None,
        requires_known_member_id: true,
        skip_assignment_allowed: true,
        new_member: Uuid::ZERO,
    }
}

pub(crate) fn static_consumer(instance: &str) -> JoinGroup {
    JoinGroup {
        instance: Some(instance.into()),
        requires_known_member_id: false,
        ..consumer(instance)
    }
}

/// A JoinGroup protocol with this assignor name and a consumer subscription to `topics`.
pub(crate) fn protocol(name: &str, topics: &[&str]) -> Protocol {
    let mut metadata = vec![0, 0];
    metadata.extend(u32::try_from(topics.len()).unwrap().to_be_bytes());
    for topic in topics {
        metadata.extend(u16::try_from(topic.len()).unwrap().to_be_bytes());
        metadata.extend(topic.as_bytes());
    }
    metadata.extend((-1_i32).to_be_bytes());
    Protocol {
        name: name.into(),
        metadata: metadata.into(),
    }
}

pub(crate) fn commit(topic: &str, partition: i32, offset: i64) -> OffsetCommit {
    OffsetCommit {
        group: "g".into(),
        generation: None,
        member: None,
        instance: None,
        retention: None,
        supports_member_epochs: true,
        is_restore: false,
        topics: vec![CommitTopic {
            name: topic.into(),
            topic_id: None,
            partitions: vec![CommitPartition {
                partition: PartitionId::new(partition),
                offset: Offset::new(offset),
                leader_epoch: None,
                metadata: Str::EMPTY,
            }],
        }],
    }
}

impl Bench {
    pub(crate) fn new() -> Self {
        Self::with(Settings::default())
    }

    pub(crate) fn with(settings: Settings) -> Self {
        Self {
            shard: GroupShard::new(settings.clone()),
            settings,
            cluster: None,
            now_ms: 1_000,
            wall_jump: Duration::ZERO,
            is_expiry_suspended: false,
            serving_since: None,
            log: Vec::new(),
            kinds: BTreeMap::new(),
            largest_batch: 0,
            fail: None,
            tickets: 0,
            answers: BTreeMap::new(),
            uuids: 0,
            skips_invariants: false,
        }
    }

    pub(crate) fn now(&self) -> Now {
        let wall_ms = u128::from(self.now_ms) + self.wall_jump.as_millis();
        Now {
            instant: Instant::from_nanos(self.now_ms * 1_000_000),
            wall: Timestamp::from_millis(WALL_START + i64::try_from(wall_ms).unwrap()),
            is_expiry_suspended: self.is_expiry_suspended,
            serving_since: self.serving_since,
        }
    }

    /// Sends a request, and returns the ticket for its response, which may come later.
    pub(crate) fn send_request(&mut self, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let decision = self.shard.handle(self.now(), request, ticket);
        self.finish(decision);
        ticket
    }

    fn finish(&mut self, decision: Decision<FollowUp>) {
        let mut records = decision.records.clone();
        let kind = GroupShard::batch_kind(&decision);
        if let BatchKind::Marker(_) = kind {
            let key = Bytes::new();
            let value = None;
            records.push(Record { key, value });
        }
        let outcome = match self.fail {
            Some(failed) if !records.is_empty() => Err(failed),
            _ => Ok(()),
        };
        let responses = self.shard.finish(self.now(), decision, outcome);
        if outcome.is_ok() && !records.is_empty() {
            let mut batch = BatchBuilder::new(Codec::None);
            for Record { key, value } in &records {
                batch.push(0, Some(key), value.as_deref(), &[]).unwrap();
            }
            self.largest_batch = self.largest_batch.max(batch.build().unwrap().len());
            if kind != BatchKind::Plain {
                let indexes = self.log.len()..self.log.len() + records.len();
                self.kinds.extend(indexes.map(|index| (index, kind)));
            }
            self.log.extend(records);
        }
        self.take(responses);
        if !self.skips_invariants {
            self.shard.check_invariants();
        }
    }

    fn take(&mut self, responses: Vec<Answer<Reply>>) {
        for response in responses {
            let ticket = response.ticket;
            let earlier = self.answers.insert(ticket, response);
            assert!(earlier.is_none(), "{ticket:?} is answered twice");
        }
    }

    /// Advances the clock, and fires each timer at its deadline.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now_ms + u64::try_from(time.as_millis()).unwrap();
        loop {
            while let Some(decision) = self.shard.due(self.now()) {
                self.finish(decision);
            }
            self.shard.check_invariants();
            let next = self.shard.next_deadline();
            let next = next.map(|at| at.as_nanos().div_ceil(1_000_000));
            match next {
                Some(at) if at <= end => self.now_ms = at.max(self.now_ms + 1),
                _ => break,
            }
        }
        self.now_ms = self.now_ms.max(end);
    }

    /// Simulates a failover: a new coordinator loads the log, and the old one responds to its waiting requests.
    pub(crate) fn restart(&mut self) {
        let mut next = GroupShard::new(self.settings.clone());
        let shard = std::mem::replace(&mut self.shard, GroupShard::new(self.settings.clone()));
        self.take(shard.unload());
        self.replay(&mut next, 0..self.log.len());
        self.shard = next;
        self.shard.loaded(self.now());
        if let Some(cluster) = self.cluster.clone() {
            self.shard.metadata_changed(self.now(), cluster);
        }
        self.shard.check_invariants();
    }

    fn kind(&self, index: usize) -> BatchKind {
        self.kinds.get(&index).copied().unwrap_or(BatchKind::Plain)
    }

    /// Replays these entries of the log.
    pub(crate) fn replay(&self, shard: &mut GroupShard, indexes: impl IntoIterator<Item = usize>) {
        for index in indexes {
            let key = Some(&self.log[index].key);
            let value = self.log[index].value.as_ref();
            match self.kind(index) {
                BatchKind::Plain => shard.replay(key, value).unwrap(),
                BatchKind::Transactional(id, _) => {
                    shard.replay_transactional(id, key, value).unwrap()
                }
                BatchKind::Marker(marker) => shard.replay_marker(marker.producer_id, marker.result),
            }
        }
    }

    /// The entries that compaction keeps: markers, open transactions, and the last committed record of
    /// each key.
    pub(crate) fn compacted(&self) -> Vec<usize> {
        let mut results = BTreeMap::new();
        let mut keys = BTreeSet::new();
        let mut kept = Vec::new();
        for (index, record) in self.log.iter().enumerate().rev() {
            let is_kept = match self.kind(index) {
                BatchKind::Plain => keys.insert(&record.key),
                BatchKind::Transactional(id, _) => match results.get(&id) {
                    Some(TransactionResult::Commit) => keys.insert(&record.key),
                    Some(TransactionResult::Abort) => false,
                    None => true,
                },
                BatchKind::Marker(marker) => {
                    results.insert(marker.producer_id, marker.result);
                    true
                }
            };
            kept.extend(is_kept.then_some(index));
        }
        kept.reverse();
        kept
    }

    /// Compacts the log and restarts from it. The log must not contain transactions.
    pub(crate) fn restart_compacted(&mut self) {
        assert!(self.kinds.is_empty());
        let kept = self.compacted().into_iter();
        self.log = kept.map(|index| self.log[index].clone()).collect();
        self.restart();
    }

    /// One record per line: key and value in hexadecimal, or `-` for a tombstone.
    pub(crate) fn log_as_hex(&self) -> String {
        let hex =
            |bytes: &Bytes| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
        let lines = self.log.iter().map(|record| {
            let value = record.value.as_ref().map_or_else(|| "-".to_owned(), hex);
            format!("{} {value}\n", hex(&record.key))
        });
        lines.collect()
    }

    /// Restarts with the records of [`Self::log_as_hex`].
    pub(crate) fn load_hex(mut self, sample: &str) -> Self {
        let bytes = |hex: &str| -> Bytes {
            let starts = (0..hex.len()).step_by(2);
            starts
                .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
                .collect()
        };
        for (key, value) in sample.lines().filter_map(|line| line.split_once(' ')) {
            let key = bytes(key);
            let value = (value != "-").then(|| bytes(value));
            self.log.push(Record { key, value });
        }
        self.restart();
        self
    }

    pub(crate) fn call(&mut self, request: Request) -> Reply {
        let ticket = self.send_request(request);
        self.reply(ticket)
    }

    pub(crate) fn delete_group(&mut self) -> ErrorCode {
        match self.call(Request::DeleteGroups(vec!["g".into()])) {
            Reply::DeleteGroups(results) => error(results[0].error_code),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn restart_with(&mut self, settings: Settings) {
        self.settings = settings;
        self.restart();
    }

    pub(crate) fn has_response(&self, ticket: Ticket) -> bool {
        self.answers.contains_key(&ticket)
    }

    pub(crate) fn reply(&mut self, ticket: Ticket) -> Reply {
        let reply = self.answers.remove(&ticket);
        let response = reply.unwrap_or_else(|| panic!("{ticket:?} has no answer"));
        response.reply
    }

    /// Returns when a response that the shard has produced may be sent: at once, or after the commit.
    pub(crate) fn after(&self, ticket: Ticket) -> After {
        self.answers[&ticket].after
    }

    pub(crate) fn group(&self) -> GroupView {
        let group = self.shard.group("g", usize::MAX);
        group.expect("the group exists")
    }

    pub(crate) fn state(&self) -> &'static str {
        let group = self.shard.group("g", 0);
        group.map_or("Dead", |g| g.state.as_str())
    }

    /// The events of the group, without their times.
    pub(crate) fn transcript(&self) -> String {
        let events = self.shard.events("g");
        let lines = events.map(|e| format!("{}: {}\n", e.generation, e.what));
        lines.collect()
    }

    // Requests of members.

    /// Sends a JoinGroup, with a different UUID for the new member id each time.
    pub(crate) fn send_join(&mut self, mut join: JoinGroup) -> Ticket {
        self.uuids += 1;
        let mut bytes = [self.uuids.to_be_bytes()[3]; 16];
        bytes[12..].copy_from_slice(&self.uuids.to_be_bytes());
        join.new_member = Uuid::from_bytes(bytes);
        self.send_request(Request::JoinGroup(join))
    }

    /// Joins without the MEMBER_ID_REQUIRED round trip, and skips the invariant checks.
    pub(crate) fn join_unchecked(&mut self, join: JoinGroup) -> Ticket {
        self.skips_invariants = true;
        let ticket = self.send_join(JoinGroup {
            requires_known_member_id: false,
            ..join
        });
        self.skips_invariants = false;
        ticket
    }

    pub(crate) fn join_reply(&mut self, ticket: Ticket) -> JoinGroupResponse {
        match self.reply(ticket) {
            Reply::JoinGroup(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Requests a member id, as a client with KIP-394 does.
    pub(crate) fn get_id(&mut self, join: JoinGroup) -> Str {
        let ticket = self.send_join(join);
        let reply = self.join_reply(ticket);
        assert_eq!(error(reply.error_code), ErrorCode::MemberIdRequired);
        reply.member_id
    }

    /// Gets an id and sends the JoinGroup with it.
    pub(crate) fn join_with_id(&mut self, join: JoinGroup) -> (Str, Ticket) {
        let id = self.get_id(join.clone());
        let member = Some(id.clone());
        let ticket = self.send_join(JoinGroup { member, ..join });
        (id, ticket)
    }

    pub(crate) fn send_sync(
        &mut self,
        member: &Str,
        generation: i32,
        assignments: &[(&Str, &'static str)],
    ) -> Ticket {
        let assignments = assignments.iter();
        self.send_request(Request::SyncGroup(SyncGroup {
            group: "g".into(),
            generation,
            member: member.clone(),
            instance: None,
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            assignments: assignments
                .map(|(id, text)| ((*id).clone(), Bytes::from_static(text.as_bytes())))
                .collect(),
        }))
    }

    pub(crate) fn sync_reply(&mut self, ticket: Ticket) -> SyncGroupResponse {
        match self.reply(ticket) {
            Reply::SyncGroup(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn heartbeat(&mut self, member: &Str, generation: i32) -> ErrorCode {
        self.heartbeat_of(member, None, generation)
    }

    pub(crate) fn heartbeat_of(
        &mut self,
        member: &Str,
        instance: Option<&str>,
        generation: i32,
    ) -> ErrorCode {
        let ticket = self.send_request(Request::Heartbeat(Heartbeat {
            group: "g".into(),
            generation,
            member: member.clone(),
            instance: instance.map(Str::from),
        }));
        match self.reply(ticket) {
            Reply::Heartbeat(reply) => error(reply.error_code),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn leave(&mut self, members: &[(Option<&Str>, Option<&str>)]) -> LeaveGroupResponse {
        let members = members.iter().map(|(member, instance)| Leaver {
            member: member.cloned(),
            instance: instance.map(Str::from),
            reason: Some("closing".into()),
        });
        let ticket = self.send_request(Request::LeaveGroup(LeaveGroup {
            group: "g".into(),
            members: members.collect(),
        }));
        match self.reply(ticket) {
            Reply::LeaveGroup(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Commits offsets, and returns the error code of the first partition.
    pub(crate) fn commit(&mut self, commit: OffsetCommit) -> ErrorCode {
        error(self.commit_reply(commit).topics[0].partitions[0].error_code)
    }

    pub(crate) fn commit_reply(&mut self, commit: OffsetCommit) -> OffsetCommitResponse {
        let ticket = self.send_request(Request::OffsetCommit(commit));
        match self.reply(ticket) {
            Reply::OffsetCommit(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// Commits offsets in a producer's transaction, and returns the error code of the first partition.
    pub(crate) fn commit_in(&mut self, producer: i64, commit: OffsetCommit) -> ErrorCode {
        let ticket = self.send_request(Request::TxnOffsetCommit(TxnOffsetCommit {
            producer_id: ProducerId::new(producer),
            producer_epoch: ProducerEpoch::new(0),
            commit,
        }));
        match self.reply(ticket) {
            Reply::OffsetCommit(reply) => error(reply.topics[0].partitions[0].error_code),
            other => panic!("{other:?}"),
        }
    }

    /// Writes the marker of a producer's transaction.
    pub(crate) fn end(&mut self, producer: i64, result: TransactionResult) -> ErrorCode {
        let ticket = self.send_request(Request::WriteMarker(TransactionMarker {
            producer_id: ProducerId::new(producer),
            producer_epoch: ProducerEpoch::new(0),
            coordinator_epoch: 0,
            result,
            version: TransactionVersion::V1,
            decided_at: None,
        }));
        assert_eq!(self.after(ticket), After::Commit);
        match self.reply(ticket) {
            Reply::WriteMarker(code) => code,
            other => panic!("{other:?}"),
        }
    }

    /// All offsets of a group by topic and partition: the offset, or the error.
    pub(crate) fn fetch_all(
        &mut self,
        group: &str,
        require_stable: bool,
    ) -> Vec<Result<i64, ErrorCode>> {
        let ticket = self.send_request(Request::OffsetFetch(OffsetFetch {
            member: None,
            group: group.into(),
            topics: None,
            require_stable,
        }));
        assert_eq!(self.after(ticket), After::Commit);
        let Reply::OffsetFetch(reply) = self.reply(ticket) else {
            panic!("another reply");
        };
        let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
        let results = partitions.map(|partition| match error(partition.error_code) {
            ErrorCode::None => Ok(partition.committed_offset),
            code => Err(code),
        });
        results.collect()
    }

    /// Returns the committed offset that OffsetFetch reports.
    pub(crate) fn fetch(&mut self, topic: &str, partition: i32) -> i64 {
        let ticket = self.send_request(Request::OffsetFetch(OffsetFetch {
            member: None,
            group: "g".into(),
            topics: Some(vec![FetchTopic {
                name: topic.into(),
                topic_id: None,
                partitions: vec![PartitionId::new(partition)],
            }]),
            require_stable: true,
        }));
        match self.reply(ticket) {
            Reply::OffsetFetch(reply) => reply.topics[0].partitions[0].committed_offset,
            other => panic!("{other:?}"),
        }
    }

    /// Forms a stable group from these members, with the first one as the leader. Returns their ids and the generation.
    pub(crate) fn stable(&mut self, joins: Vec<JoinGroup>) -> (Vec<Str>, i32) {
        let mut waiting = Vec::new();
        for join in joins {
            if join.requires_known_member_id {
                waiting.push(self.join_with_id(join).1);
            } else {
                waiting.push(self.send_join(join));
            }
        }
        // Waits for the initial rebalance delay and one extension of it.
        self.pass(seconds(6));
        let replies: Vec<_> = waiting.into_iter().map(|t| self.join_reply(t)).collect();
        let generation = replies[0].generation_id;
        let ids: Vec<Str> = replies.iter().map(|r| r.member_id.clone()).collect();
        let leader = replies[0].leader.clone();
        let assignments: Vec<_> = ids.iter().map(|id| (id, "part")).collect();
        let mut tickets = Vec::new();
        for id in &ids {
            let assignments = if *id == leader { &*assignments } else { &[] };
            tickets.push(self.send_sync(id, generation, assignments));
        }
        for ticket in tickets {
            let reply = self.sync_reply(ticket);
            assert_eq!(error(reply.error_code), ErrorCode::None);
            assert_eq!(reply.assignment, "part");
        }
        assert_eq!(self.state(), "Stable");
        (ids, generation)
    }
}
