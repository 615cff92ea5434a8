//! The conditions of containers and small machines: sandboxes, overlay filesystems and little memory.

use std::io::Write as _;
use std::process::{Command, Stdio};

use chronik_client::Connection;
use chronik_io::fs::{Disk as _, RealDisk};
use chronik_protocol::Codec;
use chronik_testkit::Launcher;

use crate::filesystem::{can_mount, run, skip};
use crate::node::{BINARY, Node, data_dir};
use crate::wire::{batch, create_topic, fetch_request, produce, produce_request, read_all};

/// Creates the topic `t` and writes one record to each of its partitions.
fn create_and_produce(node: &Node, partitions: usize, flags: &[&str]) {
    let count = partitions.to_string();
    let created =
        node.command(&[&["topic", "create", "t", "--partitions", &count], flags].concat());
    assert_eq!(created.0, Some(0), "{}", created.1);
    let mut produce = Command::new(BINARY);
    produce.args(["produce", "t", "--json", "--bootstrap", &node.kafka]);
    let mut produce = produce.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = produce.stdin.take().unwrap();
    for partition in 0..partitions {
        writeln!(input, r#"{{"partition":{partition},"value":"v"}}"#).unwrap();
    }
    drop(input);
    assert!(produce.wait().unwrap().success());
}

#[test]
fn a_checkpoint_of_many_partitions_needs_neither_sync_file_range_nor_syncfs() {
    if Command::new("strace").arg("-V").output().is_err() {
        return skip("a checkpoint in a sandbox", "strace is not installed");
    }
    for call in ["sync_file_range", "syncfs"] {
        let dir = data_dir();
        let trace = dir.path().join("trace");
        let mut launcher = Launcher::new(BINARY, dir.path().join("data"));
        // With -D, the node rather than strace is the child process, so it gets the test's signals.
        launcher.wrapper([
            "strace",
            "-Df",
            "--seccomp-bpf",
            &format!("--trace={call}"),
            &format!("--inject={call}:error=ENOSYS"),
            &format!("--output={}", trace.display()),
        ]);
        let node = Node(launcher.start().unwrap());
        create_and_produce(&node, 300, &[]);
        assert_eq!(node.terminate(), Some(0), "{call}");
        let trace = std::fs::read_to_string(trace).unwrap();
        assert!(trace.contains("(INJECTED)"), "{call} was never called");
    }
}

#[tokio::test]
async fn the_journal_uses_threads_where_asynchronous_writes_are_refused() {
    let test = "a journal without asynchronous writes";
    if Command::new("strace").arg("-V").output().is_err() {
        return skip(test, "strace is not installed");
    }
    for call in ["io_setup", "io_submit"] {
        let dir = data_dir();
        let data = dir.path().join("data");
        let trace = dir.path().join("trace");
        if !matches!(RealDisk::new().kind(dir.path()), Some("ext4" | "xfs")) {
            return skip(test, "only ext4 and XFS have them");
        }
        let mut launcher = Launcher::new(BINARY, &data);
        launcher.wrapper([
            "strace",
            "-Df",
            "--seccomp-bpf",
            &format!("--trace={call}"),
            &format!("--inject={call}:error=EPERM"),
            &format!("--output={}", trace.display()),
        ]);
        let node = Node(launcher.start().unwrap());
        let connection = Connection::connect(&node.kafka).await.unwrap();
        create_topic(&connection, "t", &[]).await;
        for offset in 0..3 {
            let appended = produce(&connection, "t", batch(Codec::None, b"value")).await;
            assert_eq!(appended.unwrap(), (0, offset), "{call}");
        }
        node.kill();
        assert!(
            std::fs::read_to_string(trace)
                .unwrap()
                .contains("(INJECTED)"),
            "{call} was never called"
        );
        let node = Node::start(&data);
        let connection = Connection::connect(&node.kafka).await.unwrap();
        assert_eq!(read_all(&connection, "t").await.len(), 3);
    }
}

/// gVisor returns ENOSYS for a system call that it lacks, and a seccomp profile often returns EPERM.
#[tokio::test]
async fn a_node_needs_none_of_the_optional_system_calls() {
    const OPTIONAL: &str = "fallocate,fadvise64,preadv2,sendfile,mincore,flock,statx,statfs,\
        getrandom,sysinfo,sched_getaffinity,sync_file_range,syncfs";
    if Command::new("strace").arg("-V").output().is_err() {
        return skip("a node in a sandbox", "strace is not installed");
    }
    let dir = data_dir();
    let data = dir.path().join("data");
    let trace = dir.path().join("trace");
    let mut written = Vec::new();
    for error in ["ENOSYS", "EPERM"] {
        let mut launcher = Launcher::new(BINARY, &data);
        launcher.wrapper([
            "strace",
            "-Df",
            "--seccomp-bpf",
            &format!("--trace={OPTIONAL}"),
            &format!("--inject={OPTIONAL}:error={error}"),
            &format!("--output={}", trace.display()),
        ]);
        let node = Node(launcher.start().unwrap());
        let connection = Connection::connect(&node.kafka).await.unwrap();
        if written.is_empty() {
            create_topic(&connection, "t", &[]).await;
        }
        // The value is large enough for a zero-copy read.
        let value = vec![b'.'; 500_000];
        let appended = produce(&connection, "t", batch(Codec::None, &value)).await;
        let (code, offset) = appended.unwrap();
        assert_eq!(code, 0, "{error}");
        written.push((offset, value));
        assert!(read_all(&connection, "t").await == written, "{error}");
        let second = Node(launcher.spawn().unwrap());
        second.wait_for_line("is in use by another process");
        node.kill();
    }
}

#[test]
fn the_highest_zstd_level_takes_little_memory_for_a_small_record() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let before = node.vm_hwm_kib();
    let codec = "compression.type=zstd";
    let level = "compression.zstd.level=22";
    create_and_produce(&node, 1, &["--config", codec, "--config", level]);
    let grown = node.vm_hwm_kib() - before;
    assert!(grown < 32 << 10, "{grown} KiB");
}

