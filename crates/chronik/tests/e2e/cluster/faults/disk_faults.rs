//! Tests a three-node cluster with default settings, in which the disk of one node is slow or fails. `strace` delays or
//! fails the system calls of that node.

use std::process::{Child, Command, Stdio};

use super::super::{Cluster, MetadataView};
use super::rot::evict;
use crate::faulty_disk::files;
use crate::filesystem::{Filesystem, MIB, has_program, is_root};
use crate::kcat;

/// A fault that `strace` injects until this value is dropped.
struct Injection(Child);

impl Injection {
    /// Injects `effect` into a system call on these files of the data directory, or on all files if `paths` is empty.
    fn begin(cluster: &Cluster, id: usize, call: &str, effect: &str, paths: &[&str]) -> Self {
        let mut strace = Command::new("strace");
        strace.args([
            "-f",
            "-o/dev/null",
            &format!("-e{call},io_submit"),
            // Without asynchronous writes, the journal uses `fdatasync` too.
            "-einject=io_submit:error=EAGAIN",
            &format!("-einject={call}:{effect}"),
            &format!("-p{}", cluster.node(id).pid()),
        ]);
        for path in paths {
            strace
                .arg("-P")
                .arg(cluster.data_dir(id).canonicalize().unwrap().join(path));
        }
        let mut child = strace.stderr(Stdio::piped()).spawn().unwrap();
        let mut lines =
            std::io::BufRead::lines(std::io::BufReader::new(child.stderr.as_mut().unwrap()));
        assert!(lines.any(|line| line.unwrap().contains("attached")));
        Self(child)
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A cluster with 100 records in the topic `t`, and that topic's leader.
async fn start(test: &str) -> Option<(Cluster, usize)> {
    if !is_root(test, "trace another process")
        || !has_program(test, "strace")
        || !kcat::is_installed(test)
    {
        return None;
    }
    let cluster = Cluster::start();
    cluster.node(1).run("topic create t --partitions 1", "");
    kcat::produce(&cluster.nodes.bootstrap(), "t", 0..100, 100);
    let leader = cluster.preferred_leader("t").await;
    Some((cluster, leader))
}

async fn until_out_of_isr(cluster: &Cluster, faulty: usize, cause: &str) {
    let others = cluster.others(faulty);
    let is_aside = |reported: &MetadataView| {
        reported.in_sync(2)
            && reported
                .partitions
                .values()
                .all(|partition| !partition.isr.contains(&i32::try_from(faulty).unwrap()))
    };
    cluster
        .until_metadata_agrees(&others, &["t"], is_aside)
        .await;

    let problem = format!("node {faulty} has a disk fault ({cause})");
    let is_named = || {
        let (code, status) = cluster.node(others[0]).command(&["cluster", "status"]);
        code == Some(1) && status.contains(&problem)
    };
    crate::cluster::in_time(&problem, async {
        while !is_named() {
            crate::cluster::pause().await;
        }
    })
    .await;
    assert_eq!(
        cluster
            .node(faulty)
            .metric(&format!("chronik_disk_fault{{cause=\"{cause}\"}}")),
        1.0
    );
}

async fn until_back(cluster: &Cluster, faulty: usize, records: usize) {
    cluster
        .until_logged(faulty, "event=\"disk_recovered\"")
        .await;
    cluster
        .node(faulty)
        .run("cluster status --wait-healthy 60s", "");
    cluster.node(faulty).run("cluster elect-leaders", "");
    kcat::assert_holds(&cluster.nodes.bootstrap(), "t", 0..records);
}

#[tokio::test]
async fn a_follower_whose_syncs_take_two_seconds_leaves_the_isr_and_returns() {
    let Some((cluster, leader)) = start("slow syncs").await else {
        return;
    };
    let [faulty, _] = cluster.others(leader);
    let slow = Injection::begin(&cluster, faulty, "fdatasync", "delay_enter=2s", &[]);
    until_out_of_isr(&cluster, faulty, "slow_syncs").await;
    // Only five batches are in flight at a time, so these 500 batches would take minutes if the slow follower were
    // still in the ISR.
    kcat::produce(&cluster.address(leader), "t", 100..600, 1);
    drop(slow);
    until_back(&cluster, faulty, 600).await;
}

#[tokio::test]
async fn a_controller_whose_syncs_take_two_seconds_hands_over_without_being_fenced() {
    let Some((cluster, _)) = start("slow syncs").await else {
        return;
    };
    let faulty = cluster.controller(1).await;
    let slow = Injection::begin(&cluster, faulty, "fdatasync", "delay_enter=2s", &[]);
    until_out_of_isr(&cluster, faulty, "slow_syncs").await;
    drop(slow);
    until_back(&cluster, faulty, 100).await;
    assert_ne!(cluster.controller(faulty).await, faulty);
    let log = cluster.node(faulty).log.lock().unwrap().join("\n");
    assert!(!log.contains("was_fenced"), "{log}");
}

#[tokio::test]
async fn a_leader_whose_quota_is_used_up_fails_over() {
    let Some((cluster, faulty)) = start("a quota").await else {
        return;
    };
    let segment = format!("t-0/{:020}.log", 0);
    let quota = Injection::begin(
        &cluster,
        faulty,
        "pwritev",
        "error=EDQUOT",
        &[&segment, "disk-probe.tmp"],
    );
    kcat::produce(&cluster.nodes.bootstrap(), "t", 100..3000, 100);
    until_out_of_isr(&cluster, faulty, "quota").await;
    drop(quota);
    until_back(&cluster, faulty, 3000).await;
}

#[tokio::test]
async fn the_consumers_of_a_leader_whose_reads_hang_go_on_with_another() {
    let Some((cluster, faulty)) = start("hanging reads").await else {
        return;
    };
    if rustix::fs::statfs(cluster.data_dir(faulty)).unwrap().f_type == 0x0102_1994 {
        return crate::filesystem::skip("hanging reads", "tmpfs has no device to read from");
    }
    evict(&files(&cluster.data_dir(faulty).join("t-0"), "log")[0]);
    let hang = Injection::begin(
        &cluster,
        faulty,
        "pread64",
        "delay_enter=600s",
        &[&format!("t-0/{:020}.log", 0)],
    );
    kcat::assert_holds(&cluster.nodes.bootstrap(), "t", 0..100);
    until_out_of_isr(&cluster, faulty, "slow_reads").await;
    drop(hang);
    until_back(&cluster, faulty, 100).await;
}

#[tokio::test]
async fn a_leader_without_inodes_fails_over() {
    let test = "a disk without inodes";
    let Some(disk) = Filesystem::tmpfs(test, 256 * MIB).filter(|_| kcat::is_installed(test)) else {
        return;
    };
    let mut cluster = Cluster::new();
    cluster.put_on(&disk, 3);
    cluster.start_all();
    cluster.node(1).run("topic create t --partitions 6", "");
    disk.remount("nr_inodes=200");
    assert!(
        (0..200).any(|name| std::fs::File::create(disk.path().join(name.to_string())).is_err())
    );
    kcat::produce(&cluster.nodes.bootstrap(), "t", 0..3000, 100);
    until_out_of_isr(&cluster, 3, "no_inodes").await;
    disk.remount("nr_inodes=10000");
    until_back(&cluster, 3, 3000).await;
}
