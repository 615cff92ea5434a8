//! Tracks the client errors that one node sees. Each kind has its own entry limit, so a flood of one kind does not hide
//! the others.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::clients::{Identity, pattern};
use crate::code::{self, Code};
use crate::text::{argument, plain};
use crate::{Finding, Now, Subject, combine};

const ENTRIES_PER_KIND: usize = 200;
/// The length of a counting window, in evaluation rounds. A fault's recent occurrences are those in the current and the
/// previous window.
const WINDOW: i64 = 10;
/// A fault that recurs within this many rounds continues the same finding.
const REMEMBERED_ROUNDS: i64 = 120;
/// The failed connections of a client to all nodes are added up over this many rounds. A client in a crash loop fails
/// only once in several minutes, and on another node each time.
const SLOW_WINDOW: i64 = 60;
/// The highest threshold of the faults that are added up over all nodes.
const SLOW_COUNT_MAX: usize = 5;
/// Requests for a missing topic count only once they have gone on for this many rounds, because the topic may be about
/// to be created.
const MISSING_TOPIC_ROUNDS: i64 = 2;
/// Java's producer asks for a topic for five minutes after its last write.
const DELETED_TOPIC_ROUNDS: i64 = 12;
const NAME_BYTES_MAX: usize = 1024;

/// What a client did wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    TooLarge,
    TimestampRefused,
    TimestampInSeconds,
    InvalidRecords,
    Fenced,
    TlsFailed,
    SaslMismatch,
    LoginFailed,
    Denied,
    /// A topic was auto-created under a name that looks like a typo. The fault's detail is the name of the similar
    /// topic.
    Typo,
    /// A topic was auto-created soon after its deletion. The fault's detail says what the new topic lacks, and is empty
    /// if it lacks only the records.
    Recreated,
    /// A client that looks like a producer asked for the metadata of a topic that does not exist.
    MissingTopicWritten,
    /// Any other client did so. It may be a consumer or a tool that waits for the topic.
    MissingTopicAwaited,
    /// Like `MissingTopicWritten`, but the topic has been deleted.
    DeletedTopicWritten,
    /// Like `MissingTopicAwaited`, but the topic has been deleted.
    DeletedTopicAwaited,
    /// The client was using a topic when that was deleted. The fault's detail is the user who deleted it.
    DeletedInUse,
    ShortLivedProducer,
    CommitStorm,
}

impl Fault {
    /// Returns the fault's finding code, the number of occurrences needed to raise the finding, and the number of
    /// evaluation rounds for which the finding then lasts.
    const fn rule(self) -> (&'static Code, u64, i64) {
        match self {
            Self::TooLarge => (code::RECORDS_TOO_LARGE, 1, 20),
            Self::TimestampRefused => (code::TIMESTAMPS_REFUSED, 1, 20),
            Self::TimestampInSeconds => (code::TIMESTAMPS_IN_SECONDS, 1, 20),
            Self::InvalidRecords => (code::RECORDS_REFUSED, 1, 20),
            // The threshold is 4 because a normal replacement of a producer already fences up to two of its connections
            // to a node.
            Self::Fenced => (code::TRANSACTIONAL_ID_SHARED, 4, 20),
            Self::TlsFailed => (code::TLS_FAILING, 5, 20),
            Self::SaslMismatch => (code::SASL_MISMATCH, 5, 20),
            Self::LoginFailed => (code::LOGINS_FAILING, 5, 20),
            Self::Denied => (code::REQUESTS_DENIED, 10, 20),
            Self::Typo => (code::TOPIC_TYPO, 1, 120),
            Self::Recreated => (code::TOPIC_RECREATED, 1, 120),
            // A producer retries every second, and a tool that polls for the topic asks far less often.
            Self::MissingTopicWritten | Self::DeletedTopicWritten => (code::TOPIC_MISSING, 21, 20),
            Self::MissingTopicAwaited | Self::DeletedTopicAwaited => (code::TOPIC_MISSING, 5, 20),
            Self::DeletedInUse => (code::TOPIC_DELETED, 1, 120),
            Self::ShortLivedProducer => (code::PRODUCER_CHURN, 30, 20),
            Self::CommitStorm => (code::COMMIT_STORM, 2, 20),
        }
    }

