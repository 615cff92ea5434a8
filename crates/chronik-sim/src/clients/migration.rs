//! The client that the `migration` scenario adds. It copies the source cluster's topics, promotes them, and compares
//! the two clusters.
//!
//! I19: a promoted topic has the source's records and committed group offsets, and running the promotion again does not
//! rewind any group's offsets. After a forced promotion, the topic has a prefix of the source's records, no open
//! transaction, and no committed group offset beyond its log end.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use chronik_client::{Client, ClientError, Commit, Commits, FetchedRecord, OffsetSpec};
use chronik_import::{
    CopyOptions, CopyProgress, CopyRun, Migration, Observer, PromoteOptions, QuietOptions,
    Selection, Standby, TopicState, Until,
};
use chronik_io::Rng;
use chronik_types::IsolationLevel::{self, ReadCommitted, ReadUncommitted};
use chronik_types::{CollectBTree, Offset, PartitionId};
use tokio::time::{sleep, timeout};

use super::transactions::{GROUP, OUTPUT, OUTPUT_PARTITIONS, WRITERS};
use super::{Clients, KEYED, PARTITIONS, RESTLESS, TOPIC, read_all};
use crate::machine_fault::{coin, millis};
use crate::target_cluster::TargetCluster;

const TOPICS: [(&str, i32); 4] = [
    (TOPIC, PARTITIONS),
    (OUTPUT, OUTPUT_PARTITIONS),
    (KEYED, 1),
    (RESTLESS, 1),
];
const PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of promotion runs that end with an error, which can happen while a node is down.
const FAILURES_MAX: u32 = 60;

/// The state that the scenario and the client share. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct MigrationClients {
    source: Clients,
    target: Clients,
    progress: Arc<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    has_source_ended: AtomicBool,
    /// A progress counter. It increases with each run of a command, after the promotion and after the comparison.
    runs: AtomicU64,
    /// Whether the copy may lack an abort marker. The copy needs one skipped offset for the marker of each open
    /// transaction. The flag is set if the source deleted a range before it was copied, and the range has fewer offsets
    /// than there are writers.
    may_lack_marker: AtomicBool,
    is_promoted: AtomicBool,
    is_done: AtomicBool,
}

impl Observer for MigrationClients {
    fn notice(&self, _: &str) {}

    fn warning(&self, text: &str) {
        self.note(&format!("the migration warns: {text}"));
        if skipped_offsets(text).is_some_and(|count| count < WRITERS) {
            self.progress.may_lack_marker.store(true, Relaxed);
        }
    }

    fn copying(&self, _: &CopyProgress) {}

    fn verifying(&self, _: usize, _: usize) {}
}

/// Returns how many offsets the source deleted before they were copied, or `None` if the warning is about something
/// else.
fn skipped_offsets(warning: &str) -> Option<u32> {
    let (_, range) = warning.split_once("the source deleted offsets ")?;
    let mut offsets = range.split(' ').filter_map(|word| word.parse::<u32>().ok());
    let first = offsets.next()?;
    let last = offsets.next()?;
    Some(last - first + 1)
}

fn selection() -> Selection {
    Selection {
        names: Some(
            TOPICS
                .iter()
                .map(|topic| topic.0.to_owned())
                .collect_btree(),
        ),
        ..Selection::default()
    }
}

/// Simulates a crash by dropping the command's future after `steps` wake-ups. Each response or timer causes one
/// wake-up.
async fn crash_after<T>(mut steps: u64, command: impl Future<Output = T>) -> Option<T> {
    let mut command = pin!(command);
    poll_fn(|context| match command.as_mut().poll(context) {
        Poll::Ready(ended) => Poll::Ready(Some(ended)),
        Poll::Pending if steps == 0 => Poll::Ready(None),
        Poll::Pending => {
            steps -= 1;
            Poll::Pending
        }
    })
    .await
}

/// Repeats a request until it succeeds.
async fn retry_request<T>(
    side: &Clients,
    request: impl AsyncFn(&Client) -> Result<T, ClientError>,
) -> T {
    loop {
        match request(&side.connect().await).await {
            Ok(response) => return response,
            Err(error) => side.recorder.note(format_args!("a check waits: {error}")),
        }
        sleep(PAUSE).await;
    }
}

async fn end_of(side: &Clients, (topic, id): (&str, PartitionId), level: IsolationLevel) -> Offset {
    let latest = [(id, OffsetSpec::Latest)];
    let listed = async |client: &Client| client.list_offsets_with(topic, &latest, level).await;
    let listed = retry_request(side, listed).await.remove(&id).flatten();
    listed.expect("every partition has an end").offset
}

async fn group_offsets(side: &Clients) -> Commits {
    let read = async |client: &Client| {
        let offsets = client.group_offsets(GROUP).await?.into_iter();
        let commit = |offset| Commit {
            offset,
            metadata: String::new(),
        };
        Ok(offsets
            .map(|(place, offset)| (place, commit(offset)))
            .collect_btree())
    };
    retry_request(side, read).await
}

