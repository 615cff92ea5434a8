//! The high watermark checkpoint, which keeps this node's high watermarks across a restart.
//!
//! A leader that restarts without another in-sync replica cannot learn the high watermark from its followers, so it
//! starts from the checkpoint. A follower does not truncate below the checkpointed offset (I2). One text file holds all
//! partitions. The file is written a few seconds after a high watermark advances, and at shutdown:
//!
//! ```text
//! 1                                            the format's version
//! 2                                            how many lines follow
//! <topic id> <partition> <offset> <epoch>      everything below `offset` is committed; the record
//! …                                            before it was written in `epoch`
//! AAAAAAAAAAAAAAAAAAAAAA -1 <checksum> 0       1 + the CRC-32C of the partition lines
//! ```
//!
//! The checksum line has the format of a partition line, so that earlier releases, which expect no checksum, can still
//! read the file. Commits do not wait for the file to be written, because a stale or missing file only results in lower
//! high watermarks. A log may have been truncated since the file was written. A line is therefore used only if the log
//! still has the record before `offset`, and that record has the same `epoch`.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::fs::{OpenMode, read_up_to};
use chronik_io::sync::Mutex;
use chronik_io::{Env, task};
use chronik_log::PartitionLog;
use chronik_types::{LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use tokio::sync::Notify;

use crate::replica::manager::ReplicaManager;
use crate::replica::replication::TopicIdPartition;

const FILE: &str = "high-watermarks";
const VERSION: &str = "1";
/// The key of the checksum line. No real partition has this key.
const CHECKSUM_KEY: TopicIdPartition = (TopicId::new(Uuid::ZERO), PartitionId::new(-1));
/// The size limit of the file. A line has at most 90 bytes, so this is enough for a million partitions.
const FILE_BYTES_MAX: usize = 128 << 20;

/// A high watermark, and the leader epoch of the record before it.
type CheckpointEntry = (Offset, LeaderEpoch);

/// The checkpoint of this node's high watermarks.
pub(crate) struct HighWatermarks {
    env: Env,
    path: PathBuf,
    /// `replica.high.watermark.checkpoint.interval.ms`
    interval: Duration,
    /// The entries that were read from the file at startup. Each is removed when its partition first becomes a leader
    /// or a follower.
    before: Mutex<BTreeMap<TopicIdPartition, CheckpointEntry>>,
    /// Held from collecting the high watermarks until the file is written. Without it, the periodic write in `keep`
    /// could overwrite the final write at shutdown with older values.
    writing: Mutex<()>,
    has_moved: AtomicBool,
    moved: Notify,
}

impl HighWatermarks {
    /// Reads the checkpoint in the data directory `dir`.
    pub(crate) fn read(env: Env, dir: PathBuf, interval: Duration) -> Self {
        let path = dir.join(FILE);
        let text = env.disk.open(&path, OpenMode::Read).and_then(|file| {
            let len = usize::try_from(file.len()?).unwrap_or(FILE_BYTES_MAX);
            read_up_to(file.as_ref(), 0, len.min(FILE_BYTES_MAX))
        });
        let before = match text {
            Ok(text) => parse(&text).unwrap_or_else(|| {
                tracing::info!(
                    event = "high_watermarks_ignored",
                    path = %path.display(),
                    "ignoring an incomplete or corrupt high watermark checkpoint; the high watermarks come from the \
                     replicas"
                );
                BTreeMap::new()
            }),
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::debug!(path = %path.display(), %error, "ignoring an unreadable high watermark checkpoint");
                }
                BTreeMap::new()
            }
        };
        Self {
            env,
            path,
            interval,
            before: Mutex::new(before),
            writing: Mutex::default(),
            has_moved: AtomicBool::new(false),
            moved: Notify::new(),
        }
    }

    /// Removes and returns a log's checkpointed high watermark, or zero if no entry matches the log. Called when the
    /// partition first becomes a leader or a follower.
    pub(crate) fn take(&self, log: &PartitionLog) -> Offset {
        let key = (log.key().topic_id, log.key().partition);
        let mut before = self.before.lock();
        let Some((offset, epoch)) = before.remove(&key) else {
            return Offset::ZERO;
        };
        drop(before);
        match log.epoch_at(Offset::new(offset.get() - 1)) {
            Some(held) if held == epoch && offset <= log.offsets().log_end => offset,
            _ => Offset::ZERO,
        }
    }

    /// Records that a high watermark has advanced.
    pub(crate) fn on_moved(&self) {
        if !self.has_moved.load(Ordering::Relaxed) && !self.has_moved.swap(true, Ordering::Relaxed)
        {
            self.moved.notify_one();
        }
    }

    /// Writes the file at each interval in which a high watermark has moved.
    pub(crate) async fn keep(self: Arc<Self>, replicas: Arc<ReplicaManager>) {
        let clock = &self.env.clock;
        loop {
            self.moved.notified().await;
            clock.sleep_until(clock.now() + self.interval).await;
            // The write runs on a blocking thread, because with many partitions it takes milliseconds, which would
            // delay requests.
            let this = Arc::clone(&self);
            let replicas = Arc::clone(&replicas);
            task::blocking(move || this.write(&replicas)).await;
            // A failed sync is ignored, because it only leaves an older checkpoint.
            let _ = self.sync().await;
        }
    }

    async fn sync(&self) -> io::Result<()> {
        let disk = &self.env.disk;
        disk.open(&self.path, OpenMode::ReadWrite)?.sync().await?;
        disk.sync_dir(self.path.parent().unwrap_or(&self.path))
            .await
    }

    /// Writes the file now, without a sync.
    pub(crate) fn write(&self, replicas: &ReplicaManager) {
        self.replace(|| {
            self.has_moved.store(false, Ordering::Relaxed);
            self.known(replicas)
        });
    }

    /// Returns the current high watermark of each partition. A partition that has no high watermark yet keeps the value
    /// that was read from the checkpoint at startup.
    fn known(&self, replicas: &ReplicaManager) -> BTreeMap<TopicIdPartition, CheckpointEntry> {
        let before = self.before.lock();
        let mut known = before.clone();
        drop(before);
        known.retain(|(topic, partition), _| replicas.logs().get(*topic, *partition).is_some());
        known.extend(replicas.all().into_iter().filter_map(|partition| {
            let offset = partition.high_watermark();
            let last = (offset > Offset::ZERO).then(|| Offset::new(offset.get() - 1))?;
            let epoch = partition.log.epoch_at(last)?;
            Some((partition.key(), (offset, epoch)))
        }));
        known
    }

    /// Replaces the file with the result of `collect`. `collect` runs under the `writing` lock, so that the last write
    /// always has the newest values.
    fn replace(&self, collect: impl FnOnce() -> BTreeMap<TopicIdPartition, CheckpointEntry>) {
        let _turn = self.writing.lock();
        let text = format(&collect());
        let write = || {
            let disk = &self.env.disk;
            let temporary = self.path.with_extension("tmp");
            let file = disk.open(&temporary, OpenMode::CreateOrOpen)?;
            file.set_len(0)?;
            file.write_at(&[Bytes::from(text)], 0)?;
            disk.rename(&temporary, &self.path)
        };
        if let Err(error) = write() {
            // This is logged only at debug level, because the usual cause is a full disk, which the produce path
            // already reports.
            tracing::debug!(path = %self.path.display(), %error, "cannot write the high watermark checkpoint");
        }
    }
}

