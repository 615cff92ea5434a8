//! Damages files on the leader of a three-node cluster with default settings. These cases are a subset of the file
//! damage that `chronik-sim` simulates. The records are read with librdkafka.

use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{Advice, OFlags};

use super::super::{Cluster, MetadataView};
use crate::faulty_disk::{cut, files, log_command, newest_journal_file};
use crate::kcat;

impl Cluster {
    /// Waits until all replicas of the topic's only partition are in sync, elects the preferred replica, and returns
    /// its id.
    pub(super) async fn preferred_leader(&self, topic: &str) -> usize {
        self.until_metadata_agrees(&[1, 2, 3], &[topic], |reported| reported.in_sync(3))
            .await;
        self.node(1).run(
            &format!("cluster elect-leaders --topic {topic} --partition 0"),
            "",
        );
        let is_led = |reported: &MetadataView| {
            reported
                .partitions
                .values()
                .all(|partition| partition.leader == partition.replicas[0])
        };
        let reported = self
            .until_metadata_agrees(&[1, 2, 3], &[topic], is_led)
            .await;
        usize::try_from(reported.partitions[&(topic.to_owned(), 0)].leader).unwrap()
    }

    pub(super) fn stop(&mut self, id: usize) {
        assert_eq!(self.take(id).terminate(), Some(0));
    }
}

/// Opens a file without updating its access time, because bit rot does not update it either.
fn open(path: &Path) -> std::fs::File {
    let flags = OFlags::NOATIME.bits().cast_signed();
    std::fs::File::options()
        .read(true)
        .write(true)
        .custom_flags(flags)
        .open(path)
        .unwrap()
}

fn flip(path: &Path, at: u64) {
    let file = open(path);
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

pub(super) fn evict(path: &Path) {
    let file = open(path);
    file.sync_all().unwrap();
    rustix::fs::fadvise(&file, 0, None, Advice::DontNeed).unwrap();
}

/// Writes records before and after a rolling restart, stops the cluster, damages the leader's files, and starts the
/// leader first. The leader must log the text in the `words` argument. If that text advises moving the data directory
/// aside, the test removes the directory. No record may be lost.
async fn survives(damage: fn(&Path), words: &str) {
    if !kcat::is_installed("a damaged leader") {
        return;
    }
    let mut cluster = Cluster::start();
    let all = cluster.nodes.bootstrap();
    cluster
        .node(1)
        .run("topic create t --partitions 1 -c segment.bytes=1048576", "");
    kcat::produce(&all, "t", 0..7100, 50);
    for id in 1..=3 {
        cluster.stop(id);
        cluster.restart(id);
        cluster.preferred_leader("t").await;
    }
    kcat::produce(&all, "t", 7100..8000, 50);
    let leader = cluster.preferred_leader("t").await;
    let [first, second] = cluster.others(leader);
    let data = cluster.data_dir(leader);
    cluster.stop(first);
    cluster.stop(second);
    cluster.stop(leader);
    damage(&data);
    assert_eq!(log_command("check", &data).0, 3);
    cluster.launch(leader);
    cluster.launch(first);
    cluster.until_logged(leader, words).await;
    if words.contains("aside") {
        assert_eq!(cluster.take(leader).ended(), Some(3));
        cluster.empty(leader);
        cluster.launch(leader);
    }
    cluster.restart(second);
    kcat::assert_holds(&all, "t", 0..8000);
    cluster
        .node(second)
        .run("cluster status --wait-healthy 60s", "");
    cluster.preferred_leader("t").await;
    kcat::assert_holds(&all, "t", 0..8000);
    cluster.stop(leader);
    assert_eq!(log_command("check", &data).0, 0);
}

#[tokio::test]
async fn a_wrong_bit_in_the_header_of_the_journal_costs_no_record() {
    survives(
        |data| flip(&newest_journal_file(data), 20),
        "journal_header_restored",
    )
    .await;
}

#[tokio::test]
async fn a_journal_that_was_cut_short_costs_no_record() {
    survives(
        |data| cut(&newest_journal_file(data), 64 << 10),
        "Move the data directory aside",
    )
    .await;
}

#[tokio::test]
async fn missing_segments_are_fetched_from_another_replica() {
    let remove = |data: &Path| {
        let segments = files(&data.join("t-0"), "log");
        for at in [0, 3, 4] {
            std::fs::remove_file(&segments[at]).unwrap();
        }
    };
    survives(remove, "segment_corrupt").await;
}

#[tokio::test]
async fn a_last_segment_that_was_cut_short_is_replicated_again() {
    survives(
        |data| cut(files(&data.join("t-0"), "log").last().unwrap(), 1000),
        "log_offline",
    )
    .await;
}

#[tokio::test]
async fn no_consumer_gets_a_value_that_has_rotted_on_the_device() {
    if !kcat::is_installed("rotten values") {
        return;
    }
    let mut cluster = Cluster::start_with("chronik.scrub.bytes.per.second = 0\n");
    let all = cluster.nodes.bootstrap();
    for (topic, per_batch) in [("recent", 100), ("read-by-another", 100), ("old", 2)] {
        cluster
            .node(1)
            .run(&format!("topic create {topic} --partitions 1"), "");
        kcat::produce(&all, topic, 0..2400, per_batch);
        let leader = cluster.preferred_leader(topic).await;
        if topic == "old" {
            cluster.stop(leader);
            cluster.restart(leader);
            cluster.preferred_leader(topic).await;
        }
        let segment = files(&cluster.data_dir(leader).join(format!("{topic}-0")), "log").remove(0);
        // The damage starts in the byte range that the consumer's second fetch will request. That range is chosen
        // because the node reads it ahead, before the request arrives.
        for near in (0..8).map(|at| 1_200_000 + at * 110_000) {
            let mut bytes = [0; 500];
            open(&segment).read_exact_at(&mut bytes, near).unwrap();
            flip(
                &segment,
                near + bytes
                    .windows(9)
                    .position(|bytes| bytes == b".........")
                    .unwrap() as u64
                    + 4,
            );
        }
        evict(&segment);
        if topic == "read-by-another" {
            std::fs::read(&segment).unwrap();
        }
        kcat::assert_holds(&all, topic, 0..2400);
        cluster
            .until_logged(leader, &format!("partition={topic}-0 from="))
            .await;
    }
}

#[tokio::test]
async fn a_starting_node_reports_no_topic_as_unknown_before_it_has_the_metadata() {
    let mut cluster = Cluster::start();
    cluster.stop(1);
    cluster.node(2).run("topic create t --partitions 1", "");
    cluster.kill(2);
    cluster.kill(3);
    for has_new_disk in [false, true] {
        cluster.launch(1);
        cluster.node(1).find_line("listening for Kafka clients");
        let connection = cluster.connect(1).await;
        let offsets = crate::odd_requests::list_offsets(&connection, "t", &[(0, -2)]).await;
        assert_eq!(offsets[0].0, "NOT_LEADER_OR_FOLLOWER");
        // A node on a new disk does not respond to Metadata requests at all.
        if !has_new_disk {
            let code = cluster.metadata(1, &["t"]).await.topics[0].error_code;
            assert_eq!(code, chronik_types::ErrorCode::LeaderNotAvailable.code());
        }
        cluster.kill(1);
        cluster.empty(1);
    }
}
