//! Transcript tests of the controller: each sends requests, and checks the metadata changes and the responses.

mod acls;
mod backoff;
mod brokers;
mod capacity;
mod disks;
mod elections;
mod features;
mod imports;
mod losses;
mod model;
mod operations;
mod protections;
mod quotas;
mod reassignments;
mod rebalance;
mod recovery;
mod registry;
mod tables;
mod tiering;
mod topics;
mod trash;

use std::fmt::Write as _;

use chronik_types::{
    BrokerEpoch, ClusterId, DirectoryId, Durability, ErrorCode, LogIndex, NodeId, PartitionId,
    TopicId, TopicName, Uuid,
};
use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::partitions::may_follow;
use super::{Controller, ControllerSettings};
use crate::error::ApiError;
use crate::image::{ApplyOutcome, MetadataImage};
use crate::random::Random;
use crate::record::{ConfigResource, Listener, MetadataRecord, SupportedFeature};
use crate::request::{
    AlterConfigOp, AlterPartition, AlterPartitionItem, ConfigAlteration, ControllerRequest,
    CreatableTopic, CreateCluster, CreatePartitions, CreatePartitionsTopic, CreateTopics,
    DeleteTopics, DirectoryState, IncrementalAlterConfigs, RegisterBroker, TopicRef,
    UpdateBrokerStatus, WantedStatus,
};
use crate::response::ControllerResponse;
use crate::{DecisionBatch, MetadataDelta, MetadataEntry};

/// A small random number generator for tests (splitmix64).
pub(crate) struct Seeded(pub(crate) u64);

