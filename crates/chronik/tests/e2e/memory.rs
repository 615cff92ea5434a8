//! Memory is freed when clients are done, and a node at its connection limit still serves its operator.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use chronik_client::{Connection, ConnectionOptions};
use chronik_protocol::Codec;
use chronik_protocol::generated as m;

use crate::backup::until;
use crate::node::{Node, data_dir};
use crate::wire::{READ_MAX, batch, connect, fetch_partitions, frame, header, produce_request};

const PARTITIONS: i32 = 500;

/// Creates, uses and deletes a topic, groups, ACLs, quotas, connections and fetch sessions. The names are long, so that
/// leaking one is measurable.
async fn churn(node: &Node, round: usize) {
    let topic = format!("t{round}");
    node.run(&format!("topic create {topic} -p {PARTITIONS}"), "");
    let connection = Connection::connect(&node.kafka).await.unwrap();
    for partition in (0..PARTITIONS).step_by(2) {
        let response = connection
            .call(
                &produce_request(&topic, partition, batch(Codec::None, b"v")),
                9,
            )
            .await
            .unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    for client in 0..2 {
        let name = format!("{round}-{client:0>240}");
        let options = ConnectionOptions {
            client_id: name.clone(),
            ..ConnectionOptions::default()
        };
        node.run(
            &format!("quota set --client-id {name} consumer_byte_rate=1GB"),
            "",
        );
        node.run(
            &format!("acl add --principal {name} --consumer --topic {topic} --group {name}"),
            "",
        );
        let consumer = Connection::connect_with(&node.kafka, options)
            .await
            .unwrap();
        let fetch = fetch_partitions(&topic, PARTITIONS, 1 << 20);
        let opened = consumer
            .call(
                &m::FetchRequest {
                    session_epoch: 0,
                    ..fetch.clone()
                },
                12,
            )
            .await
            .unwrap();
        consumer
            .call(
                &m::FetchRequest {
                    session_id: opened.session_id,
                    ..fetch
                },
                12,
            )
            .await
            .unwrap();
        node.run(
            &format!("consume {topic} -g {name} --commit --from-beginning --exit-at-end"),
            "",
        );
        node.run(&format!("group delete {name} --yes"), "");
        node.run(&format!("acl remove --principal {name}"), "");
        node.run(
            &format!("quota delete --client-id {name} consumer_byte_rate"),
            "",
        );
    }
    node.run(&format!("topic delete {topic} --yes"), "");
    node.run("undo purge --all --yes", "");
}

#[tokio::test]
async fn memory_returns_after_clients_have_deleted_what_they_created() {
    assert_memory_returns(0, 600.0).await;
    // With a trash, the entries of the metadata log also have the offsets of the two deleted groups.
    assert_memory_returns(86_400_000, 950.0).await;
}

async fn assert_memory_returns(trash_ms: u64, bytes_per_partition: f64) {
    // Buffers and tables that grow only once add up to 300 KB. Over this many rounds that is small beside the bound.
    const ROUNDS: usize = 12;
    let dir = data_dir();
    let flags = "--dev --set offsets.topic.num.partitions=1 --set \
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer --set \
                 super.users=User:ANONYMOUS";
    let flags = format!("{flags} --set chronik.trash.ms={trash_ms}");
    let node = Node::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    let heap = || node.metric("process_heap_bytes");
    let mut before = 0.0;
    for round in 0..2 + ROUNDS {
        churn(&node, round).await;

        if round == 1 {
            // Deleted logs are freed in the background.
            until("the removal of the deleted logs", || {
                let mut entries = std::fs::read_dir(dir.path()).unwrap();
                !entries.any(|entry| {
                    entry
                        .unwrap()
                        .file_name()
                        .to_string_lossy()
                        .starts_with("t1-")
                })
            });
            before = heap();
        }
    }
    let deadline = Instant::now() + READ_MAX;
    let per_partition = || (heap() - before) / f64::from(PARTITIONS) / ROUNDS as f64;
    // Some growth is allowed, because the metadata log keeps its latest entries in memory.
    while per_partition() > bytes_per_partition {
        assert!(
            Instant::now() < deadline,
            "{} bytes stay for each partition",
            per_partition()
        );
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn beyond_the_connection_limit_an_operator_is_served_and_an_application_is_refused() {
    let dir = data_dir();
    // This budget sets the connection limit to 512. The node accepts 32 more connections beyond that limit.
    let node = Node::start_with(dir.path(), &["--set", "chronik.memory.budget.bytes=8MiB"]);
    let application = || {
        let mut socket = connect(&node.kafka);
        socket.write_all(&frame(&header(18, 0))).unwrap();
        socket
    };
    let is_served =
        |mut socket: &std::net::TcpStream| socket.read(&mut [0]).is_ok_and(|count| count == 1);
    let mut sockets: Vec<_> = (0..700).map(|_| application()).collect();
    node.wait_for_line("event=\"connections_nearly_exhausted\"");
    let (code, status) = node.command(&["cluster", "status"]);
    assert!(
        code == Some(1) && status.contains("has used up its connection_memory budget"),
        "{status}"
    );
    sockets.retain(is_served);
    assert_eq!(sockets.len(), 512);
    node.wait_for_line("this node holds as many connections as its memory");
    let waiting = application();
    sockets.pop();
    assert!(is_served(&waiting));
}
