//! Every kind of request round-trips through its encoding, and truncated or trailing bytes are refused.

use chronik_types::{Durability, NodeId};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::acl::tests::{acl, filter};
use crate::operation::{Disk, Operation, Usage};
use crate::record::tests::{feature, listener, nodes, resource, topic_id, topic_ref, uuid};

fn node() -> impl Strategy<Value = NodeId> {
    any::<i32>().prop_map(NodeId::new)
}

fn broker_epoch() -> impl Strategy<Value = BrokerEpoch> {
    any::<u64>().prop_map(BrokerEpoch::new)
}

fn partition() -> impl Strategy<Value = PartitionId> {
    any::<i32>().prop_map(PartitionId::new)
}

fn create_cluster() -> impl Strategy<Value = CreateCluster> {
    let durability = select(&[Durability::QuorumFsync, Durability::QuorumMemory]);
    (uuid(), durability, vec(any::<(String, i16)>(), 0..3)).prop_map(
        |(cluster_id, default_durability, features)| CreateCluster {
            cluster_id: ClusterId::new(cluster_id),
            default_durability,
            features,
        },
    )
}

fn register_broker() -> impl Strategy<Value = RegisterBroker> {
    let state = select(&[
        DirectoryState::Clean,
        DirectoryState::Intact,
        DirectoryState::Lost,
    ]);
    (
        (node(), uuid(), uuid(), uuid(), state),
        proptest::option::of(broker_epoch()),
        [(); 2].map(|()| vec((topic_id(), partition()), 0..3)),
        vec(listener(), 0..3),
        any::<Option<String>>(),
        vec(feature(), 0..3),
    )
        .prop_map(
            |(ids, previous_broker_epoch, [damaged, unsynced], listeners, rack, features)| {
                RegisterBroker {
                    node: ids.0,
                    cluster_id: ClusterId::new(ids.1),
                    incarnation_id: ids.2,
                    directory_id: DirectoryId::new(ids.3),
                    directory_state: ids.4,
                    previous_broker_epoch,
                    damaged,
                    unsynced,
                    listeners,
                    rack,
                    features,
                }
            },
        )
}

fn update_broker_status() -> impl Strategy<Value = UpdateBrokerStatus> {
    let status = select(&[
        WantedStatus::Unfenced,
        WantedStatus::Fenced,
        WantedStatus::ShuttingDown,
        WantedStatus::DiskFull,
        WantedStatus::DiskFault(None),
        WantedStatus::Aside(None),
        WantedStatus::Unreachable,
        WantedStatus::Aside(Some(chronik_types::AsideCause::Flapping)),
        WantedStatus::DiskFault(Some(chronik_types::DiskFault::Quota)),
        WantedStatus::DiskFreed,
    ]);
    (node(), broker_epoch(), status).prop_map(|(node, broker_epoch, status)| UpdateBrokerStatus {
        node,
        broker_epoch,
        status,
    })
}

fn creatable_topic() -> impl Strategy<Value = CreatableTopic> {
    (
        any::<(String, i32, i16)>(),
        vec((partition(), nodes()), 0..3),
        vec(any::<(String, Option<String>)>(), 0..3),
    )
        .prop_map(|(topic, assignments, configs)| CreatableTopic {
            name: topic.0,
            partitions: topic.1,
            replication_factor: topic.2,
            assignments,
            configs,
        })
}

fn create_partitions_topic() -> impl Strategy<Value = CreatePartitionsTopic> {
    let assignments = proptest::option::of(vec(nodes(), 0..3));
    (any::<(String, i32)>(), assignments).prop_map(|((name, count), assignments)| {
        CreatePartitionsTopic {
            name,
            count,
            assignments,
        }
    })
}

