//! Transactions whose coordinator, partitions and group are on different nodes.

use super::{Cluster, Told};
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
    let is_whole = |told: &Told| told.in_sync(3);
    let shards = cluster.until_all_tell(&[1, 2, 3], &["__transaction_state"], is_whole);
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