/// The last record of each key that has a value.
fn table(records: &[FetchedRecord]) -> Vec<&FetchedRecord> {
    let last = records.iter().map(|record| (&record.key, record));
    let last = last.collect_btree::<BTreeMap<_, _>>().into_values();
    last.filter(|record| record.value.is_some()).collect()
}

impl MigrationClients {
    pub(crate) fn new(source: &Clients) -> Self {
        Self {
            source: source.clone(),
            target: Clients {
                addresses: TargetCluster::addresses(),
                ..source.clone()
            },
            progress: Arc::default(),
        }
    }

    /// Signals that the source cluster has no more clients and no more faults.
    pub(crate) fn end_source(&self) {
        self.progress.has_source_ended.store(true, Relaxed);
    }

    pub(crate) fn runs(&self) -> u64 {
        self.progress.runs.load(Relaxed)
    }

    pub(crate) fn is_promoted(&self) -> bool {
        self.progress.is_promoted.load(Relaxed)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.progress.is_done.load(Relaxed)
    }

    fn note(&self, text: &str) {
        self.source.recorder.note(text);
    }

    fn violation(&self, text: &str) {
        self.source.recorder.violation(format_args!("I19: {text}"));
    }

    async fn until_source_ends(&self) {
        while !self.progress.has_source_ended.load(Relaxed) {
            sleep(PAUSE).await;
        }
    }

