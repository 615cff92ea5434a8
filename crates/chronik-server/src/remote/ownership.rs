//! Keeps a clone of a node's disks from writing into the original's backup (I18).
//!
//! The suffix of each index names its writer: 24 bits of a checksum of the directory id, then 24 bits of a checksum of
//! the node's location, then 16 random bits. The location is the machine id, the advertised hosts and the path of the
//! data directory. The directory also stores the time of its last index. If the store has a later one, or one from
//! another location, the directory is a clone, or was moved or put back. The node then waits until the other writer has
//! been silent for some intervals.
//!
//! Out of scope: a clone with the same location that starts before the original's next index, and a clone of an
//! original that stays down or runs an older release.

use std::path::Path;
use std::time::Duration;

use chronik_io::fs::{OpenMode, read_up_to};
use chronik_remote::{Backoff, Folder, Version};
use chronik_types::Timestamp;

use super::context::Context;
use super::jobs::hedged;
use crate::metadata::time_file;

/// The file with the time of the last index.
const FILE: &str = "backup-index";
const SILENT_INTERVALS: u32 = 3;
const CLONED: &str = "another copy of this node's data directory is writing to the store, so this node writes nothing. \
                      Give a clone a chronik.remote.url of its own, or stop the other copy and restart this node";
const RANDOM_BITS: u32 = 16;
const CHECKSUM_BITS: u32 = 24;

/// The upper 48 bits of the suffixes of this node's indexes.
#[derive(Clone, Copy)]
pub(super) struct Writer(u64);

impl Writer {
    pub(super) fn of(context: &Context) -> Self {
        let node = &context.node;
        let machine = node
            .env
            .disk
            .open(Path::new("/etc/machine-id"), OpenMode::Read);
        let mut location = machine
            .and_then(|file| read_up_to(&*file, 0, 64))
            .unwrap_or_default()
            .to_vec();
        location.extend(
            node.addresses
                .advertised
                .iter()
                .flat_map(|endpoint| endpoint.host.bytes()),
        );
        let path = std::path::absolute(&node.data_dir.path).unwrap_or_default();
        location.extend(path.iter().flat_map(|part| part.as_encoded_bytes()));
        let checksum =
            |bytes: &[u8]| u64::from(chronik_log::checksum(bytes) >> (32 - CHECKSUM_BITS));
        Self(
            checksum(node.data_dir.directory_id.to_string().as_bytes()) << CHECKSUM_BITS
                | checksum(&location),
        )
    }

    /// Returns the version under which to store an index, and remembers it in the data directory.
    pub(super) async fn sign(self, context: &Context, version: Version) -> Version {
        let node = &context.node;
        // A debug message is enough, because an older time only makes the next start wait.
        if let Err(error) =
            time_file::write(&node.env, node.data_dir.path.join(FILE), version.time).await
        {
            tracing::debug!(%error, "cannot write the file with the time of the backup's last index");
        }
        let suffix = self.0 << RANDOM_BITS | version.suffix >> (64 - RANDOM_BITS);
        Version { suffix, ..version }
    }

    /// Returns the indexes of this node's directory, if the newest is from another location or later than `last`.
    fn rivals(
        self,
        indexes: impl Iterator<Item = Version>,
        last: Option<Timestamp>,
    ) -> Option<Vec<Version>> {
        let writer = |index: &Version| index.suffix >> RANDOM_BITS;
        let own = indexes.filter(|index| writer(index) >> CHECKSUM_BITS == self.0 >> CHECKSUM_BITS);
        let is_foreign =
            |index: &Version| writer(index) != self.0 || last.is_some_and(|last| index.time > last);
        Some(own.collect::<Vec<_>>()).filter(|own| own.last().is_some_and(is_foreign))
    }
}

/// The usual time between two of these indexes. The original may have a longer upload interval than its clone.
fn usual_pause(indexes: &[Version]) -> Duration {
    let pauses = indexes
        .windows(2)
        .map(|pair| pair[1].time.as_millis().abs_diff(pair[0].time.as_millis()));
    let mut pauses: Vec<_> = pauses.collect();
    pauses.sort_unstable();
    Duration::from_millis(
        pauses
            .get(pauses.len().saturating_sub(1) / 2)
            .copied()
            .unwrap_or(0),
    )
}

/// Returns once this node may write to the store. Never returns if the original is seen to be running.
pub(super) async fn acquire(context: &Context, writer: Writer) {
    let folder = Folder::Node(context.node.config.node_id);
    let report = |error| context.remote.backup_state.lock().store_error = error;
    let mut ticks = context.subscribe();
    let mut backoff = Backoff::for_interval(context.settings.interval);
    let mut first = None;
    let last = time_file::read(&context.node.env, &context.node.data_dir.path.join(FILE));
    loop {
        let listed = hedged(|| context.archive.versions_with_copies(folder)).await;
        let error = match listed.map(|indexes| writer.rivals(indexes.into_iter(), last)) {
            Ok(None) => break,
            Ok(Some(rivals)) => {
                let newest = rivals.last().copied();
                let (seen, since) = *first.get_or_insert_with(|| (newest, context.now()));
                if seen != newest {
                    report(Some(CLONED.to_owned()));
                    return std::future::pending().await;
                }
                let silence =
                    usual_pause(&rivals).max(context.settings.interval) * SILENT_INTERVALS;
                if context.now().since(since) >= silence {
                    break;
                }
                format!(
                    "this node's data directory was moved or cloned, or is an older copy; its backup resumes if \
                     no other copy writes to the store for {}",
                    chronik_types::words::span(silence)
                )
            }
            Err(error) => error.to_string(),
        };
        backoff.on_failure(context.now(), error.clone());
        report(Some(error));
        while backoff.is_paused(context.now()) {
            ticks.next().await;
        }
    }
    report(None);
}
