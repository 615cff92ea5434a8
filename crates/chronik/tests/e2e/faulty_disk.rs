//! A single node on a filesystem that loses files, ignores case, or accounts for space in an unusual way.

use std::path::{Path, PathBuf};
use std::process::Command;

use chronik_testkit::Signal;

use crate::filesystem::{Filesystem, MIB, has_program};
use crate::kcat;
use crate::node::{BINARY, Node, data_dir};

/// Returns the files of a directory that have this extension, sorted by name.
pub(crate) fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .collect();
    paths.sort();
    paths
}

pub(crate) fn newest_journal_file(data: &Path) -> PathBuf {
    let sequence = |path: &PathBuf| {
        let mut head = [0; 16];
        std::io::Read::read_exact(&mut std::fs::File::open(path).unwrap(), &mut head).unwrap();
        head
    };
    files(&data.join("journal"), "journal")
        .into_iter()
        .max_by_key(sequence)
        .unwrap()
}

pub(crate) fn cut(path: &Path, bytes: u64) {
    std::fs::File::options()
        .write(true)
        .open(path)
        .unwrap()
        .set_len(bytes)
        .unwrap();
}

/// Runs `chronik log VERB`; returns its exit code and output.
pub(crate) fn log_command(verb: &str, path: &Path) -> (i32, String) {
    let output = Command::new(BINARY)
        .args(["log", verb])
        .arg(path)
        .output()
        .unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[track_caller]
fn assert_start_fails(data: &Path, words: &str) {
    let node = Node::spawn("127.0.0.1:0", data, &[]);
    node.find_line(words);
    assert_eq!(node.ended(), Some(3));
}

fn with_records(data: &Path, count: usize) -> Node {
    let node = Node::start(data);
    node.run("topic create t --partitions 1 -c segment.bytes=1048576", "");
    kcat::produce(&node.kafka, "t", 0..count, 20);
    node
}

#[test]
fn a_journal_that_has_lost_its_end_is_refused_and_a_salvage_keeps_the_segments() {
    if !kcat::is_installed("a journal that has lost its end") {
        return;
    }
    let faults: [fn(&Path); 3] = [
        |file| cut(file, 16 << 10),
        |file| std::fs::remove_file(file).unwrap(),
        |file| std::fs::remove_dir_all(file.parent().unwrap()).unwrap(),
    ];
    for (at, inject_fault) in faults.into_iter().enumerate() {
        let dir = data_dir();
        assert_eq!(with_records(dir.path(), 2000).terminate(), Some(0));
        let node = Node::start(dir.path());
        kcat::produce(&node.kafka, "t", 2000..2500, 20);
        assert!(
            log_command("salvage", dir.path())
                .1
                .contains("a node is running")
        );
        node.signal(if at == 0 { Signal::KILL } else { Signal::TERM });
        node.ended();
        inject_fault(&newest_journal_file(dir.path()));
        assert_eq!(log_command("check", dir.path()).0, 3);
        assert_start_fails(dir.path(), "chronik log salvage");
        let (code, printed) = log_command("salvage", dir.path());
        assert!(
            code == 0 && printed.contains("t-0: starts at offset 0 and continues at 2500"),
            "{printed}"
        );
        let node = Node::start(dir.path());
        node.find_line("event=\"durability_changed\"");
        kcat::assert_holds(&node.kafka, "t", 0..2500);
        assert_eq!(node.terminate(), Some(0));
        let node = Node::start(dir.path());
        // A consumer that had read lost records up to offset 2600 skips no new record.
        node.run("produce t", "new\n");
        assert_eq!(
            node.run("consume t --partition 0 --offset 2600 --exit-at-end", ""),
            "new\n"
        );
        assert_eq!(node.terminate(), Some(0));
        assert_eq!(log_command("check", dir.path()).0, 0);
    }
}

#[test]
fn a_salvage_restores_records_missing_from_the_segments_from_the_remaining_journal() {
    if !kcat::is_installed("a salvage after a power cut") {
        return;
    }
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--set", "chronik.journal.bypass.bytes=0"]);
    node.run(
        "topic create t --partitions 1 -c internal.segment.bytes=30000",
        "",
    );
    kcat::produce(&node.kafka, "t", 0..100, 5);
    kcat::produce(&node.kafka, "t", 100..101, 5);
    node.kill();
    for segment in files(&dir.path().join("t-0"), "log") {
        cut(&segment, 0);
    }
    let journal = newest_journal_file(dir.path());
    let last = std::fs::read(&journal)
        .unwrap()
        .windows(8)
        .position(|bytes| bytes == b"0000100.");
    cut(&journal, last.unwrap() as u64);
    assert_eq!(log_command("salvage", dir.path()).0, 0);
    kcat::assert_holds(&Node::start(dir.path()).kafka, "t", 0..100);
}

#[test]
fn a_metadata_log_that_was_cut_short_is_refused_and_deletes_no_topic() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let log = files(&dir.path().join("metadata"), "raftlog").remove(0);
    let before = std::fs::read(&log).unwrap();
    node.run("topic create t", "");
    node.run("produce t", "a\n");
    assert_eq!(node.terminate(), Some(0));
    let whole = std::fs::read(&log).unwrap();
    std::fs::write(&log, before).unwrap();
    assert_start_fails(dir.path(), "the metadata log is corrupt");
    std::fs::write(&log, whole).unwrap();
    assert_eq!(
        Node::start(dir.path()).run("consume t --from-beginning", ""),
        "a\n"
    );
}

