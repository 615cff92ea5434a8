//! Test support: batches, real and simulated data directories, and options with small limits.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chronik_io::fs::{Disk, RealDisk, SimDisk};
use chronik_io::{Clock, Env, Exit, ExitCode, Rng};
use chronik_log::{
    AppendAsLeader, AppendError, Appended, LogConfig, LogManager, LogManagerOptions, PartitionKey,
    PartitionLog, RecoveryReport,
};
use chronik_types::{
    Durability, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName, Uuid,
};

/// Returns options whose limits are small enough for journal files to be rolled and recycled within a test.
pub(crate) fn options() -> LogManagerOptions {
    LogManagerOptions {
        journal_first_file_bytes: 128 << 10,
        journal_file_bytes: 256 << 10,
        journal_files_max: 3,
        journal_frame_bytes_max: 16 << 10,
        // The bypass is off, so that large appends go to the journal. The tests of the bypass turn it on.
        bypass_bytes: None,
        checkpoint_bytes: 1 << 40,
        idle_cover: Duration::from_millis(100),
        ..LogManagerOptions::default()
    }
}

pub(crate) fn env(disk: Arc<dyn Disk>) -> Env {
    Env {
        disk,
        clock: Clock::simulated(Timestamp::from_millis(1_700_000_000_000)),
        rng: Rng::seeded(7),
        exit: Exit::with(|code, reason| panic!("ended with {code:?}: {reason}")),
        waits: chronik_io::Waits::default(),
    }
}

pub(crate) struct RealWorld {
    dir: tempfile::TempDir,
    /// The manager that was opened last. A manager's tasks keep running after a test has dropped it. This handle is
    /// kept so that the tasks can be aborted before the next manager is opened.
    previous: Mutex<Option<LogManager>>,
}

impl RealWorld {
    pub(crate) fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            previous: Mutex::default(),
        }
    }

    /// A world with one log, `orders-0`.
    pub(crate) async fn with_log(
        durability: Durability,
        config: LogConfig,
    ) -> (Self, LogManager, Arc<PartitionLog>) {
        let world = Self::new();
        let (manager, _) = world.open().await;
        let log = manager
            .create(key("orders", 0), durability, config)
            .unwrap();
        (world, manager, log)
    }

    /// Reopens the log that [`Self::with_log`] created, after a stop.
    pub(crate) async fn reopen(&self) -> (LogManager, Arc<PartitionLog>) {
        let (manager, _) = self.open().await;
        let key = key("orders", 0);
        let log = manager.get(key.topic_id, key.partition).unwrap();
        (manager, log)
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) async fn open(&self) -> (LogManager, RecoveryReport) {
        self.open_with(options()).await
    }

    pub(crate) async fn open_with(
        &self,
        options: LogManagerOptions,
    ) -> (LogManager, RecoveryReport) {
        let env = env(Arc::new(RealDisk::new()));
        self.end_previous().await;
        let (manager, report) = LogManager::open(&env, self.path(), options).await.unwrap();
        *self.previous.lock().unwrap() = Some(manager.clone());
        (manager, report)
    }

    /// Aborts the manager that was opened last, and waits for the file operations that it has begun.
    async fn end_previous(&self) {
        let Some(previous) = self.previous.lock().unwrap().take() else {
            return;
        };
        previous.abort().await;
        let pool = tokio::runtime::Handle::current().metrics();
        while pool.blocking_queue_depth() > 0
            || pool.num_idle_blocking_threads() < pool.num_blocking_threads()
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

pub(crate) fn key(topic: &str, partition: i32) -> PartitionKey {
    key_of(topic, 1, partition)
}

pub(crate) fn key_of(topic: &str, generation: u8, partition: i32) -> PartitionKey {
    let mut id = [generation; 16];
    for (to, from) in id.iter_mut().zip(topic.bytes()) {
        *to = from;
    }
    PartitionKey {
        topic: TopicName::new(topic).unwrap(),
        topic_id: TopicId::new(Uuid::from_bytes(id)),
        partition: PartitionId::new(partition),
    }
}

/// The producer fields of a batch: id, epoch and first sequence.
pub(crate) type Producer = (i64, i16, i32);

/// An uncompressed batch of `count` records with values of `fill`.
pub(crate) fn batch(
    count: i32,
    fill: &[u8],
    timestamp: i64,
    producer: Option<Producer>,
) -> BytesMut {
    let mut records = Vec::new();
    for n in 0..count {
        let mut record = vec![0];
        varint(&mut record, i64::from(n));
        varint(&mut record, i64::from(n));
        varint(&mut record, -1);
        varint(&mut record, fill.len() as i64);
        record.extend_from_slice(fill);
        varint(&mut record, 0);
        varint(&mut records, record.len() as i64);
        records.extend_from_slice(&record);
    }
    let (id, epoch, sequence) = producer.unwrap_or((-1, -1, -1));
    let mut body = Vec::new();
    body.extend_from_slice(&0_i16.to_be_bytes());
    body.extend_from_slice(&(count - 1).to_be_bytes());
    body.extend_from_slice(&timestamp.to_be_bytes());
    body.extend_from_slice(&(timestamp + i64::from(count) - 1).to_be_bytes());
    body.extend_from_slice(&id.to_be_bytes());
    body.extend_from_slice(&epoch.to_be_bytes());
    body.extend_from_slice(&sequence.to_be_bytes());
    body.extend_from_slice(&count.to_be_bytes());
    body.extend_from_slice(&records);
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &body) as u32;
    let mut out = BytesMut::new();
    out.extend_from_slice(&0_i64.to_be_bytes());
    out.extend_from_slice(&(body.len() as i32 + 9).to_be_bytes());
    out.extend_from_slice(&0_i32.to_be_bytes());
    out.extend_from_slice(&[2]);
    out.extend_from_slice(&crc.to_be_bytes());
    out.extend_from_slice(&body);
    out
}

