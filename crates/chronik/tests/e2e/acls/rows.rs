//! The table of required rights: for each API, sample requests and the authorization checks that they must pass, in
//! order.
//!
//! No request affects a later request, except that [`DOOMED`] is deleted.

use chronik_protocol::ApiKey;
use chronik_server::acl::AclOperation::*;
use chronik_server::acl::ResourceType::{Cluster, Group, Topic};
use chronik_types::Uuid;

use super::*;

pub(super) const GROUP: &str = "app-group";
/// A topic without committed offsets.
pub(super) const UNREAD: &str = "app-unread";
pub(super) const DOOMED: &str = "app-doomed";
pub(super) const TRANSACTIONAL_ID: &str = "app-transactions";
const MISSING: &str = "app-missing";
const TIMEOUT_MS: i32 = 30_000;

pub(super) struct Fixture {
    /// The id of [`TOPIC`].
    pub(super) topic_id: Uuid,
    /// A counter that makes names unique.
    pub(super) round: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// Success, or an error that is not about authorization.
    Allowed,
    Denied(ErrorCode),
    /// The resource is left out without an error.
    Hidden,
}

/// An authorization check: a list of rights, and the outcome if the client has none of them. Any one of the rights is
/// enough to pass.
type Check = (Vec<Right>, Outcome);

pub(super) struct Row {
    pub(super) key: ApiKey,
    pub(super) name: String,
    pub(super) request: Bytes,
    pub(super) checks: Vec<Check>,
    pub(super) outcome: Box<dyn Fn(&Bytes) -> Outcome>,
}

#[derive(Default)]
struct Table(Vec<Row>);

impl Table {
    #[track_caller]
    fn add<R: Request + 'static>(&mut self, version: i16, checks: &[Check], request: R) {
        self.add_listing(version, checks, request, |_| true);
    }

    #[track_caller]
    fn add_listing<R: Request + 'static>(
        &mut self,
        version: i16,
        checks: &[Check],
        request: R,
        is_listed: fn(&R::Response) -> bool,
    ) {
        let outcome = move |frame: &Bytes| {
            let response: R::Response = decode(frame, version);
            let mut codes = errors(&response)
                .into_iter()
                .filter_map(ErrorCode::from_code);
            match codes.find(|code| code.name().ends_with("AUTHORIZATION_FAILED")) {
                Some(code) => Outcome::Denied(code),
                None if is_listed(&response) => Outcome::Allowed,
                None => Outcome::Hidden,
            }
        };
        let line = std::panic::Location::caller().line();
        self.0.push(Row {
            key: R::KEY,
            name: format!("{} v{version} (line {line})", R::KEY.name()),
            request: encode(None, &request, version),
            checks: checks.to_vec(),
            outcome: Box::new(outcome),
        });
    }
}

/// Builds a check that passes if the client has any of these rights. The resource type of the last right determines the
/// error code of a denial.
fn any(rights: &[Right]) -> Check {
    let (kind, _) = rights.last().unwrap();
    (rights.to_vec(), Outcome::Denied(kind.denial_code()))
}

fn topic(operation: AclOperation) -> Check {
    any(&[(Topic, operation)])
}

fn group(operation: AclOperation) -> Check {
    any(&[(Group, operation)])
}

fn cluster(operation: AclOperation) -> Check {
    any(&[(Cluster, operation)])
}

fn hidden(rights: &[Right]) -> Check {
    (rights.to_vec(), Outcome::Hidden)
}

/// A message with these fields, and defaults for the rest.
macro_rules! with {
    ($($path:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = m::$($path)::+ { $($field: $value,)* ..Default::default() };
        message
    }};
}

mod kafka_4;

pub(super) fn all(fixture: &Fixture) -> Vec<Row> {
    let mut table = Table::default();
    records(&mut table, fixture);
    topics(&mut table, fixture);
    groups(&mut table, fixture);
    kafka_4::add(&mut table, fixture);
    transaction_coordinator(&mut table);
    configs(&mut table);
    cluster_apis(&mut table);
    security(&mut table);
    table.0
}