fn format(known: &BTreeMap<TopicIdPartition, CheckpointEntry>) -> String {
    let mut lines = String::new();
    for ((topic, partition), (offset, epoch)) in known {
        lines += &format!("{topic} {partition} {offset} {epoch}\n");
    }
    let count = known.len() + 1;
    let (topic, partition) = CHECKSUM_KEY;
    let checksum = u64::from(chronik_log::checksum(lines.as_bytes())) + 1;
    format!("{VERSION}\n{count}\n{lines}{topic} {partition} {checksum} 0\n")
}

/// Parses the checkpoint. Returns `None` unless the file is complete, intact and of this version.
fn parse(file: &[u8]) -> Option<BTreeMap<TopicIdPartition, CheckpointEntry>> {
    let text = std::str::from_utf8(file).ok()?.strip_suffix('\n')?;
    let (version, rest) = text.split_once('\n')?;
    let (count, lines) = rest.split_once('\n').unwrap_or((rest, ""));
    let known: Option<BTreeMap<TopicIdPartition, CheckpointEntry>> =
        lines.lines().map(parse_line).collect();
    let mut known = known?;
    let is_whole = version == VERSION && count.parse() == Ok(known.len());
    let has_checksum = known.remove(&CHECKSUM_KEY).is_some();
    (is_whole && (!has_checksum || format(&known).as_bytes() == file)).then_some(known)
}

