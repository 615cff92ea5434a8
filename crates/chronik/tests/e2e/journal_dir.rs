//! Tests that the journal can be on a device of its own, and that the journal stays out of the page cache.

use std::path::Path;
use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_io::fs::{Disk, OpenMode, RealDisk};
use chronik_protocol::Codec;
use chronik_testkit::Launcher;

use crate::filesystem::{Filesystem, MIB};
use crate::node::{BINARY, Node, data_dir};
use crate::wire::{batch, create_topic, produce, read_all};

fn spawn(data: &Path, journal: Option<&Path>) -> Node {
    let mut launcher = Launcher::new(BINARY, data);
    if let Some(journal) = journal {
        launcher.setting("chronik.journal.dir", journal.to_str().unwrap());
    }
    Node(launcher.spawn().unwrap())
}

#[tokio::test]
async fn the_journal_moves_with_its_setting_and_keeps_what_only_it_holds() {
    let data = data_dir();
    let first = data_dir();
    let second = data_dir();
    let places = [
        Some(first.path()),
        Some(second.path()),
        None,
        Some(first.path()),
    ];
    for (offset, place) in (0..).zip(places) {
        let mut node = spawn(data.path(), place);
        node.until_ready();
        let connection = Connection::connect(&node.kafka).await.unwrap();
        if offset == 0 {
            create_topic(&connection, "t", &[]).await;
        }
        // Recovery truncates the segment at the last checkpoint. So if this record gets the expected offset, the
        // earlier records were recovered from the journal.
        let written = produce(&connection, "t", batch(Codec::None, b"value")).await;
        assert_eq!(written, Some((0, offset)));
        node.kill();
        for dir in [first.path(), second.path()] {
            let entries = std::fs::read_dir(dir).unwrap().count();
            assert_eq!(entries, usize::from(place == Some(dir)), "start {offset}");
        }
    }
    // Removes the journal directory, as if its device were not mounted.
    let mount_point = first.path().to_owned();
    drop(first);
    let node = spawn(data.path(), Some(&mount_point));
    node.wait_for_line("is its volume mounted?");
    assert_ne!(node.ended(), Some(0));
}

/// Writes 6 MB through the journal, kills the node, and checks that a restart recovers all records.
async fn write_and_recover(data: &Path, while_running: impl Fn()) {
    const COUNT: i64 = 100;
    let value = |number: i64| vec![number as u8; 60_000];
    let node = Node::start(data);
    let connection = Connection::connect(&node.kafka).await.unwrap();
    create_topic(&connection, "t", &[]).await;
    for number in 0..COUNT {
        let written = produce(&connection, "t", batch(Codec::None, &value(number))).await;
        assert_eq!(written, Some((0, number)));
    }
    while_running();
    node.kill();
    let node = Node::start(data);
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let expected: Vec<_> = (0..COUNT).map(|number| (number, value(number))).collect();
    assert!(read_all(&connection, "t").await == expected);
    while_running();
}

#[tokio::test]
async fn the_journal_takes_no_page_cache_under_load_or_after_a_recovery() {
    let Some(disk) = Filesystem::sized("the journal's pages", 512 * MIB) else {
        return;
    };
    let cached_pages = || {
        let files = std::fs::read_dir(disk.data().join("journal")).unwrap();
        // A file that cannot be opened is skipped, because the node may have just replaced it.
        let files = files.filter_map(|entry| {
            RealDisk::new()
                .open(&entry.ok()?.path(), OpenMode::Read)
                .ok()
        });
        let counts = files.map(|file| {
            let pages = (0..file.len().unwrap()).step_by(4096);
            pages.filter(|at| file.is_resident(*at, 1)).count()
        });
        counts.sum::<usize>()
    };
    write_and_recover(&disk.data(), || {
        // This polls, because a new journal file is in the page cache while it is being filled.
        let deadline = Instant::now() + Duration::from_secs(60);
        while let count @ 1.. = cached_pages() {
            assert!(Instant::now() < deadline, "{count} pages stay cached");
            std::thread::sleep(Duration::from_millis(100));
        }
    })
    .await;
}

#[tokio::test]
async fn the_journal_works_on_a_filesystem_without_direct_writes() {
    if let Some(disk) = Filesystem::ramfs("a journal without O_DIRECT") {
        write_and_recover(&disk.data(), || {}).await;
    }
}