fn records(t: &mut Table, fixture: &Fixture) {
    for (name, version) in [(TOPIC, 9), (MISSING, 9), (TOPIC, 13)] {
        let mut produce = produce_request(name, 0, batch(Codec::None, b"v"));
        produce.topic_data[0].topic_id = fixture.topic_id;
        t.add(version, &[topic(Write)], produce);
        let mut fetch = fetch_request(name, 0, 100);
        fetch.topics[0].topic_id = fixture.topic_id;
        t.add(version, &[topic(Read)], fetch);
    }
    let produce = crate::wire::transactional_request("app-unknown", (7, 0), 0, TOPIC, 1);
    let transaction = any(&[(ResourceType::TransactionalId, Write)]);
    t.add(9, &[transaction, topic(Write)], produce);
    let latest = with!(list_offsets_request::ListOffsetsPartition { timestamp: -1 });
    let requested = with!(list_offsets_request::ListOffsetsTopic {
        name: TOPIC.into(),
        partitions: vec![latest]
    });
    t.add(
        7,
        &[topic(Describe)],
        with!(ListOffsetsRequest {
            replica_id: -1,
            topics: vec![requested]
        }),
    );
    let requested = with!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: TOPIC.into(),
        partitions: vec![Default::default()]
    });
    let check = any(&[(Cluster, ClusterAction), (Topic, Describe)]);
    t.add(
        4,
        &[check],
        with!(OffsetForLeaderEpochRequest {
            topics: vec![requested]
        }),
    );
    let check = any(&[(Topic, Write), (Cluster, IdempotentWrite)]);
    t.add(
        4,
        &[check],
        with!(InitProducerIdRequest {
            transactional_id: None
        }),
    );
    let requested = with!(describe_producers_request::TopicRequest {
        name: TOPIC.into(),
        partition_indexes: vec![0]
    });
    t.add(
        0,
        &[topic(Read)],
        with!(DescribeProducersRequest {
            topics: vec![requested]
        }),
    );
    t.add(
        2,
        &[topic(Delete)],
        crate::wire::delete_request(&[(UNREAD, 0)], TIMEOUT_MS),
    );
    let check = any(&[(Cluster, Alter), (Cluster, ClusterAction)]);
    t.add(
        1,
        &[check],
        crate::wire::marker_request(MISSING, 0, (7, 0), false),
    );
}

/// Adds the rows of the transaction coordinator. The timeout and the producer id are invalid, so no transaction starts.
fn transaction_coordinator(t: &mut Table) {
    let id = || Str::from(TRANSACTIONAL_ID);
    let right = |operation| (ResourceType::TransactionalId, operation);
    let write = || any(&[right(Write)]);
    let describe = || any(&[right(Describe)]);
    t.add(
        3,
        &[describe()],
        with!(FindCoordinatorRequest {
            key: id(),
            key_type: 1
        }),
    );
    t.add(
        4,
        &[write()],
        with!(InitProducerIdRequest {
            transactional_id: Some(id())
        }),
    );
    let topics = vec![with!(
        add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: TOPIC.into(),
            partitions: vec![0]
        }
    )];
    let transaction = with!(
        add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
            transactional_id: id(),
            producer_id: -2,
            topics: topics.clone()
        }
    );
    let verify = with!(AddPartitionsToTxnRequest {
        transactions: vec![transaction]
    });
    t.add(4, &[cluster(ClusterAction)], verify);
    let add = with!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id(),
        v3_and_below_producer_id: -2,
        v3_and_below_topics: topics
    });
    t.add(3, &[write(), topic(Write)], add);
    let add = with!(AddOffsetsToTxnRequest {
        transactional_id: id(),
        producer_id: -2,
        group_id: GROUP.into()
    });
    t.add(3, &[write(), group(Read)], add);
    t.add(
        5,
        &[write()],
        with!(EndTxnRequest {
            transactional_id: id(),
            producer_id: -2
        }),
    );
    t.add(
        0,
        &[describe()],
        with!(DescribeTransactionsRequest {
            transactional_ids: vec![id()]
        }),
    );
    let list = m::ListTransactionsRequest::default();
    t.add_listing(1, &[hidden(&[right(Describe)])], list, |listed| {
        !listed.transaction_states.is_empty()
    });
}

