//! The journal on a device of its own.

use std::path::Path;

use chronik_client::Connection;
use chronik_protocol::Codec;
use chronik_testkit::Launcher;

use crate::node::{BINARY, Node, data_dir};
use crate::wire::{batch, create_topic, produce};

fn spawn(data: &Path, journal: Option<&Path>) -> Node {
    let mut launcher = Launcher::new(BINARY, data);
    if let Some(journal) = journal {
        launcher.setting("chronik.journal.dir", journal.to_str().unwrap());
    }
    Node(launcher.spawn().unwrap())
}

#[tokio::test]
async fn the_journal_moves_with_its_setting_and_keeps_what_only_it_holds() {
    let (data, first, second) = (data_dir(), data_dir(), data_dir());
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
        // Recovery cuts the segment at the last checkpoint, so the earlier records came from the journal.
        let written = produce(&connection, "t", batch(Codec::None, b"value")).await;
        assert_eq!(written, Some((0, offset)));
        node.kill();
        for dir in [first.path(), second.path()] {
            let entries = std::fs::read_dir(dir).unwrap().count();
            assert_eq!(entries, usize::from(place == Some(dir)), "start {offset}");
        }
    }
    // As if the device were not mounted.
    let mount_point = first.path().to_owned();
    drop(first);
    let node = spawn(data.path(), Some(&mount_point));
    node.wait_for_line("is its volume mounted?");
    assert_ne!(node.ended(), Some(0));
}
