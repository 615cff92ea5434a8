//! The rules that limit the number of messages, whatever the finding.
//!
//! - A finding that keeps ending and returning is sent at growing intervals, unless it is worse than before.
//! - After a message about a warning, further subjects with the same code are collected into one message.
//! - An abandoned group sends two alerts, and their ends in one message.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{END_AFTER_ROUNDS, Entry};
use crate::{Finding, Now, Severity, Subject, code};

const DAY_ROUNDS: i64 = 2880;
/// The minimum time between the second and the third alert of a finding. It grows fourfold with each further alert.
const FIRST_QUIET_ROUNDS: i64 = 120;
const QUIET_ROUNDS_MAX: i64 = 7 * DAY_ROUNDS;
/// A problem that has lasted this long is sent, however often it has returned.
const PROBLEM_HELD_ROUNDS_MAX: u32 = 16;
/// A finding is sent once it has lasted twice as long as ever before, or this many rounds longer.
const OVERRUN_ROUNDS_MAX: u32 = 60;
/// A finding that has been absent for this long counts as new. It is longer than a day, so that nightly findings count
/// as returning.
const REMEMBERED_ROUNDS: i64 = 2 * DAY_ROUNDS;
/// The minimum time between two messages about warnings with the same code and different subjects.
const COLLECT_ROUNDS: i64 = 8;
/// An alert about a group counts as ignored after this many rounds.
const IGNORED_ROUNDS: i64 = 120;
const FINDINGS_MAX: usize = 1000;

/// The findings that were sent recently.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct History(Vec<Sent>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Sent {
    code: String,
    subject: Subject,
    /// The worst severity that was sent.
    severity: Severity,
    /// How often the finding's start was sent, and when last.
    alerts: u32,
    alert_ms: i64,
    /// When the finding's start or end was last sent.
    message_ms: i64,
    /// When the finding was last sent or last ended.
    changed_ms: i64,
    /// The duration of the finding's longest occurrence, in rounds.
    longest: u32,
}

impl Sent {
    fn is_about(&self, finding: &Finding) -> bool {
        self.code == finding.code && self.subject == finding.subject
    }

    fn quiet_until_ms(&self, now: Now) -> i64 {
        let rounds = self.alerts.checked_sub(2).map_or(0, |steps| {
            FIRST_QUIET_ROUNDS
                .saturating_mul(4_i64.saturating_pow(steps))
                .min(QUIET_ROUNDS_MAX)
        });
        self.alert_ms.saturating_add(now.rounds(rounds))
    }
}

impl History {
    fn find(&self, finding: &Finding) -> Option<&Sent> {
        self.0.iter().find(|sent| sent.is_about(finding))
    }

    /// Records that the start or the end of a finding was sent.
    pub(super) fn note_message(&mut self, now: Now, entry: &Entry) {
        let finding = &entry.finding;
        let index = self
            .0
            .iter()
            .position(|sent| sent.is_about(finding))
            .unwrap_or_else(|| {
                self.0.push(Sent {
                    code: finding.code.clone(),
                    subject: finding.subject.clone(),
                    severity: finding.severity,
                    alerts: 0,
                    alert_ms: now.ms,
                    message_ms: now.ms,
                    changed_ms: now.ms,
                    longest: entry.seen.saturating_add(END_AFTER_ROUNDS),
                });
                self.0.len() - 1
            });
        let sent = &mut self.0[index];
        if entry.state.announced().is_none() {
            sent.alerts = sent.alerts.saturating_add(1);
            sent.alert_ms = now.ms;
        }
        sent.severity = sent.severity.min(finding.severity);
        sent.message_ms = now.ms;
        sent.changed_ms = now.ms;
    }

