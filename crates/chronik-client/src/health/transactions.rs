//! Reports the open transactions that keep a partition's last stable offset from advancing, both as findings and in
//! JSON.

use std::time::Duration;

use chronik_findings::{Finding, Severity, code};
use chronik_types::Timestamp;
use chronik_types::words::span;

use super::Overview;
use super::cluster_finding;
use crate::{OpenTransaction, json};

/// A transaction that has been open for this long is reported as a note.
const LONG_RUNNING_AFTER: Duration = Duration::from_secs(10);

/// Names the first hanging transaction, and counts the others.
pub(super) fn hanging(overview: &Overview) -> Option<Finding> {
    let mut hanging = overview
        .transactions
        .iter()
        .filter(|open| open.hanging.is_some());
    let first = hanging.next()?;
    Some(cluster_finding(
        code::TRANSACTION_HANGING,
        format!(
            "a hanging transaction of {} blocks read_committed consumers of {}-{} at offset {}{}: see `chronik txn \
             find-hanging`",
            producer(first),
            first.topic,
            first.partition,
            first.start_offset,
            others(hanging.count()),
        ),
    ))
}

/// Reports the long-running transactions that keep a last stable offset from advancing. The finding names the oldest
/// transaction, and counts the rest.
pub(super) fn long_running(overview: &Overview) -> Option<Finding> {
    let age = |open: &OpenTransaction| {
        let millis = overview
            .taken_at
            .as_millis()
            .checked_sub(open.started?.as_millis())?;
        let age = Duration::from_millis(millis.try_into().ok()?);
        (open.holds_last_stable_offset && age >= LONG_RUNNING_AFTER).then_some(age)
    };
    let long = overview
        .transactions
        .iter()
        .filter_map(|open| Some((age(open)?, open)));
    let (age, oldest) = long.clone().max_by_key(|(age, _)| *age)?;
    let blocks_group = overview
        .reported
        .findings
        .iter()
        .any(|finding| finding.is(code::GROUP_BLOCKED));
    let severity = if blocks_group {
        Severity::Warning
    } else {
        Severity::Note
    };
    Some(cluster_finding(code::TRANSACTION_OPEN, format!(
        "a transaction of {}, open for {}, holds the last stable offset of {}-{} at {}{}: see `chronik txn \
         find-hanging --all`",
        producer(oldest),
        span(age),
        oldest.topic,
        oldest.partition,
        oldest.start_offset,
        others(long.count() - 1),
    )).with_severity(severity))
}

fn producer(open: &OpenTransaction) -> String {
    let id = open.producer.identity.id;
    match &open.transactional_id {
        Some(name) => format!("producer {id} (transactional id {name:?})"),
        None => format!("producer {id}"),
    }
}

fn others(count: usize) -> String {
    match count {
        0 => String::new(),
        _ => format!(" (and {count} more)"),
    }
}

impl OpenTransaction {
    /// The JSON form of `chronik txn find-hanging` and `chronik cluster status`.
    pub fn json(&self) -> json::OpenTransaction<'_> {
        json::OpenTransaction {
            topic: &self.topic,
            partition: self.partition.get(),
            start_offset: self.start_offset.get(),
            holds_last_stable_offset: self.holds_last_stable_offset,
            producer_id: self.producer.identity.id.get(),
            producer_epoch: self.producer.identity.epoch.get(),
            last_timestamp_ms: self.producer.last_timestamp.map(Timestamp::as_millis),
            transactional_id: self.transactional_id.as_deref(),
            started_ms: self.started.map(Timestamp::as_millis),
            hanging: self.hanging.is_some(),
            reason: self.hanging.map(|reason| reason.to_string()),
        }
    }
}
