//! Sends a request in every advertised version of every API, and expects a response in that version.
//!
//! This keeps the advertised versions and the handlers consistent. If a handler set a field that does not exist in the
//! requested version, the node would close the connection instead of responding.

mod kafka_4;

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, BatchBuilder, Codec, Request};

use crate::node::{Node, data_dir};

const TOPIC: &str = "every-version";

/// Sends the request in every advertised version.
async fn call_every_version<R: Request + 'static>(
    connection: &Connection,
    advertised: &[(i16, i16, i16)],
    covered: &mut Vec<i16>,
    make: impl Fn(i16) -> R,
) {
    let key = R::KEY as i16;
    let (_, min, max) = *advertised
        .iter()
        .find(|(api, ..)| *api == key)
        .unwrap_or_else(|| panic!("{} is not advertised", R::KEY.name()));
    // Produce is advertised from version 0 for the sake of old clients, but the node serves only version 3 and later.
    let first = if R::KEY == ApiKey::Produce { 3 } else { min };
    for version in first..=max {
        connection
            .call(&make(version), version)
            .await
            .unwrap_or_else(|error| panic!("{} v{version}: {error}", R::KEY.name()));
    }
    covered.push(key);
}

fn batch() -> bytes::Bytes {
    let mut builder = BatchBuilder::new(Codec::None);
    builder
        .push(crate::wire::recent(), Some(b"k"), Some(b"v"), &[])
        .unwrap();
    builder.build().unwrap()
}