    /// Records that a finding has ended, whether or not this occurrence was sent.
    pub(super) fn note_end(&mut self, now: Now, entry: &Entry) {
        if entry.is_alert()
            && let Some(sent) = self.0.iter_mut().find(|sent| sent.is_about(&entry.finding))
        {
            // An occurrence that was held back does not count, so that ever longer ones are eventually sent.
            if !entry.state.is_held() {
                sent.longest = sent
                    .longest
                    .max(entry.seen.saturating_add(END_AFTER_ROUNDS));
            }
            sent.changed_ms = now.ms;
        }
    }

    /// How long a return of the finding would be held back, if at all.
    pub(super) fn quiet_ms(&self, now: Now, finding: &Finding) -> Option<i64> {
        Some(self.find(finding)?.quiet_until_ms(now) - now.ms).filter(|quiet_ms| *quiet_ms > 0)
    }

    /// Whether the finding has returned too soon, and is neither worse nor much longer than before.
    pub(super) fn is_repetition(&self, now: Now, entry: &Entry) -> bool {
        entry.is_alert()
            && self.find(&entry.finding).is_some_and(|sent| {
                let severity = entry.finding.severity;
                now.ms < sent.quiet_until_ms(now)
                    && severity >= sent.severity
                    && entry.seen
                        <= sent
                            .longest
                            .saturating_add(sent.longest.min(OVERRUN_ROUNDS_MAX))
                    && (severity != Severity::Problem || entry.seen <= PROBLEM_HELD_ROUNDS_MAX)
            })
    }

    /// Whether a message about another subject with the same code has just been sent, so that more may follow.
    pub(super) fn waits_for_similar(&self, now: Now, entry: &Entry) -> bool {
        let finding = &entry.finding;
        finding.severity != Severity::Problem
            && self.0.iter().any(|sent| {
                sent.code == finding.code
                    && sent.subject != finding.subject
                    && (0..now.rounds(COLLECT_ROUNDS)).contains(&now.since(sent.message_ms))
            })
    }

    pub(super) fn forget_old(&mut self, now: Now) {
        self.0
            .retain(|sent| now.is_within(REMEMBERED_ROUNDS, sent.changed_ms));
        self.0
            .sort_by_key(|sent| Reverse((sent.changed_ms, sent.message_ms)));
        self.0.truncate(FINDINGS_MAX);
    }

    /// Merges another node's history into this one, keeping the newer version of each finding.
    pub(super) fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
        self.0
            .sort_by_key(|sent| Reverse((sent.changed_ms, sent.message_ms)));
        let mut known = BTreeSet::new();
        self.0
            .retain(|sent| known.insert((sent.code.clone(), sent.subject.clone())));
        self.0.truncate(FINDINGS_MAX);
    }
}

/// The groups that have had two alerts of an abandoned group, and are known to be stopped or have been ignored since.
pub(super) fn groups_at_alert_limit<'a>(
    now: Now,
    announced: impl Iterator<Item = &'a Entry>,
) -> BTreeSet<Subject> {
    let mut of_groups = BTreeMap::<_, Vec<_>>::new();
    for finding in announced
        .map(|entry| &entry.finding)
        .filter(|finding| finding.is_any(code::OF_ABANDONED_GROUP))
    {
        of_groups.entry(&finding.subject).or_default().push(finding);
    }
    let is_known = |finding: &&Finding| {
        finding.is_any(code::OF_STOPPED_GROUP)
            || finding
                .since_ms
                .is_some_and(|since| !now.is_within(IGNORED_ROUNDS, since))
    };
    of_groups.retain(|_, findings| findings.len() >= 2 && findings.iter().any(is_known));
    of_groups.into_keys().cloned().collect()
}

/// The groups that are stopped, or whose offsets expire. The end of one of their findings does not mean a recovery, so
/// it is not sent until the group runs again or is gone.
pub(super) fn idle_groups<'a>(open: impl Iterator<Item = &'a Entry>) -> BTreeSet<&'a Subject> {
    let findings = open.map(|entry| &entry.finding);
    let idle = findings.filter(|finding| finding.is_any(code::OF_IDLE_GROUP));
    idle.map(|finding| &finding.subject).collect()
}
