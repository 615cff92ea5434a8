//! Tracks the open findings, and which of them have been sent to the alert receiver.
//!
//! A finding is confirmed once it has lasted for its delay, and has ended once it has been absent for four rounds. It
//! is announced when its start has been sent, and closed when its end has been sent. The `noise` module holds back
//! messages that would only repeat earlier ones.
//!
//! One node updates the ledger, and the nodes fetch it from each other, so any node can take over without a controller.
//! Of two versions of an entry, the one from the later round wins. While nodes cannot reach each other, each of them
//! sends alerts, because a duplicate alert is better than a missing one.

mod noise;
mod state;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chronik_types::words::matches_pattern;
use serde::{Deserialize, Serialize};

use self::noise::History;
pub use self::state::State;
use crate::finding::PER_CODE_MAX;
use crate::{Finding, Now, Severity, Subject, code, combine};

/// A finding ends after it has been absent for this many rounds. A shorter absence is ignored, because another node may
/// be about to report the same finding.
const END_AFTER_ROUNDS: u32 = 4;
/// A closed entry is kept for this many rounds, so that it overrides the older versions that other nodes still hold.
const CLOSED_KEPT_ROUNDS: u64 = 120;
const MUTES_MAX: usize = 1000;
/// The maximum duration of a mute. A cancelled or shortened mute is kept for this long too, so that it overrides the
/// older versions on other nodes.
pub const MUTE_MS_MAX: i64 = 90 * 86_400_000;
/// The code of a mute that matches every finding code.
pub const ALL_CODES: &str = "all";

/// A node's rank for sending alerts. Among the nodes that can reach each other, the node with the lowest rank updates
/// the ledger and sends the alerts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Rank {
    pub lacks_url: bool,
    pub cannot_deliver: bool,
    pub lacks_heartbeat_url: bool,
    pub is_not_serving: bool,
    pub node: i32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mute {
    /// The muted code. Here and in `subject`, `*` stands for any text.
    pub code: String,
    /// The name of the muted subject; `None` mutes all subjects.
    pub subject: Option<String>,
    pub set_ms: i64,
    pub until_ms: i64,
}

impl Mute {
    pub fn matches(&self, finding: &Finding) -> bool {
        let is_subject = |name: &String| {
            matches_pattern(name, finding.subject.parts().1) || *name == finding.subject.to_string()
        };
        (self.code == ALL_CODES || matches_pattern(&self.code, &finding.code))
            && self.subject.as_ref().is_none_or(is_subject)
    }
}

/// Whether the code of a mute matches at least one code.
pub fn is_mutable(pattern: &str) -> bool {
    pattern == ALL_CODES
        || code::ALL
            .iter()
            .any(|code| matches_pattern(pattern, code.name))
}

/// The alert status of an open finding. It omits the finding's texts, because they may contain names that the user is
/// not authorized to see.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlertStatus {
    pub code: String,
    pub subject: Subject,
    pub since_ms: Option<i64>,
    pub is_sent: bool,
    /// Whether the alert is held back because it would repeat an earlier one.
    #[serde(default)]
    pub is_held: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub finding: Finding,
    #[serde(flatten)]
    pub state: State,
    /// The code of another alert that is still open for the same subject. The message about the end of this finding
    /// mentions it.
    #[serde(skip)]
    pub still_open: Option<String>,
    /// For an ended finding that keeps returning: how long its next alert will be held back.
    #[serde(skip)]
    pub quiet_ms: Option<i64>,
    /// The key of the receiver's incident that this finding belongs to, if the receiver keeps incidents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    seen: u32,
    missed: u32,
    round: u64,
}

impl Entry {
    pub(crate) const fn new(finding: Finding, state: State, round: u64) -> Self {
        Self {
            finding,
            state,
            still_open: None,
            quiet_ms: None,
            incident: None,
            seen: 0,
            missed: 0,
            round,
        }
    }

    fn delay(&self) -> Option<u32> {
        code::by_name(&self.finding.code).map_or(Some(END_AFTER_ROUNDS), |code| code.delay)
    }

    fn is_alert(&self) -> bool {
        self.delay().is_some()
            && self
                .state
                .confirmed()
                .is_some_and(|severity| severity < Severity::Note)
    }

