//! Tests of the client against the fake node.

use std::collections::BTreeSet;

use chronik_types::Offset;

use super::*;
use crate::fake::{Fake, Fault};
use crate::lag::LogBounds;

fn short_timeouts() -> ClientOptions {
    ClientOptions {
        patience: Duration::from_secs(5),
        unknown_topic_timeout: Duration::from_millis(100),
        backoff_min: Duration::from_millis(5),
        backoff_max: Duration::from_millis(20),
        ..ClientOptions::default()
    }
}

async fn client(fake: &Fake) -> Client {
    let bootstrap = ["127.0.0.1:1".to_owned(), fake.addr.clone()];
    Client::connect_with(&bootstrap, short_timeouts())
        .await
        .unwrap()
}

#[tokio::test]
async fn one_reachable_bootstrap_address_is_enough() {
    let fake = Fake::start(&[("t", 3)]).await;
    let client = client(&fake).await;
    assert_eq!(client.cluster().id.as_deref(), Some("fake"));
    let topic = client.topic("t", IfMissing::Fail).await.unwrap();
    assert_eq!(topic.partitions.len(), 3);
    let names: Vec<_> = client.all_topics().await.unwrap().into_keys().collect();
    assert_eq!(names, ["t"]);
    fake.lock().logs.clear();
    assert!(client.all_topics().await.unwrap().is_empty());
}

#[tokio::test]
async fn stale_metadata_makes_the_client_try_another_node_first() {
    let fake = Fake::start(&[("t", 1)]).await;
    let client = client(&fake).await;
    let before = client.candidates();
    assert_eq!(client.candidates(), before);
    client.mark_metadata_stale("t");
    let after = client.candidates();
    assert_eq!((after.len(), &after[0]), (before.len(), &before[1]));
}

#[tokio::test]
async fn a_server_without_cluster_operations_causes_a_version_error_and_gets_no_request() {
    let fake = Fake::start(&[]).await;
    let client = client(&fake).await;
    let operated = client.operate(&Operation::Rebalance, false).await;
    let described = client.describe_operations(false).await;
    for error in [operated.unwrap_err(), described.unwrap_err()] {
        let is_named = matches!(&error, ClientError::Version { addr, .. } if *addr == fake.addr);
        assert!(is_named, "{error}");
    }
    assert!(!fake.lock().requests.iter().any(|api| api.is_extension()));
}

#[tokio::test]
async fn connecting_fails_at_once_if_no_address_is_reachable() {
    let error = Client::connect(&["127.0.0.1:1".to_owned()]).await;
    assert!(matches!(error, Err(ClientError::Connect { .. })));
    let error = Client::connect(&[]).await;
    assert!(matches!(error, Err(ClientError::Options(_))));
}