#[tokio::test]
async fn every_advertised_version_is_answered() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    crate::client_metrics::set_subscription(&connection, "*").await;
    let versions = connection
        .call(&m::ApiVersionsRequest::default(), 0)
        .await
        .unwrap();
    let advertised: Vec<(i16, i16, i16)> = versions
        .api_keys
        .iter()
        .map(|api| (api.api_key, api.min_version, api.max_version))
        .collect();
    let mut covered = Vec::new();
    let c = &connection;
    let a = &advertised[..];

    call_every_version(c, a, &mut covered, |_| m::ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::CreateTopicsRequest {
        topics: vec![m::create_topics_request::CreatableTopic {
            name: format!("{TOPIC}-{version}").into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::MetadataRequest {
        topics: Some(vec![m::metadata_request::MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    })
    .await;
    let id = topic_id(c).await;
    call_every_version(c, a, &mut covered, |version| m::ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![m::produce_request::TopicProduceData {
            name: if version < 13 {
                TOPIC.into()
            } else {
                "".into()
            },
            topic_id: if version >= 13 {
                id
            } else {
                Default::default()
            },
            partition_data: vec![m::produce_request::PartitionProduceData {
                index: 0,
                records: Some(batch()),
            }],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::FetchRequest {
        max_wait_ms: 10,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![m::fetch_request::FetchTopic {
            topic: if version < 13 {
                TOPIC.into()
            } else {
                "".into()
            },
            topic_id: if version >= 13 {
                id
            } else {
                Default::default()
            },
            partitions: vec![m::fetch_request::FetchPartition {
                partition_max_bytes: 1 << 20,
                ..Default::default()
            }],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::ListOffsetsRequest {
        replica_id: -1,
        topics: vec![m::list_offsets_request::ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![m::list_offsets_request::ListOffsetsPartition {
                timestamp: -1,
                ..Default::default()
            }],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::OffsetForLeaderEpochRequest {
        replica_id: if c.is_closed() { 0 } else { -1 },
        topics: vec![m::offset_for_leader_epoch_request::OffsetForLeaderTopic {
            topic: TOPIC.into(),
            partitions: vec![Default::default()],
        }],
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::CreatePartitionsRequest {
        topics: vec![m::create_partitions_request::CreatePartitionsTopic {
            name: TOPIC.into(),
            count: 3,
            assignments: None,
        }],
        timeout_ms: 10_000,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DeleteRecordsRequest {
        topics: vec![m::delete_records_request::DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![Default::default()],
        }],
        timeout_ms: 10_000,
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DescribeConfigsRequest {
        resources: vec![
            m::describe_configs_request::DescribeConfigsResource {
                resource_type: 2,
                resource_name: TOPIC.into(),
                configuration_keys: None,
            },
            m::describe_configs_request::DescribeConfigsResource {
                resource_type: 4,
                resource_name: "1".into(),
                configuration_keys: None,
            },
        ],
        include_synonyms: true,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::IncrementalAlterConfigsRequest {
        resources: vec![m::incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.into(),
            configs: vec![m::incremental_alter_configs_request::AlterableConfig {
                name: "retention.ms".into(),
                config_operation: 0,
                value: Some("3600000".into()),
            }],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::AlterConfigsRequest {
        resources: vec![m::alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.into(),
            configs: Vec::new(),
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |version| {
        m::ListConfigResourcesRequest {
            resource_types: if version == 0 { Vec::new() } else { vec![2, 4] },
        }
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::DescribeLogDirsRequest {
        include_upkeep: version >= 2,
        topics: None,
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::AlterReplicaLogDirsRequest {
        dirs: vec![m::alter_replica_log_dirs_request::AlterReplicaLogDir {
            path: "/none".into(),
            topics: vec![m::alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
                name: TOPIC.into(),
                partitions: vec![0],
            }],
        }],
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::DescribeQuorumRequest {
        topics: vec![m::describe_quorum_request::TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![Default::default()],
        }],
        include_image: version >= 2,
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DescribeClusterRequest {
        endpoint_type: 1,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::ElectLeadersRequest {
        election_type: i8::from(version > 0),
        topic_partitions: Some(vec![m::elect_leaders_request::TopicPartitions {
            topic: TOPIC.into(),
            partitions: vec![0, 99],
        }]),
        timeout_ms: 10_000,
    })
    .await;
    // A timeout of 0 causes a top-level error, which every version must be able to encode.
    call_every_version(c, a, &mut Vec::new(), |_| m::ElectLeadersRequest {
        timeout_ms: 0,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| {
        m::ListPartitionReassignmentsRequest::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |version| {
        use m::alter_partition_reassignments_request as request;
        let partition = request::ReassignablePartition {
            partition_index: 0,
            replicas: Some(vec![1]),
        };
        m::AlterPartitionReassignmentsRequest {
            timeout_ms: 10_000,
            allow_replication_factor_change: version == 0,
            topics: vec![request::ReassignableTopic {
                name: TOPIC.into(),
                partitions: vec![partition],
            }],
        }
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::UpdateFeaturesRequest {
        feature_updates: vec![m::update_features_request::FeatureUpdateKey {
            feature: "metadata.version".into(),
            max_version_level: 30,
            allow_downgrade: version == 0,
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| {
        m::AlterClientQuotasRequest::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| {
        m::DescribeClientQuotasRequest::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::UnregisterBrokerRequest {
        broker_id: 99,
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::AddRaftVoterRequest {
        voter_id: 99,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::RemoveRaftVoterRequest {
        voter_id: 99,
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DescribeProducersRequest {
        topics: vec![m::describe_producers_request::TopicRequest {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DescribeTopicPartitionsRequest {
        topics: Vec::new(),
        response_partition_limit: 10,
        cursor: None,
        include_min_isr: true,
    })
    .await;
    call_every_version(c, a, &mut covered, |version| m::DeleteTopicsRequest {
        topic_names: if version < 6 {
            vec![format!("{TOPIC}-2").into()]
        } else {
            Vec::new()
        },
        topics: if version < 6 {
            Vec::new()
        } else {
            vec![m::delete_topics_request::DeleteTopicState {
                name: Some(format!("{TOPIC}-3").into()),
                ..Default::default()
            }]
        },
        timeout_ms: 10_000,
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DescribeAclsRequest::default()).await;
    call_every_version(c, a, &mut covered, |_| m::CreateAclsRequest {
        creations: vec![Default::default()],
    })
    .await;
    call_every_version(c, a, &mut covered, |_| m::DeleteAclsRequest {
        filters: vec![Default::default()],
    })
    .await;
    call_transaction_apis(c, a, &mut covered).await;
    call_authentication_apis(c, a, &mut covered).await;
    call_group_apis(c, a, &mut covered, id).await;
    kafka_4::call_apis(c, a, &mut covered, id).await;

    let mut keys: Vec<i16> = advertised.iter().map(|(key, ..)| *key).collect();
    keys.sort_unstable();
    covered.sort_unstable();
    assert_eq!(
        covered, keys,
        "an advertised API is not covered by this test"
    );
}

/// Calls the consumer group APIs. Where a request changes a group, each version uses its own group.
async fn call_group_apis(
    c: &Connection,
    a: &[(i16, i16, i16)],
    covered: &mut Vec<i16>,
    id: chronik_types::Uuid,
) {
    call_every_version(c, a, covered, |version| m::FindCoordinatorRequest {
        key: if version < 4 { "g".into() } else { "".into() },
        coordinator_keys: if version < 4 {
            Vec::new()
        } else {
            vec!["g".into()]
        },
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |version| m::JoinGroupRequest {
        group_id: format!("g-{version}").into(),
        // This invalid timeout gets the join refused at once in every version. A valid join would wait for other
        // members.
        session_timeout_ms: 1,
        protocol_type: "consumer".into(),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::SyncGroupRequest {
        group_id: "g".into(),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::HeartbeatRequest {
        group_id: "g".into(),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |version| m::LeaveGroupRequest {
        group_id: "g".into(),
        members: if version < 3 {
            Vec::new()
        } else {
            vec![Default::default()]
        },
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |version| m::OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![m::offset_commit_request::OffsetCommitRequestTopic {
            name: if version < 10 {
                TOPIC.into()
            } else {
                "".into()
            },
            topic_id: if version < 10 { Default::default() } else { id },
            partitions: vec![Default::default()],
        }],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |version| m::OffsetFetchRequest {
        group_id: if version < 8 { "g".into() } else { "".into() },
        topics: if version < 8 {
            Some(vec![m::offset_fetch_request::OffsetFetchRequestTopic {
                name: TOPIC.into(),
                partition_indexes: vec![0, 1],
            }])
        } else {
            m::OffsetFetchRequest::default().topics
        },
        groups: if version < 8 {
            Vec::new()
        } else {
            vec![m::offset_fetch_request::OffsetFetchRequestGroup {
                group_id: "g".into(),
                member_epoch: -1,
                ..Default::default()
            }]
        },
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |version| m::DescribeGroupsRequest {
        include_events: version >= 5,
        groups: vec!["g".into(), "none".into()],
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| {
        crate::wire::marker_request(TOPIC, 0, (7, 0), false)
    })
    .await;
    call_every_version(c, a, covered, |_| {
        crate::wire::txn_offset_request("none", (7, 0), "g", (TOPIC, 1))
    })
    .await;
    call_every_version(c, a, covered, |_| m::ConsumerGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 30_000,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::ConsumerGroupDescribeRequest {
        group_ids: vec!["new".into(), "g".into(), "none".into()],
        include_authorized_operations: true,
    })
    .await;
    call_every_version(c, a, covered, |_| m::ListGroupsRequest::default()).await;
    call_every_version(c, a, covered, |_| m::OffsetDeleteRequest {
        group_id: "g".into(),
        topics: vec![m::offset_delete_request::OffsetDeleteRequestTopic {
            name: TOPIC.into(),
            partitions: vec![Default::default()],
        }],
    })
    .await;
    call_every_version(c, a, covered, |_| m::DeleteGroupsRequest {
        groups_names: vec!["none".into()],
    })
    .await;
}

async fn call_transaction_apis(c: &Connection, a: &[(i16, i16, i16)], covered: &mut Vec<i16>) {
    use m::add_partitions_to_txn_request::{
        AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
    };
    let find = m::FindCoordinatorRequest {
        key: "t".into(),
        key_type: 1,
        ..Default::default()
    };
    c.call(&find, 3).await.unwrap();
    let init = m::InitProducerIdRequest {
        transactional_id: Some("t".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    call_every_version(c, a, &mut Vec::new(), |_| init.clone()).await;
    let producer = c.call(&init, 4).await.unwrap();
    let producer_id = producer.producer_id;
    let producer_epoch = producer.producer_epoch;
    let topics = vec![AddPartitionsToTxnTopic {
        name: TOPIC.into(),
        partitions: vec![0],
    }];
    call_every_version(c, a, covered, |version| match version {
        ..4 => m::AddPartitionsToTxnRequest {
            transactions: Vec::new(),
            v3_and_below_transactional_id: "t".into(),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: topics.clone(),
        },
        _ => m::AddPartitionsToTxnRequest {
            transactions: vec![AddPartitionsToTxnTransaction {
                transactional_id: "t".into(),
                producer_id,
                producer_epoch,
                verify_only: version == 5,
                topics: topics.clone(),
            }],
            ..Default::default()
        },
    })
    .await;
    call_every_version(c, a, covered, |_| m::AddOffsetsToTxnRequest {
        transactional_id: "t".into(),
        producer_id,
        producer_epoch,
        group_id: "g".into(),
    })
    .await;
    call_every_version(c, a, covered, |_| m::DescribeTransactionsRequest {
        transactional_ids: vec!["t".into(), "none".into()],
    })
    .await;
    call_every_version(c, a, covered, |_| m::ListTransactionsRequest::default()).await;
    call_every_version(c, a, covered, |_| m::EndTxnRequest {
        transactional_id: "t".into(),
        producer_id,
        producer_epoch,
        committed: true,
    })
    .await;
}

async fn call_authentication_apis(c: &Connection, a: &[(i16, i16, i16)], covered: &mut Vec<i16>) {
    call_every_version(c, a, covered, |_| m::SaslHandshakeRequest::default()).await;
    call_every_version(c, a, covered, |_| m::SaslAuthenticateRequest::default()).await;
    call_every_version(c, a, covered, |_| {
        m::CreateDelegationTokenRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| m::RenewDelegationTokenRequest::default()).await;
    call_every_version(c, a, covered, |_| {
        m::ExpireDelegationTokenRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| {
        m::DescribeDelegationTokenRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| {
        m::DescribeUserScramCredentialsRequest::default()
    })
    .await;
    call_every_version(c, a, covered, |_| {
        m::AlterUserScramCredentialsRequest::default()
    })
    .await;
}

async fn topic_id(connection: &Connection) -> chronik_types::Uuid {
    let request = m::MetadataRequest {
        topics: Some(vec![m::metadata_request::MetadataRequestTopic {
            name: Some(TOPIC.into()),
            ..Default::default()
        }]),
        ..Default::default()
    };
    let response = connection.call(&request, 12).await.unwrap();
    assert_eq!(response.topics[0].error_code, 0);
    response.topics[0].topic_id
}

/// The error message is null or empty exactly as in Kafka 4.3.1, because clients print it.
#[tokio::test]
async fn successful_responses_have_the_same_error_message_as_kafka() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let create = m::CreateTopicsRequest {
        topics: vec![m::create_topics_request::CreatableTopic {
            name: TOPIC.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }],
        timeout_ms: 10_000,
        ..Default::default()
    };
    let created = connection.call(&create, 7).await.unwrap();
    assert_eq!(created.topics[0].error_message, None);
    let alter = m::IncrementalAlterConfigsRequest {
        resources: vec![m::incremental_alter_configs_request::AlterConfigsResource {
            resource_type: 2,
            resource_name: TOPIC.into(),
            configs: vec![m::incremental_alter_configs_request::AlterableConfig {
                name: "retention.ms".into(),
                config_operation: 0,
                value: Some("3600000".into()),
            }],
        }],
        ..Default::default()
    };
    let altered = connection.call(&alter, 1).await.unwrap();
    assert_eq!(altered.responses[0].error_message, None);
    for name in [TOPIC, "no-such-topic"] {
        let describe = m::DescribeConfigsRequest {
            resources: vec![m::describe_configs_request::DescribeConfigsResource {
                resource_type: 2,
                resource_name: name.into(),
                configuration_keys: None,
            }],
            ..Default::default()
        };
        let described = connection.call(&describe, 4).await.unwrap();
        let message = described.results[0].error_message.as_deref();
        assert_eq!(message, Some(""), "{name}");
    }
}
