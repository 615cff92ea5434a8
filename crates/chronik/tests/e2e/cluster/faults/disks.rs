//! Disks that are damaged, full, or hang, on one node of three.

use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::process::Command;

use chronik_client::{Producer, ProducerOptions, ProducerRecord};
use chronik_types::{Offset, PartitionId, Timestamp};

use super::super::load::{Load, TOPIC};
use super::super::{Cluster, MetadataView, in_time, topic};
use super::{SMALL, short_sessions, until_failed_over};
use crate::filesystem::{Filesystem, MIB, run};

/// Returns the newest file of a journal, and the positions of its frames (`docs/contributing/format.md`).
pub(super) fn journal(data: &Path) -> (std::fs::File, Vec<u64>) {
    const BLOCK: usize = 4096;
    let mut options = std::fs::File::options();
    options.read(true).write(true);
    let entries = std::fs::read_dir(data.join("journal")).unwrap();
    let files = entries.filter_map(|entry| {
        let mut file = options.open(entry.unwrap().path()).unwrap();
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).unwrap();
        let sequence = bytes.get(8..16)?.to_vec();
        let is_used = bytes.starts_with(b"CHRJ");
        is_used.then_some((sequence, file, bytes))
    });
    let newest = files.max_by(|(a, ..), (b, ..)| a.cmp(b));
    let (sequence, file, bytes) = newest.unwrap();
    let is_frame = |block: &[u8]| block.starts_with(b"CHJF") && block[8..16] == sequence;
    let blocks = bytes.chunks(BLOCK).enumerate();
    let frames = blocks.filter(|(_, block)| is_frame(block));
    let frames = frames.map(|(at, _)| (at * BLOCK) as u64);
    (file, frames.collect())
}

