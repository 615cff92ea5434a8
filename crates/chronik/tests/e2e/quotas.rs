//! Client quotas and connection limits on a running node.
//!
//! A throttled connection is muted, so most requests here get a connection of their own. Times are
//! only checked as lower bounds.

use std::time::{Duration, Instant};

use chronik_client::{Connection, ConnectionOptions};
use chronik_protocol::Codec;
use chronik_protocol::generated as m;
use chronik_testkit::Launcher;
use chronik_types::ErrorCode;

use crate::node::{BINARY, Node, data_dir};
use crate::wire::{READ_MAX, batch, create_topic, fetch_request, produce, produce_request};

const TOPIC: &str = "limited";

fn start(dir: &tempfile::TempDir, settings: &[(&str, &str)]) -> Node {
    let mut launcher = Launcher::new(BINARY, dir.path());
    for (name, value) in settings {
        launcher.setting(name, value);
    }
    Node(launcher.start().unwrap())
}

async fn connect(node: &Node, client_id: &str) -> Connection {
    let options = ConnectionOptions {
        client_id: client_id.to_owned(),
        ..ConnectionOptions::default()
    };
    let connected = Connection::connect_with(&node.kafka, options).await;
    connected.unwrap()
}

/// Builds one quota change for an entity with a single component. A name of `None` is the default entity.
fn entry(
    (kind, name): (&str, Option<&str>),
    key: &str,
    value: Option<f64>,
) -> m::alter_client_quotas_request::EntryData {
    use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
    EntryData {
        entity: vec![EntityData {
            entity_type: kind.into(),
            entity_name: name.map(Into::into),
        }],
        ops: vec![OpData {
            key: key.into(),
            value: value.unwrap_or(0.0),
            remove: value.is_none(),
        }],
    }
}

async fn alter(
    admin: &Connection,
    entries: Vec<m::alter_client_quotas_request::EntryData>,
) -> Vec<i16> {
    let request = m::AlterClientQuotasRequest {
        entries,
        validate_only: false,
    };
    let entries = admin.call(&request, 1).await.unwrap().entries;
    entries.iter().map(|entry| entry.error_code).collect()
}

async fn set(admin: &Connection, entity: (&str, Option<&str>), key: &str, value: Option<f64>) {
    assert_eq!(alter(admin, vec![entry(entity, key, value)]).await, [0]);
}

async fn set_for_cluster(admin: &Connection, name: &str, value: &str) -> i16 {
    use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let request = m::IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            resource_name: "".into(),
            configs: vec![AlterableConfig {
                name: name.into(),
                config_operation: 0,
                value: Some(value.into()),
            }],
        }],
        validate_only: false,
    };
    admin.call(&request, 1).await.unwrap().responses[0].error_code
}

async fn is_served(connection: &Connection) -> bool {
    let request = m::ApiVersionsRequest::default();
    connection.call(&request, 0).await.is_ok()
}

