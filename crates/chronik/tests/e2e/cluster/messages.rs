//! The number of messages that a replicated write costs.

use std::time::{Duration, Instant};

use chronik_protocol::Codec;

use super::deletions::create;
use super::{Cluster, MetadataView};
use crate::wire;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_write_costs_two_messages_for_each_follower() {
    const TOPIC: &str = "lone";
    const WRITES: u32 = 200;
    /// If a leader has no records to send for this long, it sends its high watermark in a separate message.
    const PAUSE: Duration = Duration::from_millis(50);
    let cluster = Cluster::start();
    let leader = cluster.connect(1).await;
    create(&leader, TOPIC, [[1, 2], [2, 1]]).await;
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], |reported: &MetadataView| {
            reported.in_sync(2)
        })
        .await;
    let write = async || {
        let written = wire::produce(&leader, TOPIC, wire::batch(Codec::None, b"lone")).await;
        assert_eq!(written.map(|(code, _)| code), Some(0));
    };
    // Warm up before counting, so that the follower's replication requests are already waiting at the leader.
    for _ in 0..5 {
        write().await;
    }
    let messages = || cluster.node(1).metric("chronik_replication_messages_total");
    let began = Instant::now();
    let before = messages();
    for _ in 0..WRITES {
        write().await;
    }
    let counted = messages() - before;
    let writes = f64::from(WRITES);
    let pauses = 1.0 + began.elapsed().div_duration_f64(PAUSE);
    assert!(
        (2.0 * writes..=2.0 * (writes + pauses)).contains(&counted),
        "{counted} messages, and at most {pauses} pauses"
    );
}
