//! A node's events, and the file that preserves the events, the ledger and the group profiles across restarts. The node
//! works without that file.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_findings::events::{Event, Events};
use chronik_findings::groups::Profiles;
use chronik_findings::ledger::Ledger;
use chronik_findings::report::{self, Stored};
use chronik_io::fs::{OpenMode, read_up_to};
use chronik_io::sync::Mutex;
use chronik_io::task;
use tokio::sync::Notify;

use super::Diagnostics;
use crate::broker::Broker;

const FILE: &str = "diagnostics.json";
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The maximum rate at which the file is written. Saves are delayed to stay below this rate, so a crash loses the
/// events of the last few seconds.
const BYTES_PER_SECOND: usize = 32 << 10;

/// The log lines that `chronik cluster events` shows. The binary's logger adds them.
#[derive(Debug, Default)]
pub struct EventLog {
    events: Mutex<Events>,
    pub(super) changed: Notify,
}

impl EventLog {
    /// Adds an event.
    pub fn push(&self, event: Event) {
        self.events.lock().push(event);
        self.changed.notify_one();
    }

    /// Runs `read` on the events. `read` must not log, because the logger takes the same lock.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Events) -> T) -> T {
        read(&self.events.lock())
    }
}

pub(super) fn load(node: &Broker, log: &EventLog) -> (Ledger, Profiles) {
    let file = node
        .env
        .disk
        .open(&node.data_dir.path.join(FILE), OpenMode::Read);
    let stored = match file
        .and_then(|file| read_up_to(&*file, 0, file.len()?.min(FILE_BYTES_MAX) as usize))
    {
        Ok(bytes) => report::decode::<Stored>(&bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Default::default(),
        Err(error) => Err(error.to_string()),
    };
    let error = match stored {
        Ok(stored) if stored.version == Stored::VERSION => {
            log.events.lock().prepend(stored.events);
            return (stored.ledger, stored.profiles);
        }
        Ok(stored) => format!("it has version {}", stored.version),
        Err(error) => error,
    };
    tracing::info!(
        event = "diagnostics_ignored",
        error,
        "ignoring an unreadable diagnostics.json; this node's earlier events are lost"
    );
    Default::default()
}

impl Diagnostics {
    pub(super) async fn keep_saving(&self) {
        loop {
            self.events.changed.notified().await;
            let bytes = self.save().await;
            tokio::time::sleep(Duration::from_secs(1 + (bytes / BYTES_PER_SECOND) as u64)).await;
        }
    }

    /// Writes the file, and returns its size.
    pub(crate) async fn save(&self) -> usize {
        let _turn = self.saving.lock().await;
        let ledger = self.state.lock().ledger.clone();
        let profiles = self.evaluator.lock().profiles().clone();
        let stored = Stored {
            profiles,
            version: Stored::VERSION,
            events: self.events.read(Events::clone),
            ledger,
        };
        let node = Arc::clone(&self.node);
        let path = self.node.data_dir.path.join(FILE);
        let written = async {
            let disk = Arc::clone(&node.env.disk);
            let temporary = path.with_extension("tmp");
            let (file, size) = task::blocking(move || {
                let file = disk.open(&temporary, OpenMode::CreateOrOpen)?;
                let bytes = Bytes::from(report::encode(&stored));
                file.set_len(0)?;
                file.write_at(std::slice::from_ref(&bytes), 0)?;
                Ok::<_, io::Error>((file, bytes.len()))
            })
            .await?;
            file.sync().await?;
            task::blocking(move || node.env.disk.rename(&path.with_extension("tmp"), &path))
                .await?;
            Ok::<_, io::Error>(size)
        };
        // A debug message is enough, because a full disk has its own warning and the events stay in memory.
        written.await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot write diagnostics.json");
            0
        })
    }
}
