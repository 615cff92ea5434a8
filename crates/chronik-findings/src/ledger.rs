//! Tracks the open findings, and which of them have been sent to the alert receiver.
//!
//! ```text
//! pending ── lasts for its delay ──► confirmed ── sent ──► announced ── absent for four rounds ──► ended ── sent ──►
//! closed
//! ```
//! One node updates the ledger, and the nodes fetch it from each other, so any node can take over without a controller.
//! Of two
//! versions of an entry, the one from the later round wins. While nodes cannot reach each other, each of them sends
//! alerts,
//! because a duplicate alert is better than a missing one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::finding::PER_CODE_MAX;
use crate::{Finding, Severity, Subject, code, combine};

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
    pub code: String,
    /// The name of the muted subject; `None` mutes all subjects.
    pub subject: Option<String>,
    pub set_ms: i64,
    pub until_ms: i64,
}

impl Mute {
    pub fn matches(&self, finding: &Finding) -> bool {
        let is_subject = |name: &String| {
            name == finding.subject.parts().1 || *name == finding.subject.to_string()
        };
        (self.code == ALL_CODES || self.code == finding.code)
            && self.subject.as_ref().is_none_or(is_subject)
    }
}

/// The alert status of an open finding. It omits the finding's texts, because they may contain names that the user is
/// not authorized to see.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlertStatus {
    pub code: String,
    pub subject: Subject,
    pub since_ms: Option<i64>,
    pub is_sent: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub finding: Finding,
    pub ended_ms: Option<i64>,
    /// The worst severity that was sent to the receiver. It is reset to `None` once the end of the finding has been
    /// sent.
    pub announced: Option<Severity>,
    /// The code of another alert that is still open for the same subject. The message about the end of this finding
    /// mentions it.
    #[serde(skip)]
    pub still_open: Option<String>,
    /// The worst severity that has lasted long enough to be confirmed. The finding's code defines the required delay.
    confirmed: Option<Severity>,
    is_closed: bool,
    seen: u32,
    missed: u32,
    round: u64,
}

impl Entry {
    fn delay(&self) -> Option<u32> {
        code::by_name(&self.finding.code).map_or(Some(END_AFTER_ROUNDS), |code| code.delay)
    }

    fn is_alert(&self) -> bool {
        self.delay().is_some()
            && self
                .confirmed
                .is_some_and(|severity| severity < Severity::Note)
    }

    fn awaits_confirmation(&self, early: u32) -> bool {
        self.missed == 0
            && self.seen > 0
            && self.seen + early > self.delay().unwrap_or(END_AFTER_ROUNDS)
            && self
                .confirmed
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
}

impl Ledger {
    /// Applies the findings of one round. An open finding that is missing from `findings` ends only if `was_checked`
    /// returns true for it.
    pub fn update(
        &mut self,
        now_ms: i64,
        findings: Vec<Finding>,
        was_checked: impl Fn(&Finding) -> bool,
    ) -> Changes {
        self.round += 1;
        let has_unhealthy_node = findings.iter().any(|finding| {
            finding.is(code::NODE_DOWN)
                || finding.is(code::NODE_UNHEALTHY)
                || finding.is(code::NO_CONTROLLER)
        });
        let mut found: BTreeMap<_, _> = combine(findings)
            .into_iter()
            .map(|finding| (finding.key(), finding))
            .collect();
        self.add_entries(now_ms, &found);
        let mut changes = Changes::default();
        for entry in self.entries.iter_mut().filter(|entry| !entry.is_closed) {
            entry.round = self.round;
            // An alert ends when its severity drops to a note.
            match found
                .remove(&entry.finding.key())
                .filter(|finding| finding.severity < Severity::Note || !entry.is_alert())
            {
                Some(finding) => {
                    let is_consequence =
                        has_unhealthy_node && finding.is(code::PARTITIONS_UNDER_REPLICATED);
                    let lasted = if finding.severity < entry.finding.severity {
                        1
                    } else {
                        entry.seen.saturating_add(1)
                    };
                    entry.seen = if is_consequence { 0 } else { lasted };
                    entry.missed = 0;
                    entry.ended_ms = None;
                    entry.finding = Finding {
                        since_ms: entry.finding.since_ms,
                        ..finding
                    };
                }
                None if entry.ended_ms.is_some()
                    || (entry.confirmed.is_some() && !was_checked(&entry.finding)) => {}
                None => {
                    // A miss decrements `seen` instead of resetting it, so that a fault that appears in most rounds is
                    // eventually confirmed.
                    entry.seen = entry.seen.saturating_sub(1);
                    entry.missed += 1;
                    if entry.missed >= END_AFTER_ROUNDS {
                        entry.ended_ms = Some(now_ms);
                        changes
                            .ended
                            .extend(entry.confirmed.map(|_| entry.finding.clone()));
                    }
                }
            }
            let is_muted = is_muted(&self.mutes, now_ms, &entry.finding);
            entry.is_closed = entry.ended_ms.is_some()
                && entry.announced.is_none()
                && (!entry.is_alert() || is_muted);
        }
        // When a node goes down, the findings that this causes may appear one round later. In the round that confirms
        // `NODE_DOWN`, other findings are therefore confirmed one round early, so that all are sent in the same
        // message.
        let early = self
            .entries
            .iter()
            .any(|entry| entry.finding.is(code::NODE_DOWN) && entry.awaits_confirmation(0));
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| entry.awaits_confirmation(early.into()))
        {
            entry.confirmed = Some(entry.finding.severity);
            changes.started.push(entry.finding.clone());
        }
        self.forget_old(now_ms);
        changes
    }

