//! What containers and small machines are like: sandboxes, overlay filesystems, little memory.

use std::io::Write as _;
use std::process::{Command, Stdio};

use chronik_testkit::Launcher;

use crate::filesystem::{is_root, run, skip};
use crate::node::{BINARY, Node, data_dir};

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
        // With -D the node, not strace, is the child that gets our signals.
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

#[test]
fn the_highest_zstd_level_takes_little_memory_for_a_small_record() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let before = node.vm_hwm_kib();
    let (codec, level) = ("compression.type=zstd", "compression.zstd.level=22");
    create_and_produce(&node, 1, &["--config", codec, "--config", level]);
    let grown = node.vm_hwm_kib() - before;
    assert!(grown < 32 << 10, "{grown} KiB");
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
    if !is_root("overlayfs", "mount a filesystem") {
        return;
    }
    let dir = data_dir();
    run(Command::new("mkdir")
        .args(["lower", "upper", "work", "merged"])
        .current_dir(dir.path()));
    // The mount lives in a namespace of the node's own, and goes with it.
    let script = "cd \"$0\" && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none merged && exec \"$@\"";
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