fn topics(t: &mut Table, fixture: &Fixture) {
    let create = any(&[(Cluster, Create), (Topic, Create)]);
    for name in [TOPIC, MISSING] {
        t.add(12, &[topic(Describe)], metadata(Some(name)));
        t.add(0, &[topic(Describe)], describe_topic(name));
    }
    let by_id = with!(metadata_request::MetadataRequestTopic {
        topic_id: fixture.topic_id,
        name: None
    });
    t.add(
        12,
        &[topic(Describe)],
        with!(MetadataRequest {
            topics: Some(vec![by_id])
        }),
    );
    let mut auto = metadata(Some(&format!("app-auto-{}", fixture.round)));
    auto.allow_auto_topic_creation = true;
    t.add(12, &[topic(Describe), create.clone()], auto);
    let visible = [hidden(&[(Topic, Describe)])];
    t.add_listing(12, &visible, metadata(None), |all| !all.topics.is_empty());
    let all = with!(DescribeTopicPartitionsRequest {
        response_partition_limit: 10
    });
    t.add_listing(0, &visible, all, |all| !all.topics.is_empty());

    t.add(
        4,
        std::slice::from_ref(&create),
        create_topic(MISSING, true),
    );
    // From v5 the response has the configs, or an error code in their place.
    let checks = [create, hidden(&[(Topic, DescribeConfigs)])];
    t.add_listing(7, &checks, create_topic(MISSING, true), |created| {
        created.topics[0].topic_config_error_code == 0
    });
    let delete = |name: &str| {
        with!(DeleteTopicsRequest {
            topic_names: vec![name.into()],
            timeout_ms: TIMEOUT_MS
        })
    };
    let [may_describe, may_delete] =
        [Describe, Delete].map(|op| any(&[(Cluster, Delete), (Topic, op)]));
    t.add(5, std::slice::from_ref(&may_describe), delete(MISSING));
    t.add(5, &[may_describe, may_delete], delete(DOOMED));
    let grown = with!(create_partitions_request::CreatePartitionsTopic {
        name: TOPIC.into(),
        count: 2,
        assignments: None
    });
    let grow = with!(CreatePartitionsRequest {
        topics: vec![grown],
        timeout_ms: TIMEOUT_MS,
        validate_only: true
    });
    t.add(3, &[topic(Alter)], grow);
}