fn config_alteration() -> impl Strategy<Value = ConfigAlteration> {
    let op = prop_oneof![
        any::<Option<String>>().prop_map(AlterConfigOp::Set),
        Just(AlterConfigOp::Delete),
        any::<Option<String>>().prop_map(AlterConfigOp::Append),
        any::<Option<String>>().prop_map(AlterConfigOp::Subtract),
    ];
    let ops = vec((any::<String>(), op), 0..4);
    (resource(), ops, any::<bool>()).prop_map(|(resource, ops, replace)| ConfigAlteration {
        resource,
        ops,
        replace,
    })
}

fn alter_partition() -> impl Strategy<Value = AlterPartition> {
    let isr = vec((node(), proptest::option::of(broker_epoch())), 0..4);
    let item = (partition(), any::<(i32, i32)>(), isr).prop_map(|(partition, epochs, isr)| {
        AlterPartitionItem {
            partition,
            leader_epoch: LeaderEpoch::new(epochs.0),
            partition_epoch: PartitionEpoch::new(epochs.1),
            isr,
        }
    });
    let topics = btree_map(topic_id(), vec(item, 0..3), 0..3);
    (node(), broker_epoch(), any::<u64>(), topics).prop_map(
        |(node, broker_epoch, attempt, topics)| AlterPartition {
            attempt,
            node,
            broker_epoch,
            topics,
        },
    )
}

fn elect_leaders() -> impl Strategy<Value = ElectLeaders> {
    let kind = select(&[ElectionType::Preferred, ElectionType::Unclean]);
    let topics = vec((any::<String>(), vec(partition(), 0..3)), 0..3);
    (kind, proptest::option::of(topics)).prop_map(|(kind, topics)| ElectLeaders {
        kind,
        topics,
        log_ends: None,
    })
}

fn alter_partition_reassignments() -> impl Strategy<Value = AlterPartitionReassignments> {
    let requested = (partition(), proptest::option::of(nodes()));
    let requested = requested.prop_map(|(partition, replicas)| PartitionReassignment {
        partition,
        replicas,
    });
    let topics = vec((any::<String>(), vec(requested, 0..3)), 0..3);
    (topics, any::<bool>()).prop_map(|(topics, may_change_factor)| AlterPartitionReassignments {
        topics,
        may_change_factor,
    })
}

fn feature_update() -> impl Strategy<Value = FeatureUpdate> {
    let upgrade_type = select(&[
        None,
        Some(UpgradeType::Upgrade),
        Some(UpgradeType::SafeDowngrade),
        Some(UpgradeType::UnsafeDowngrade),
    ]);
    (any::<(String, i16)>(), upgrade_type).prop_map(|((feature, level), upgrade_type)| {
        FeatureUpdate {
            feature,
            level,
            upgrade_type,
        }
    })
}