#[tokio::test]
async fn the_client_waits_for_a_late_topic_but_soon_gives_up_on_a_missing_one() {
    let fake = Fake::start(&[]).await;
    let client = client(&fake).await;
    let error = client.topic("t", IfMissing::Fail).await.unwrap_err();
    assert_eq!(error, ClientError::UnknownTopic("t".into()));
    let late = fake.clone();
    let requested = tokio::spawn(async move { client.topic("t", IfMissing::Create).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    late.lock().logs.insert("t".into(), vec![Vec::new()]);
    assert_eq!(requested.await.unwrap().unwrap().partitions.len(), 1);
}

#[tokio::test]
async fn a_call_is_repeated_after_retriable_codes_and_lost_connections() {
    let fake = Fake::start(&[("t", 1)]).await;
    let client = client(&fake).await;
    let not_leader = Fault::Code(ErrorCode::NotLeaderOrFollower);
    fake.fail(
        ApiKey::ListOffsets,
        [not_leader, Fault::Lost, Fault::ResponseLost],
    );
    let asked = [(PartitionId::new(0), OffsetSpec::Latest)];
    let found = client.list_offsets("t", &asked).await.unwrap();
    let found = found[&PartitionId::new(0)].unwrap();
    assert_eq!(found.offset.get(), 0);
    let asked = |api| fake.lock().requests.iter().filter(|a| **a == api).count();
    assert_eq!(asked(ApiKey::ListOffsets), 4);
}

const EMPTY: LogBounds = LogBounds {
    start: Some(Offset::ZERO),
    end: Some(Offset::ZERO),
};

#[tokio::test]
async fn log_bounds_sends_each_leader_one_request_per_bound_for_its_own_partitions() {
    let fake = Fake::start(&[("a", 2), ("b", 1)]).await;
    let client = client(&fake).await;
    fake.lock().leaderless.insert(("a".to_owned(), 1));
    let partition_key = |(topic, id): (&str, i32)| (topic.to_owned(), PartitionId::new(id));
    let asked = [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("gone", 0)].map(partition_key);
    let bounds = client
        .log_bounds(asked.into(), short_timeouts().patience)
        .await;
    let expected = [
        (partition_key(("a", 0)), EMPTY),
        (partition_key(("a", 1)), LogBounds::default()),
        (partition_key(("b", 0)), EMPTY),
    ];
    assert_eq!(bounds, BTreeMap::from(expected));
    let asked = |api| fake.lock().requests.iter().filter(|a| **a == api).count();
    assert_eq!(asked(ApiKey::ListOffsets), 2);
}

#[tokio::test]
async fn log_bounds_are_requested_again_after_a_failure() {
    let fake = Fake::start(&[("t", 1)]).await;
    let client = client(&fake).await;
    let moved = Fault::Code(ErrorCode::NotLeaderOrFollower);
    fake.fail(ApiKey::ListOffsets, [moved, Fault::Lost]);
    let partition_key = ("t".to_owned(), PartitionId::new(0));
    let requested = BTreeSet::from([partition_key.clone()]);
    let bounds = client
        .log_bounds(requested, short_timeouts().patience)
        .await;
    assert_eq!(bounds, BTreeMap::from([(partition_key, EMPTY)]));
}

#[tokio::test]
async fn a_final_refusal_is_not_repeated() {
    let fake = Fake::start(&[]).await;
    let client = client(&fake).await;
    fake.fail(
        ApiKey::CreateTopics,
        [Fault::Code(ErrorCode::TopicAlreadyExists)],
    );
    let topic = NewTopic {
        name: "t".into(),
        partitions: Some(2),
        ..NewTopic::default()
    };
    let error = client.create_topic(&topic).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists));
    let created = client.create_topic(&topic).await.unwrap();
    assert_eq!(created.partitions, Some(2));
}

#[tokio::test]
async fn retries_end_with_the_last_failure() {
    let fake = Fake::start(&[]).await;
    let options = ClientOptions {
        patience: Duration::from_millis(60),
        ..short_timeouts()
    };
    let client = Client::connect_with(std::slice::from_ref(&fake.addr), options)
        .await
        .unwrap();
    let not_controller = Fault::Code(ErrorCode::NotController);
    fake.fail(ApiKey::CreateTopics, [not_controller; 100]);
    let error = client.create_topic(&NewTopic::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::GaveUp { .. }), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::NotController));
}

#[tokio::test]
async fn the_error_for_an_unknown_partition_includes_the_partition_count() {
    let fake = Fake::start(&[("t", 2)]).await;
    let client = client(&fake).await;
    let error = client.leader("t", PartitionId::new(2)).await.unwrap_err();
    let ClientError::UnknownPartition { count, .. } = error else {
        panic!("{error}");
    };
    assert_eq!(count, 2);
}

#[tokio::test]
async fn replicas_with_storage_errors_are_offline_but_healthy_followers_are_not() {
    let fake = Fake::start(&[("t", 2)]).await;
    let client = client(&fake).await;
    let both = BTreeMap::from([(
        "t".to_owned(),
        vec![PartitionId::new(0), PartitionId::new(1)],
    )]);
    fake.fail(
        ApiKey::ListOffsets,
        [ErrorCode::NotLeaderOrFollower, ErrorCode::KafkaStorageError].map(Fault::Code),
    );
    let follows = client.offline_replicas(&fake.addr, &both).await;
    assert_eq!(follows.unwrap(), BTreeMap::new());
    let fails = client.offline_replicas(&fake.addr, &both).await;
    assert_eq!(fails.unwrap(), both);
}