    /// Whether the fault keeps a client from connecting at all, so that it may crash and try another node.
    const fn is_counted_across_nodes(self) -> bool {
        matches!(
            self,
            Self::TlsFailed | Self::SaslMismatch | Self::LoginFailed
        )
    }

    /// For how many rounds the fault must have recurred before it is a finding.
    const fn rounds_min(self) -> i64 {
        match self {
            Self::MissingTopicWritten | Self::MissingTopicAwaited | Self::DeletedTopicAwaited => {
                MISSING_TOPIC_ROUNDS
            }
            Self::DeletedTopicWritten => DELETED_TOPIC_ROUNDS,
            _ => 0,
        }
    }

    /// Checks the maximum timestamp of an accepted batch against the topic's retention. Returns a fault if the batch
    /// looks expired because its timestamps are in seconds.
    pub fn of_timestamp(timestamp: i64, now_ms: i64, retention_ms: u64) -> Option<Self> {
        const YEAR_SECONDS: i64 = 365 * 86_400;
        let seconds = now_ms / 1000;
        let is_expired =
            timestamp >= 0 && u64::try_from(now_ms - timestamp).is_ok_and(|age| age > retention_ms);
        let is_in_seconds =
            (seconds - 20 * YEAR_SECONDS..seconds + YEAR_SECONDS).contains(&timestamp);
        (is_expired && is_in_seconds).then_some(Self::TimestampInSeconds)
    }

    fn describe(self, subject: &Subject, detail: &str) -> Finding {
        let code = self.rule().0;
        let name = argument(subject.parts().1);
        let finding = |cause: String| Finding::new(code, subject.clone(), cause);
        let broker_time = format!(
            "{}, or have the broker set them: `chronik topic alter {name} --config \
             message.timestamp.type=LogAppendTime`",
            code.remedy
        );
        match self {
            Self::TooLarge => finding(format!("{subject} refused records that are too large: {detail}"))
                .with_remedy(format!("send smaller records, or raise that limit, as in `chronik topic alter {name} \
                                      --config max.message.bytes=BYTES`")),
            Self::TimestampRefused => finding(format!("{subject} refused records for their timestamps: \
                {detail}")).with_remedy(broker_time),
            Self::TimestampInSeconds => finding(format!("{subject} gets records with timestamps in seconds, such as \
                {detail}, which consumers read as 1970")).with_remedy(broker_time),
            Self::InvalidRecords => finding(format!("{subject} refused invalid records: {detail}")),
            Self::Fenced => finding(format!("producers with the {subject} are fenced again and again")),
            Self::TlsFailed | Self::SaslMismatch => finding(format!("connections to {subject} fail: \
                {detail}")), Self::LoginFailed => finding(format!("logins fail: {detail}")),
            Self::Denied => finding(format!("ACLs deny {subject} {detail}")),
            Self::Typo => finding(format!("{subject}, which looks like a typo of {detail}, was created automatically \
                                           by a request"))
                .with_remedy(format!("correct the name in the client, move the topic's records, and run `chronik \
                                      topic delete {name}`; auto.create.topics.enable=false prevents this"))
                .in_topic(detail),
            Self::Recreated => finding(format!("{subject} was deleted, and a request created it again {detail}")
                .trim_end().to_owned())
                .with_remedy(format!("to delete it for good, stop the client first; to get the deleted topic back, \
                                      run `chronik undo topic {name}`; \
                                      auto.create.topics.enable=false prevents this"))
                .as_note_if(detail.is_empty()),
            Self::DeletedInUse => finding(format!("{detail} deleted {subject} while clients were using it"))
                .with_remedy(format!("if that was a mistake, run `chronik undo topic {name}`; otherwise stop the \
                                      clients, and run `chronik undo purge {name}`")),
            Self::DeletedTopicWritten | Self::DeletedTopicAwaited => {
                finding(format!("{subject} was deleted, and clients keep asking for it"))
                    .with_remedy(format!("stop the clients, or run `chronik undo topic {name}`"))
                    .as_note_if(self == Self::DeletedTopicAwaited)
            }
            Self::MissingTopicWritten | Self::MissingTopicAwaited => {
                finding(format!("{subject} does not exist, and clients keep asking for it"))
                    .with_remedy(format!("correct the name in the client, or run `chronik topic create {name}`"))
                    .as_note_if(self == Self::MissingTopicAwaited)
            }
            Self::ShortLivedProducer => finding("a new producer is opened for every one or two writes".to_owned()),
            Self::CommitStorm => finding(format!("{subject} gets {detail} commits a second on one connection")),
        }
    }
}

