//! Probes each of the node's devices by writing and reading one byte, about once a second. The probes run only while
//! another active broker could take over this node's partitions.
//!
//! The probes do the same work on every node, regardless of the node's load, so their latencies are comparable. Timing
//! only the journal's own writes would miss two kinds of hang:
//! - The device of the data directory hangs, and the journal is on another device.
//! - The journal's device hangs at a time when the journal is not writing, because it is waiting for a file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_config::name;
use chronik_io::fs::{File, OpenMode};
use chronik_io::sync::Mutex;
use chronik_io::{Env, WaitCause, is_out_of_space, is_too_many_open_files, task};
use chronik_replication::health::DiskLatency;
use chronik_types::DiskFault;

use crate::broker::Broker;

const FILE_NAME: &str = "disk-probe";
/// This many consecutive failures count as a fault.
const FAILURES_MAX: u32 = 3;

/// The probes of a node.
pub(super) struct Probes {
    write: Probe,
    read: Probe,
    /// Set only if the journal has its own directory.
    journal: Option<Probe>,
}

struct Probe {
    path: PathBuf,
    /// Selects the operation: with [`WaitCause::DiskRead`] the probe reads, and with any other cause it writes and
    /// syncs.
    cause: WaitCause,
    last: Mutex<Outcome>,
}

#[derive(Clone, Copy, Default)]
struct Outcome {
    took: Duration,
    failures_in_a_row: u32,
}

impl Probes {
    pub(super) fn new(node: &Broker) -> Self {
        let probe = |dir: &Path, cause| Probe {
            path: dir.join(FILE_NAME),
            cause,
            last: Mutex::default(),
        };
        let journal = Some(node.config.text(name::JOURNAL_DIR)).filter(|dir| !dir.is_empty());
        Self {
            write: probe(&node.data_dir.path, WaitCause::DataDisk),
            read: probe(&node.data_dir.path, WaitCause::DiskRead),
            journal: journal.map(|dir| probe(Path::new(dir), WaitCause::JournalWrite)),
        }
    }

    /// Runs the probes and never returns. A probe that hangs does not block the others.
    pub(super) async fn run(&self, node: &Broker, interval: Duration) {
        let journal = async {
            if let Some(journal) = &self.journal {
                journal.run(node, interval).await;
            }
        };
        tokio::join!(biased; self.write.run(node, interval), self.read.run(node, interval), journal);
    }

    fn writes(&self) -> impl Iterator<Item = Outcome> {
        self.journal
            .iter()
            .chain([&self.write])
            .map(|probe| *probe.last.lock())
    }

    pub(super) fn latency(&self) -> DiskLatency {
        DiskLatency {
            sync: self
                .writes()
                .map(|last| last.took)
                .max()
                .unwrap_or_default(),
            read: self.read.last.lock().took,
        }
    }

    pub(super) fn failure(&self) -> Option<DiskFault> {
        if self
            .writes()
            .any(|last| last.failures_in_a_row >= FAILURES_MAX)
        {
            return Some(DiskFault::WriteErrors);
        }
        (self.read.last.lock().failures_in_a_row >= FAILURES_MAX).then_some(DiskFault::ReadErrors)
    }
}

impl Probe {
    async fn run(&self, node: &Broker, interval: Duration) {
        let clock = &node.env.clock;
        let mut images = node.image.clone();
        let mut file = None;
        loop {
            while super::peers(node, &images.borrow_and_update())
                .next()
                .is_none()
            {
                *self.last.lock() = Outcome::default();
                if images.changed().await.is_err() {
                    // The node is shutting down.
                    return;
                }
            }
            let began = clock.now();
            let result = self.attempt(&node.env, &mut file).await;
            // These errors do not indicate a faulty device.
            let is_harmless = |error: &io::Error| {
                is_out_of_space(error)
                    || is_too_many_open_files(error)
                    || error.kind() == io::ErrorKind::PermissionDenied
            };
            let failures_in_a_row = match result {
                Err(error) if !is_harmless(&error) => {
                    self.last.lock().failures_in_a_row.saturating_add(1)
                }
                Ok(()) | Err(_) => 0,
            };
            *self.last.lock() = Outcome {
                took: clock.now().since(began),
                failures_in_a_row,
            };
            clock.sleep_until(clock.now() + interval).await;
        }
    }

    async fn attempt(&self, env: &Env, open: &mut Option<Arc<dyn File>>) -> io::Result<()> {
        let _waiting = env.waiting_for(self.cause);
        let disk = Arc::clone(&env.disk);
        let path = self.path.clone();
        let file =
            match open.clone() {
                Some(file) => file,
                None => Arc::clone(open.insert(
                    task::blocking(move || disk.open(&path, OpenMode::CreateOrOpen)).await?,
                )),
            };
        if self.cause == WaitCause::DiskRead {
            return task::blocking(move || file.read_uncached(&mut [0], 0).map(drop)).await;
        }
        file.commit(vec![Bytes::from_static(b"\n")], 0).await
    }
}