/// The test sets a memory budget of 32 MiB, which is the default in a cgroup of 128 MiB.
#[tokio::test]
async fn producers_and_consumers_of_many_partitions_keep_a_small_node_within_128_mib() {
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path());
    launcher.setting("chronik.memory.budget.bytes", "33554432");
    let node = Node(launcher.start().unwrap());
    create_and_produce(&node, 200, &[]);
    let records = batch(Codec::None, &vec![b'.'; 1_000_000]);
    let mut clients = tokio::task::JoinSet::new();
    for partition in 0..200 {
        let address = node.kafka.clone();
        let records = records.clone();
        clients.spawn(async move {
            let connection = Connection::connect(&address).await.unwrap();
            let request = produce_request("t", partition, records);
            let response = connection.call(&request, 9).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            let mut request = fetch_request("t", 1, 1 << 20);
            request.topics[0].partitions[0].partition = partition;
            let response = connection.call(&request, 11).await.unwrap();
            assert_eq!(response.responses[0].partitions[0].high_watermark, 2);
        });
    }
    clients.join_all().await;
    // The limit is 112 MiB, which leaves 16 of the 128 MiB for the executable of a release build.
    let peak = node.peak_memory_kib();
    assert!(peak < 112 << 10, "{peak} KiB");
}

#[test]
fn files_of_the_system_do_not_make_an_empty_data_directory_foreign() {
    let dir = data_dir();
    std::fs::create_dir(dir.path().join(".snapshot")).unwrap();
    std::fs::write(dir.path().join(".DS_Store"), "x").unwrap();
    for _ in 0..2 {
        assert_eq!(Node::start(dir.path()).terminate(), Some(0));
    }
}

#[test]
fn a_data_directory_on_overlayfs_is_warned_about() {
    if !can_mount("overlayfs") {
        return;
    }
    let dir = data_dir();
    run(Command::new("mkdir")
        .args(["lower", "upper", "work", "merged"])
        .current_dir(dir.path()));
    // The mount is in the node's own mount namespace, so it disappears when the node exits.
    let script = "cd \"$0\" && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none merged && exec \
                  \"$@\"";
    let mut launcher = Launcher::new(BINARY, dir.path().join("merged/data"));
    launcher.wrapper([
        "unshare",
        "--mount",
        "sh",
        "-c",
        script,
        dir.path().to_str().unwrap(),
    ]);
    let node = Node(launcher.start().unwrap());
    let log = node.log.lock().unwrap().join("\n");
    assert!(
        log.contains("event=\"weak_storage\" kind=\"overlayfs\""),
        "{log}"
    );
}