impl Random for Seeded {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

fn uuid(n: u8) -> Uuid {
    Uuid::from_bytes([n; 16])
}

fn node(id: i32) -> NodeId {
    NodeId::new(id)
}

/// A controller with its metadata log and the resulting image.
struct World {
    controller: Controller,
    random: Seeded,
    image: MetadataImage,
    log: Vec<MetadataEntry>,
    incarnations: u64,
    entry_bytes_max: usize,
    /// The rack that brokers register with.
    rack: Option<String>,
    features: Vec<SupportedFeature>,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            controller: Controller::new(ControllerSettings::default()),
            random: Seeded(1),
            image: MetadataImage::default(),
            log: Vec::new(),
            incarnations: 0,
            entry_bytes_max: MetadataEntry::MAX_LEN,
            rack: None,
            features: Vec::new(),
        };
        world.write(MetadataEntry::barrier());
        world.submit(ControllerRequest::CreateCluster(CreateCluster {
            cluster_id: ClusterId::new(uuid(9)),
            default_durability: Durability::QuorumFsync,
            features: vec![],
        }));
        world
    }

    fn with_brokers(ids: &[i32]) -> Self {
        let mut world = Self::new();
        for id in ids {
            world.register(*id, DirectoryState::Clean);
            world.status(*id, WantedStatus::Unfenced);
        }
        world
    }

    fn write(&mut self, entry: MetadataEntry) -> LogIndex {
        let index = LogIndex::new(self.log.len() as u64);
        let before = self.image.clone();
        match self.image.apply(index, &entry) {
            ApplyOutcome::Applied(delta) => {
                // Check that the delta covers every change between the two images. It may contain more, such as a value
                // that was set again without changing.
                let mut both = delta.clone();
                both.merge(&MetadataDelta::between(&before, &self.image));
                assert_eq!(both, delta);
            }
            ApplyOutcome::Conflict => panic!("decided on the newest state"),
        }
        self.log.push(entry);
        index
    }

    fn submit(&mut self, request: ControllerRequest) -> ControllerResponse {
        let response = self.submit_without_elections(request);
        // Completes the pending elections as the server does, with the same log end on every replica.
        let end = crate::LogEnd {
            is_usable: true,
            last_epoch: None,
            offset: chronik_types::Offset::ZERO,
        };
        let tail = crate::LogTail {
            end,
            log_start: end.offset,
            is_intact: true,
            epoch_ends: Vec::new(),
        };
        let chosen: Vec<_> = self
            .image
            .pending_elections()
            .filter_map(|pending| pending.choose(|_| Some(&tail)))
            .collect();
        for chosen in chosen {
            self.submit_without_elections(ControllerRequest::CompleteElections(vec![chosen]));
        }
        response
    }

    /// Submits a request, and leaves the elections that need log ends pending.
    fn submit_without_elections(&mut self, request: ControllerRequest) -> ControllerResponse {
        let mut batch = DecisionBatch::new(&self.controller, &self.image);
        batch.bytes_max = self.entry_bytes_max;
        let Ok(response) = batch.decide(&request, &mut self.random) else {
            assert!(!batch.is_empty(), "an empty batch has room for a part");
            self.write(batch.into_entry());
            return self.submit_without_elections(request);
        };
        if batch.is_empty() {
            return response;
        }
        let assumed = batch.assumed();
        let entry = batch.into_entry();
        let index = self.write(entry);
        response.settle(assumed, index)
    }

    fn register_from(&mut self, id: i32, dir: u8, state: DirectoryState) -> ControllerResponse {
        // A broker that shut down cleanly reports its last registered broker epoch.
        let last = self.image.broker(node(id)).map(|last| last.broker_epoch);
        let previous = last.filter(|_| state == DirectoryState::Clean);
        self.register_after(id, dir, state, previous)
    }

    fn register_after(
        &mut self,
        id: i32,
        dir: u8,
        state: DirectoryState,
        previous_broker_epoch: Option<BrokerEpoch>,
    ) -> ControllerResponse {
        self.register_with(id, dir, |request| {
            request.directory_state = state;
            request.previous_broker_epoch = previous_broker_epoch;
        })
    }

    fn register_with(
        &mut self,
        id: i32,
        dir: u8,
        change: impl FnOnce(&mut RegisterBroker),
    ) -> ControllerResponse {
        self.incarnations += 1;
        let mut incarnation_id = [0; 16];
        incarnation_id[..8].copy_from_slice(&self.incarnations.to_le_bytes());
        let mut request = RegisterBroker {
            node: node(id),
            cluster_id: ClusterId::new(uuid(9)),
            incarnation_id: Uuid::from_bytes(incarnation_id),
            directory_id: DirectoryId::new(uuid(dir)),
            directory_state: DirectoryState::Intact,
            previous_broker_epoch: None,
            damaged: vec![],
            unsynced: vec![],
            listeners: vec![Listener {
                name: "PLAINTEXT".to_owned(),
                host: format!("h{id}"),
                port: 9092,
                security_protocol: 0,
            }],
            rack: self.rack.clone(),
            features: self.features.clone(),
        };
        change(&mut request);
        self.submit(ControllerRequest::RegisterBroker(request))
    }

    fn register(&mut self, id: i32, state: DirectoryState) -> ControllerResponse {
        self.register_from(id, u8::try_from(id).expect("small"), state)
    }

    fn broker_epoch(&self, id: i32) -> BrokerEpoch {
        self.image
            .broker(node(id))
            .expect("registered")
            .broker_epoch
    }

    fn status(&mut self, id: i32, status: WantedStatus) -> ControllerResponse {
        let broker_epoch = self.broker_epoch(id);
        self.submit(ControllerRequest::UpdateBrokerStatus(UpdateBrokerStatus {
            node: node(id),
            broker_epoch,
            status,
        }))
    }

    fn create(&mut self, topics: Vec<CreatableTopic>) -> String {
        let response = self.submit(ControllerRequest::CreateTopics(CreateTopics {
            topics,
            validate_only: false,
        }));
        let ControllerResponse::CreateTopics(results) = response else {
            panic!("a response of another kind")
        };
        lines(results.into_iter().map(|(name, result)| {
            (
                name,
                result.map(|t| format!("{} x {}", t.partitions, t.replication_factor)),
            )
        }))
    }

    /// Deletes topics. Returns one line per result, labelled by whether the topic was requested by name or by id.
    fn delete(&mut self, topics: Vec<TopicRef>) -> String {
        let request = ControllerRequest::DeleteTopics(DeleteTopics {
            author: None,
            topics,
        });
        let ControllerResponse::DeleteTopics(results) = self.submit(request) else {
            panic!("a response of another kind")
        };
        lines(results.into_iter().map(|(topic, result)| {
            let kind = match topic {
                TopicRef::Name(_) => "name",
                TopicRef::Id(_) => "id",
            };
            (kind.to_owned(), result.map(|topic| topic.name.to_string()))
        }))
    }

    fn topic_id(&self, name: &str) -> TopicId {
        self.image.topic(name).expect("exists").id
    }

    fn partitions(&self, name: &str) -> String {
        let ids = |nodes: &[NodeId]| {
            let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
            ids.join(",")
        };
        let mut text = String::new();
        for (id, p) in self.image.topic(name).expect("exists").partitions() {
            let leader = p
                .leader
                .map_or_else(|| "none".to_owned(), |l| l.to_string());
            let unclean = p
                .unclean_epoch
                .map_or_else(String::new, |epoch| format!(", {epoch} unclean"));
            writeln!(
                text,
                "{id}: leader {leader} isr [{}] elr [{}] of [{}] epochs {}/{}{unclean}",
                ids(&p.isr),
                ids(&p.elr),
                ids(&p.replicas),
                p.leader_epoch,
                p.partition_epoch
            )
            .expect("a string");
        }
        text
    }

    fn manual(&mut self, name: &str, replicas: &[i32]) {
        let replicas = replicas.iter().copied().map(node).collect();
        let created = self.create(vec![CreatableTopic {
            assignments: vec![(PartitionId::new(0), replicas)],
            ..topic(name, -1, -1)
        }]);
        assert!(!created.contains("INVALID"), "{created}");
    }
}