pub(super) fn corrupt_at(mut file: std::fs::File, at: u64) {
    file.seek(SeekFrom::Start(at)).unwrap();
    file.write_all(&[0xff; 64]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_journal_is_damaged() {
    let mut cluster = Cluster::start_with(SMALL);
    let load = Load::start(&cluster).await;
    let damaged = cluster.controller(1).await;
    cluster.kill(damaged);
    let (file, frames) = journal(&cluster.data_dir(damaged));
    corrupt_at(file, *frames.last().unwrap());
    // Remove the sync mark, which records how far the journal was synced. A real torn write always lies beyond that
    // mark, so the damage looks like a torn write only if the mark is gone.
    std::fs::remove_file(cluster.data_dir(damaged).join("journal-synced")).unwrap();
    until_failed_over(&cluster, &load, damaged).await;
    cluster.restart(damaged);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[("recovered", &[damaged])];
    cluster.assert_events(events, &["broker_fenced"]).await;
}

impl Cluster {
    /// Places the data directory of a node that has not started yet on its own filesystem.
    pub(super) fn put_on(&self, disk: &Filesystem, id: usize) {
        std::fs::create_dir(disk.data()).unwrap();
        std::os::unix::fs::symlink(disk.data(), self.data_dir(id)).unwrap();
    }
}

/// Starts three nodes, with the data of node 3 on a small filesystem of its own.
fn on_small_disk(disk: &Filesystem, more: &str) -> Cluster {
    let mut cluster = Cluster::with(more);
    cluster.put_on(disk, 3);
    cluster.start_all();
    cluster
}

/// The other nodes take over the partitions of the node whose disk is full. New records are not replicated to that
/// node, because it needs its remaining space for metadata. The node still applies record deletions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_disk_of_one_node_is_full() {
    let Some(disk) = Filesystem::new("a full disk in a cluster") else {
        return;
    };
    let reserve = format!("chronik.disk.reserve.bytes = {}\n", 16 * MIB);
    let lag = "replica.lag.time.max.ms = 1000\n";
    let cluster = on_small_disk(&disk, &(short_sessions() + &reserve + lag));
    let load = Load::start(&cluster).await;
    let client = cluster.client(1).await;
    client.create_topic(&topic("large", 3)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(3);
    let reported = cluster
        .until_metadata_agrees(&[1, 2, 3], &["large"], whole)
        .await;
    let mut led = reported.partitions.iter();
    let ((_, partition), _) = led.find(|(_, partition)| partition.leader == 3).unwrap();
    let partition = PartitionId::new(*partition);
    let producer = Producer::new(client.clone(), ProducerOptions::default()).await;
    let producer = producer.unwrap();
    let write = async |bytes: usize| {
        let record = ProducerRecord {
            timestamp: Timestamp::from_millis(crate::wire::recent()),
            value: Some(vec![b'.'; bytes].into()),
            ..ProducerRecord::default()
        };
        let sent = producer.send("large", Some(partition), record).await;
        let taken = in_time("a record", sent.unwrap()).await;
        taken.unwrap();
    };
    for _ in 0..2 {
        write(1).await;
    }

    disk.fill_but(12 * MIB);
    cluster.until_logged(3, "event=\"disk_full\"").await;
    let elsewhere = |reported: &MetadataView| {
        let mut leaders = reported
            .partitions
            .values()
            .map(|partition| partition.leader);
        leaders.all(|leader| leader > 0 && leader != 3)
    };
    let topics = [TOPIC, "large"];
    cluster
        .until_metadata_agrees(&[1, 2, 3], &topics, elsewhere)
        .await;
    load.until_all_partitions_advance().await;
    for _ in 0..24 {
        write(1 << 19).await;
    }
    // `DeleteRecords` succeeds only after all three replicas have deleted.
    let deleted = client.delete_records("large", partition, Some(Offset::new(1)));
    let low = in_time("a record is deleted on all nodes", deleted).await;
    assert_eq!(low.unwrap(), Offset::new(1));
    disk.free();
    load.until_all_partitions_advance().await;
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[("disk_full", &[3]), ("disk_freed", &[3])];
    cluster.assert_events(events, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_disk_of_one_node_hangs() {
    a_disk_hangs(3).await;
}

/// Node 1 usually wins the first election, so it is the controller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_disk_of_the_controller_hangs() {
    a_disk_hangs(1).await;
}

async fn a_disk_hangs(id: usize) {
    let Some(disk) = Filesystem::new("a hung disk in a cluster") else {
        return;
    };
    let mut cluster = Cluster::with(&short_sessions());
    cluster.put_on(&disk, id);
    cluster.start_all();
    let load = Load::start(&cluster).await;
    let frozen = disk.freeze();
    until_failed_over(&cluster, &load, id).await;
    drop(frozen);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[("was_fenced", &[id])];
    let allowed = &["broker_fenced", "no_leader"];
    cluster.assert_events(events, allowed).await;
}

/// Everything but the journal keeps working on the affected node, so the other nodes would not notice the fault by
/// themselves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_journal_of_one_node_hangs() {
    let Some(disk) = Filesystem::new("a hung journal in a cluster") else {
        return;
    };
    let mut cluster = Cluster::start_with(&short_sessions());
    cluster.kill(3);
    let journal = cluster.data_dir(3).join("journal");
    let moved = disk.data();
    run(Command::new("mv").args([&journal, &moved]));
    std::os::unix::fs::symlink(moved, journal).unwrap();
    cluster.restart(3);
    let load = Load::start(&cluster).await;
    let frozen = disk.freeze();
    until_failed_over(&cluster, &load, 3).await;
    // Node 3 still runs, but all nodes, including node 3 itself, omit it from their Metadata responses.
    let without = |reported: &MetadataView| !reported.brokers.contains_key(&3);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &[TOPIC], without)
        .await;
    drop(frozen);
    load.finish(&cluster).await;
    let events: &[(&str, &[usize])] = &[("disk_hangs", &[3]), ("was_fenced", &[3])];
    cluster.assert_events(events, &["broker_fenced"]).await;
}

/// The node must detect the hang from a single blocked thread. No write reaches the journal, and no other client sends
/// a request that would block a second thread on the disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_disk_hangs_while_the_journal_is_on_another_device() {
    let Some(disk) = Filesystem::new("a hung data disk beside a journal") else {
        return;
    };
    let journals = crate::node::data_dir();
    let journal = format!("chronik.journal.dir = {:?}\n", journals.path());
    let mut cluster = Cluster::with(&(short_sessions() + &journal));
    // The first node usually is the controller, too.
    cluster.put_on(&disk, 1);
    cluster.start_all();
    let client = cluster.client(2).await;
    client.create_topic(&topic("t", 3)).await.unwrap();
    let whole = |reported: &MetadataView| reported.in_sync(3);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], whole)
        .await;

    let frozen = disk.freeze();
    let without =
        |reported: &MetadataView| reported.in_sync(2) && !reported.brokers.contains_key(&1);
    cluster
        .until_metadata_agrees(&[2, 3], &["t"], without)
        .await;
    cluster.node(2).run("produce t", "a\n");
    drop(frozen);
    cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], whole)
        .await;
}
