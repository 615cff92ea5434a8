//! Kafka's checkpoint files at the root of the data directory. They are written on a clean stop, so that Kafka and its
//! tools can read the directory. The first line of a file is the version, `0`. The second line is the number of
//! entries. Each further line is one entry: `<topic> <partition> <offset>`.
//!
//! Out of scope: reading the files, except for the clean shutdown marker. The journal is the source of truth.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{Disk, OpenMode};
use chronik_types::{BrokerEpoch, Offset};

use super::callbacks::Callbacks;
use crate::error::FileError;
use crate::index::open_if_exists;
use crate::log::{PartitionLog, Shared};

/// The clean shutdown marker. If it exists, Kafka skips its recovery.
pub(super) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// The field of the clean shutdown marker that holds the broker epoch. The value -1 means that there is no epoch.
const BROKER_EPOCH: &str = "brokerEpoch";

/// Writes all checkpoint files and the clean shutdown marker. `broker_epoch` is the epoch of the broker that is
/// stopping.
pub(super) async fn write(
    shared: &Shared,
    callbacks: &Callbacks,
    logs: &[Arc<PartitionLog>],
    broker_epoch: Option<BrokerEpoch>,
) -> Result<(), FileError> {
    let root = &shared.layout.root;
    let disk = &*shared.env.disk;
    let usable = || logs.iter().filter(|log| !log.is_offline());
    let text = |offset: &dyn Fn(&PartitionLog) -> Offset| {
        let mut text = format!("0\n{}\n", usable().count());
        for log in usable() {
            let key = log.key();
            text.push_str(&format!(
                "{} {} {}\n",
                key.topic,
                key.partition,
                offset(log)
            ));
        }
        text
    };
    let compacted: Vec<_> = usable().filter(|log| log.is_compacted()).collect();
    let mut cleaned = format!("0\n{}\n", compacted.len());
    for log in compacted {
        let key = log.key();
        let offset = log.compaction().cleaned_offset;
        cleaned.push_str(&format!("{} {} {offset}\n", key.topic, key.partition));
    }
    let epoch =
        broker_epoch.map_or_else(|| "-1".to_owned(), |broker_epoch| broker_epoch.to_string());
    let files = [
        (
            "recovery-point-offset-checkpoint",
            text(&|log| log.offsets().durable_end),
        ),
        (
            "log-start-offset-checkpoint",
            text(&|log| log.offsets().log_start),
        ),
        (
            "replication-offset-checkpoint",
            text(&|log| {
                callbacks
                    .stable_end(log)
                    .unwrap_or_else(|| log.offsets().log_start)
            }),
        ),
        ("cleaner-offset-checkpoint", cleaned),
        (
            CLEAN_SHUTDOWN,
            format!("{{\"version\":0,\"{BROKER_EPOCH}\":{epoch}}}"),
        ),
    ];
    for (name, text) in files {
        replace(disk, root, name, text).await?;
    }
    disk.sync_dir(root)
        .await
        .map_err(|e| FileError::new("sync", root, e))
}

/// Reads the broker epoch from the clean shutdown marker.
pub(super) fn closed_with_broker_epoch(shared: &Shared) -> Result<Option<BrokerEpoch>, FileError> {
    let path = shared.layout.root.join(CLEAN_SHUTDOWN);
    let Some(file) = open_if_exists(&*shared.env.disk, &path, OpenMode::Read)? else {
        return Ok(None);
    };
    let bytes =
        chronik_io::fs::read_up_to(&*file, 0, 256).map_err(|e| FileError::new("read", &path, e))?;
    let text = String::from_utf8_lossy(&bytes);
    let value = text.split_once(&format!("\"{BROKER_EPOCH}\":"));
    let value = value.map_or("", |(_, rest)| rest.trim_start());
    let digits = value.split(|c: char| !c.is_ascii_digit()).next();
    // Only digits are a valid broker epoch, so -1 yields `None`.
    let epoch = digits.and_then(|digits| digits.parse().ok());
    Ok(epoch.map(BrokerEpoch::new))
}

async fn replace(disk: &dyn Disk, root: &Path, name: &str, text: String) -> Result<(), FileError> {
    let path = root.join(name);
    let temporary = root.join(format!("{name}.tmp"));
    let failed = |e| FileError::new("write", &temporary, e);
    let file = disk
        .open(&temporary, OpenMode::CreateOrOpen)
        .map_err(failed)?;
    file.set_len(0).map_err(failed)?;
    file.write_at(&[Bytes::from(text)], 0).map_err(failed)?;
    file.sync().await.map_err(failed)?;
    disk.rename(&temporary, &path)
        .map_err(|e| FileError::new("rename", &path, e))
}
