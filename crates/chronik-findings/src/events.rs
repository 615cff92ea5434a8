//! The recent log lines that a node keeps as events. When their total size exceeds the limit, the oldest events of
//! whichever kind uses the most bytes are dropped.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::Subject;

const BYTES_MAX: usize = 512 << 10;
/// In the reason of a rebalance, the text after this separator was supplied by a client.
pub(crate) const CLIENT_REASON: &str = "; client reason: ";
/// Longer messages and fields are truncated.
pub const TEXT_CHARS_MAX: usize = 600;

/// The kinds of events that mention topics and groups only in the fields that [`Event::subjects`] reads.
const ATTRIBUTED: &[&str] = &[
    "starting",
    "recovered",
    "ready",
    "stopping",
    "cluster_formed",
    "controller_active",
    "broker_gone",
    "broker_fenced",
    "broker_stepped_aside",
    "broker_returned",
    "leaders_elected",
    "unclean_leader",
    "voters_changed",
    "node_removed",
    "operation_accepted",
    "moves_finished",
    "link_failed",
    "link_recovered",
    "disk_full",
    "disk_freed",
    "disk_recovered",
    "tls_reloaded",
    "topic_created",
    "topic_auto_created",
    "topic_deleted",
    "partitions_added",
    "config_changed",
    "more_changed",
    "retention",
    "batch_refused",
    "group_rebalance",
    "offsets_expired",
    "files_applied",
];
/// The kinds of events, besides `ATTRIBUTED`, that are kept even though they are not warnings.
const OTHERS: &[&str] = &[
    "diagnostics_ignored",
    "finding_noted",
    "finding_ended",
    "alerts_muted",
    "quota_changed",
    "replicas_changing",
    "records_deleted",
    "group_deleted",
    "offsets_reset",
    "offsets_deleted",
    "trash_undone",
    "trash_purged",
    "transaction_fenced",
    "audit_change",
    "audit_denied",
    "log_level_changed",
    "table_rows_erased",
];

/// Whether log lines of this kind are kept at the level `info`. All warnings and errors are kept.
pub fn is_kept(kind: &str) -> bool {
    ATTRIBUTED.contains(&kind) || OTHERS.contains(&kind)
}

/// One log line. The fields are keys of JSON output.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Event {
    pub at_ms: i64,
    pub level: String,
    /// The log line's `event` field.
    pub kind: String,
    pub message: String,
    pub fields: BTreeMap<String, String>,
}

impl Event {
    /// The topics and groups that the event mentions. Returns `None` if its text may mention any topic or group.
    pub fn subjects(&self) -> Option<Vec<Subject>> {
        let named = self.fields.iter().filter_map(|(field, value)| {
            let (kind, name) = match field.as_str() {
                "resource" => value.split_once(' ')?,
                "partition" => ("topic", value.rsplit_once('-')?.0),
                field => (field, value.as_str()),
            };
            match kind {
                "topic" => Some(Subject::Topic(name.to_owned())),
                "group" => Some(Subject::Group(name.to_owned())),
                _ => None,
            }
        });
        ATTRIBUTED
            .contains(&self.kind.as_str())
            .then(|| named.collect())
    }

    /// Removes the client-supplied text from the `reason` field. That text may name topics or groups that
    /// [`Self::subjects`] does not report, and that the user may not be allowed to see.
    pub fn remove_client_reason(&mut self) {
        if let Some(reason) = self.fields.get_mut("reason")
            && let Some(start) = reason.find(CLIENT_REASON)
        {
            reason.truncate(start);
        }
    }

    fn bytes(&self) -> usize {
        128 + self.message.len()
            + self
                .fields
                .values()
                .map(|value| 32 + value.len())
                .sum::<usize>()
    }
}

/// The kept events, by kind.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Events(BTreeMap<String, OfKind>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct OfKind {
    events: VecDeque<Event>,
    /// The time of the newest event that was dropped.
    dropped_ms: Option<i64>,
    #[serde(skip)]
    bytes: usize,
}

impl Events {
    pub fn push(&mut self, event: Event) {
        let of_kind = self.0.entry(event.kind.clone()).or_default();
        of_kind.bytes += event.bytes();
        of_kind.events.push_back(event);
        while self.0.values().map(|of_kind| of_kind.bytes).sum::<usize>() > BYTES_MAX
            && let Some(largest) = self.0.values_mut().max_by_key(|of_kind| of_kind.bytes)
            && let Some(oldest) = largest.events.pop_front()
        {
            largest.bytes -= oldest.bytes();
            largest.dropped_ms = Some(oldest.at_ms);
        }
    }

    /// Inserts the events of earlier processes before the current events.
    pub fn prepend(&mut self, earlier: Self) {
        let later = std::mem::take(self);
        for (kind, of_kind) in earlier.0.into_iter().chain(later.0) {
            let dropped = &mut self.0.entry(kind).or_default().dropped_ms;
            *dropped = of_kind.dropped_ms.max(*dropped);
            of_kind
                .events
                .into_iter()
                .for_each(|event| self.push(event));
        }
    }

    pub fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Event> {
        self.0
            .get(kind)
            .into_iter()
            .flat_map(|of_kind| &of_kind.events)
    }

    /// Returns the events since `ms`, and the kinds that have had events dropped since then.
    pub fn since(&self, ms: i64) -> (Vec<Event>, Vec<String>) {
        let events = self
            .0
            .values()
            .flat_map(|of_kind| &of_kind.events)
            .filter(|event| event.at_ms >= ms);
        let incomplete = self
            .0
            .iter()
            .filter(|(_, of_kind)| of_kind.dropped_ms >= Some(ms));
        (
            events.cloned().collect(),
            incomplete.map(|(kind, _)| kind.clone()).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_one_kind_keeps_the_other_kinds_and_is_reported_as_incomplete() {
        let event = |kind: &str, at_ms| Event {
            kind: kind.to_owned(),
            at_ms,
            ..Event::default()
        };
        let mut earlier = Events::default();
        let mut events = Events::default();
        earlier.push(event("recovered", 0));
        (1..20_000).for_each(|at| earlier.push(event("group_rebalance", at)));
        events.push(event("starting", 20_000));
        events.prepend(earlier);
        let (kept, incomplete) = events.since(0);
        assert!(kept.contains(&event("recovered", 0)) && kept.contains(&event("starting", 20_000)));
        assert_eq!(
            (kept.len(), incomplete),
            (BYTES_MAX / 128, vec!["group_rebalance".to_owned()])
        );
        assert_eq!(events.since(19_000).1.len(), 0);
    }
}
