//! Detects whether the clients of some topics have stopped. The cluster is quiet once these topics have no writes, open
//! transactions, offset commits or consumers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::ClientError;
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, Instant};

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::groups::Groups;
use crate::observer::Observer;
use crate::route::{Bounds, Partition};
use crate::topic_copy::TopicCopy;

/// The shortest time between two observations of a busy cluster.
const BUSY_WAIT: Duration = Duration::from_millis(250);

/// How a command waits for clients to stop at the cluster that they are leaving.
#[derive(Clone, Copy, Debug)]
pub struct QuietOptions {
    /// How long the cluster must stay unchanged to count as quiet.
    pub idle: Duration,
    /// The longest time to wait for the cluster to become quiet.
    pub timeout: Duration,
    /// Whether to wait for the cluster's groups too, and to copy their offsets.
    pub brings_groups: bool,
}

/// The partition offsets and groups of a cluster at one moment.
pub(crate) struct Observation {
    pub(crate) at: Instant,
    pub(crate) bounds: Vec<Bounds>,
    /// The groups and their offsets. `Err` while offsets are pending in a transaction, or a coordinator is loading.
    pub(crate) groups: Result<Groups, ClientError>,
    readers: Vec<String>,
}

/// The topics whose clients are being moved.
pub(crate) struct Pending {
    pub(crate) topics: Vec<Arc<TopicCopy>>,
    pub(crate) partitions: Vec<Partition>,
}

impl Pending {
    pub(crate) fn new(topics: Vec<Arc<TopicCopy>>) -> Self {
        let partitions = Partition::all_of(&topics);
        Self { topics, partitions }
    }

    pub(crate) fn names(&self) -> BTreeSet<&str> {
        self.topics
            .iter()
            .map(|topic| topic.name.as_str())
            .collect_btree()
    }

    pub(crate) fn has_same_partitions(&self, other: &Self) -> bool {
        let key = |copy: &Arc<TopicCopy>| (copy.target_id, copy.partitions);
        self.topics.iter().map(key).eq(other.topics.iter().map(key))
    }

    pub(crate) fn partitions_where(&self, applies: impl Fn(usize) -> bool) -> Option<String> {
        let found = self
            .partitions
            .iter()
            .enumerate()
            .filter(|(at, _)| applies(*at));
        let mut found = found.map(|(_, partition)| partition).peekable();
        found.peek().is_some().then(|| some_of(found))
    }

    /// Returns the reasons to keep waiting that a single observation shows: open transactions, active consumers, or
    /// unreadable group offsets.
    pub(crate) fn reasons_to_wait(&self, seen: &Observation) -> Vec<String> {
        let open = self.partitions_where(|at| seen.bounds[at].stable < seen.bounds[at].end);
        let readers = (!seen.readers.is_empty()).then(|| some_of(&seen.readers));
        let reasons = [
            open.map(|names| format!("the open transactions in {names} to end")),
            readers.map(|names| format!("the consumers of {names} to stop")),
            seen.groups
                .as_ref()
                .err()
                .map(|error| format!("the groups' offsets ({error})")),
        ];
        reasons.into_iter().flatten().collect()
    }

    /// Returns the writes and offset commits between two observations, as reasons to wait.
    pub(crate) fn changed(&self, before: &Observation, after: &Observation) -> Vec<String> {
        let written = self.partitions_where(|at| before.bounds[at].end != after.bounds[at].end);
        let groups = before.groups.as_ref().ok().zip(after.groups.as_ref().ok());
        let committing = groups.map(|(before, after)| committing(before, after));
        let committing = committing.filter(|names| !names.is_empty() && after.readers.is_empty());
        let reasons = [
            written.map(|names| format!("the producers of {names} to stop")),
            committing.map(|names| format!("{} to stop committing offsets", some_of(names))),
        ];
        reasons.into_iter().flatten().collect()
    }
}

/// The groups whose offsets have changed.
fn committing<'a>(before: &'a Groups, after: &'a Groups) -> Vec<&'a String> {
    let commits = after.commits.iter();
    let changed = commits.filter(|(name, commits)| before.commits.get(*name) != Some(commits));
    // A coordinator that has just moved lists none of its groups, so a missing group counts as changed.
    let unlisted = before
        .commits
        .keys()
        .filter(|name| !after.commits.contains_key(*name));
    changed.map(|(name, _)| name).chain(unlisted).collect()
}

/// Reports what a command is waiting for, and ends the wait at the timeout.
pub(crate) struct Wait<'a> {
    endpoint: &'a Endpoint,
    observer: &'a dyn Observer,
    options: QuietOptions,
    /// The beginning of the timeout's error message, such as "nothing was promoted".
    timeout_prefix: &'static str,
    deadline: Instant,
    last_reported: String,
}

impl<'a> Wait<'a> {
    pub(crate) fn new(
        endpoint: &'a Endpoint,
        observer: &'a dyn Observer,
        options: QuietOptions,
        timeout_prefix: &'static str,
    ) -> Self {
        Self {
            endpoint,
            observer,
            options,
            timeout_prefix,
            deadline: endpoint.clock.now() + options.timeout,
            last_reported: String::new(),
        }
    }

    pub(crate) async fn observe(&self, pending: &Pending) -> Result<Observation, Error> {
        let endpoint = self.endpoint;
        let topics = pending.names();
        let bounds = endpoint.bounds(&pending.partitions).await?;
        let groups = if self.options.brings_groups {
            Groups::read_whole(&endpoint.client, &topics).await
        } else {
            Ok(Groups::default())
        };
        let readers = match &groups {
            Ok(groups) => groups.readers(&endpoint.client, &topics).await,
            Err(error) if error.is_retriable() => Ok(Vec::new()),
            Err(error) => Err(error.clone()),
        };
        Ok(Observation {
            at: endpoint.clock.now(),
            bounds,
            groups,
            readers: readers.map_err(|error| endpoint.error(error))?,
        })
    }

    /// Takes the next observation, and returns it with the reasons to keep waiting. There are no reasons if the cluster
    /// was quiet for the idle time.
    pub(crate) async fn observe_after(
        &self,
        pending: &Pending,
        before: &Observation,
    ) -> Result<(Observation, Vec<String>), Error> {
        let mut reasons = pending.reasons_to_wait(before);
        let was_quiet = reasons.is_empty();
        let pause = if was_quiet {
            self.options.idle
        } else {
            BUSY_WAIT
        };
        self.endpoint.clock.sleep_until(before.at + pause).await;
        let after = self.observe(pending).await?;
        if was_quiet {
            reasons = pending.reasons_to_wait(&after);
        }
        reasons.splice(0..0, pending.changed(before, &after));
        Ok((after, reasons))
    }

    pub(crate) async fn keep_waiting(&mut self, reasons: &[String]) -> Result<(), Error> {
        let text = reasons.join(", and for ");
        let timeout_prefix = self.timeout_prefix;
        if self.endpoint.clock.now() >= self.deadline {
            return Err(Error::Failed(format!(
                "{timeout_prefix}: timed out waiting for {text}"
            )));
        }
        if self.last_reported != text {
            self.observer.notice(&format!("waiting for {text}"));
            self.last_reported = text;
        }
        tokio::time::sleep(BUSY_WAIT).await;
        Ok(())
    }
}
