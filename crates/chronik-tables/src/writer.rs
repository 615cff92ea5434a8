//! Serves the tables that are assigned to one node, within a bound on memory.
//!
//! Keeps: one table at a time reads records, and it makes no request to the store meanwhile. So a store request that
//! hangs holds only the memory of its file.
//! Absent: full isolation. Other tables wait while two large uploads hang, and for the timeout of a partition leader or
//! a schema registry that does not respond.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chronik_client::Client;
use chronik_io::Rng;
use chronik_io::store::Store;
use chronik_io::sync::Mutex;
use chronik_registry_client::Registry;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::{AbortHandle, JoinSet};

use crate::table::Table;
use crate::task::Task;
use crate::{Error, Settings, Status};

/// For the files that are being stored or merged.
const FILE_MEMORY_BYTES: u32 = 56 << 20;
/// A larger file counts as this, so that one which hangs leaves room for the others.
const ONE_FILE_BYTES_MAX: u32 = 40 << 20;

/// The tables to serve, by the names of their topics.
pub type Assignments = BTreeMap<String, Settings>;

/// Its clones share their tables.
#[derive(Clone)]
pub struct Writer(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) registry: Option<Registry>,
    pub(crate) store: Store,
    pub(crate) rng: Rng,
    reader: Semaphore,
    file_memory: Semaphore,
    is_store_checked: AtomicBool,
    statuses: Mutex<BTreeMap<String, Status>>,
}

impl Writer {
    /// Makes no request yet. The client's clock also dates and expires snapshots.
    /// Without a registry, a table has no typed columns.
    pub fn new(client: Client, registry: Option<Registry>, store: Store, rng: Rng) -> Self {
        Self(Arc::new(Shared {
            client,
            registry,
            store,
            rng,
            reader: Semaphore::new(1),
            file_memory: Semaphore::new(FILE_MEMORY_BYTES as usize),
            is_store_checked: AtomicBool::new(false),
            statuses: Mutex::default(),
        }))
    }

    /// Runs until the sender is dropped. It computes for seconds without yielding, so it needs a thread of its own.
    pub async fn run(&self, mut assignments: watch::Receiver<Assignments>) {
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<String, (Settings, AbortHandle)> = BTreeMap::new();
        loop {
            let assigned = assignments.borrow_and_update().clone();
            running.retain(|topic, (settings, task)| {
                let stays = assigned.get(topic) == Some(settings);
                if !stays {
                    task.abort();
                    self.0.statuses.lock().remove(topic);
                }
                stays
            });
            while tasks.try_join_next().is_some() {}
            for (topic, settings) in assigned {
                running.entry(topic).or_insert_with_key(|topic| {
                    let task = Task::new(Arc::clone(&self.0), topic.clone(), settings);
                    (self.0.statuses.lock()).insert(topic.clone(), Status::default());
                    (settings, tasks.spawn(Box::pin(task.run())))
                });
            }
            if assignments.changed().await.is_err() {
                return;
            }
        }
    }

    /// Of the tables that it serves.
    pub fn statuses(&self) -> BTreeMap<String, Status> {
        self.0.statuses.lock().clone()
    }
}

impl Shared {
    /// No table waits for another's probe.
    pub(crate) async fn check_store(&self, table: &Table) -> Result<(), Error> {
        if !self.is_store_checked.load(Relaxed) {
            table.probe().await?;
            self.is_store_checked.store(true, Relaxed);
        }
        Ok(())
    }

    /// The tables take turns in the order of their calls.
    pub(crate) async fn reader(&self) -> SemaphorePermit<'_> {
        self.reader.acquire().await.expect("it is never closed")
    }

    pub(crate) async fn file_memory(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self.file_memory.acquire_many(bytes.min(ONE_FILE_BYTES_MAX));
        permit.await.expect("it is never closed")
    }

    pub(crate) fn update(&self, topic: &str, change: impl FnOnce(&mut Status)) {
        if let Some(status) = self.statuses.lock().get_mut(topic) {
            change(status);
        }
    }
}
