//! Tests the responses to producers and consumers when the ISR is smaller than `min.insync.replicas`.

use chronik_protocol::Codec;
use chronik_protocol::generated as m;
use chronik_types::ErrorCode;

use super::{Cluster, MetadataView};
use crate::configs::describe;
use crate::wire;

const TOPIC: &str = "strict";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_min_isr_acks_all_is_refused_and_acks_one_records_are_not_readable_yet() {
    let mut cluster = Cluster::start();
    let all_three = [("min.insync.replicas", "3")];
    wire::create_topic(&cluster.connect(1).await, TOPIC, &all_three).await;
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
        .await;
    let leader = usize::try_from(reported.partitions[&(TOPIC.to_owned(), 0)].leader).unwrap();
    let connection = cluster.connect(leader).await;
    let write = async |acks, value: &[u8]| {
        let mut request = wire::produce_request(TOPIC, 0, wire::batch(Codec::None, value));
        request.acks = acks;
        let response = connection.call(&request, 9).await.unwrap();
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
    };

    let [killed, _] = cluster.others(leader);
    cluster.kill(killed);
    let without = |reported: &MetadataView| reported.in_sync(2);
    cluster
        .until_metadata_agrees(&[leader], &[TOPIC], without)
        .await;
    assert_eq!(write(-1, b"refused").await, ErrorCode::NotEnoughReplicas);
    assert_eq!(write(1, b"one").await, ErrorCode::None);
    assert_eq!(wire::read_all(&connection, TOPIC).await, []);

    cluster.restart(killed);
    cluster
        .until_metadata_agrees(&[leader], &[TOPIC], whole)
        .await;
    assert_eq!(write(-1, b"all").await, ErrorCode::None);
    let read = wire::read_all(&connection, TOPIC).await;
    assert_eq!(read, [(0, b"one".to_vec()), (1, b"all".to_vec())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_min_isr_is_described_as_the_one_that_applies() {
    const NAME: &str = "min.insync.replicas";
    let cluster = Cluster::start_with("broker.heartbeat.interval.ms = 1000\n");
    let connection = cluster.connect(1).await;
    for (topic, replication_factor, expected) in [("three", 3, "2"), ("two", 2, "1")] {
        let request = m::CreateTopicsRequest {
            topics: vec![m::create_topics_request::CreatableTopic {
                name: topic.into(),
                num_partitions: 1,
                replication_factor,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = connection.call(&request, 7).await.unwrap();
        let mut created = response.topics[0].configs.iter().flatten();
        let created = created.find(|config| config.name == NAME).unwrap();
        let described = &describe(&connection, 2, topic).await[NAME];
        let values = [
            &created.value,
            &described.value,
            &described.synonyms[0].value,
        ];
        assert_eq!(values.map(Option::as_deref), [Some(expected); 3]);
        assert_eq!((created.config_source, described.config_source), (5, 5));
    }
    let broker = describe(&connection, 4, "1").await;
    let names = [
        NAME,
        "broker.heartbeat.interval.ms",
        "broker.session.timeout.ms",
    ];
    let values = names.map(|name| broker[name].value.as_deref().unwrap());
    assert_eq!(values, ["2", "500", "4500"]);
}