fn lines(results: impl Iterator<Item = (String, Result<String, ApiError>)>) -> String {
    let lines: Vec<_> = results
        .map(|(name, result)| match result {
            Ok(text) => format!("{name}: {text}"),
            Err(error) => format!("{name}: {error}"),
        })
        .collect();
    lines.join("\n")
}

fn topic(name: &str, partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        ..CreatableTopic::default()
    }
}

fn check(actual: &str, expected: Expect) {
    expected.assert_eq(actual);
}

#[test]
fn alter_partition_checks_in_kafkas_order() {
    let mut world = World::with_brokers(&[1, 2, 3]);
    world.manual("a", &[1, 2, 3]);
    world.status(3, WantedStatus::Fenced);
    let id = world.topic_id("a");
    let mut ask = |sender: i32, leader_epoch: i32, partition_epoch: i32, isr: &[i32]| {
        let broker_epoch = world.broker_epoch(sender);
        let item = AlterPartitionItem {
            partition: PartitionId::new(0),
            leader_epoch: chronik_types::LeaderEpoch::new(leader_epoch),
            partition_epoch: chronik_types::PartitionEpoch::new(partition_epoch),
            isr: isr.iter().map(|id| (node(*id), None)).collect(),
        };
        let response = world.submit(ControllerRequest::AlterPartition(AlterPartition {
            attempt: 0,
            node: node(sender),
            broker_epoch,
            topics: [(id, vec![item])].into(),
        }));
        let ControllerResponse::AlterPartition(Ok(results)) = response else {
            panic!("{response:?}")
        };
        match &results[&id][0].1 {
            Ok(state) => format!("isr of {} at {}", state.isr.len(), state.partition_epoch),
            Err(error) => error.to_string(),
        }
    };
    let out = [
        ask(1, 1, 1, &[1]),
        ask(1, 0, 2, &[1]),
        ask(2, 0, 1, &[2]),
        ask(1, 0, 0, &[1]),
        ask(1, 0, 1, &[]),
        ask(1, 0, 1, &[1, 9]),
        ask(1, 0, 1, &[1, 3]),
        ask(1, 0, 1, &[1]),
        ask(1, 0, 2, &[1, 2]),
    ];
    check(
        &out.join("\n"),
        expect![[r#"
            NOT_CONTROLLER
            NOT_CONTROLLER
            INVALID_REQUEST
            INVALID_UPDATE_VERSION
            INVALID_REQUEST
            INVALID_REQUEST
            INELIGIBLE_REPLICA
            isr of 1 at 2
            isr of 2 at 3"#]],
    );
}

#[test]
fn configs_are_set_deleted_appended_and_subtracted() {
    let mut world = World::with_brokers(&[1]);
    world.create(vec![topic("a", 1, 1)]);
    let resource = ConfigResource::Topic(TopicName::new("a").expect("valid"));
    let mut alter = |name: &str, op: AlterConfigOp| {
        let response = world.submit(ControllerRequest::IncrementalAlterConfigs(
            IncrementalAlterConfigs {
                author: None,
                resources: vec![ConfigAlteration {
                    resource: resource.clone(),
                    ops: vec![(name.to_owned(), op)],
                    replace: false,
                }],
                validate_only: false,
            },
        ));
        let ControllerResponse::IncrementalAlterConfigs(mut results) = response else {
            panic!("a response of another kind")
        };
        match results.remove(0).1 {
            Ok(()) => format!("{name} = {:?}", world.image.config(&resource, name)),
            Err(error) => error.to_string(),
        }
    };
    let some = |value: &str| Some(value.to_owned());
    let out = [
        alter("cleanup.policy", AlterConfigOp::Append(some("compact"))),
        alter("cleanup.policy", AlterConfigOp::Subtract(some("delete"))),
        alter("cleanup.policy", AlterConfigOp::Subtract(some("compact"))),
        alter("cleanup.policy", AlterConfigOp::Append(some("delete"))),
        alter("cleanup.policy", AlterConfigOp::Set(some(""))),
        alter("cleanup.policy", AlterConfigOp::Set(some("delete,"))),
        alter("retention.ms", AlterConfigOp::Append(some("5"))),
        alter("retention.ms", AlterConfigOp::Set(some("5"))),
        alter("retention.ms", AlterConfigOp::Set(None)),
        alter("retention.ms", AlterConfigOp::Delete),
        alter("nonsense", AlterConfigOp::Set(some("5"))),
    ];
    check(
        &out.join("\n"),
        expect![[r#"
            cleanup.policy = Some("delete,compact")
            cleanup.policy = Some("compact")
            cleanup.policy = Some("")
            cleanup.policy = Some("delete")
            cleanup.policy = Some("")
            INVALID_CONFIG: Configuration 'cleanup.policy' values must not be empty.
            INVALID_CONFIG: Can't APPEND to key retention.ms because its type is not LIST.
            retention.ms = Some("5")
            INVALID_REQUEST: Null value not supported for : retention.ms
            retention.ms = None
            INVALID_CONFIG: Unknown topic config name: nonsense"#]],
    );
}

/// Sets each of `configs`, or deletes it if its value is `None`, and returns the result.
fn alter_all(
    world: &mut World,
    resource: &ConfigResource,
    configs: &[(String, Option<String>)],
) -> Result<(), ApiError> {
    let op = |(name, value): &(String, Option<String>)| {
        let op = match value {
            Some(_) => AlterConfigOp::Set(value.clone()),
            None => AlterConfigOp::Delete,
        };
        (name.clone(), op)
    };
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![ConfigAlteration {
            resource: resource.clone(),
            ops: configs.iter().map(op).collect(),
            replace: false,
        }],
        validate_only: false,
    };
    match world.submit(ControllerRequest::IncrementalAlterConfigs(request)) {
        ControllerResponse::IncrementalAlterConfigs(mut results) => results.remove(0).1,
        _ => panic!("a response of another kind"),
    }
}

#[test]
fn the_cluster_min_isr_cannot_be_removed_and_is_exempt_from_the_config_limit() {
    let mut world = World::with_brokers(&[1]);
    let cluster = ConfigResource::ClusterDefault;
    let many: Vec<_> = (0..1_000)
        .map(|n| (format!("plugin.{n}"), Some("x".to_owned())))
        .collect();
    alter_all(&mut world, &cluster, &many).expect("fits");
    let one = |name: &str, value: Option<&str>| [(name.to_owned(), value.map(str::to_owned))];
    let more = alter_all(&mut world, &cluster, &one("plugin.more", Some("x")));
    assert_eq!(
        more.expect_err("is one too many").code,
        ErrorCode::PolicyViolation
    );
    let name = "min.insync.replicas";
    alter_all(&mut world, &cluster, &one(name, None)).expect("there is none");
    alter_all(&mut world, &cluster, &one(name, Some("1"))).expect("is exempt from the limit");
    let refused = alter_all(&mut world, &cluster, &one(name, None)).expect_err("is kept");
    check(
        &refused.to_string(),
        expect![
            "INVALID_CONFIG: Cluster-level min.insync.replicas cannot be removed while ELR is enabled."
        ],
    );
}

#[test]
fn configurations_are_bounded_in_bytes_and_names_too() {
    let mut world = World::with_brokers(&[1]);
    let code = |done: Result<(), ApiError>| done.map_err(|error| error.code);
    let too_much = Err(ErrorCode::PolicyViolation);
    let long: Vec<_> = (0..33)
        .map(|n| (format!("plugin.{n}"), Some("x".repeat(32_000))))
        .collect();
    let cluster = ConfigResource::ClusterDefault;
    assert_eq!(code(alter_all(&mut world, &cluster, &long)), too_much);
    assert_eq!(code(alter_all(&mut world, &cluster, &long[..32])), Ok(()));
    let timeout = [(
        "consumer.session.timeout.ms".to_owned(),
        Some("50000".to_owned()),
    )];
    for (length, wanted) in [(256, too_much), (255, Ok(()))] {
        let group = ConfigResource::Group("g".repeat(length));
        assert_eq!(code(alter_all(&mut world, &group, &timeout)), wanted);
    }
    let mut bloated = topic("a", 1, 1);
    let list = "1:1,".repeat(10_000);
    let throttled = "leader.replication.throttled.replicas";
    bloated.configs = vec![(throttled.to_owned(), Some(format!("{list}1:1")))];
    let response = world.submit(ControllerRequest::CreateTopics(CreateTopics {
        topics: vec![bloated],
        validate_only: false,
    }));
    let ControllerResponse::CreateTopics(mut results) = response else {
        panic!("a response of another kind")
    };
    let refused = results.remove(0).1.expect_err("is too long");
    assert_eq!(refused.code, ErrorCode::PolicyViolation);
}

#[test]
fn an_entry_decided_on_another_state_changes_nothing() {
    let mut world = World::with_brokers(&[1]);
    let stale = world.image.last_decision().expect("decided");
    world.create(vec![topic("a", 1, 1)]);
    let before = world.image.clone();
    let records = vec![MetadataRecord::TopicDeleted {
        id: world.topic_id("a"),
    }];
    let index = LogIndex::new(world.log.len() as u64);
    let outcome = world
        .image
        .apply(index, &MetadataEntry::decided(stale, records));
    assert_eq!(outcome, ApplyOutcome::Conflict);
    assert_eq!(world.image.applied(), Some(index));
    assert_eq!(world.image.last_decision(), before.last_decision());
    assert!(world.image.topic("a").is_some());
}

#[test]
fn a_barrier_invalidates_entries_decided_before_it() {
    let mut world = World::with_brokers(&[1]);
    let earlier = world.image.last_decision().expect("decided");
    world.write(MetadataEntry::barrier());
    let index = LogIndex::new(world.log.len() as u64);
    let late = MetadataEntry::decided(
        earlier,
        vec![MetadataRecord::BrokerRemoved { node: node(1) }],
    );
    assert_eq!(world.image.apply(index, &late), ApplyOutcome::Conflict);
    assert!(world.image.broker(node(1)).is_some());
}

#[test]
fn requests_of_one_batch_see_each_other() {
    let world = World::with_brokers(&[1]);
    let create = ControllerRequest::CreateTopics(CreateTopics {
        topics: vec![topic("a", 1, 1)],
        validate_only: false,
    });
    let mut batch = DecisionBatch::new(&world.controller, &world.image);
    let mut random = Seeded(3);
    let responses = [1, 2].map(|_| batch.decide(&create, &mut random).expect("fits"));
    let ControllerResponse::CreateTopics(second) = &responses[1] else {
        panic!("a response of another kind")
    };
    let error = second[0].1.as_ref().expect_err("exists by then");
    assert_eq!(error.code, ErrorCode::TopicAlreadyExists);
}

/// One step of a random sequence of requests.
fn request() -> impl Strategy<Value = (u8, i32, u8)> {
    (0_u8..9, 1_i32..4, 0_u8..4)
}

proptest! {
    /// Replaying the log gives the controller's image, and so does a snapshot at any entry followed by the rest of the
    /// log. Every entry survives encoding and decoding.
    #[test]
    fn replay_and_snapshot_give_the_image_that_was_decided_on(
        steps in proptest::collection::vec(request(), 1..60),
        cut: prop::sample::Index,
    ) {
        let mut world = World::with_brokers(&[1, 2, 3]);
        for (kind, id, n) in steps {
            let name = format!("t.{n}");
            match kind {
                0 => { world.register(id, DirectoryState::Intact); }
                1 => { world.status(id, WantedStatus::Unfenced); }
                2 => { world.status(id, WantedStatus::Fenced); }
                3 => { world.create(vec![topic(&name, i32::from(n) + 1, -1)]); }
                4 => {
                    world.submit(ControllerRequest::DeleteTopics(DeleteTopics { author: None,
                        topics: vec![TopicRef::Name(name)],
                    }));
                }
                5 => {
                    world.submit(ControllerRequest::CreatePartitions(CreatePartitions {
                        topics: vec![CreatePartitionsTopic { name, count: 6, assignments: None }],
                        validate_only: false,
                    }));
                }
                6 => { world.status(id, WantedStatus::ShuttingDown); }
                7 => { world.status(id, WantedStatus::DiskFull); }
                _ => {
                    let broker_epoch = world.broker_epoch(id);
                    world.submit(ControllerRequest::AllocateProducerIds { node: node(id), broker_epoch });
                }
            }
            for topic in world.image.topics() {
                for (_, p) in topic.partitions() {
                    // I5: a fenced broker is not a leader and is in no ISR.
                    prop_assert!(p.leader.is_none_or(|l| world.image.is_active(l)));
                    prop_assert!(p.isr.iter().all(|n| world.image.is_active(*n)));
                    prop_assert!(p.leader.is_none_or(|l| p.isr.contains(&l)));
                }
            }
        }
        let mut replayed = MetadataImage::default();
        let cut = cut.index(world.log.len());
        for (index, entry) in world.log.iter().enumerate() {
            let bytes = entry.encode().expect("small");
            let entry = MetadataEntry::decode(&bytes).expect("reads back");
            replayed.apply(LogIndex::new(index as u64), &entry);
            if index == cut {
                replayed = MetadataImage::decode(&replayed.encode()).expect("reads back");
            }
        }
        prop_assert_eq!(replayed, world.image);
    }
}