/// Generates arbitrary requests of one kind. The `match` is exhaustive, so no kind stays untested.
fn request_of(kind: RequestKind) -> BoxedStrategy<ControllerRequest> {
    use ControllerRequest as Request;
    match kind {
        RequestKind::CreateCluster => create_cluster().prop_map(Request::CreateCluster).boxed(),
        RequestKind::RegisterBroker => register_broker().prop_map(Request::RegisterBroker).boxed(),
        RequestKind::UpdateBrokerStatus => update_broker_status()
            .prop_map(Request::UpdateBrokerStatus)
            .boxed(),
        RequestKind::CreateAcls => vec(acl(), 0..3).prop_map(Request::CreateAcls).boxed(),
        RequestKind::DeleteAcls => vec(filter(), 0..3).prop_map(Request::DeleteAcls).boxed(),
        RequestKind::AlterScramCredentials | RequestKind::CreateAdmin | RequestKind::AlterToken => {
            prop::sample::select(crate::credentials::tests::requests_of(kind)).boxed()
        }
        RequestKind::RemoveBroker => node()
            .prop_map(|node| Request::RemoveBroker { node })
            .boxed(),
        RequestKind::CreateTopics => (vec(creatable_topic(), 0..3), any::<bool>())
            .prop_map(|(topics, validate_only)| CreateTopics {
                topics,
                validate_only,
            })
            .prop_map(Request::CreateTopics)
            .boxed(),
        RequestKind::DeleteTopics => (vec(topic_ref(), 0..4), author())
            .prop_map(|(topics, author)| Request::DeleteTopics(DeleteTopics { topics, author }))
            .boxed(),
        RequestKind::AlterTrash => select(crate::trash::tests::requests())
            .prop_map(Request::AlterTrash)
            .boxed(),
        RequestKind::CreatePartitions => (vec(create_partitions_topic(), 0..3), any::<bool>())
            .prop_map(|(topics, validate_only)| CreatePartitions {
                topics,
                validate_only,
            })
            .prop_map(Request::CreatePartitions)
            .boxed(),
        RequestKind::IncrementalAlterConfigs => {
            (vec(config_alteration(), 0..3), any::<bool>(), author())
                .prop_map(
                    |(resources, validate_only, author)| IncrementalAlterConfigs {
                        author,
                        resources,
                        validate_only,
                    },
                )
                .prop_map(Request::IncrementalAlterConfigs)
                .boxed()
        }
        RequestKind::AlterClientQuotas => alter_client_quotas()
            .prop_map(Request::AlterClientQuotas)
            .boxed(),
        RequestKind::AllocateProducerIds => (node(), broker_epoch())
            .prop_map(|(node, broker_epoch)| Request::AllocateProducerIds { node, broker_epoch })
            .boxed(),
        RequestKind::AlterPartition => alter_partition().prop_map(Request::AlterPartition).boxed(),
        RequestKind::ElectLeaders => elect_leaders().prop_map(Request::ElectLeaders).boxed(),
        RequestKind::AlterPartitionReassignments => alter_partition_reassignments()
            .prop_map(Request::AlterPartitionReassignments)
            .boxed(),
        RequestKind::BalanceLeaders => Just(Request::BalanceLeaders).boxed(),
        RequestKind::CompleteElections => vec(any::<u8>(), 36)
            .prop_map(|mut bytes| {
                bytes.push(1);
                Request::CompleteElections(
                    crate::ChosenLeader::read(&mut chronik_types::codec::Reader::new(&bytes))
                        .into_iter()
                        .collect(),
                )
            })
            .boxed(),
        RequestKind::RaiseInternalTopics => vec(any::<(String, u32)>(), 0..3)
            .prop_map(|wanted| {
                let one = |(topic, factor)| WantedReplicas {
                    topic,
                    factor: factor as usize,
                };
                Request::RaiseInternalTopics {
                    wanted: wanted.into_iter().map(one).collect(),
                }
            })
            .boxed(),
        RequestKind::UpdateFeatures => (vec(feature_update(), 0..3), any::<bool>())
            .prop_map(|(updates, validate_only)| UpdateFeatures {
                updates,
                validate_only,
            })
            .prop_map(Request::UpdateFeatures)
            .boxed(),
        RequestKind::Operate => (operation(), usage(), any::<bool>())
            .prop_map(|(operation, usage, dry_run)| Operate {
                operation,
                usage,
                dry_run,
            })
            .prop_map(Request::Operate)
            .boxed(),
        RequestKind::AdvanceMoves => any::<u32>()
            .prop_map(|concurrent_max| Request::AdvanceMoves { concurrent_max })
            .boxed(),
    }
}

