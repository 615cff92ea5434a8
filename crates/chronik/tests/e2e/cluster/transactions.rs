//! Transactions whose coordinator, partitions and group are on different nodes.

use std::slice::from_ref;

use chronik_client::Client;
use chronik_types::{TRANSACTION_STATE, TransactionVersion};

use super::{Cluster, MetadataView, in_time, pause};
use crate::node::{Node, Reserved, data_dir};
use crate::transactions::{PROTOCOLS, Topic, commit_abort_and_fence, producer};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_span_three_nodes_and_survive_their_coordinator() {
    let mut cluster = Cluster::start_with(
        "transaction.state.log.num.partitions = 1\noffsets.topic.num.partitions = 3\n",
    );
    let client = cluster.client(1).await;
    commit_abort_and_fence(&client).await;

    let mut writers = Vec::new();
    for protocol in PROTOCOLS {
        let name = format!("failover-{protocol:?}");
        let topic = Topic::create(&client, &name, 3).await;
        let mut writer = producer(&client, &name, protocol).await;
        topic.write(&mut writer, "before").await;
        writers.push((topic, writer));
    }
    let is_whole = |reported: &MetadataView| reported.in_sync(3);
    let shards = cluster.until_metadata_agrees(&[1, 2, 3], &[TRANSACTION_STATE], is_whole);
    let coordinator = shards.await.partitions.values().next().unwrap().leader;
    cluster.kill(usize::try_from(coordinator).unwrap());

    for (topic, mut writer) in writers {
        writer.commit().await.unwrap();
        topic.write(&mut writer, "aborted").await;
        writer.abort().await.unwrap();
        topic.write(&mut writer, "after").await;
        writer.commit().await.unwrap();
        topic.assert_committed(&["before", "after"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transaction_log_of_a_lone_node_gains_a_replica_when_another_joins() {
    let dir = data_dir();
    let addresses = [Reserved::new().unwrap(), Reserved::new().unwrap()];
    let [first, second] = addresses.each_ref().map(|port| port.address.to_string());
    let start = |id: &str, listen: &str, how: &str| {
        let words = ["--node-id", id, "--internal-listen", listen, how, &first];
        let shards = ["--set", "transaction.state.log.num.partitions=1"];
        Node::start_with(&dir.path().join(id), &[&words[..], &shards].concat())
    };
    let one = start("1", &first, "--internal-advertise");
    let client = Client::connect(from_ref(&one.kafka)).await.unwrap();
    let topic = Topic::create(&client, "t", 1).await;
    let mut writer = producer(&client, "app", TransactionVersion::V2).await;
    topic.write(&mut writer, "alone").await;

    let _two = start("2", &second, "--join");
    let replicated = async {
        loop {
            let topics = client.describe_replicas(Some(&one.kafka)).await.unwrap();
            let mut partitions = topics[TRANSACTION_STATE].partitions.values();
            if partitions.all(|partition| partition.isr.len() == 2) {
                break;
            }
            pause().await;
        }
    };
    in_time("two replicas in sync", replicated).await;
    writer.commit().await.unwrap();
    topic.assert_committed(&["alone"]).await;
}
