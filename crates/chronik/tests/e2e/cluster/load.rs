//! Clients that keep running during a cluster's faults, and the checks that follow its recovery.
//!
//! One client writes numbers and another commits offsets. The load panics unless all of this holds: every acknowledged
//! record is stored once and in order; committed offsets never go back; all replicas hold the same batches; the cluster
//! becomes healthy without help.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientOptions, ConnectionOptions};
use chronik_protocol::BatchHeader;
use chronik_verify::Workload;
use chronik_verify::group::{Group, Member};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Cluster, DEADLINE, MetadataView, in_time, pause, topic, workload};
use crate::node::BINARY;

/// The topic of the load. It has three partitions, each led by a different node.
pub(super) const TOPIC: &str = "load";
const PARTITIONS: i32 = 3;

/// Producers and consumers that run during a test's faults.
pub(super) struct Load {
    workload: Workload,
    stop: watch::Sender<bool>,
    writer: JoinHandle<()>,
    group: Arc<Group>,
    member: Member,
}

impl Load {
    /// Starts the load on a healthy cluster; returns once records and offset commits have been acknowledged.
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let client = client(cluster).await;
        client
            .create_topic(&topic(TOPIC, PARTITIONS))
            .await
            .unwrap();
        let whole = |reported: &MetadataView| reported.in_sync(3);
        cluster
            .until_metadata_agrees(&[1, 2, 3], &[TOPIC], whole)
            .await;
        let workload = Workload::new(TOPIC, PARTITIONS);
        let stop = watch::Sender::new(false);
        let writer = workload::write(client, workload.clone(), stop.subscribe());
        let group = Group::new("readers", TOPIC, 3);
        let load = Self {
            workload,
            stop,
            writer: tokio::spawn(writer),
            member: Member::start(&group, cluster.kafka.clone(), short_timeouts()),
            group,
        };
        load.until_all_partitions_advance().await;
        load
    }

    /// Waits until every partition has accepted further records and offset commits.
    pub(super) async fn until_all_partitions_advance(&self) {
        workload::new_records(&self.workload).await;
        workload::new_commits(&self.group).await;
    }

    /// Waits for this many further records, in any partitions.
    pub(super) async fn progress(&self, records: usize) {
        workload::progress(&self.workload, records).await;
    }

    /// Stops the load, and checks the guarantees that the module comment lists.
    pub(super) async fn finish(self, cluster: &Cluster) {
        self.stop.send_replace(true);
        let written = in_time("every record's result", self.writer).await;
        written.unwrap();
        cluster.assert_healthy();
        in_time("a member that leaves", self.member.leave())
            .await
            .unwrap();
        let client = client(cluster).await;
        self.group.check_offsets(&client).await.unwrap();
        workload::read(client, &self.workload, 2).await;
        workload::assert_no_anomalies(&self.workload);
        let reported = cluster
            .metadata_view(1, &[TOPIC, "__consumer_offsets"])
            .await;
        assert!(
            reported.partitions.len() > PARTITIONS as usize,
            "{reported:?}"
        );
        for (topic, partition) in reported.partitions.keys() {
            assert_same_everywhere(cluster, topic, *partition).await;
        }
    }
}

/// Returns connection options that give up on an unresponsive node soon enough for a test.
pub(super) fn short_timeouts() -> ConnectionOptions {
    ConnectionOptions {
        connect_timeout: Duration::from_millis(500),
        request_timeout: Duration::from_secs(2),
        ..ConnectionOptions::default()
    }
}

async fn client(cluster: &Cluster) -> Client {
    let options = ClientOptions {
        connection: short_timeouts(),
        ..ClientOptions::default()
    };
    let client = Client::connect_with(&cluster.kafka, options).await;
    client.unwrap()
}

/// Waits until all replicas serve the same high watermark, and then compares their batch headers. The comparison covers
/// the offsets, the producer and the checksum. Equal checksums show that the records are equal too.
async fn assert_same_everywhere(cluster: &Cluster, topic: &str, partition: i32) {
    let copy = async |id: usize| {
        let connection = cluster.connect(id).await;
        let batches = crate::wire::read_batches(&connection, topic, partition).await;
        let headers = batches.into_iter().map(|(header, _)| header);
        headers.collect::<Vec<_>>()
    };
    let copies = async {
        loop {
            let copies = [copy(1).await, copy(2).await, copy(3).await];
            let end = |batches: &Vec<BatchHeader>| batches.last().map(BatchHeader::next_offset);
            let ends = copies.each_ref().map(end);
            if ends == [ends[0]; 3] {
                break copies;
            }
            pause().await;
        }
    };
    let [first, others @ ..] = in_time("the same end on all nodes", copies).await;
    for other in others {
        let differing = first
            .iter()
            .zip(&other)
            .find(|(expected, other)| expected != other);
        assert!(first == other, "{topic}-{partition}: {differing:?}");
    }
}

impl Cluster {
    /// Waits until `chronik cluster status` reports a healthy cluster.
    pub(super) fn assert_healthy(&self) {
        let healthy = self.nodes.wait_healthy(BINARY.as_ref(), DEADLINE);
        healthy.unwrap();
    }
}