fn author() -> impl Strategy<Value = Option<Author>> {
    proptest::option::of(Just(crate::trash::tests::author()))
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        node().prop_map(Operation::AddVoter),
        node().prop_map(Operation::RemoveVoter),
        node().prop_map(Operation::OfferVote),
        (node(), any::<bool>()).prop_map(|(node, on)| Operation::Maintenance(node, on)),
        node().prop_map(Operation::Drain),
        node().prop_map(Operation::Undrain),
        node().prop_map(Operation::RemoveNode),
        node().prop_map(Operation::RemoveNodeAndShrink),
        (nodes(), vec(any::<String>(), 0..3))
            .prop_map(|(lost, topics)| Operation::RecreatePartitions { lost, topics }),
        Just(Operation::ContinueDrains),
        Just(Operation::GrowTopics),
        vec(any::<(String, i16)>(), 0..3).prop_map(Operation::SetReplicationFactor),
        vec((any::<String>(), partition(), nodes()), 0..3).prop_map(Operation::Reassign),
        nodes().prop_map(|dead| Operation::Rebalance { dead }),
        vec((any::<String>(), vec(partition(), 0..3)), 0..3).prop_map(Operation::CancelMoves),
    ]
}

fn alter_client_quotas() -> impl Strategy<Value = AlterClientQuotas> {
    use crate::record::tests::{quota_changes, quota_entity};
    let entry = (quota_entity(), quota_changes())
        .prop_map(|(entity, changes)| crate::QuotaAlteration { entity, changes });
    (vec(entry, 0..3), any::<bool>()).prop_map(|(entries, validate_only)| AlterClientQuotas {
        entries,
        validate_only,
    })
}

fn usage() -> impl Strategy<Value = Usage> {
    let disk = any::<(u64, u64)>().prop_map(|(total, usable)| Disk { total, usable });
    let sizes = btree_map((topic_id(), partition()), any::<u64>(), 0..3);
    (btree_map(node(), disk, 0..3), sizes).prop_map(|(disks, sizes)| Usage { disks, sizes })
}

/// One request of every kind.
fn requests() -> impl Strategy<Value = Vec<ControllerRequest>> {
    let kinds = RequestKind::ALL.iter();
    kinds.map(|kind| request_of(*kind)).collect::<Vec<_>>()
}

proptest! {
    #[test]
    fn every_request_round_trips_and_trailing_bytes_are_refused(requests in requests()) {
        for request in requests {
            let mut bytes = request.encode();
            prop_assert_eq!(ControllerRequest::decode(&bytes), Ok(request));
            bytes.push(0);
            let trailing = Err(DecodeError::Trailing { bytes: 1 });
            prop_assert_eq!(ControllerRequest::decode(&bytes), trailing);
        }
    }

    #[test]
    fn a_request_truncated_anywhere_is_refused(requests in requests()) {
        for bytes in requests.iter().map(ControllerRequest::encode) {
            for len in 0..bytes.len() {
                let cut = ControllerRequest::decode(&bytes[..len]);
                prop_assert_eq!(cut, Err(DecodeError::Truncated));
            }
        }
    }

    /// I14: decoding arbitrary bytes returns a value or an error.
    #[test]
    fn a_request_of_any_bytes_is_read_or_refused(body: Vec<u8>) {
        for kind in RequestKind::ALL {
            let _ = ControllerRequest::decode(&[&[*kind as u8, 0], &body[..]].concat());
        }
    }
}

#[test]
fn unknown_requests_and_newer_versions_are_refused_by_name() {
    let read = |bytes: &[u8]| {
        ControllerRequest::decode(bytes)
            .expect_err("refused")
            .to_string()
    };
    expect_test::expect![[r#"
        controller request type 99 is unknown to this version of Chronik
        CreateTopics has version 5, but this version of Chronik supports only up to 0"#]]
    .assert_eq(&[read(&[99, 0]), read(&[5, 5])].join("\n"));
}

#[test]
fn a_request_with_an_oversized_list_length_allocates_nothing() {
    // A six-byte request that claims to contain 2^32-1 topics.
    let bytes = [RequestKind::CreateTopics as u8, 0, 0xff, 0xff, 0xff, 0xff];
    assert_eq!(
        ControllerRequest::decode(&bytes),
        Err(DecodeError::Truncated)
    );
}
