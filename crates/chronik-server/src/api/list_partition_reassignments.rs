//! ListPartitionReassignments: v0. Lists the partitions whose replicas are changing (KIP-455). Replicas change when an
//! operator reassigns a partition, or when the replication factor of an internal topic is raised.
//!
//! Behaviour: a null topic list means all topics. Partitions that do not exist or are not being reassigned are left
//! out.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{MetadataImage, PartitionRegistration, TopicImage};
use chronik_protocol::generated::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use chronik_protocol::generated::list_partition_reassignments_response::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use chronik_types::{NodeId, PartitionId};

use super::{Access, Context, Handled, Handler, message};

pub(super) struct ListPartitionReassignments;

impl Handler for ListPartitionReassignments {
    type Request = ListPartitionReassignmentsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<ListPartitionReassignmentsRequest> =
        Access::cluster(AclOperation::Describe, |_, _, error| {
            ListPartitionReassignmentsResponse {
                error_code: error.code.code(),
                error_message: message(error.message),
                ..ListPartitionReassignmentsResponse::default()
            }
        });

    async fn handle(
        context: Context,
        request: ListPartitionReassignmentsRequest,
    ) -> Handled<ListPartitionReassignmentsResponse> {
        build_response(&context.node.image(), &request).into()
    }
}

fn build_response(
    image: &MetadataImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let topics: Vec<_> = match &request.topics {
        None => image
            .live_topics()
            .filter_map(|topic| ongoing(topic, topic.partitions()))
            .collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|requested| {
                let topic = image.topic(&requested.name)?;
                let ids = requested
                    .partition_indexes
                    .iter()
                    .copied()
                    .map(PartitionId::new);
                ongoing(topic, ids.filter_map(|id| Some((id, topic.partition(id)?))))
            })
            .collect(),
    };
    ListPartitionReassignmentsResponse {
        error_message: None,
        topics,
        ..ListPartitionReassignmentsResponse::default()
    }
}

fn ongoing<'a>(
    topic: &TopicImage,
    partitions: impl Iterator<Item = (PartitionId, &'a PartitionRegistration)>,
) -> Option<OngoingTopicReassignment> {
    let ids = |nodes: &[NodeId]| nodes.iter().copied().map(NodeId::get).collect();
    let partitions: Vec<_> = partitions
        .filter_map(|(id, state)| {
            let [adding, removing] = state.changing_replicas();
            let is_changing = !adding.is_empty() || !removing.is_empty();
            is_changing.then(|| OngoingPartitionReassignment {
                partition_index: id.get(),
                replicas: ids(&state.replicas),
                adding_replicas: ids(&adding),
                removing_replicas: ids(&removing),
            })
        })
        .collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment {
        name: topic.name.as_str().into(),
        partitions,
    })
}

#[cfg(test)]
mod tests {
    use chronik_controller::{
        AlterPartition, AlterPartitionItem, AlterPartitionReassignments, Controller,
        ControllerRequest, ControllerSettings, MetadataRecord, PartitionReassignment, Random,
        WantedReplicas,
    };
    use chronik_types::{LeaderEpoch, PartitionEpoch, TopicId, TopicName, Uuid};

    use super::*;
    use crate::testing::{apply, two_brokers};

    const ONE: NodeId = NodeId::new(1);
    const TWO: NodeId = NodeId::new(2);
    const TOPIC: TopicId = TopicId::new(Uuid::from_bytes([1; 16]));

    /// A random source that panics if it is used, for decisions that need no randomness.
    struct NoRandomness;

    impl Random for NoRandomness {
        fn next_u64(&mut self) -> u64 {
            unreachable!("nothing is drawn")
        }
    }

    fn decide(image: &mut MetadataImage, request: &ControllerRequest) {
        let controller = Controller::new(ControllerSettings::default());
        let decision = controller.decide(image, request, &mut NoRandomness);
        apply(image, decision.records);
    }

    /// An image with two brokers, and a topic whose two partitions are only on the first broker.
    fn grown() -> MetadataImage {
        let topic = MetadataRecord::TopicCreated {
            id: TOPIC,
            name: TopicName::new("__consumer_offsets").unwrap(),
        };
        let partition = |number| MetadataRecord::PartitionCreated {
            topic: TOPIC,
            partition: PartitionId::new(number),
            registration: PartitionRegistration {
                replicas: vec![ONE],
                isr: vec![ONE],
                leader: Some(ONE),
                ..PartitionRegistration::default()
            },
        };
        let mut image = two_brokers();
        apply(&mut image, vec![topic, partition(0), partition(1)]);
        image
    }

    #[test]
    fn a_replica_that_an_internal_topic_gets_is_listed_until_it_is_in_sync() {
        let all = ListPartitionReassignmentsRequest::default();
        let mut image = grown();
        assert_eq!(build_response(&image, &all).topics, []);
        let wanted = vec![WantedReplicas {
            topic: "__consumer_offsets".to_owned(),
            factor: 3,
        }];
        decide(
            &mut image,
            &ControllerRequest::RaiseInternalTopics { wanted },
        );
        let ongoing = OngoingPartitionReassignment {
            partition_index: 0,
            replicas: vec![2, 1],
            adding_replicas: vec![2],
            removing_replicas: Vec::new(),
        };
        let topic = OngoingTopicReassignment {
            name: "__consumer_offsets".into(),
            partitions: vec![ongoing],
        };
        assert_eq!(build_response(&image, &all).topics, [topic]);

        let both = AlterPartitionItem {
            partition: PartitionId::new(0),
            leader_epoch: LeaderEpoch::new(0),
            partition_epoch: PartitionEpoch::new(1),
            isr: vec![(ONE, None), (TWO, None)],
        };
        let in_sync = AlterPartition {
            node: ONE,
            broker_epoch: image.broker(ONE).expect("registered").broker_epoch,
            attempt: 0,
            topics: [(TOPIC, vec![both])].into(),
        };
        decide(&mut image, &ControllerRequest::AlterPartition(in_sync));
        assert_eq!(build_response(&image, &all).topics, []);
    }

    #[test]
    fn a_replaced_replica_is_listed_together_with_its_replacement() {
        let mut image = grown();
        let requested = PartitionReassignment {
            partition: PartitionId::new(1),
            replicas: Some(vec![TWO]),
        };
        let request = AlterPartitionReassignments {
            topics: vec![("__consumer_offsets".to_owned(), vec![requested])],
            may_change_factor: false,
        };
        decide(
            &mut image,
            &ControllerRequest::AlterPartitionReassignments(request),
        );
        let ongoing = OngoingPartitionReassignment {
            partition_index: 1,
            replicas: vec![2, 1],
            adding_replicas: vec![2],
            removing_replicas: vec![1],
        };
        let all = ListPartitionReassignmentsRequest::default();
        assert_eq!(build_response(&image, &all).topics[0].partitions, [ongoing]);
    }
}