/// The recorded faults by kind, subject and client. The client id in the key is reduced to its pattern.
#[derive(Debug, Default)]
pub struct Faults(BTreeMap<Fault, BTreeMap<(Subject, Identity), Entry>>);

#[derive(Debug, Default)]
struct Entry {
    /// The last two distinct client ids, the latest first.
    client_ids: Vec<String>,
    detail: String,
    first_ms: i64,
    last_ms: i64,
    count: u64,
    longest_pause_ms: i64,
    /// The occurrences in the window that contains `last_ms`, and in the previous window.
    recent: [u64; 2],
    /// The times of the last occurrences, the latest first.
    times_ms: VecDeque<i64>,
}

impl Entry {
    fn finding(&self, fault: Fault, subject: &Subject, client: &Identity) -> Finding {
        let mut finding = fault.describe(subject, &self.detail).since(self.first_ms);
        finding.count = Some(self.count).filter(|_| fault != Fault::CommitStorm);
        finding.clients.extend(self.client_ids.iter().map(|id| {
            Identity {
                client_id: id.clone(),
                ..client.clone()
            }
            .to_string()
        }));
        finding
    }
}

/// A fault that is too rare on one node to be a finding, but may be one together with those on the other nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Suspicion {
    pub finding: Finding,
    /// The client's IP address.
    address: String,
    /// The number of recent occurrences on this node, and the number that a finding needs.
    recent: u64,
    needed: u64,
    /// Whether the last occurrence was so recent that the fault has not ended.
    is_current: bool,
}

/// Returns the findings of the suspicions that, added up over all nodes, reach their threshold.
pub fn confirm(suspicions: Vec<Suspicion>) -> Vec<Finding> {
    let mut of_clients = BTreeMap::<_, Vec<_>>::new();
    for suspicion in suspicions {
        of_clients
            .entry((suspicion.finding.key(), suspicion.address.clone()))
            .or_default()
            .push(suspicion);
    }
    let confirmed = of_clients.into_values().filter(|alike| {
        let recent = alike
            .iter()
            .fold(0_u64, |sum, suspicion| sum.saturating_add(suspicion.recent));
        alike
            .iter()
            .any(|suspicion| suspicion.is_current && recent >= suspicion.needed)
    });
    confirmed
        .flatten()
        .map(|suspicion| suspicion.finding)
        .collect()
}

