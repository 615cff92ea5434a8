//! The per-topic metrics in `/metrics`.

use chronik_client::{Client, Connection};
use chronik_protocol::Codec;

use crate::node::{Node, data_dir};
use crate::wire::{batch, create_topic, produce, read_all};

/// Returns the metrics of the topic `t`: records produced, bytes produced, bytes fetched, and size.
fn topic_metrics(node: &Node) -> [usize; 4] {
    [
        "produced_records_total",
        "produced_bytes_total",
        "fetched_bytes_total",
        "size_bytes",
    ]
    .map(|name| node.metric(&format!("chronik_topic_{name}{{topic=\"t\"}}")) as usize)
}

#[tokio::test]
async fn topic_metrics_count_produced_and_fetched_data_until_the_topic_is_deleted() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    assert_eq!(topic_metrics(&node), [0; 4]);
    let mut bytes = 0;
    for (offset, value) in [(0, "one"), (1, "another")] {
        let records = batch(Codec::None, value.as_bytes());
        bytes += records.len();
        let written = produce(&connection, "t", records).await;
        assert_eq!(written, Some((0, offset)));
    }
    assert_eq!(topic_metrics(&node), [2, bytes, 0, bytes]);
    assert_eq!(read_all(&connection, "t").await.len(), 2);
    assert_eq!(topic_metrics(&node), [2, bytes, bytes, bytes]);

    let client = Client::connect(std::slice::from_ref(&node.kafka)).await;
    client.unwrap().delete_topic("t").await.unwrap();
    let page = node.get("/metrics");
    assert!(!page.contains("topic=\"t\""), "{page}");
}
