//! Counts the records that share groups without a dead-letter topic give up on.

use std::collections::BTreeMap;

use crate::text::{argument, records};
use crate::{Finding, Now, Subject, code};

/// A finding ends this many rounds after the last record that counts towards it.
const LASTS_ROUNDS: i64 = 120;
/// Rejecting some records is normal. It is a finding if this many are rejected without one being accepted.
const REJECTED_IN_A_ROW: i64 = 100;
/// The same holds for this smaller number, if it has gone on for [`SLOW_ROUNDS`].
const REJECTED_SLOWLY: i64 = 10;
const SLOW_ROUNDS: i64 = 8;
const GROUPS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 255;

/// How the deliveries of a group's records have ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcomes {
    pub accepted: i64,
    /// The records that were archived without a dead letter after their last delivery had failed.
    pub exhausted: i64,
    /// The records that were archived without a dead letter because a member rejected them.
    pub rejected: i64,
}

#[derive(Debug, Default)]
pub struct Discards(BTreeMap<String, OfGroup>);

#[derive(Debug, Default)]
struct OfGroup {
    topic: String,
    exhausted: Option<Series>,
    /// The records that were rejected since one was last accepted.
    rejected: Option<Series>,
}

#[derive(Clone, Copy, Debug)]
struct Series {
    records: i64,
    first_ms: i64,
    last_ms: i64,
}

impl Series {
    fn add(series: &mut Option<Self>, now: Now, records: i64) {
        if records > 0 {
            let series = series.get_or_insert(Self {
                records: 0,
                first_ms: now.ms,
                last_ms: now.ms,
            });
            series.records += records;
            series.last_ms = now.ms;
        }
    }
}

impl Discards {
    pub fn record(&mut self, now: Now, group: &str, topic: &str, outcomes: Outcomes) {
        if outcomes.exhausted + outcomes.rejected > 0
            && !self.0.contains_key(group)
            && self.0.len() < GROUPS_MAX
            && group.len() <= NAME_BYTES_MAX
        {
            self.0.insert(group.to_owned(), OfGroup::default());
        }
        let Some(known) = self.0.get_mut(group) else {
            return;
        };
        if outcomes.exhausted + outcomes.rejected > 0 {
            topic.clone_into(&mut known.topic);
        }
        Series::add(&mut known.exhausted, now, outcomes.exhausted);
        Series::add(&mut known.rejected, now, outcomes.rejected);
        if outcomes.accepted > 0 {
            known.rejected = None;
        }
    }

    /// Returns the current findings, and forgets the groups that have discarded nothing for long.
    pub fn findings(&mut self, now: Now) -> Vec<Finding> {
        self.0.retain(|_, known| {
            for series in [&mut known.exhausted, &mut known.rejected] {
                series.take_if(|series| !now.is_within(LASTS_ROUNDS, series.last_ms));
            }
            known.exhausted.is_some() || known.rejected.is_some()
        });
        self.0
            .iter()
            .filter_map(|(group, known)| known.finding(now, group))
            .collect()
    }
}

impl OfGroup {
    fn finding(&self, now: Now, group: &str) -> Option<Finding> {
        let rejects_all = |series: &Series| {
            let has_lasted = series.last_ms - series.first_ms >= now.rounds(SLOW_ROUNDS);
            series.records >= REJECTED_IN_A_ROW || (series.records >= REJECTED_SLOWLY && has_lasted)
        };
        let (series, reason) = match self.exhausted {
            Some(series) => (series, "every delivery of them failed"),
            None => (
                self.rejected.filter(rejects_all)?,
                "its members reject every record",
            ),
        };
        let subject = Subject::Group(group.to_owned());
        let cause = format!(
            "share {subject} has discarded at least {} of {}, because {reason}, and it has no dead-letter topic",
            records(series.records),
            self.topic
        );
        let topic = format!("dlq.{}", self.topic);
        let remedy = format!(
            "read the workers' logs; to keep such records, run `chronik topic create {topic} --config \
             errors.deadletterqueue.group.enable=true` and `chronik config set --group {} \
             errors.deadletterqueue.topic.name={topic} errors.deadletterqueue.copy.record.enable=true`",
            argument(group)
        );
        let finding = Finding::new(code::JOBS_DISCARDED, subject, cause).with_remedy(remedy);
        Some(finding.in_topic(&self.topic).since(series.first_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejecting_some_records_is_normal_and_rejecting_all_is_a_finding_for_an_hour() {
        let at = |round: i64| Now {
            ms: round * 30_000,
            interval_ms: 30_000,
        };
        let mut discards = Discards::default();
        for round in 0..40 {
            let outcomes = Outcomes {
                accepted: i64::from(round < 30),
                rejected: 2,
                exhausted: 0,
            };
            discards.record(at(round), "workers", "jobs", outcomes);
            assert_eq!(
                discards.findings(at(round)).len(),
                usize::from(round >= 38),
                "{round}"
            );
        }
        assert_eq!(
            [150, 160].map(|round| discards.findings(at(round)).len()),
            [1, 0]
        );
    }
}