impl Faults {
    /// Records an occurrence. Returns whether it should be logged, which is true for the client's first such fault in
    /// the current counting window, unless the table is full.
    pub fn record(
        &mut self,
        now: Now,
        fault: Fault,
        subject: Subject,
        mut client: Identity,
        detail: &str,
    ) -> bool {
        if subject.parts().1.len() > NAME_BYTES_MAX {
            return false;
        }
        let generic = pattern(&client.client_id);
        let client_id = std::mem::replace(&mut client.client_id, generic);
        let entries = self.0.entry(fault).or_default();
        let key = (subject, client);
        let is_full = entries.len() >= ENTRIES_PER_KIND;
        if is_full && !entries.contains_key(&key) {
            let least = entries
                .iter()
                .min_by_key(|(_, entry)| (entry.count > 1, entry.last_ms));
            let least = least.expect("the table is full").0.clone();
            entries.remove(&least);
        }
        let entry = entries.entry(key).or_insert_with(|| Entry {
            first_ms: now.ms,
            ..Entry::default()
        });
        entry.longest_pause_ms = entry
            .longest_pause_ms
            .max(now.since(entry.last_ms.max(entry.first_ms)));
        entry.recent = match now.ms / now.rounds(WINDOW) - entry.last_ms / now.rounds(WINDOW) {
            0 => [entry.recent[0] + 1, entry.recent[1]],
            1 => [1, entry.recent[0]],
            _ => [1, 0],
        };
        if !entry.client_ids.contains(&client_id) {
            entry.client_ids.truncate(1);
            entry.client_ids.insert(0, client_id);
        }
        entry.times_ms.truncate(SLOW_COUNT_MAX - 1);
        entry.times_ms.push_front(now.ms);
        entry.last_ms = now.ms;
        entry.detail = plain(detail.trim_end_matches('.'));
        entry.count += 1;
        entry.recent[0] == 1 && !is_full
    }

    /// Returns the current findings and suspicions, and removes the faults that have expired.
    pub fn evaluate(&mut self, now: Now) -> (Vec<Finding>, Vec<Suspicion>) {
        let mut findings = Vec::new();
        let mut suspicions = Vec::new();
        for (fault, entries) in &mut self.0 {
            let (_, needed, lasts) = fault.rule();
            entries.retain(|_, entry| {
                now.since(entry.last_ms).saturating_abs() < now.rounds(REMEMBERED_ROUNDS)
            });
            let mut of_subjects = BTreeMap::<&Subject, u64>::new();
            for ((subject, _), entry) in entries
                .iter()
                .filter(|(_, entry)| now.is_within(lasts, entry.last_ms))
            {
                *of_subjects.entry(subject).or_default() += entry.recent.iter().sum::<u64>();
            }
            for ((subject, client), entry) in &*entries {
                let recent = if *fault == Fault::Fenced {
                    of_subjects.get(subject).copied().unwrap_or(0)
                } else {
                    entry.recent.iter().sum()
                };
                let is_current =
                    now.since(entry.last_ms) < now.rounds(lasts).max(2 * entry.longest_pause_ms);
                let has_lasted =
                    (entry.last_ms - entry.first_ms).max(0) >= now.rounds(fault.rounds_min());
                if recent >= needed && is_current && has_lasted {
                    findings.push(entry.finding(*fault, subject, client));
                } else if fault.is_counted_across_nodes()
                    && now.is_within(SLOW_WINDOW, entry.last_ms)
                {
                    suspicions.push(Suspicion {
                        finding: entry.finding(*fault, subject, client),
                        address: client.address.clone(),
                        recent: entry
                            .times_ms
                            .iter()
                            .filter(|at_ms| now.is_within(SLOW_WINDOW, **at_ms))
                            .count() as u64,
                        needed,
                        is_current: now.is_within(lasts, entry.last_ms),
                    });
                }
            }
        }
        (combine(findings), suspicions)
    }
}