#[test]
fn a_missing_segment_is_reported_until_the_topic_is_trimmed_past_it() {
    if !kcat::is_installed("a missing segment on a single node") {
        return;
    }
    for missing in [0, 1] {
        let dir = data_dir();
        assert_eq!(with_records(dir.path(), 4000).terminate(), Some(0));
        std::fs::remove_file(&files(&dir.path().join("t-0"), "log")[missing]).unwrap();
        let (code, printed) = log_command("check", dir.path());
        assert!(code == 3 && printed.contains("are missing"), "{printed}");
        let node = Node::start(dir.path());
        let upto =
            crate::node::field(&node.find_line("event=\"segment_not_repaired\""), "upto=").unwrap();
        assert_eq!(node.command(&["cluster", "status"]).0, Some(1));
        node.run(&format!("topic trim t --partition 0 --offset {upto}"), "");
        kcat::assert_holds(&node.kafka, "t", upto.parse().unwrap()..4000);
        node.run("cluster status --wait-healthy 30s", "");
    }
}

#[test]
fn a_node_exits_when_its_directory_or_its_active_segment_is_removed() {
    for (removed, is_replaced) in [("", false), ("", true), ("t-0", false), ("metadata", false)] {
        let dir = data_dir();
        let data = dir.path().join("data");
        let node = Node::start(&data);
        node.run("topic create t --partitions 1", "");
        node.run("produce t", "a\n");
        node.signal(Signal::STOP);
        node.until_paused();
        std::fs::rename(data.join(removed), dir.path().join("removed")).unwrap();
        if is_replaced {
            crate::filesystem::run(
                Command::new("cp")
                    .arg("-a")
                    .arg(dir.path().join("removed"))
                    .arg(&data),
            );
        }
        node.signal(Signal::CONT);
        node.find_line("was removed while the node was writing to it");
        assert_eq!(node.ended(), Some(5));
    }
}

#[test]
fn a_checkpoint_of_many_files_reaches_a_partition_on_another_volume() {
    let test = "a partition on another volume";
    let Some(other) = Filesystem::with_power(test).filter(|_| kcat::is_installed(test)) else {
        return;
    };
    let dir = data_dir();
    let node = Node::start(dir.path());
    node.run("topic create t --partitions 100", "");
    kcat::produce(&node.kafka, "t", 0..2000, 100);
    assert_eq!(node.terminate(), Some(0));
    let linked = dir.path().join("t-50");
    crate::filesystem::run(Command::new("mv").arg(&linked).arg(other.data()));
    std::os::unix::fs::symlink(other.data(), linked).unwrap();
    crate::filesystem::run(Command::new("sync").arg("-f").arg(other.data()));
    let node = Node::start(dir.path());
    kcat::produce(&node.kafka, "t", 2000..5000, 3);
    assert_eq!(node.terminate(), Some(0));
    other.copy();
    other.restore_copy();
    kcat::assert_holds(&Node::start(dir.path()).kafka, "t", 0..5000);
}