    async fn connect(&self) -> Migration<'_> {
        let source = self.source.connect().await;
        let target = self.target.connect().await;
        Migration::new(source, target, self)
    }

    pub(crate) async fn run(self) -> turmoil::Result {
        let rng = self.source.rng(95);
        let is_forced = self.source.seed.is_multiple_of(3);
        let has_created = AtomicBool::new(false);
        let copy = Box::pin(self.copy_repeatedly(&rng, &has_created));
        let cut_over = async {
            while !has_created.load(Relaxed) {
                sleep(PAUSE).await;
            }
            if is_forced || coin(&rng) {
                // Stop copying while the source is still in use, so that the copy may lack records and offsets.
                return sleep(millis(&rng, 1_000, 6_000)).await;
            }
            self.until_source_ends().await;
        };
        tokio::select! {
            biased;
            () = cut_over => {}
            () = copy => {}
        }
        if !is_forced {
            self.until_source_ends().await;
        }
        Box::pin(self.promote_with_crashes(&rng, is_forced)).await;
        self.progress.is_promoted.store(true, Relaxed);
        self.progress.runs.fetch_add(1, Relaxed);
        self.until_source_ends().await;
        Box::pin(self.compare(is_forced)).await;
        self.progress.is_done.store(true, Relaxed);
        self.progress.runs.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Runs the copy, crashes it at a random time and restarts it, in an endless loop.
    async fn copy_repeatedly(&self, rng: &Rng, has_created: &AtomicBool) {
        let options = CopyOptions {
            replication_factor: None,
            until: Until::Promoted,
            is_service: false,
            rate: None,
            interval: Duration::from_millis(500),
            brings_groups: true,
            brings_share_groups: false,
            brings_acls: false,
            brings_quotas: false,
        };
        loop {
            let migration = self.connect().await;
            let mut run = None;
            let copy = async {
                match CopyRun::start(&migration, selection(), options).await {
                    Ok(started) => {
                        has_created.store(true, Relaxed);
                        run.insert(started).run().await;
                    }
                    Err(error) => self.note(&format!("the copy does not start: {error}")),
                }
            };
            let ended = timeout(millis(rng, 20, 5_000), Box::pin(copy)).await;
            self.note(&format!("the copy has crashed: {}", ended.is_err()));
            for chronik_import::StoppedPartition {
                topic,
                partition: id,
                reason,
            } in run.into_iter().flat_map(|run| run.report().stopped)
            {
                self.violation(&format!("the copy of {topic}-{id} has stopped: {reason}"));
            }
            sleep(millis(rng, 20, 500)).await;
        }
    }

    /// Runs the promotion repeatedly, and crashes each run a few steps later than the previous run. Once a topic is
    /// promoted, the crashes start again from the first step.
    async fn promote_with_crashes(&self, rng: &Rng, is_forced: bool) {
        let stride_max = if coin(rng) { 1 } else { 8 };
        let mut steps = 0;
        let mut moved = None;
        let mut failures = 0;
        loop {
            self.progress.runs.fetch_add(1, Relaxed);
            let migration = self.connect().await;
            let target = self.target.connect().await;
            let standby = Standby::new(target);
            let options = PromoteOptions {
                replication_factor: None,
                quiet: QuietOptions {
                    idle: Duration::from_millis(50),
                    timeout: Duration::from_secs(10),
                    brings_groups: true,
                },
                verifies: true,
                brings_transactions: true,
            };
            let command = async {
                if is_forced {
                    (standby.force(&standby.plan_force(&selection()).await?)).await
                } else {
                    migration.promote(&selection(), options).await.map(drop)
                }
            };
            let ended = crash_after(steps, Box::pin(command)).await;
            self.note(&format!(
                "the promotion of {steps} steps ends with {ended:?}"
            ));
            steps += 1 + rng.below(stride_max);
            let status = standby.status(&selection(), None).await.unwrap_or_default();
            let is_promoted = status
                .topics
                .iter()
                .any(|topic| topic.state == TopicState::Promoted);
            if is_promoted && moved.is_none() {
                steps = 0;
                moved = Some(if is_forced {
                    Commits::new()
                } else {
                    Box::pin(self.move_application()).await
                });
            }
            if let Some(Err(error)) = &ended {
                self.follow_advice(&error.to_string()).await;
            }
            match ended {
                Some(Ok(())) if moved.is_some() => break,
                Some(Err(error)) if failures == FAILURES_MAX => {
                    let text = format!("the promotion keeps failing: {error}");
                    return self.source.recorder.violation(text);
                }
                Some(_) => {
                    failures += 1;
                    sleep(PAUSE).await;
                }
                None => {}
            }
        }
        if !is_forced && moved != Some(group_offsets(&self.target).await) {
            self.violation("a second run of the promotion has changed the group's offsets");
        }
    }

    /// If the promotion has refused a copied topic for a valid reason, deletes that topic so that the next run copies
    /// it again.
    async fn follow_advice(&self, error: &str) {
        let refusal = format!("{RESTLESS}-0: the source removed the end of a transaction");
        if error.contains(&refusal) && self.progress.may_lack_marker.load(Relaxed) {
            let deleted = self.target.connect().await.delete_topic(RESTLESS).await;
            self.note(&format!("the refused copy is deleted: {deleted:?}"));
        }
    }

    /// Simulates an application that moves to the target cluster as soon as the topics there accept writes. The
    /// application commits offsets that are one higher than the source's. Returns those offsets.
    async fn move_application(&self) -> Commits {
        let mut commits = group_offsets(&self.source).await;
        let copied = group_offsets(&self.target).await;
        if copied != commits {
            self.violation(&format!(
                "the topics are promoted with the offsets {copied:?} instead of {commits:?}"
            ));
        }
        for commit in commits.values_mut() {
            commit.offset = Offset::new(commit.offset.get() + 1);
        }
        let commit = async |client: &Client| client.commit_offsets(GROUP, &commits).await;
        retry_request(&self.target, commit).await;
        commits
    }

    async fn compare(&self, is_forced: bool) {
        let offsets = group_offsets(&self.target).await;
        for (topic, count) in TOPICS {
            for id in (0..count).map(PartitionId::new) {
                let end = end_of(&self.target, (topic, id), ReadUncommitted).await;
                let stable = end_of(&self.target, (topic, id), ReadCommitted).await;
                let original = end_of(&self.source, (topic, id), ReadUncommitted).await;
                let offset = offsets
                    .get(&(topic.to_owned(), id))
                    .map(|commit| commit.offset);
                if stable < end || (!is_forced && end != original) {
                    self.violation(&format!(
                        "{topic}-{id} ends at {end} and is stable at {stable}; the source ends at {original}"
                    ));
                } else if is_forced && offset > Some(end) {
                    self.violation(&format!("the group is beyond the end of {topic}-{id}"));
                } else if !Box::pin(self.has_same_records(topic, id, is_forced)).await {
                    self.violation(&format!("{topic}-{id} differs from the source's"));
                }
            }
        }
        self.note(&format!("the clusters are compared; forced: {is_forced}"));
    }

    async fn has_same_records(&self, topic: &str, id: PartitionId, is_forced: bool) -> bool {
        let read = async |level| {
            let read = async |client: &Client| read_all(client, topic, id, level).await;
            (
                retry_request(&self.target, read).await,
                retry_request(&self.source, read).await,
            )
        };
        let (copied, original) = read(ReadCommitted).await;
        match (topic, is_forced) {
            (KEYED, false) => table(&copied) == table(&original),
            // Each cluster compacts and deletes on its own schedule, so only the offsets that both have are compared.
            (KEYED | RESTLESS, _) => copied.iter().all(|record| {
                let same_offset = original
                    .iter()
                    .find(|candidate| candidate.offset == record.offset);
                same_offset.is_none_or(|source_record| source_record == record)
            }),
            (_, false) => {
                let (all_copied, all_original) = read(ReadUncommitted).await;
                copied == original && all_copied == all_original
            }
            (_, true) => {
                let (all_copied, all_original) = read(ReadUncommitted).await;
                let is_committed = |record| original.contains(record);
                all_original.starts_with(&all_copied) && copied.iter().all(is_committed)
            }
        }
    }
}
