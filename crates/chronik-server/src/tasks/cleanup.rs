//! Periodically makes every partition review its removal offset, below which tombstones may be removed (decision 0032).
//! Also tracks when each fenced broker went down.
//!
//! The times at which brokers went down are stored in the file `brokers-down`, so that restarts and leader changes do
//! not prolong the wait for an absent replica. The file is never synced, because a wrong time only shortens or prolongs
//! that wait.
//!
//! ```text
//! 1                                    the format's version
//! <node> <broker epoch> <time in ms>   one line for each broker that is fenced
//! ```
//!
//! The leader finds how far all replicas have compacted, and tombstones are removed only below that offset.
//! `tasks/rebuilds.rs` rebuilds a follower that has missed a removal (decision 0032).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_io::task;
use chronik_replication::Absences;
use chronik_settings::broker::BrokerSettings;
use chronik_types::{BrokerEpoch, CollectBTree, NodeId, Timestamp};
use tokio::task::coop::consume_budget;

use crate::broker::Broker;

const FILE: &str = "brokers-down";
const FILE_BYTES_MAX: usize = 1 << 20;
/// The interval is `log.cleaner.backoff.ms`, within these bounds.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(15);

/// For each broker and broker epoch, the wall-clock time in milliseconds since which the broker has been down.
type DownSince = BTreeMap<(NodeId, BrokerEpoch), i64>;

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    let path = node.config.data_dir.join(FILE);
    let disk = Arc::clone(&node.env.disk);
    let file = path.clone();
    let mut down = task::blocking(move || read(&*disk, &file).unwrap_or_default()).await;
    loop {
        let backoff = node.replicas.logs().maintenance().cleaner_backoff;
        tokio::time::sleep(backoff.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        let image = node.image();
        // Skip the review until the metadata image contains this process's registration, because the image may be
        // outdated before then.
        if node.replicas.broker_epoch(&image).is_none() {
            continue;
        }
        // While the wall clock is not trusted, the stored times are not updated, and only the monotonic clock is used
        // to measure a replica's absence.
        let now = node.env.clock.trusted_wall().map(Timestamp::as_millis);
        let fenced = image.brokers().filter(|broker| !broker.is_active());
        let current =
            now.map(|now| still_down(&down, fenced.map(|b| (b.node, b.broker_epoch)), now));
        if let Some(current) = current.filter(|current| *current != down) {
            down = current;
            let disk = Arc::clone(&node.env.disk);
            let file = path.clone();
            let text = format(&down);
            if let Err(error) = task::blocking(move || write(&*disk, &file, text)).await {
                tracing::debug!(path = %path.display(), %error, "cannot store the times at which brokers went down");
            }
        }
        let image = &*image;
        let config = &*node.config;
        let limit = BrokerSettings { image, config }.replica_absence_max();
        let down_for = |other| time_down(&down, other, now);
        for partition in node.replicas.all() {
            consume_budget().await;
            partition.review_cleanup(Absences {
                limit,
                down_for: &down_for,
            });
        }
    }
}

fn time_down(down: &DownSince, node: NodeId, now: Option<i64>) -> Duration {
    let since = down.iter().find(|((id, _), _)| *id == node);
    let millis = since
        .zip(now)
        .map(|((_, since), now)| now.saturating_sub(*since));
    Duration::from_millis(u64::try_from(millis.unwrap_or(0)).unwrap_or(0))
}

fn still_down(
    before: &DownSince,
    fenced: impl Iterator<Item = (NodeId, BrokerEpoch)>,
    now: i64,
) -> DownSince {
    let since = |broker| before.get(&broker).map_or(now, |since| now.min(*since));
    fenced.map(|broker| (broker, since(broker))).collect_btree()
}

fn read(disk: &dyn Disk, path: &Path) -> Option<DownSince> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    let len = usize::try_from(file.len().ok()?).ok()?;
    parse(&read_up_to(&*file, 0, len.min(FILE_BYTES_MAX)).ok()?)
}

fn write(disk: &dyn Disk, path: &Path, text: String) -> std::io::Result<()> {
    let temporary = path.with_extension("tmp");
    let file = disk.open(&temporary, OpenMode::CreateOrOpen)?;
    file.set_len(0)?;
    file.write_at(&[Bytes::from(text)], 0)?;
    disk.rename(&temporary, path)
}

fn format(down: &DownSince) -> String {
    let mut text = "1\n".to_owned();
    for ((node, epoch), since) in down {
        text += &format!("{node} {} {since}\n", epoch.get());
    }
    text
}

fn parse(bytes: &[u8]) -> Option<DownSince> {
    let text = std::str::from_utf8(bytes).ok()?.strip_prefix("1\n")?;
    let line = |line: &str| {
        let mut words = line.strip_suffix('\n')?.split(' ');
        let node = NodeId::new(words.next()?.parse().ok()?);
        let epoch = BrokerEpoch::new(words.next()?.parse().ok()?);
        Some(((node, epoch), words.next()?.parse().ok()?))
    };
    text.split_inclusive('\n').map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_time_counts_until_the_broker_has_returned() {
        let stored = "1\n2 7 1000\n3 8 2000\n4 9 3000\n";
        let down = parse(stored.as_bytes()).unwrap();
        assert_eq!(format(&down), stored);
        assert_eq!(parse(&stored.as_bytes()[..stored.len() - 2]), None);
        let fenced = [(2, 7), (3, 11)].map(|(id, at)| (NodeId::new(id), BrokerEpoch::new(at)));
        let down = still_down(&down, fenced.into_iter(), 5000);
        assert_eq!(format(&down), "1\n2 7 1000\n3 11 5000\n");
    }

    #[test]
    fn a_stored_time_does_not_count_while_the_clock_is_not_trusted() {
        let down = parse(b"1\n2 7 1000\n").unwrap();
        let times = [Some(5000), None].map(|now| time_down(&down, NodeId::new(2), now));
        assert_eq!(times, [Duration::from_secs(4), Duration::ZERO]);
    }
}