#[test]
fn log_check_reports_no_corruption_after_a_power_cut() {
    let test = "log check after a power cut";
    let Some(disk) = Filesystem::with_power(test).filter(|_| kcat::is_installed(test)) else {
        return;
    };
    let node = with_records(&disk.data(), 2500);
    node.signal(Signal::STOP);
    node.until_paused();
    // Syncing the directory makes the names of the new files durable, but not their contents.
    std::fs::File::open(disk.data().join("t-0"))
        .unwrap()
        .sync_all()
        .unwrap();
    disk.copy();
    node.kill();
    disk.restore_copy();
    cut(&files(&disk.data().join("t-0"), "snapshot")[0], 0);
    let (code, printed) = log_command("check", &disk.data());
    assert!(
        code == 0 && printed.contains(".snapshot: incomplete"),
        "{printed}"
    );
    kcat::assert_holds(&Node::start(&disk.data()).kafka, "t", 0..2500);
}

#[test]
fn xfs_preallocation_does_not_fill_the_disk() {
    let test = "preallocation on XFS";
    let Some(disk) = Filesystem::xfs(test, 400 * MIB).filter(|_| kcat::is_installed(test)) else {
        return;
    };
    let node = Node::start(&disk.data());
    node.run("topic create t --partitions 54", "");
    kcat::produce(&node.kafka, "t", 0..230_000, 10_000);
    let log = node.log.lock().unwrap().join("\n");
    assert!(!log.contains("event=\"disk_f"), "{log}");
}

#[test]
fn two_topics_never_share_a_directory_where_the_filesystem_ignores_case() {
    let test = "a filesystem that ignores case";
    let Some(disk) = Filesystem::exfat(test).filter(|_| kcat::is_installed(test)) else {
        return;
    };
    // Both topics are created on an ordinary filesystem, and the data directory is then copied to the case-insensitive
    // filesystem. This simulates a cluster in which the controller runs on a case-sensitive filesystem and has
    // therefore accepted both topic names.
    let dir = data_dir();
    let node = with_records(dir.path(), 100);
    node.run("topic create T --partitions 1", "");
    assert_eq!(node.terminate(), Some(0));
    crate::filesystem::run(
        Command::new("cp")
            .arg("-r")
            .arg(dir.path())
            .arg(disk.data()),
    );
    let node = Node::start(&disk.data());
    let line = node.find_line("event=\"log_offline\"");
    assert!(
        line.contains("T-0") && line.contains("belongs to t-0"),
        "{line}"
    );
    node.run("topic delete T", "");
    let (code, printed) = node.command(&["topic", "create", "T"]);
    assert!(
        code == Some(1) && printed.contains("'T' collides with existing topic: t"),
        "{printed}"
    );
    node.kill();
    kcat::assert_holds(&Node::start(&disk.data()).kafka, "t", 0..100);
}

#[test]
fn a_checkpoint_on_fuse_syncs_each_file() {
    let test = "a checkpoint on FUSE";
    let Some(disk) =
        Filesystem::exfat(test).filter(|_| kcat::is_installed(test) && has_program(test, "strace"))
    else {
        return;
    };
    let dir = data_dir();
    let trace = dir.path().join("trace");
    let mut launcher = chronik_testkit::Launcher::new(BINARY, disk.data());
    launcher.wrapper([
        "strace",
        "-Dfy",
        "-efdatasync",
        &format!("--output={}", trace.display()),
    ]);
    let node = Node(launcher.start().unwrap());
    node.run("topic create t --partitions 80", "");
    kcat::produce(&node.kafka, "t", 0..1500, 100);
    assert_eq!(node.terminate(), Some(0));
    let trace = std::fs::read_to_string(trace).unwrap();
    assert_eq!(
        (0..80).find(|id| !trace.contains(&format!("/t-{id}/{:020}.log", 0))),
        None
    );
}
