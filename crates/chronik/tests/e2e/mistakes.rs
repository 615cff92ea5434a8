//! An operator's mistakes and remedies on single nodes: a salvage, wrong owners, and a wrong address.

use std::path::Path;
use std::process::Command;

use chronik_testkit::Launcher;

use crate::backup::{start_backed_up, until};
use crate::faulty_disk::files;
use crate::filesystem::{Filesystem, has_program, is_root, run};
use crate::node::{BINARY, Node, data_dir};

/// Flips a bit of the first occurrence of a text in the first segment.
pub(crate) fn spoil(partition: &Path, text: &str) {
    let segment = &files(partition, "log")[0];
    let mut bytes = std::fs::read(segment).unwrap();
    let at = bytes
        .windows(text.len())
        .position(|bytes| bytes == text.as_bytes());
    bytes[at.unwrap()] ^= 1;
    std::fs::write(segment, bytes).unwrap();
}

fn values(node: &Node, topic: &str) -> String {
    node.run(
        &format!("consume {topic} --from-beginning --exit-at-end"),
        "",
    )
    .replace('\n', " ")
}

/// Returns the command in `text` that is enclosed in backticks and begins with `start`.
fn advised<'a>(text: &'a str, start: &str) -> &'a str {
    text.split('`')
        .find(|part| part.starts_with(start))
        .unwrap_or_else(|| panic!("{text}"))
}

#[test]
fn a_salvage_drops_only_the_corrupt_batch_and_is_needless_with_a_backup() {
    for is_backed_up in [false, true] {
        let dir = data_dir();
        let data = dir.path().join("data");
        let store = dir.path().join("store");
        let start = || {
            if is_backed_up {
                start_backed_up(&data, &store)
            } else {
                Node::start(&data)
            }
        };
        let node = start();
        node.run(
            "topic create t --partitions 1 -c cleanup.policy=compact",
            "",
        );
        for line in ["a:first\n", "b:second\n", "c:third\n"] {
            node.run("produce t -K :", line);
        }
        if is_backed_up {
            node.run("remote status --wait 40s", "");
        }
        assert_eq!(node.terminate(), Some(0));
        spoil(&data.join("t-0"), "second");

        let node = start();
        if is_backed_up {
            node.command(&["topic", "salvage", "t", "--dry-run"]);
            node.find_line("segment_repaired");
            assert_eq!(values(&node, "t"), "first second third ");
        } else {
            assert_eq!(
                node.command(&["topic", "salvage", "t", "--dry-run"]).0,
                Some(1)
            );
            assert_eq!(node.command(&["topic", "salvage", "t"]).0, Some(2));
            let line = node.find_line("segment_not_repaired");
            let report = node.run(&format!("{} --yes", &advised(&line, "chronik ")[8..]), "");
            assert!(
                report.contains("offsets 1 to 1") && report.contains("readable: b\n"),
                "{report}"
            );
            assert_eq!(files(&data.join("t-0"), "damaged").len(), 1);
            assert_eq!(values(&node, "t"), "first third ");
        }
        node.run("cluster status --wait-healthy 30s", "");
        assert_eq!(node.terminate(), Some(0));
        assert_eq!(crate::faulty_disk::log_command("check", &data).0, 0);
    }
}

#[test]
fn a_salvage_of_the_offsets_topic_keeps_the_other_groups() {
    let dir = data_dir();
    let start = || {
        Node::start_with(
            dir.path(),
            &[
                "--set",
                "offsets.topic.num.partitions=1",
                "--set",
                "group.initial.rebalance.delay.ms=0",
            ],
        )
    };
    let consume = |node: &Node, group: &str| {
        node.run(
            &format!("consume t --group {group} --commit --from-beginning --exit-at-end"),
            "",
        )
    };
    let node = start();
    node.run("topic create t", "");
    node.run("produce t", "a\n");
    assert_eq!(
        ["unlucky", "other"].map(|group| consume(&node, group)),
        ["a\n"; 2]
    );
    assert_eq!(node.terminate(), Some(0));
    spoil(&dir.path().join("__consumer_offsets-0"), "unlucky");
    let node = start();
    node.find_line("segment_not_repaired");
    assert!(node.run("topic salvage --yes", "").contains("are dropped"));
    node.kill();
    let node = start();
    assert_eq!(consume(&node, "other"), "");
    node.run("topic salvage __consumer_offsets --dry-run", "");
}

