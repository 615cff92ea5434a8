//! Runs a task for each table that is assigned to one node, and keeps their reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chronik_controller::table::TableSettings;
use chronik_io::store::Store;
use chronik_io::sync::Mutex;
use chronik_io::task::BoxFuture;
use chronik_io::{Clock, Rng};
use chronik_protocol::generated::describe_tables_response::TableReport;
use chronik_protocol::generated::{EraseTableRowsRequest, EraseTableRowsResponse};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

use crate::erasure::Erasures;
use crate::limits::Limits;
use crate::status::Status;
use crate::table::Table;
use crate::task::Task;
use crate::{Error, Node};

/// The tables to write, by the names of their topics.
pub type Assignments = BTreeMap<String, TableSettings>;

pub struct Writer(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) store: Store,
    pub(crate) clock: Clock,
    pub(crate) rng: Rng,
    pub(crate) limits: Limits,
    is_store_checked: AtomicBool,
    tables: Mutex<BTreeMap<String, Arc<Controls>>>,
}

/// The state that a table's task shares with the handlers of requests about that table.
pub(crate) struct Controls {
    pub(crate) status: Mutex<Status>,
    pub(crate) commit_now: Notify,
    pub(crate) erasures: Mutex<Erasures>,
}

impl Writer {
    /// Creates a writer without making any request. The clock is also used to date and expire snapshots.
    pub fn new(store: Store, clock: Clock, rng: Rng, threads: usize) -> Self {
        Self(Arc::new(Shared {
            store,
            clock,
            rng,
            limits: Limits::new(threads),
            is_store_checked: AtomicBool::new(false),
            tables: Mutex::default(),
        }))
    }

    /// Runs until the sender of `assignments` is dropped. The future computes for seconds without yielding, so it needs
    /// dedicated threads.
    pub fn run(
        &self,
        node: Arc<dyn Node>,
        mut assignments: watch::Receiver<Assignments>,
    ) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            let mut tasks = JoinSet::new();
            let mut running: BTreeMap<String, (TableSettings, AbortHandle)> = BTreeMap::new();
            loop {
                let assigned = assignments.borrow_and_update().clone();
                running.retain(|topic, (settings, task)| {
                    let stays = assigned
                        .get(topic)
                        .is_some_and(|new| new.continues(settings));
                    if !stays {
                        task.abort();
                        shared.tables.lock().remove(topic);
                    }
                    stays
                });
                while tasks.try_join_next().is_some() {}
                for (topic, settings) in assigned {
                    running.entry(topic).or_insert_with_key(|topic| {
                        let controls = shared.add(topic, &settings);
                        let shared = Arc::clone(&shared);
                        let node = Arc::clone(&node);
                        let task = Task::new(shared, node, controls, topic, settings.clone());
                        (settings, tasks.spawn(Box::pin(task.run())))
                    });
                }
                if assignments.changed().await.is_err() {
                    return;
                }
            }
        })
    }

    /// Returns `None` for a table that this writer does not write.
    pub fn report(&self, topic: &str) -> Option<TableReport> {
        let controls = self.controls(topic)?;
        let status = controls.status.lock();
        Some(status.report(topic, self.0.clock.now()))
    }

    /// Begins a round without waiting for the table's interval.
    pub fn commit_now(&self, topic: &str) {
        if let Some(controls) = self.controls(topic) {
            controls.commit_now.notify_one();
        }
    }

    /// Begins an erasure, or reports its progress. Returns `None` for a table that this writer does not write.
    pub fn erase(&self, request: &EraseTableRowsRequest) -> Option<EraseTableRowsResponse> {
        let controls = self.controls(&request.topic)?;
        let mut erasures = controls.erasures.lock();
        let mut response = erasures.submit(request, self.0.clock.now());
        if let Some(first) = erasures.first().filter(|_| !response.is_done) {
            let status = controls.status.lock();
            response.obstacle.clone_from(&first.progress.obstacle);
            if status.complete < Some(first.submitted) {
                let open = (status.caught_up >= Some(first.submitted)).then(|| {
                    "the table lacks the records behind \
                    an open transaction, which `chronik txn list` shows"
                        .to_owned()
                });
                let unavailable = status
                    .unavailable
                    .first()
                    .map(|id| format!("no leader responds for partition {id}"));
                response.obstacle = status
                    .error
                    .clone()
                    .or(unavailable)
                    .or(open)
                    .map(Into::into);
                controls.commit_now.notify_one();
            }
        }
        Some(response)
    }

    fn controls(&self, topic: &str) -> Option<Arc<Controls>> {
        self.0.tables.lock().get(topic).cloned()
    }
}

impl Shared {
    fn add(&self, topic: &str, settings: &TableSettings) -> Arc<Controls> {
        let controls = Arc::new(Controls {
            status: Mutex::new(Status::new(
                self.clock.now(),
                settings.interval,
                settings.history,
            )),
            erasures: Mutex::default(),
            commit_now: Notify::new(),
        });
        self.tables
            .lock()
            .insert(topic.to_owned(), Arc::clone(&controls));
        controls
    }

    /// Probes the store unless a probe has already succeeded. Tables may probe concurrently, so that no table waits for
    /// another's probe.
    pub(crate) async fn check_store(&self, table: &Table) -> Result<(), Error> {
        if !self.is_store_checked.load(Relaxed) {
            table.probe().await?;
            self.is_store_checked.store(true, Relaxed);
        }
        Ok(())
    }
}