fn groups(t: &mut Table, fixture: &Fixture) {
    let id = || Str::from(GROUP);
    t.add(4, &[group(Describe)], find_coordinator());
    t.add(
        3,
        &[group(Describe)],
        with!(FindCoordinatorRequest { key: id() }),
    );
    // The session timeout is invalid, so the group gets no member.
    let join = with!(JoinGroupRequest {
        group_id: id(),
        session_timeout_ms: 1,
        protocol_type: "consumer".into()
    });
    t.add(5, &[group(Read)], join);
    t.add(
        3,
        &[group(Read)],
        with!(SyncGroupRequest { group_id: id() }),
    );
    t.add(
        4,
        &[group(Read)],
        with!(HeartbeatRequest { group_id: id() }),
    );
    t.add(
        2,
        &[group(Read)],
        with!(LeaveGroupRequest { group_id: id() }),
    );
    for version in [9, 10] {
        t.add(
            version,
            &[group(Read), topic(Read)],
            offset_commit(fixture, version),
        );
    }
    let transaction = any(&[(ResourceType::TransactionalId, Write)]);
    let commit = crate::wire::txn_offset_request("app-unknown", (7, 0), GROUP, (TOPIC, 1));
    t.add(3, &[transaction, group(Read), topic(Read)], commit);
    let fetch = |topics| {
        let group = with!(offset_fetch_request::OffsetFetchRequestGroup {
            group_id: id(),
            topics: topics
        });
        with!(OffsetFetchRequest {
            groups: vec![group]
        })
    };
    let requested = with!(offset_fetch_request::OffsetFetchRequestTopics {
        name: TOPIC.into(),
        topic_id: fixture.topic_id,
        partition_indexes: vec![0]
    });
    for version in [8, 10] {
        t.add(
            version,
            &[group(Describe), topic(Describe)],
            fetch(Some(vec![requested.clone()])),
        );
    }
    let checks = [group(Describe), hidden(&[(Topic, Describe)])];
    t.add_listing(8, &checks, fetch(None), |all| {
        !all.groups[0].topics.is_empty()
    });
    let requested = with!(offset_delete_request::OffsetDeleteRequestTopic {
        name: UNREAD.into(),
        partitions: vec![Default::default()]
    });
    t.add(
        0,
        &[group(Delete), topic(Read)],
        with!(OffsetDeleteRequest {
            group_id: id(),
            topics: vec![requested]
        }),
    );
    t.add(
        5,
        &[group(Describe)],
        with!(DescribeGroupsRequest { groups: vec![id()] }),
    );
    t.add(
        1,
        &[group(Read), topic(Describe)],
        with!(ConsumerGroupHeartbeatRequest {
            group_id: id(),
            member_id: "unknown".into(),
            member_epoch: 1,
            subscribed_topic_names: Some(vec![TOPIC.into()])
        }),
    );
    t.add(
        1,
        &[group(Describe)],
        with!(ConsumerGroupDescribeRequest {
            group_ids: vec![id()]
        }),
    );
    let visible = hidden(&[(Cluster, Describe), (Group, Describe)]);
    t.add_listing(4, &[visible], m::ListGroupsRequest::default(), |all| {
        !all.groups.is_empty()
    });
    t.add(
        2,
        &[group(Delete)],
        with!(DeleteGroupsRequest {
            groups_names: vec![MISSING.into()]
        }),
    );
}

fn configs(t: &mut Table) {
    let resources = [
        (Topic, 2, TOPIC, ("retention.ms", "86400000")),
        (Group, 32, GROUP, ("consumer.session.timeout.ms", "50000")),
        (Cluster, 4, "1", ("log.retention.ms", "86400000")),
        (Cluster, 8, "1", ("root", "INFO")),
        (Cluster, 16, "metrics", ("interval.ms", "60000")),
    ];
    for (kind, code, name, config) in resources {
        let keys = Some(vec![config.0.into()]);
        let requested = with!(describe_configs_request::DescribeConfigsResource {
            resource_type: code,
            resource_name: name.into(),
            configuration_keys: keys
        });
        t.add(
            4,
            &[any(&[(kind, DescribeConfigs)])],
            with!(DescribeConfigsRequest {
                resources: vec![requested]
            }),
        );
        let may_alter = [any(&[(kind, AlterConfigs)])];
        t.add(1, &may_alter, alter_config(code, name, config, true));
        // Skip resource type 8 (broker loggers), which AlterConfigs cannot change.
        if code != 8 {
            let requested = with!(alter_configs_request::AlterConfigsResource {
                resource_type: code,
                resource_name: name.into()
            });
            t.add(
                2,
                &may_alter,
                with!(AlterConfigsRequest {
                    resources: vec![requested],
                    validate_only: true
                }),
            );
        }
    }
    t.add(
        1,
        &[cluster(DescribeConfigs)],
        m::ListConfigResourcesRequest::default(),
    );
}