#[test]
fn an_older_copy_of_the_metadata_deletes_no_topic() {
    let dir = data_dir();
    let data = dir.path().join("data");
    let copy = dir.path().join("copy");
    assert_eq!(Node::start(&data).terminate(), Some(0));
    run(Command::new("cp")
        .arg("-a")
        .args([&data.join("metadata"), &copy]));
    let node = Node::start(&data);
    node.run("topic create t --partitions 1", "");
    node.run("produce t", "a\n");
    assert_eq!(node.terminate(), Some(0));
    std::fs::remove_dir_all(data.join("metadata")).unwrap();
    std::fs::rename(copy, data.join("metadata")).unwrap();
    Node::start(&data).find_line("may be an older copy");
    assert_eq!(
        crate::backup::files(&data, "-stray/00000000000000000000.log").len(),
        1
    );
}

/// Returns a launcher that runs as root without capabilities, so that file owners and modes apply as for any user.
fn unprivileged(data: &Path) -> Launcher {
    let mut launcher = Launcher::new(BINARY, data);
    launcher.wrapper(["setpriv", "--bounding-set=-all", "--inh-caps=-all"]);
    launcher
}

#[test]
fn after_a_start_as_another_user_one_command_gives_all_files_back() {
    let test = "a start as another user";
    if !is_root(test, "change owners") || !has_program(test, "setpriv") {
        return;
    }
    let dir = data_dir();
    let data = dir.path().join("my data");
    let node = Node::start(&data);
    node.run("topic create t", "");
    node.run("produce t", "a\n");
    node.kill();
    run(Command::new("chown")
        .args(["-R", "1234"])
        .args([data.join("journal"), data.join("t-0")]));
    let node = Node(unprivileged(&data).spawn().unwrap());
    let line = node.find_line("chown -R");
    assert_eq!(node.ended(), Some(3));
    run(Command::new("sh").args(["-c", advised(&line, "chown")]));
    assert_eq!(
        values(&Node(unprivileged(&data).start().unwrap()), "t"),
        "a "
    );
}

#[test]
fn a_deletion_that_the_filesystem_refuses_stops_no_node() {
    let test = "refused deletions";
    let Some(volume) = Filesystem::new(test).filter(|_| has_program(test, "chattr")) else {
        return;
    };
    let start = || {
        Node::start_with(
            &volume.data(),
            &["--set", "log.retention.check.interval.ms=100"],
        )
    };
    let node = start();
    for topic in ["trimmed", "locked", "deleted"] {
        node.run(
            &format!("topic create {topic} --partitions 1 -c segment.ms=1"),
            "",
        );
        for line in ["a\n", "b\n", "c\n"] {
            node.run(&format!("produce {topic}"), line);
        }
    }
    assert_eq!(node.terminate(), Some(0));
    let kept = [
        ("trimmed-0", "log"),
        ("locked-0", "timeindex"),
        ("deleted-0", "log"),
    ]
    .map(|(name, suffix)| files(&volume.data().join(name), suffix).remove(0));
    let chattr = |flag| {
        run(Command::new("chattr")
            .arg(flag)
            .args([&kept[0], &kept[1], kept[2].parent().unwrap()]))
    };
    chattr("+i");
    let node = start();
    for command in [
        "topic trim trimmed --offset 2 --permanently --yes",
        "topic trim locked --offset 2 --permanently --yes",
        "topic delete deleted --permanently --yes",
    ] {
        node.run(command, "");
        node.wait_for_line("refuses a deletion");
    }
    node.kill();
    for _ in 0..2 {
        let node = start();
        assert_eq!(
            ["trimmed", "locked"].map(|topic| values(&node, topic)),
            ["c "; 2]
        );
        assert_eq!(node.terminate(), Some(0));
    }
    chattr("-i");
    let _node = start();
    until("the files are deleted", || {
        kept.iter().all(|path| !path.exists())
    });
}

#[test]
fn a_command_leaves_another_cluster_at_the_advertised_address_alone() {
    let dir = data_dir();
    let [aimed, other] = ["a", "b"].map(|name| {
        let node = Node::start(&dir.path().join(name));
        node.run("topic create t --partitions 1", "");
        node.run("produce t", &format!("{name}\n"));
        node
    });
    aimed.run(
        &format!("config set --broker 1 advertised.listeners={}", other.kafka),
        "",
    );
    let (code, refusal) = aimed.command(&["topic", "trim", "t", "--all"]);
    assert!(
        code == Some(1) && refusal.contains("another cluster"),
        "{refusal}"
    );
    assert_eq!(
        aimed
            .command(&["consume", "t", "--from-beginning", "--exit-at-end"])
            .0,
        Some(1)
    );
    let (_, preview) = aimed.command(&["topic", "delete", "t", "--dry-run"]);
    assert!(
        preview.contains("cannot be counted") && preview.contains("advertised.listeners"),
        "{preview}"
    );
    aimed.run(
        &advised(&refusal, "chronik ")[8..].replace("HOST:PORT", &aimed.kafka),
        "",
    );
    assert_eq!([&aimed, &other].map(|node| values(node, "t")), ["a ", "b "]);
}
