//! Every kind of response round-trips through its encoding, and truncated or trailing bytes are refused.

use chronik_types::{NodeId, Uuid};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::operation::{Disk, Load, Move, NodeChange, Unplaced};
use crate::record::Reassignment;
use crate::record::tests::{nodes, registration, resource, topic_id, topic_name, topic_ref};

/// Generates either a value from `value` or an error.
fn result<T: std::fmt::Debug>(
    value: impl Strategy<Value = T>,
) -> impl Strategy<Value = ItemResult<T>> {
    let error = (select(ErrorCode::ALL), any::<Option<String>>())
        .prop_map(|(code, message)| ApiError { code, message });
    prop_oneof![value.prop_map(Ok), error.prop_map(Err)]
}

fn created_topic() -> impl Strategy<Value = CreatedTopic> {
    let configs = btree_map(any::<String>(), any::<String>(), 0..3);
    (topic_id(), any::<(i32, i16)>(), configs).prop_map(
        |(id, (partitions, replication_factor), configs)| CreatedTopic {
            id,
            partitions,
            replication_factor,
            configs,
        },
    )
}

fn deleted_topic() -> impl Strategy<Value = DeletedTopic> {
    (topic_id(), topic_name()).prop_map(|(id, name)| DeletedTopic { id, name })
}

fn producer_id_block() -> impl Strategy<Value = ProducerIdBlock> {
    any::<(i64, i32)>().prop_map(|(start, len)| ProducerIdBlock {
        start: ProducerId::new(start),
        len,
    })
}

fn partitions() -> impl Strategy<Value = AlterPartitionResults> {
    let state = registration().prop_map(|state| PartitionRegistration {
        reassignment: None,
        ..state
    });
    let partition = (any::<i32>().prop_map(PartitionId::new), result(state));
    btree_map(topic_id(), vec(partition, 0..3), 0..3)
}

/// Generates results for a few partitions.
fn partition_results() -> impl Strategy<Value = PartitionResults> {
    let partition = (any::<i32>().prop_map(PartitionId::new), result(Just(())));
    vec((any::<String>(), vec(partition, 0..3)), 0..3)
}

/// Generates arbitrary responses of one kind. The `match` is exhaustive, so no kind stays untested.
fn response_of(kind: RequestKind) -> BoxedStrategy<ControllerResponse> {
    use ControllerResponse as Response;
    let nothing = || result(Just(()));
    match kind {
        RequestKind::CreateCluster => nothing().prop_map(Response::CreateCluster).boxed(),
        RequestKind::RegisterBroker => result(any::<u64>().prop_map(BrokerEpoch::new))
            .prop_map(Response::RegisterBroker)
            .boxed(),
        RequestKind::UpdateBrokerStatus => nothing().prop_map(Response::UpdateBrokerStatus).boxed(),
        RequestKind::CreateAcls => result(vec(nothing(), 0..3))
            .prop_map(Response::CreateAcls)
            .boxed(),
        RequestKind::DeleteAcls => result(vec(vec(crate::acl::tests::acl(), 0..3), 0..3))
            .prop_map(Response::DeleteAcls)
            .boxed(),
        RequestKind::AlterScramCredentials => vec((any::<String>(), nothing()), 0..3)
            .prop_map(Response::AlterScramCredentials)
            .boxed(),
        RequestKind::CreateAdmin => result(any::<bool>())
            .prop_map(Response::CreateAdmin)
            .boxed(),
        RequestKind::AlterToken => {
            result(any::<i64>().prop_map(chronik_types::Timestamp::from_millis))
                .prop_map(Response::AlterToken)
                .boxed()
        }
        RequestKind::AlterTrash => nothing().prop_map(Response::AlterTrash).boxed(),
        RequestKind::RemoveBroker => nothing().prop_map(Response::RemoveBroker).boxed(),
        RequestKind::CreateTopics => vec((any::<String>(), result(created_topic())), 0..3)
            .prop_map(Response::CreateTopics)
            .boxed(),
        RequestKind::DeleteTopics => vec((topic_ref(), result(deleted_topic())), 0..3)
            .prop_map(Response::DeleteTopics)
            .boxed(),
        RequestKind::CreatePartitions => vec((any::<String>(), nothing()), 0..3)
            .prop_map(Response::CreatePartitions)
            .boxed(),
        RequestKind::IncrementalAlterConfigs => vec((resource(), nothing()), 0..3)
            .prop_map(Response::IncrementalAlterConfigs)
            .boxed(),
        RequestKind::AlterClientQuotas => vec(result(Just(())), 0..3)
            .prop_map(Response::AlterClientQuotas)
            .boxed(),
        RequestKind::AllocateProducerIds => result(producer_id_block())
            .prop_map(Response::AllocateProducerIds)
            .boxed(),
        RequestKind::AlterPartition => result(partitions())
            .prop_map(Response::AlterPartition)
            .boxed(),
        RequestKind::ElectLeaders => result(partition_results())
            .prop_map(Response::ElectLeaders)
            .boxed(),
        RequestKind::AlterPartitionReassignments => result(partition_results())
            .prop_map(Response::AlterPartitionReassignments)
            .boxed(),
        RequestKind::BalanceLeaders => any::<(u32, bool)>()
            .prop_map(|(moved, are_more)| BalancedLeaders {
                moved: moved as usize,
                are_more,
            })
            .prop_map(Response::BalanceLeaders)
            .boxed(),
        RequestKind::CompleteElections => any::<u16>()
            .prop_map(|elected| Response::CompleteElections {
                elected: elected.into(),
            })
            .boxed(),
        RequestKind::RaiseInternalTopics => any::<u32>()
            .prop_map(|added| Response::RaiseInternalTopics {
                added: added as usize,
            })
            .boxed(),
        RequestKind::UpdateFeatures => nothing().prop_map(Response::UpdateFeatures).boxed(),
        RequestKind::Operate => plan().prop_map(Response::Operate).boxed(),
        RequestKind::AdvanceMoves => (any::<u32>(), nodes())
            .prop_map(|(finished, removed)| {
                Response::AdvanceMoves(AdvanceMovesResult { finished, removed })
            })
            .boxed(),
    }
}