fn cluster_apis(t: &mut Table) {
    let describe = &[cluster(Describe)];
    let alter = &[cluster(Alter)];
    t.add(0, &[], m::ApiVersionsRequest::default());
    t.add(1, &[], m::DescribeClusterRequest::default());
    t.add(4, describe, m::DescribeLogDirsRequest::default());
    t.add(
        0,
        describe,
        with!(ListPartitionReassignmentsRequest {
            timeout_ms: TIMEOUT_MS
        }),
    );
    let log = with!(describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![Default::default()]
    });
    t.add(
        2,
        describe,
        with!(DescribeQuorumRequest { topics: vec![log] }),
    );
    let moved = with!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
        name: TOPIC.into(),
        partitions: vec![0]
    });
    let dir = with!(alter_replica_log_dirs_request::AlterReplicaLogDir {
        path: "/none".into(),
        topics: vec![moved]
    });
    t.add(
        2,
        alter,
        with!(AlterReplicaLogDirsRequest { dirs: vec![dir] }),
    );
    t.add(
        0,
        alter,
        with!(AlterPartitionReassignmentsRequest {
            timeout_ms: TIMEOUT_MS
        }),
    );
    let elected = with!(elect_leaders_request::TopicPartitions {
        topic: TOPIC.into(),
        partitions: vec![0]
    });
    for version in [0, 2] {
        t.add(
            version,
            alter,
            with!(ElectLeadersRequest {
                topic_partitions: Some(vec![elected.clone()]),
                timeout_ms: TIMEOUT_MS
            }),
        );
    }
    t.add(
        1,
        alter,
        with!(UpdateFeaturesRequest {
            timeout_ms: TIMEOUT_MS,
            validate_only: true
        }),
    );
    t.add(0, alter, with!(UnregisterBrokerRequest { broker_id: 99 }));
    t.add(
        0,
        alter,
        with!(AddRaftVoterRequest {
            voter_id: 99,
            timeout_ms: TIMEOUT_MS
        }),
    );
    t.add(0, alter, with!(RemoveRaftVoterRequest { voter_id: 99 }));
    t.add(0, describe, m::DescribeOperationsRequest::default());
    t.add(0, describe, m::FlushBackupRequest::default());
    // DescribeTables returns no authorization error; it only omits tables, and this node has none. `tables.rs` tests
    // the rights for this API.
    t.add(0, &[], m::DescribeTablesRequest::default());
    // These two omit the changes of other users. `secured_commands/undo.rs` tests that.
    t.add(0, &[], m::DescribeTrashRequest::default());
    t.add(0, &[], m::AlterTrashRequest::default());
    t.add(
        0,
        &[topic(Describe)],
        with!(InspectTableRequest {
            topic: TOPIC.into()
        }),
    );
    t.add(
        0,
        &[topic(Delete)],
        with!(EraseTableRowsRequest {
            topic: TOPIC.into()
        }),
    );
    t.add(0, alter, m::ImportTransactionsRequest::default());
    t.add(0, alter, m::ImportBatchesRequest::default());
    t.add(0, alter, m::SalvageLogsRequest::default());
    t.add(0, alter, m::AlterSecurityRequest::default());
    t.add(0, alter, m::RecordCopiedAclsRequest::default());
    t.add(
        0,
        alter,
        m::AlterAlertsRequest {
            change: r#""test""#.into(),
        },
    );
    t.add(
        0,
        alter,
        m::DescribeDiagnosticsRequest {
            query: r#""watch""#.into(),
        },
    );
    t.add(
        0,
        alter,
        with!(RecordAppliedFilesRequest {
            items: vec![Default::default()]
        }),
    );
    let configs = &[cluster(DescribeConfigs)];
    t.add(0, configs, m::DescribeSecurityRequest::default());
    t.add(
        0,
        alter,
        with!(OperateClusterRequest {
            validate_only: true
        }),
    );
    t.add(
        0,
        alter,
        with!(RecoverQuorumRequest {
            validate_only: true
        }),
    );
}