/// Whether a new topic's name differs from an existing one only in separators or case, or by one typo in a word. Names
/// that differ in a number or in a short word count as a series, not as a typo.
pub fn is_typo(new: &str, existing: &str) -> bool {
    const WORD_MIN: usize = 5;
    const SEPARATORS: [char; 3] = ['.', '-', '_'];
    if new == existing
        || new.len().abs_diff(existing.len()) > 1
        || new.matches(SEPARATORS).count() != existing.matches(SEPARATORS).count()
    {
        return false;
    }
    let mut differing = new
        .split(SEPARATORS)
        .zip(existing.split(SEPARATORS))
        .filter(|(word, other)| !word.eq_ignore_ascii_case(other));
    let Some((one, other)) = differing.next() else {
        return true;
    };
    let is_word = |word: &str| word.chars().skip(1).all(|c| c.is_ascii_lowercase());
    differing.next().is_none()
        && other.len() >= WORD_MIN
        && is_word(one)
        && is_word(other)
        && strsim::osa_distance(one, other) == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(minutes: i64) -> Now {
        Now {
            ms: 1_800_000_000_000 + minutes * 60_000,
            interval_ms: 30_000,
        }
    }

    #[test]
    fn a_flood_keeps_repeated_faults_and_other_kinds() {
        let mut faults = Faults::default();
        let mut record = |fault, topic: &str| {
            faults.record(
                at(0),
                fault,
                Subject::Topic(topic.into()),
                Identity::default(),
                "",
            )
        };
        assert!(record(Fault::InvalidRecords, "once") && record(Fault::TooLarge, "0-twice"));
        assert!(!record(Fault::TooLarge, "0-twice"));
        let logged = (0..5000)
            .filter(|n| record(Fault::TooLarge, &n.to_string()))
            .count();
        let found = faults.evaluate(at(9)).0;
        assert_eq!(
            (logged, found.len()),
            (ENTRIES_PER_KIND - 1, ENTRIES_PER_KIND + 1)
        );
        assert!(["once", "0-twice"].iter().all(|name| {
            found
                .iter()
                .any(|finding| finding.subject.parts().1 == *name)
        }));
        assert_eq!(faults.evaluate(at(10)).0, []);
    }

    #[test]
    fn a_new_producer_per_request_is_a_finding_but_one_per_minute_is_not() {
        for (per_minute, expected) in [(1, 0), (10, 1)] {
            let mut faults = Faults::default();
            for n in 0..200 {
                let client = Identity {
                    client_id: format!("producer-{n}"),
                    ..Identity::default()
                };
                faults.record(
                    at(n / per_minute),
                    Fault::ShortLivedProducer,
                    Subject::Client("a".into()),
                    client,
                    "",
                );
            }
            assert_eq!(faults.evaluate(at(200 / per_minute)).0.len(), expected);
        }
    }

    #[test]
    fn typos_are_distinguished_from_a_series_of_names() {
        for new in [
            "shop.ordres",
            "shop.order",
            "shop-orders",
            "Shop.Orders",
            "shop.orderss",
        ] {
            assert!(is_typo(new, "shop.orders"), "{new}");
        }
        for (new, old) in [
            ("orders2", "orders"),
            ("orders-de", "orders-dk"),
            ("topicB", "topicA"),
            ("log-10001", "log-10002"),
            ("a", "a"),
        ] {
            assert!(!is_typo(new, old), "{new}");
        }
    }

    #[test]
    fn a_crash_loop_over_three_nodes_is_found_and_a_single_typo_is_not() {
        let mut nodes: [Faults; 3] = Default::default();
        let mut fail = |minute: i64| {
            let now = Now {
                ms: minute * 60_000,
                interval_ms: 30_000,
            };
            let subject = Subject::Client("User:shop".to_owned());
            nodes[minute as usize / 5 % 3].record(
                now,
                Fault::LoginFailed,
                subject,
                Identity::default(),
                "",
            );
            let reports: Vec<_> = nodes
                .iter_mut()
                .map(|faults| faults.evaluate(now))
                .collect();
            assert!(reports.iter().all(|(findings, _)| findings.is_empty()));
            combine(confirm(
                reports
                    .into_iter()
                    .flat_map(|(_, suspicions)| suspicions)
                    .collect(),
            ))
            .len()
        };
        assert_eq!(
            [5, 10, 15, 20, 25, 30, 500].map(&mut fail),
            [0, 0, 0, 0, 1, 1, 0]
        );
    }
}
