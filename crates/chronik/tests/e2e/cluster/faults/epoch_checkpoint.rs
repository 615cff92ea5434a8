//! Tests a former leader whose log ends with uncommitted records and whose `leader-epoch-checkpoint` file is lost.

use chronik_protocol::Codec;

use super::super::{Cluster, MetadataView, in_time, pause};
use super::short_sessions;
use crate::wire::{batch, create_topic, produce, produce_request, read_all};

async fn leader(cluster: &Cluster, nodes: &[usize]) -> usize {
    let is_led = |reported: &MetadataView| reported.in_sync(nodes.len());
    let reported = cluster.until_metadata_agrees(nodes, &["t"], is_led).await;
    usize::try_from(reported.partitions[&("t".to_owned(), 0)].leader).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_without_its_epoch_checkpoint_serves_the_acknowledged_record() {
    let mut cluster = Cluster::start_with(&short_sessions());
    create_topic(&cluster.connect(1).await, "t", &[]).await;
    let former = leader(&cluster, &[1, 2, 3]).await;
    let connection = cluster.connect(former).await;
    let first = produce(&connection, "t", batch(Codec::None, b"first")).await;
    assert_eq!(first, Some((0, 0)));
    let others = cluster.others(former);
    for id in others {
        cluster.kill(id);
    }
    let mut tail = produce_request("t", 0, batch(Codec::None, b"uncommitted"));
    tail.timeout_ms = 100;
    let response = connection.call(&tail, 9).await.unwrap();
    let timed_out = chronik_types::ErrorCode::RequestTimedOut.code();
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        timed_out
    );
    // The former leader stops cleanly, so that the journal does not restore the epochs.
    assert_eq!(cluster.take(former).terminate(), Some(0));
    std::fs::write(
        cluster.data_dir(former).join("t-0/leader-epoch-checkpoint"),
        "",
    )
    .unwrap();

    for id in others {
        cluster.launch(id);
    }
    for id in others {
        cluster.until_ready(id);
    }
    let connection = cluster.connect(leader(&cluster, &others).await).await;
    let second = produce(&connection, "t", batch(Codec::None, b"acknowledged")).await;
    assert_eq!(second, Some((0, 1)));
    cluster.restart(former);
    leader(&cluster, &[1, 2, 3]).await;
    let connection = cluster.connect(former).await;
    let both = async {
        loop {
            match read_all(&connection, "t").await {
                records if records.len() == 2 => break records,
                _ => pause().await,
            }
        }
    };
    let records = in_time("the former leader serves both records", both).await;
    assert_eq!(records[1], (1, b"acknowledged".to_vec()));
    cluster.until_logged(former, "epochs_unreadable").await;
}
