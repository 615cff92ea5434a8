//! Starts a backup round immediately and waits for it. This happens before a topic is deleted, on request, and before
//! the node stops.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chronik_types::{Instant, Offset, Timestamp, TopicId};

use super::Remote;
use crate::replica::partition::Partition;

const POLL: Duration = Duration::from_millis(100);
/// A flush gives up if the store reports errors and has stored no object for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a flush waits for open transactions to end.
const LINGER: Duration = Duration::from_millis(4_500);
/// The longest that a shutdown waits for a flush that is making progress.
const STOP_MAX: Duration = Duration::from_secs(20);

/// Why a flush was incomplete. A flush should store all data that this node had at the time of the flush request.
pub(crate) enum Unflushed {
    /// The flush timed out, but the upload may still complete.
    TimedOut(String),
    Failed(String),
}

impl fmt::Display for Unflushed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::TimedOut(text) | Self::Failed(text)) = self;
        f.write_str(text)
    }
}

/// The offsets of a partition at the time when the flush was requested.
struct Goal {
    partition: Arc<Partition>,
    stable: Offset,
    high_watermark: Offset,
}

struct Flush<'a> {
    remote: &'a Remote,
    /// The topics to flush, or `None` for all topics and the group offsets.
    topics: Option<&'a BTreeSet<TopicId>>,
    goals: Vec<Goal>,
    began: Timestamp,
    /// Until this time, the flush waits for open transactions to end.
    lingers_until: Instant,
}

impl<'a> Flush<'a> {
    fn new(remote: &'a Remote, topics: Option<&'a BTreeSet<TopicId>>) -> Self {
        let goals = remote
            .node
            .replicas
            .all()
            .into_iter()
            .filter_map(|partition| {
                let is_selected = topics.is_none_or(|topics| topics.contains(&partition.key().0));
                partition
                    .led_since()
                    .filter(|_| is_selected && partition.is_backed_up())?;
                let positions = partition.positions(None).ok()?;
                Some(Goal {
                    partition,
                    stable: positions.stable.last_stable_offset,
                    high_watermark: positions.high_watermark,
                })
            });
        Self {
            remote,
            topics,
            goals: goals.collect(),
            began: remote.node.env.clock.latest_wall(),
            lingers_until: remote.node.env.clock.now() + LINGER,
        }
    }

    /// Whether the store has the partition's records below `offset`, and the transactions from before `time`.
    fn has(&self, goal: &Goal, offset: Offset, time: Option<Timestamp>) -> bool {
        let led = self.remote.led.lock().get(&goal.partition.key()).cloned();
        let led = led.filter(|led| goal.partition.led_since() == Some(led.since));
        let coverage = led.map(|led| led.lock().upload.coverage(self.began));
        coverage.is_some_and(|coverage| {
            coverage.is_complete && coverage.end >= offset && coverage.covered >= time
        })
    }

    /// Describes something that the flush still has to wait for, or returns `None` if there is nothing.
    fn outstanding(&mut self) -> Option<String> {
        let mut goals = std::mem::take(&mut self.goals);
        goals.retain(|goal| !self.has(goal, goal.high_watermark, Some(self.began)));
        self.goals = goals;
        let lingers = self.remote.node.env.clock.now() < self.lingers_until;
        let is_due = |goal: &&Goal| {
            let time = (goal.stable == goal.high_watermark).then_some(self.began);
            goal.partition.led_since().is_some() && (lingers || !self.has(goal, goal.stable, time))
        };
        if let Some(goal) = self.goals.iter().find(is_due) {
            return Some(format!("{} is still being uploaded", goal.partition.name()));
        }
        let Some(topics) = self.topics else {
            let is_stored = self.remote.backup_state.lock().round() >= Some(self.began);
            return (!is_stored).then(|| {
                "the groups' offsets, the catalog or the index are not stored yet".to_owned()
            });
        };
        // A restore learns from the index that an idle partition has no newer records.
        if self.remote.backup_state.lock().indexed_round < Some(self.began) {
            return Some("the index is not stored yet".to_owned());
        }
        let image = self.remote.node.image();
        let uncataloged = self.remote.uncataloged(&image);
        let mut names = topics
            .iter()
            .filter_map(|id| Some(image.topic_by_id(*id)?.name.as_str()));
        let name = names.find(|name| uncataloged.contains(name))?;
        Some(format!("{name} is not in the catalog yet"))
    }

    /// Waits up to `limit` for the flush to complete. Gives up early if no object has been stored for [`SILENCE_MAX`].
    /// If `is_patient` is true, the wait ends early only if an upload has also failed.
    async fn wait(mut self, limit: Duration, is_patient: bool) -> Result<(), Unflushed> {
        let remote = self.remote;
        let clock = &self.remote.node.env.clock;
        let deadline = clock.now() + limit;
        let mut progress = None;
        while let Some(outstanding) = self.outstanding() {
            if progress.is_none() {
                remote.backup_state.lock().is_round_requested = true;
            }
            remote.wake.notify_one();
            let stored = remote.requests.stored.load(Relaxed);
            progress = progress.filter(|(before, _)| *before == stored);
            let (_, since) = *progress.get_or_insert_with(|| (stored, clock.now()));
            let is_silent = clock.now().since(since) >= SILENCE_MAX;
            let is_late = clock.now() >= deadline;
            if is_silent || is_late {
                match remote.errors().upload {
                    Some(error) if is_silent => return Err(Unflushed::Failed(error)),
                    error if is_late || !is_patient => {
                        return Err(Unflushed::TimedOut(error.unwrap_or(outstanding)));
                    }
                    Some(_) | None => {}
                }
            }
            tokio::time::sleep(POLL).await;
        }
        let text = |goal: &Goal| match goal.partition.led_since() {
            Some(_) => format!(
                "{} has records behind an open transaction",
                goal.partition.name()
            ),
            None => format!("{} has got another leader", goal.partition.name()),
        };
        self.goals
            .first()
            .map_or(Ok(()), |goal| Err(Unflushed::Failed(text(goal))))
    }
}

impl Remote {
    /// Waits until the store has all records of `topics` that this node has now. If `topics` is `None`, all topics and
    /// the group offsets are flushed.
    pub(crate) async fn flush(
        &self,
        topics: Option<&BTreeSet<TopicId>>,
        limit: Duration,
    ) -> Result<(), Unflushed> {
        if self.backup_state.lock().started.is_none() {
            return Err(Unflushed::Failed("its backup has not started".to_owned()));
        }
        Flush::new(self, topics).wait(limit, true).await
    }

    /// Flushes everything before a shutdown. Unlike [`Self::flush`], this method gives up quickly if the store hangs,
    /// so that the shutdown is delayed only briefly.
    pub(crate) async fn flush_before_stop(&self) {
        if self.backup_state.lock().started.is_some()
            && let Err(reason) = Flush::new(self, None).wait(STOP_MAX, false).await
        {
            tracing::warn!(event = "remote_stop_incomplete", %reason, "stopping before the backup has everything");
        }
    }
}