fn varint(out: &mut Vec<u8>, value: i64) {
    let mut value = (value << 1) ^ (value >> 63);
    loop {
        let byte = (value & 0x7f) as u8;
        value = ((value as u64) >> 7) as i64;
        if value == 0 {
            out.push(byte);
            return;
        }
        out.push(byte | 0x80);
    }
}

/// Returns `batch` with the base offset and leader epoch that a leader would assign.
pub(crate) fn placed(mut batch: BytesMut, base: i64, epoch: i32) -> Bytes {
    batch[0..8].copy_from_slice(&base.to_be_bytes());
    batch[12..16].copy_from_slice(&epoch.to_be_bytes());
    batch.freeze()
}

pub(crate) fn append(log: &Arc<PartitionLog>, batch: BytesMut) -> Result<Appended, AppendError> {
    log.append(AppendAsLeader {
        now: Timestamp::from_millis(1_700_000_000_000),
        leader_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::new(0)),
        batch: batch.freeze(),
    })
}

pub(crate) fn write(log: &Arc<PartitionLog>, count: i32, fill: &[u8]) -> Appended {
    append(log, batch(count, fill, 1_700_000_000_000, None)).unwrap()
}

/// Returns all readable batches as one buffer.
pub(crate) fn read_all(log: &PartitionLog) -> Bytes {
    read_from(log, log.offsets().log_start)
}

pub(crate) fn read_from(log: &PartitionLog, mut from: Offset) -> Bytes {
    let end = log.offsets().log_end;
    let mut out = BytesMut::new();
    while from < end {
        let read = log.read(from, 64 << 10, end, true).unwrap();
        assert!(read.next_offset > from, "no progress at {from}");
        out.extend_from_slice(&read.batches);
        from = read.next_offset;
    }
    out.freeze()
}

/// A node's directory on a simulated disk, and the exit codes and reasons with which the node stopped.
pub(crate) struct SimWorld {
    pub(crate) disk: SimDisk,
    pub(crate) ended: Arc<Mutex<Vec<(ExitCode, String)>>>,
}

pub(crate) const DIR: &str = "/data";

impl SimWorld {
    pub(crate) fn new() -> Self {
        Self {
            disk: SimDisk::new(),
            ended: Arc::default(),
        }
    }

    pub(crate) fn env(&self) -> Env {
        let ended = Arc::clone(&self.ended);
        Env {
            exit: Exit::with(move |code, reason| {
                ended.lock().unwrap().push((code, reason.to_owned()));
            }),
            ..env(self.disk.incarnation())
        }
    }

    pub(crate) async fn open(&self) -> (LogManager, RecoveryReport) {
        self.open_with(options()).await
    }

    pub(crate) async fn open_with(
        &self,
        options: LogManagerOptions,
    ) -> (LogManager, RecoveryReport) {
        self.make_dir().await;
        let opened = LogManager::open(&self.env(), Path::new(DIR), options)
            .await
            .unwrap();
        opened.0.require_gap_files();
        opened
    }

    /// Removes the file that records how far the journal was synced. Recovery then treats a journal that has lost its
    /// end as torn rather than corrupt.
    pub(crate) fn remove_sync_mark(&self) {
        self.disk
            .remove_file(&Path::new(DIR).join("journal-synced"))
            .unwrap();
    }

    /// Creates the data directory and syncs it. The manager requires a durable directory before it opens the logs.
    pub(crate) async fn make_dir(&self) {
        self.disk.create_dir_all(Path::new(DIR)).unwrap();
        self.disk.sync_dir(Path::new("/")).await.unwrap();
    }

    /// Returns the paths and contents of the existing journal files.
    pub(crate) fn journal_files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let dir = Path::new(DIR).join("journal");
        let entries = self.disk.list(&dir).unwrap();
        entries
            .into_iter()
            .map(|entry| {
                let path = dir.join(entry.name);
                let bytes = read_file(&self.disk, &path);
                (path, bytes)
            })
            .collect()
    }

    /// A new disk with the same files, all durable.
    pub(crate) async fn copy(&self) -> Self {
        let copy = Self::new();
        copy.make_dir().await;
        copy_dir(&self.disk, &copy.disk, Path::new(DIR)).await;
        copy
    }
}

pub(crate) fn read_file(disk: &dyn Disk, path: &Path) -> Vec<u8> {
    read_all_of(&*disk.open(path, chronik_io::fs::OpenMode::Read).unwrap())
}

fn read_all_of(file: &dyn chronik_io::fs::File) -> Vec<u8> {
    let len = usize::try_from(file.len().unwrap()).unwrap();
    chronik_io::fs::read_up_to(file, 0, len).unwrap().to_vec()
}

pub(crate) async fn write_file(disk: &dyn Disk, path: &Path, bytes: Vec<u8>) {
    let file = disk
        .open(path, chronik_io::fs::OpenMode::CreateOrOpen)
        .unwrap();
    file.set_len(0).unwrap();
    file.write_at(&[Bytes::from(bytes)], 0).unwrap();
    file.sync().await.unwrap();
}

async fn copy_dir(from: &SimDisk, to: &SimDisk, dir: &Path) {
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        // A running manager may remove the files of a deleted log meanwhile.
        let Ok(entries) = from.list(&dir) else {
            continue;
        };
        to.create_dir_all(&dir).unwrap();
        for entry in entries {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                dirs.push(path);
            } else if let Ok(file) = from.open(&path, chronik_io::fs::OpenMode::Read) {
                write_file(to, &path, read_all_of(&*file)).await;
            }
        }
        to.sync_dir(&dir).await.unwrap();
    }
}