fn plan() -> impl Strategy<Value = Plan> {
    let step = (any::<(String, i32, u64)>(), nodes(), nodes());
    let step = step.prop_map(|((topic, id, bytes), from, to)| Move {
        topic,
        partition: PartitionId::new(id),
        from,
        to,
        bytes,
    });
    let load = || {
        any::<(u32, u32, u64)>().prop_map(|(replicas, leaders, bytes)| Load {
            replicas,
            leaders,
            bytes,
        })
    };
    let change = (any::<(i32, Option<(u64, u64)>)>(), load(), load());
    let change = change.prop_map(|((node, disk), before, after)| NodeChange {
        node: NodeId::new(node),
        before,
        after,
        disk_after: disk.map(|(total, usable)| Disk { total, usable }),
    });
    let unplaced = any::<(String, i32, String)>().prop_map(|(topic, id, reason)| Unplaced {
        topic,
        partition: PartitionId::new(id),
        reason,
    });
    let parts = (vec(step, 0..2), vec(change, 0..2), vec(unplaced, 0..2));
    (result(Just(())), parts).prop_map(|(result, (moves, nodes, unplaced))| Plan {
        refusal: result.err(),
        moves,
        nodes,
        unplaced,
    })
}

/// One response of every kind.
fn responses() -> impl Strategy<Value = Vec<ControllerResponse>> {
    let kinds = RequestKind::ALL.iter();
    kinds.map(|kind| response_of(*kind)).collect::<Vec<_>>()
}

proptest! {
    #[test]
    fn every_response_round_trips_and_trailing_bytes_are_refused(responses in responses()) {
        for response in responses {
            let mut bytes = response.encode();
            prop_assert_eq!(ControllerResponse::decode(&bytes), Ok(response));
            bytes.push(0);
            let trailing = Err(DecodeError::Trailing { bytes: 1 });
            prop_assert_eq!(ControllerResponse::decode(&bytes), trailing);
        }
    }

    #[test]
    fn a_response_truncated_anywhere_is_refused(responses in responses()) {
        for bytes in responses.iter().map(ControllerResponse::encode) {
            for len in 0..bytes.len() {
                let cut = ControllerResponse::decode(&bytes[..len]);
                prop_assert_eq!(cut, Err(DecodeError::Truncated));
            }
        }
    }

    /// I14: decoding arbitrary bytes returns a value or an error.
    #[test]
    fn a_response_of_any_bytes_is_read_or_refused(body: Vec<u8>) {
        for kind in RequestKind::ALL {
            let _ = ControllerResponse::decode(&[&[*kind as u8, 0], &body[..]].concat());
        }
    }
}

#[test]
fn an_alter_partition_response_is_the_same_with_and_without_a_reassignment() {
    let encode_response = |reassignment| {
        let state = PartitionRegistration {
            reassignment,
            ..PartitionRegistration::default()
        };
        let partitions = vec![(PartitionId::new(0), Ok(state))];
        let topics = [(TopicId::new(Uuid::ZERO), partitions)].into();
        ControllerResponse::AlterPartition(Ok(topics)).encode()
    };
    let moving = Reassignment {
        former: vec![NodeId::new(1)],
        target: vec![NodeId::new(2)],
    };
    assert_eq!(encode_response(Some(moving)), encode_response(None));
}

#[test]
fn unknown_responses_newer_versions_and_unknown_errors_are_refused() {
    let read = |bytes: &[u8]| {
        ControllerResponse::decode(bytes)
            .expect_err("refused")
            .to_string()
    };
    // The last input is a RemoveBroker response with the unknown error code 9,999.
    let errors = [
        read(&[99, 0]),
        read(&[5, 5]),
        read(&[4, 0, 0, 0x27, 0x0f, 0]),
    ];
    expect_test::expect![[r#"
        controller response type 99 is unknown to this version of Chronik
        CreateTopics has version 5, but this version of Chronik supports only up to 0
        invalid error code"#]]
    .assert_eq(&errors.join("\n"));
}