fn security(t: &mut Table) {
    let describe = &[cluster(Describe)];
    let alter = &[cluster(Alter)];
    let all = with!(DescribeAclsRequest {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1
    });
    t.add(3, describe, all);
    let invalid = acl("10.0.0.1", "", READ, Permission::Allow);
    t.add(
        3,
        alter,
        with!(CreateAclsRequest {
            creations: vec![invalid]
        }),
    );
    t.add(
        3,
        alter,
        with!(DeleteAclsRequest {
            filters: vec![of_host("10.0.0.1")]
        }),
    );
    t.add(
        1,
        &[cluster(DescribeConfigs)],
        m::DescribeClientQuotasRequest::default(),
    );
    t.add(
        1,
        &[cluster(AlterConfigs)],
        with!(AlterClientQuotasRequest {
            entries: vec![Default::default()],
            validate_only: true
        }),
    );
    t.add(
        0,
        describe,
        m::DescribeUserScramCredentialsRequest::default(),
    );
    t.add(
        0,
        alter,
        with!(AlterUserScramCredentialsRequest {
            deletions: vec![Default::default()]
        }),
    );
    // The client has not logged in, so the delegation token requests are refused before any ACL is read.
    t.add(2, &[], m::CreateDelegationTokenRequest::default());
    t.add(2, &[], m::RenewDelegationTokenRequest::default());
    t.add(2, &[], m::ExpireDelegationTokenRequest::default());
    t.add(2, &[], m::DescribeDelegationTokenRequest::default());
    t.add(
        1,
        &[],
        with!(SaslHandshakeRequest {
            mechanism: "PLAIN".into()
        }),
    );
    t.add(2, &[], m::SaslAuthenticateRequest::default());
}

/// A Metadata request for one topic or for all topics, without auto-creation.
pub(super) fn metadata(name: Option<&str>) -> m::MetadataRequest {
    let topic = |name: &str| {
        with!(metadata_request::MetadataRequestTopic {
            name: Some(name.into())
        })
    };
    with!(MetadataRequest {
        topics: name.map(|name| vec![topic(name)]),
        allow_auto_topic_creation: false
    })
}

pub(super) fn describe_topic(name: &str) -> m::DescribeTopicPartitionsRequest {
    let topic = with!(describe_topic_partitions_request::TopicRequest { name: name.into() });
    with!(DescribeTopicPartitionsRequest {
        topics: vec![topic]
    })
}

pub(super) fn create_topic(name: &str, validate_only: bool) -> m::CreateTopicsRequest {
    let topic = with!(create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: -1
    });
    m::CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: TIMEOUT_MS,
        validate_only,
    }
}

pub(super) fn find_coordinator() -> m::FindCoordinatorRequest {
    with!(FindCoordinatorRequest {
        coordinator_keys: vec![GROUP.into()]
    })
}

pub(super) fn offset_commit(fixture: &Fixture, version: i16) -> m::OffsetCommitRequest {
    let mut topic = with!(offset_commit_request::OffsetCommitRequestTopic {
        partitions: vec![Default::default()]
    });
    match version {
        10.. => topic.topic_id = fixture.topic_id,
        _ => topic.name = TOPIC.into(),
    }
    with!(OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic]
    })
}

pub(super) fn alter_config(
    resource_type: i8,
    name: &str,
    (key, value): (&str, &str),
    validate_only: bool,
) -> m::IncrementalAlterConfigsRequest {
    let config = with!(incremental_alter_configs_request::AlterableConfig {
        name: key.into(),
        value: Some(value.into())
    });
    let resources = vec![m::incremental_alter_configs_request::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![config],
    }];
    m::IncrementalAlterConfigsRequest {
        resources,
        validate_only,
    }
}