    fn add_entries(&mut self, now_ms: i64, found: &BTreeMap<(String, Subject), Finding>) {
        self.entries
            .retain(|entry| !(entry.is_closed && found.contains_key(&entry.finding.key())));
        let mut new = found.clone();
        let mut counts = BTreeMap::<_, usize>::new();
        let mut count = |finding: &Finding| {
            *counts
                .entry((finding.code.clone(), finding.severity))
                .and_modify(|count| *count += 1)
                .or_insert(1)
        };
        for entry in self.entries.iter().filter(|entry| !entry.is_closed) {
            new.remove(&entry.finding.key());
            count(&entry.finding);
        }
        for mut finding in new
            .into_values()
            .filter(|finding| count(finding) <= PER_CODE_MAX)
        {
            finding.since_ms.get_or_insert(now_ms);
            self.entries.push(Entry {
                finding,
                ended_ms: None,
                announced: None,
                still_open: None,
                confirmed: None,
                is_closed: false,
                seen: 0,
                missed: 0,
                round: self.round,
            });
        }
    }

    fn forget_old(&mut self, now_ms: i64) {
        self.entries
            .retain(|entry| entry.round + CLOSED_KEPT_ROUNDS >= self.round);
        self.mutes
            .retain(|mute| now_ms.saturating_sub(mute.set_ms) <= MUTE_MS_MAX);
        self.mutes
            .sort_by_key(|mute| std::cmp::Reverse(mute.until_ms));
        self.mutes.truncate(MUTES_MAX);
    }

    /// Merges another node's ledger into this one, keeping the newer version of each entry and mute.
    pub fn merge(&mut self, now_ms: i64, other: Self) {
        let mut entries = BTreeMap::<_, Entry>::new();
        for entry in self.entries.drain(..).chain(other.entries) {
            let age = |entry: &Entry| (entry.round, entry.announced.is_some());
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
        if code != ALL_CODES && code::by_name(&code).is_none() {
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

    /// Returns the entries whose start or end has yet to be sent to the receiver.
    pub fn unsent(&self, now_ms: i64) -> Vec<Entry> {
        let is_unsent = |entry: &&Entry| {
            let has_changed = entry.announced != entry.confirmed
                && !is_muted(&self.mutes, now_ms, &entry.finding);
            !entry.is_closed && entry.is_alert() && (entry.ended_ms.is_some() || has_changed)
        };
        let with_others = |entry: &Entry| {
            let other = self
                .open()
                .find(|other| other.is_alert() && other.finding.subject == entry.finding.subject);
            Entry {
                still_open: other.map(|other| other.finding.code.clone()),
                ..entry.clone()
            }
        };
        self.entries
            .iter()
            .filter(is_unsent)
            .map(with_others)
            .collect()
    }

    /// Records that the receiver has accepted `sent`, the entries that [`Self::unsent`] returned.
    pub fn mark_sent(&mut self, sent: &[Entry]) {
        self.round += 1;
        let sent: BTreeMap<_, _> = sent
            .iter()
            .map(|entry| (entry.finding.key(), entry))
            .collect();
        for entry in &mut self.entries {
            if let Some(sent) = sent.get(&entry.finding.key()) {
                entry.announced = sent.confirmed.filter(|_| sent.ended_ms.is_none());
                entry.is_closed = sent.ended_ms.is_some() && entry.ended_ms.is_some();
                entry.round = self.round;
            }
        }
    }

    /// Closes the ended entries without sending a message, for a node that has no receiver.
    pub fn close_ended(&mut self) {
        for entry in &mut self.entries {
            entry.is_closed = entry.ended_ms.is_some();
        }
    }

    /// The entries that have not ended.
    pub fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.ended_ms.is_none())
    }

    /// The open findings that have lasted for their delay.
    pub fn confirmed(&self) -> impl Iterator<Item = &Finding> {
        self.open()
            .filter(|entry| entry.confirmed.is_some())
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
            .filter(|entry| entry.confirmed.is_some() && !entry.is_closed);
        let entries: BTreeMap<_, _> = entries
            .map(|entry| {
                (
                    entry.finding.key(),
                    (entry.confirmed, entry.announced, entry.ended_ms),
                )
            })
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