    fn awaits_confirmation(&self, early: u32) -> bool {
        self.state.is_open()
            && self.missed == 0
            && self.seen > 0
            && self.seen + early > self.delay().unwrap_or(END_AFTER_ROUNDS)
            && self
                .state
                .confirmed()
                .is_none_or(|known| self.finding.severity < known)
    }
}

/// The findings that started or ended in a round, which the caller logs.
#[derive(Debug, Default)]
pub struct Changes {
    pub started: Vec<Finding>,
    pub ended: Vec<Finding>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// Increases with each change to the ledger.
    round: u64,
    entries: Vec<Entry>,
    mutes: Vec<Mute>,
    /// The time until which the receiver has requested a pause in sending.
    pub paused_until_ms: i64,
    #[serde(default)]
    history: History,
}

impl Ledger {
    /// Applies the findings of one round. An open finding that is missing from `findings` ends only if `was_checked`
    /// returns true for it.
    pub fn update(
        &mut self,
        now: Now,
        findings: Vec<Finding>,
        was_checked: impl Fn(&Finding) -> bool,
    ) -> Changes {
        let now_ms = now.ms;
        self.round += 1;
        let has_unhealthy_node = findings
            .iter()
            .any(|finding| finding.is_any(code::OF_UNHEALTHY_NODE));
        let mut found: BTreeMap<_, _> = combine(findings)
            .into_iter()
            .map(|finding| (finding.key(), finding))
            .collect();
        self.add_entries(now_ms, &found);
        let mut changes = Changes::default();
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| !entry.state.is_closed())
        {
            entry.round = self.round;
            if entry.state.is_displaced() {
                continue;
            }
            // An alert ends when its severity drops to a note.
            match found
                .remove(&entry.finding.key())
                .filter(|finding| finding.severity < Severity::Note || !entry.is_alert())
            {
                Some(finding) => {
                    let is_consequence =
                        has_unhealthy_node && finding.is_any(code::CAUSED_BY_UNHEALTHY_NODE);
                    let lasted = if finding.severity < entry.finding.severity {
                        1
                    } else {
                        entry.seen.saturating_add(1)
                    };
                    entry.seen = if is_consequence { 0 } else { lasted };
                    entry.missed = 0;
                    entry.state.see();
                    entry.finding = Finding {
                        since_ms: entry.finding.since_ms,
                        ..finding
                    };
                }
                None if !entry.state.is_open()
                    || (entry.state.confirmed().is_some() && !was_checked(&entry.finding)) => {}
                None => {
                    // A miss decrements `seen` instead of resetting it, so that a fault that appears in most rounds is
                    // eventually confirmed.
                    entry.seen = entry.seen.saturating_sub(1);
                    entry.missed += 1;
                    if entry.missed >= END_AFTER_ROUNDS {
                        self.history.note_end(now, entry);
                        changes
                            .ended
                            .extend(entry.state.confirmed().map(|_| entry.finding.clone()));
                        entry.state.end(now_ms);
                    }
                }
            }
            let is_muted = is_muted(&self.mutes, now_ms, &entry.finding);
            if entry.state.announced().is_none() && (!entry.is_alert() || is_muted) {
                entry.state.close();
            }
        }
        // In the round that confirms a leading finding, the others are confirmed one round early, so that all are sent
        // in the same message.
        let early = self
            .entries
            .iter()
            .any(|entry| entry.finding.is_any(code::LEADING) && entry.awaits_confirmation(0));
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| entry.awaits_confirmation(early.into()))
        {
            entry.state.confirm(entry.finding.severity);
            changes.started.push(entry.finding.clone());
        }
        self.hold_back_repetitions(now);
        self.history.forget_old(now);
        self.forget_old(now_ms);
        changes
    }

    /// Adds an entry for each new finding. If a code then has too many entries, the oldest are displaced, so that old
    /// findings never keep a new one from being sent.
    fn add_entries(&mut self, now_ms: i64, found: &BTreeMap<(String, Subject), Finding>) {
        let known = self.entries.iter().filter(|entry| !entry.state.is_closed());
        let staying = known.clone().filter(|entry| !entry.state.is_displaced());
        let mut candidates: Vec<_> = staying.map(|entry| (&entry.finding, false)).collect();
        let known: BTreeSet<_> = known.map(|entry| entry.finding.key()).collect();
        candidates.extend(
            found
                .iter()
                .filter(|(key, _)| !known.contains(key))
                .map(|(_, finding)| (finding, true)),
        );
        // A finding without a start time sorts last. Otherwise it would seem new each time that it had been left out.
        candidates.sort_by_key(|(finding, _)| Reverse(finding.since_ms));
        let mut counts = BTreeMap::<_, usize>::new();
        let mut added = BTreeMap::new();
        let mut displaced = BTreeSet::new();
        for (finding, is_new) in candidates {
            let count = counts.entry((&finding.code, finding.severity)).or_default();
            *count += 1;
            if is_new && *count <= PER_CODE_MAX {
                added.insert(finding.key(), finding.clone());
            } else if !is_new && *count > PER_CODE_MAX {
                displaced.insert(finding.key());
            }
        }
        self.entries
            .retain(|entry| !added.contains_key(&entry.finding.key()));
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| displaced.contains(&entry.finding.key()))
        {
            entry.state.displace(now_ms);
            entry.round = self.round;
        }
        self.entries.extend(added.into_values().map(|mut finding| {
            finding.since_ms.get_or_insert(now_ms);
            Entry::new(finding, State::Pending, self.round)
        }));
    }

    fn hold_back_repetitions(&mut self, now: Now) {
        let at_limit = noise::groups_at_alert_limit(now, self.announced());
        for entry in &mut self.entries {
            if let State::Confirmed { severity, .. } = entry.state {
                let is_held = self.history.is_repetition(now, entry)
                    || (entry.finding.is_any(code::OF_ABANDONED_GROUP)
                        && at_limit.contains(&entry.finding.subject));
                entry.state = State::Confirmed { severity, is_held };
            }
        }
    }

    fn forget_old(&mut self, now_ms: i64) {
        self.entries
            .retain(|entry| entry.round + CLOSED_KEPT_ROUNDS >= self.round);
        self.mutes
            .retain(|mute| now_ms.saturating_sub(mute.set_ms) <= MUTE_MS_MAX);
        self.mutes.sort_by_key(|mute| Reverse(mute.until_ms));
        self.mutes.truncate(MUTES_MAX);
    }

    /// Forgets the findings that no receiver has heard of.
    pub fn forget_unsent(&mut self) {
        self.entries
            .retain(|entry| entry.state.is_closed() || entry.state.announced().is_some());
    }

    /// Merges another node's ledger into this one, keeping the newer version of each entry and mute.
    pub fn merge(&mut self, now_ms: i64, other: Self) {
        let mut entries = BTreeMap::<_, Entry>::new();
        for entry in self.entries.drain(..).chain(other.entries) {
            let age = |entry: &Entry| (entry.round, entry.state.announced().is_some());
            if entries
                .get(&entry.finding.key())
                .is_none_or(|known| age(known) < age(&entry))
            {
                entries.insert(entry.finding.key(), entry);
            }
        }
        self.entries.extend(entries.into_values());
        self.round = self.round.max(other.round);
        self.paused_until_ms = self.paused_until_ms.max(other.paused_until_ms);
        self.history.merge(other.history);
        self.mutes.extend(other.mutes);
        self.mutes.sort_by(|mute, other| {
            (&mute.code, &mute.subject, other.set_ms).cmp(&(
                &other.code,
                &other.subject,
                mute.set_ms,
            ))
        });
        self.mutes.dedup_by(|older, newer| {
            (&older.code, &older.subject) == (&newer.code, &newer.subject)
        });
        self.forget_old(now_ms);
    }

    /// Replaces the mute of this code and subject.
    pub fn mute(
        &mut self,
        now_ms: i64,
        code: String,
        subject: Option<String>,
        duration_ms: i64,
    ) -> Result<(), String> {
        if code.len() > 64 || !is_mutable(&code) {
            return Err("There is no such code.".to_owned());
        }
        if !(0..=MUTE_MS_MAX).contains(&duration_ms)
            || subject.as_ref().is_some_and(|name| name.len() > 1024)
        {
            return Err(
                "A mute lasts for at most 90 days, and its subject has at most 1,024 bytes."
                    .to_owned(),
            );
        }
        let known = self
            .mutes
            .iter()
            .find(|mute| mute.code == code && mute.subject == subject);
        if known.is_none() && self.mutes(now_ms).count() >= MUTES_MAX {
            return Err(format!("There are {MUTES_MAX} mutes already."));
        }
        let set_ms = known.map_or(now_ms, |known| now_ms.max(known.set_ms + 1));
        let until_ms = if duration_ms == 0 {
            0
        } else {
            now_ms + duration_ms
        };
        self.merge(
            now_ms,
            Self {
                mutes: vec![Mute {
                    code,
                    subject,
                    set_ms,
                    until_ms,
                }],
                ..Self::default()
            },
        );
        Ok(())
    }

    pub fn mutes(&self, now_ms: i64) -> impl Iterator<Item = &Mute> {
        self.mutes.iter().filter(move |mute| mute.until_ms > now_ms)
    }

    /// Returns the entries whose start or end should be sent to the receiver now.
    pub fn unsent(&self, now: Now) -> Vec<Entry> {
        let idle_groups = noise::idle_groups(self.open());
        let is_unsent = |entry: &&Entry| {
            let is_due = if !entry.state.is_open() {
                !(entry.finding.is_any(code::OF_ABANDONED_GROUP)
                    && idle_groups.contains(&entry.finding.subject))
            } else {
                entry.state.announced() != entry.state.confirmed()
                    && !entry.state.is_held()
                    && !is_muted(&self.mutes, now.ms, &entry.finding)
            };
            entry.is_alert() && is_due
        };
        let unsent: Vec<_> = self.entries.iter().filter(is_unsent).collect();
        if unsent
            .iter()
            .all(|entry| self.history.waits_for_similar(now, entry))
        {
            return Vec::new();
        }
        let with_context = |entry: &Entry| {
            let other = self
                .open()
                .find(|other| other.is_alert() && other.finding.subject == entry.finding.subject);
            Entry {
                still_open: other.map(|other| other.finding.code.clone()),
                quiet_ms: self.history.quiet_ms(now, &entry.finding),
                ..entry.clone()
            }
        };
        unsent.into_iter().map(with_context).collect()
    }

    /// Records that the receiver has accepted `sent`, entries that [`Self::unsent`] returned.
    pub fn mark_sent(&mut self, now: Now, sent: &[Entry]) {
        self.round += 1;
        let sent: BTreeMap<_, _> = sent
            .iter()
            .map(|entry| (entry.finding.key(), entry))
            .collect();
        for entry in &mut self.entries {
            if let Some(sent) = sent.get(&entry.finding.key()) {
                self.history.note_message(now, sent);
                entry.state.mark_sent(sent.state);
                entry.incident = sent.incident.clone().filter(|_| sent.state.is_open());

                entry.round = self.round;
            }
        }
    }

    /// The entries whose start has been sent, and whose end has not.
    pub fn announced(&self) -> impl Iterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(|entry| entry.state.announced().is_some())
    }

    /// Closes the ended entries without sending a message, for a node that has no receiver.
    pub fn close_ended(&mut self) {
        for entry in &mut self.entries {
            entry.state.close();
        }
    }

    /// The entries that have not ended.
    pub fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.state.is_open())
    }

    /// The open findings that have lasted for their delay.
    pub fn confirmed(&self) -> impl Iterator<Item = &Finding> {
        self.open()
            .filter(|entry| entry.state.confirmed().is_some())
            .map(|entry| &entry.finding)
    }

    pub const fn round(&self) -> u64 {
        self.round
    }

    /// Returns the part of the ledger that should survive a restart. The caller compares two such values to detect a
    /// change that needs to be saved.
    pub fn milestones(&self) -> impl PartialEq + use<> {
        let entries = self
            .entries
            .iter()
            .filter(|entry| entry.state.confirmed().is_some());
        let entries: BTreeMap<_, _> = entries
            .map(|entry| (entry.finding.key(), entry.state))
            .collect();
        (entries, self.mutes.clone())
    }
}

fn is_muted(mutes: &[Mute], now_ms: i64, finding: &Finding) -> bool {
    mutes
        .iter()
        .any(|mute| mute.until_ms > now_ms && mute.matches(finding))
}

#[cfg(test)]
mod tests;