/// The throttle time of a Produce request with a value of this size, which must succeed.
async fn produce_throttle(connection: &Connection, bytes: usize) -> i32 {
    let request = produce_request(TOPIC, 0, batch(Codec::None, &vec![7; bytes]));
    let response = connection.call(&request, 9).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

fn limited(node: &Node, limit: &str) -> f64 {
    node.metric(&format!(
        "chronik_connections_limited_total{{limit=\"{limit}\"}}"
    ))
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < READ_MAX, "the condition never held");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_producer_over_its_quota_is_served_and_then_muted_also_after_a_restart() {
    let dir = data_dir();
    let node = start(&dir, &[]);
    let admin = connect(&node, "admin").await;
    create_topic(&admin, TOPIC, &[]).await;
    let entries = vec![
        entry(("client-id", None), "producer_byte_rate", Some(-1.0)),
        entry(("client-id", None), "producer_byte_rate", Some(10_000.0)),
        entry(("client-id", Some("fast")), "producer_byte_rate", Some(1e9)),
    ];
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(alter(&admin, entries).await, [invalid, 0, 0]);
    assert_eq!(node.terminate(), Some(0));

    let node = start(&dir, &[]);
    let fast = connect(&node, "fast").await;
    assert_eq!(produce_throttle(&fast, 500_000).await, 0);
    // The quota is 10 kB/s, and the first 100 kB (10 s of quota) are not throttled. The remaining 50 kB of this request
    // cost 5 s of throttle time. The headers add a few milliseconds.
    let throttle = produce_throttle(&connect(&node, "a").await, 150_000).await;
    assert!((5000..5050).contains(&throttle), "{throttle}");

    let slow = connect(&node, "b").await;
    let started = Instant::now();
    assert!((300..350).contains(&produce_throttle(&slow, 103_000).await));
    assert!(is_served(&slow).await);
    assert!(started.elapsed() >= Duration::from_millis(300));

    let silent = connect(&node, "c").await;
    let started = Instant::now();
    let mut request = produce_request(TOPIC, 0, batch(Codec::None, &vec![7; 103_000]));
    request.acks = 0;
    silent.send_oneway(&request, 9).unwrap();
    assert!(is_served(&silent).await);
    assert!(started.elapsed() >= Duration::from_millis(300));
    let throttled = "chronik_quota_throttled_total{quota=\"producer_byte_rate\"}";
    assert_eq!(node.metric(throttled), 3.0);

    set(&fast, ("client-id", None), "producer_byte_rate", None).await;
    let freed = connect(&node, "a").await;
    assert_eq!(produce_throttle(&freed, 500_000).await, 0);
}

#[tokio::test]
async fn time_while_muted_is_not_idle_time() {
    let dir = data_dir();
    let node = start(&dir, &[("connections.max.idle.ms", "2000")]);
    create_topic(&connect(&node, "admin").await, TOPIC, &[]).await;
    let entity = ("client-id", Some("slow"));
    let admin = connect(&node, "admin").await;
    set(&admin, entity, "producer_byte_rate", Some(1000.0)).await;
    let slow = connect(&node, "slow").await;
    assert!(produce_throttle(&slow, 12_200).await > 2200);
    assert!(is_served(&slow).await);
    until(async || slow.is_closed()).await;
}

#[tokio::test]
async fn a_consumer_over_its_quota_gets_empty_responses_and_its_session_loses_nothing() {
    let dir = data_dir();
    let node = start(&dir, &[]);
    let free = connect(&node, "free").await;
    create_topic(&free, TOPIC, &[]).await;
    for _ in 0..2 {
        produce(&free, TOPIC, batch(Codec::None, &vec![7; 200_000])).await;
    }
    let entity = ("client-id", Some("slow"));
    set(&free, entity, "consumer_byte_rate", Some(1000.0)).await;
    // Returns the throttle time in seconds, the session id, and the size of each partition's records in kB.
    let fetch = async |client_id, (session_id, session_epoch)| {
        let request = m::FetchRequest {
            session_id,
            session_epoch,
            ..fetch_request(TOPIC, 0, 1 << 20)
        };
        let response = connect(&node, client_id).await.call(&request, 12).await;
        let response = response.unwrap();
        assert_eq!(response.error_code, 0);
        let partitions = response.responses.iter().flat_map(|t| &t.partitions);
        let sizes = partitions.map(|p| p.records.as_ref().map_or(0, |r| r.len() / 1000));
        let sizes: Vec<_> = sizes.collect();
        (response.throttle_time_ms / 1000, response.session_id, sizes)
    };

    // One batch is returned although it exceeds the quota of the whole window.
    let (throttle, session, sizes) = fetch("slow", (0, 0)).await;
    assert_eq!((throttle, sizes), (190, vec![200]));
    let (throttle, id, sizes) = fetch("slow", (session, 1)).await;
    assert_eq!((throttle > 0, id, sizes), (true, session, vec![]));
    let (throttle, id, sizes) = fetch("slow", (0, 0)).await;
    assert_eq!((throttle > 0, id, sizes), (true, 0, vec![]));
    assert_eq!(fetch("free", (session, 2)).await, (0, session, vec![400]));
    assert_eq!(node.metric("chronik_fetch_sessions"), 1.0);
}

#[tokio::test]
async fn request_time_throttles_any_api_for_at_most_one_sample() {
    let dir = data_dir();
    let node = start(&dir, &[("quota.window.size.seconds", "60")]);
    let admin = connect(&node, "admin").await;
    let anonymous = ("user", Some("ANONYMOUS"));
    set(&admin, anonymous, "request_percentage", Some(1e-12)).await;
    let metadata = connect(&node, "a").await;
    let configs = connect(&node, "b").await;
    let metadata = metadata.call(&m::MetadataRequest::default(), 12).await;
    let configs = configs.call(&m::DescribeConfigsRequest::default(), 4).await;
    assert_eq!(metadata.unwrap().throttle_time_ms, 60_000);
    assert_eq!(configs.unwrap().throttle_time_ms, 60_000);
    // ApiVersions v0 has no throttle time field, and must still be served.
    assert!(is_served(&connect(&node, "c").await).await);
    let usage = "chronik_quota_usage_ratio{quota=\"request_percentage\",user=\"ANONYMOUS\"}";
    assert!(node.metric(usage) > 1.0);
}

#[tokio::test]
async fn mutations_may_overdraw_their_quota_once_and_old_versions_are_never_refused() {
    let dir = data_dir();
    let node = start(&dir, &[]);
    let admin = connect(&node, "admin").await;
    let entity = ("client-id", Some("slow"));
    set(&admin, entity, "controller_mutation_rate", Some(0.001)).await;
    let create = async |topics: &[(&str, i16)], version| {
        let topic = |(name, factor): &(&str, i16)| m::create_topics_request::CreatableTopic {
            name: (*name).into(),
            num_partitions: 2,
            replication_factor: *factor,
            ..Default::default()
        };
        let request = m::CreateTopicsRequest {
            topics: topics.iter().map(topic).collect(),
            timeout_ms: 30_000,
            validate_only: false,
        };
        let response = connect(&node, "slow").await.call(&request, version).await;
        let response = response.unwrap();
        let codes: Vec<_> = response.topics.iter().map(|t| t.error_code).collect();
        // Convert the throttle time to a number of partitions, rounded. At this quota, each partition adds 1,000 s of
        // throttle time.
        (codes, (response.throttle_time_ms + 500_000) / 1_000_000)
    };
    let exceeded = ErrorCode::ThrottlingQuotaExceeded.code();
    let invalid = ErrorCode::InvalidReplicationFactor.code();
    assert_eq!(create(&[("bad", 9)], 7).await, (vec![invalid], 0));
    assert_eq!(
        create(&[("a", 1), ("b", 1)], 7).await,
        (vec![0, exceeded], 2)
    );
    assert_eq!(create(&[("b", 1)], 5).await, (vec![0], 4));

    let grow = m::CreatePartitionsRequest {
        topics: vec![m::create_partitions_request::CreatePartitionsTopic {
            name: "a".into(),
            count: 3,
            assignments: None,
        }],
        timeout_ms: 30_000,
        validate_only: false,
    };
    let delete = m::DeleteTopicsRequest {
        topic_names: vec!["a".into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    for (versions, code) in [((3, 5), exceeded), ((2, 4), 0)] {
        let grown = connect(&node, "slow").await.call(&grow, versions.0).await;
        assert_eq!(grown.unwrap().results[0].error_code, code);
        let deleted = connect(&node, "slow").await.call(&delete, versions.1).await;
        assert_eq!(deleted.unwrap().responses[0].error_code, code);
    }
}

#[tokio::test]
async fn connections_beyond_an_address_limit_are_closed_and_beyond_a_shared_one_wait() {
    let dir = data_dir();
    let node = start(&dir, &[("max.connections.per.ip", "1")]);
    let admin = connect(&node, "admin").await;
    assert!(is_served(&admin).await);
    assert!(!is_served(&connect(&node, "second").await).await);
    node.wait_for_line("connection_limit_reached");

    let overrides = "max.connections.per.ip.overrides";
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(set_for_cluster(&admin, overrides, "host:9").await, invalid);
    assert_eq!(set_for_cluster(&admin, overrides, "127.0.0.1:9").await, 0);
    let of_listener = "listener.name.plaintext.max.connections";
    assert_eq!(set_for_cluster(&admin, of_listener, "2").await, 0);
    let second = connect(&node, "second").await;
    assert!(is_served(&second).await);

    let third = connect(&node, "third").await;
    until(async || limited(&node, "max.connections") == 1.0).await;
    assert_eq!(node.metric("chronik_connections"), 2.0);
    drop(second);
    assert!(is_served(&third).await);

    assert_eq!(set_for_cluster(&admin, "max.connections", "2").await, 0);
    assert_eq!(set_for_cluster(&admin, of_listener, "9").await, 0);
    let fourth = connect(&node, "fourth").await;
    until(async || limited(&node, "max.connections") == 2.0).await;
    assert_eq!(node.metric("chronik_connections"), 2.0);
    assert_eq!(set_for_cluster(&admin, "max.connections", "3").await, 0);
    assert!(is_served(&fourth).await);
}

#[tokio::test]
async fn a_connection_beyond_its_address_rate_is_closed_and_beyond_the_nodes_rate_delayed() {
    let dir = data_dir();
    // A quota window of a single sample allows no burst, so at a rate of 1 per second, each connection is delayed by a
    // second.
    let node = start(&dir, &[("quota.window.num", "1")]);
    let admin = connect(&node, "admin").await;
    let address = ("ip", Some("127.0.0.1"));
    let key = "connection_creation_rate";
    set(&admin, ("ip", None), key, Some(1.0)).await;
    let started = Instant::now();
    assert!(!is_served(&connect(&node, "closed").await).await);
    assert!(started.elapsed() >= Duration::from_millis(900));
    assert_eq!(limited(&node, key), 1.0);

    set(&admin, address, key, Some(1e6)).await;
    let setting = "max.connection.creation.rate";
    assert_eq!(set_for_cluster(&admin, setting, "1").await, 0);
    let started = Instant::now();
    assert!(is_served(&connect(&node, "delayed").await).await);
    assert!(started.elapsed() >= Duration::from_millis(900));
    assert_eq!(limited(&node, setting), 1.0);
}