fn parse_line(line: &str) -> Option<(TopicIdPartition, CheckpointEntry)> {
    let mut words = line.split(' ');
    let topic = TopicId::new(words.next()?.parse().ok()?);
    let partition = PartitionId::new(words.next()?.parse().ok()?);
    let offset = words.next()?.parse().ok().filter(|offset| *offset > 0)?;
    let epoch = words.next()?.parse().ok()?;
    let known = (Offset::new(offset), LeaderEpoch::new(epoch));
    words
        .next()
        .is_none()
        .then_some(((topic, partition), known))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicI64;

    use chronik_io::fs::RealDisk;
    use chronik_io::{Clock, Exit, Rng};

    use super::*;

    #[test]
    fn a_checkpoint_round_trips_and_a_truncated_one_is_rejected() {
        let known = |partition, offset, epoch| {
            let topic = TopicId::new(Uuid::from_bytes([7; 16]));
            let known = (Offset::new(offset), LeaderEpoch::new(epoch));
            ((topic, PartitionId::new(partition)), known)
        };
        let all = BTreeMap::from([known(0, 12, 0), known(1, 7_000_000_000, 3)]);
        let text = format(&all);
        assert_eq!(parse(text.as_bytes()), Some(all));
        for end in 0..text.len() {
            assert_eq!(parse(&text.as_bytes()[..end]), None, "{end} bytes");
        }
        let none = BTreeMap::new();
        assert_eq!(parse(format(&none).as_bytes()), Some(none));
        assert_eq!(parse(text.replacen('1', "2", 1).as_bytes()), None);
        assert_eq!(parse(&vec![0; text.len()]), None);
    }

    #[test]
    fn a_changed_digit_is_detected_and_a_file_without_a_checksum_is_read() {
        let topic = TopicId::new(Uuid::from_bytes([7; 16]));
        let known = parse(format!("1\n1\n{topic} 0 12 3\n").as_bytes()).unwrap();
        assert_eq!(known.len(), 1);
        let text = format(&known);
        assert!(text.lines().skip(2).all(|line| parse_line(line).is_some()));
        for (right, wrong) in [(" 12 ", " 13 "), (" 3\n", " 4\n"), (" 0 12", " 1 12")] {
            assert_eq!(parse(text.replacen(right, wrong, 1).as_bytes()), None);
        }
    }

    #[test]
    fn concurrent_writers_collect_and_write_the_checkpoint_one_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let env = Env {
            disk: Arc::new(RealDisk::new()),
            clock: Clock::real(),
            rng: Rng::from_entropy(),
            exit: Exit::with(|_, _| {}),
            waits: chronik_io::Waits::default(),
        };
        let read = || HighWatermarks::read(env.clone(), dir.path().to_owned(), Duration::ZERO);
        let up_to = |offset| {
            let key = (TopicId::new(Uuid::ZERO), PartitionId::new(0));
            BTreeMap::from([(key, (Offset::new(offset), LeaderEpoch::new(0)))])
        };
        let file = read();
        file.replace(|| up_to(1));
        let committed = AtomicI64::new(1);
        let write_often = || {
            for _ in 0..100 {
                file.replace(|| {
                    let before = committed.fetch_add(1, Ordering::Relaxed);
                    assert_eq!(*read().before.lock(), up_to(before));
                    up_to(before + 1)
                });
            }
        };
        std::thread::scope(|threads| {
            threads.spawn(write_often);
            threads.spawn(write_often);
        });
    }
}
