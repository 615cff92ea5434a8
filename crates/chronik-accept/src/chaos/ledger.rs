//! Records what the clients sent and received: a history for each topic, and the records that are still outstanding.
//!
//! A record is outstanding until it is acknowledged and every group has read it. The checker of `chronik-verify` finds
//! losses, duplicates and reordering in the histories. These rules apply to repeated reads:
//!
//! - A consumer may read a record again only after a partition assignment, and never below its group's committed
//!   offset.
//! - A share consumer may read a record again, unless the broker confirmed the record's acceptance before that consumer
//!   was opened. A consumer that was already open may still receive the record, because the libraries prefetch, and its
//!   fetch may have begun before the confirmation.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use chronik_types::PartitionId;
use chronik_verify::content::{content, identify};
use chronik_verify::history::{Isolation, Operation, Outcome, Read, Value};
use chronik_verify::workload::value;
use chronik_verify::{Recorder, Workload, check};
use rand::Rng;

use super::client::Library;
use super::members::{self, Protocol};
use crate::Failure;

/// No record of this topic is ever deleted.
pub(super) const STEADY: &str = "steady";
/// The topic that DeleteRecords is sent to.
pub(super) const TRIMMED: &str = "trimmed";
/// This topic is deleted and created again.
pub(super) const RECREATED: &str = "recreated";
pub(super) const TOPICS: [&str; 3] = [STEADY, TRIMMED, RECREATED];
pub(super) const PARTITIONS: i32 = 3;

/// What a client program reports; see `client.rs`.
#[derive(Debug)]
pub(super) enum Event<'a> {
    Acked {
        id: u64,
        offset: Option<u64>,
    },
    Assigned {
        member: u32,
        topic: &'a str,
        partition: i32,
    },
    Read {
        member: u32,
        topic: &'a str,
        partition: i32,
        offset: u64,
        content: Vec<u8>,
    },
    Opening {
        member: u32,
    },
    Accepted {
        topic: &'a str,
        partition: i32,
        offset: u64,
    },
    Left {
        member: u32,
    },
    Deadlocked,
    Fatal(&'a str),
}

/// A problem that makes the run fail.
#[derive(Clone, Debug)]
pub(super) struct Anomaly {
    /// When the anomaly occurred, measured from the start of the run.
    pub(super) at: Duration,
    pub(super) text: String,
}

/// The progress of one client library.
#[derive(Debug, Default)]
pub(super) struct Work {
    sent: u64,
    /// Acknowledged records, by topic.
    pub(super) acked: BTreeMap<&'static str, u64>,
    /// Received records, by member.
    pub(super) read: BTreeMap<u32, u64>,
    /// Members that have left and not joined again.
    pub(super) left: BTreeSet<u32>,
    /// The number of deadlocked consumers that were replaced. A group must receive every record even if one of its
    /// consumers was replaced.
    pub(super) deadlocks: u64,
    /// The number of confirmed acceptances in the library's share group.
    pub(super) accepted: u64,
    /// For each share member, the value of `accepted` when its current consumer was opened.
    accepted_at_opening: BTreeMap<u32, u64>,
}

/// The state of a run's clients.
#[derive(Debug)]
pub(super) struct Ledger {
    started: Instant,
    topics: BTreeMap<&'static str, Topic>,
    /// Deleted topics; their histories are checked at the end.
    deleted: Vec<Workload>,
    outstanding: BTreeMap<Value, Sent>,
    work: [Work; 3],
    anomalies: Vec<Anomaly>,
}

/// One topic, from its creation to its deletion.
#[derive(Debug)]
struct Topic {
    workload: Workload,
    /// Whether sending to the topic is paused.
    is_paused: bool,
    /// The partitions in which each library has an acknowledged record.
    written: BTreeSet<(Library, i32)>,
    /// For each partition, the offset of the last DeleteRecords.
    log_starts: BTreeMap<i32, u64>,
    /// The next expected offset, by member process and partition. An entry is absent until the first read after an
    /// assignment.
    positions: BTreeMap<(u32, i32), u64>,
    /// An offset that the group is known to have committed, by group and partition.
    commits: BTreeMap<(Library, Protocol, i32), u64>,
    /// For each library, partition and offset, the value of `Work::accepted` just after the record's first confirmed
    /// acceptance. Values start at 1.
    acceptances: BTreeMap<(Library, i32, u64), u64>,
    /// The lowest offset at which a member may resume, by member process and partition. It is the group's known
    /// committed offset at the time of the assignment. A later commit cannot serve as this limit, because the member
    /// itself may have made that commit, for records whose reads it has not reported yet.
    resume_floors: BTreeMap<(u32, i32), u64>,
}

/// An outstanding record.
#[derive(Debug)]
struct Sent {
    producer: Library,
    topic: &'static str,
    partition: i32,
    invoked_ns: u64,
    is_acked: bool,
    unread_by: BTreeSet<(Library, Protocol)>,
}

impl Ledger {
    pub(super) fn new(started: Instant) -> Self {
        Self {
            started,
            topics: TOPICS.map(|name| (name, Topic::new(name, started))).into(),
            deleted: Vec::new(),
            outstanding: BTreeMap::new(),
            work: Default::default(),
            anomalies: Vec::new(),
        }
    }

    pub(super) fn work(&self, library: Library) -> &Work {
        &self.work[library as usize]
    }

    /// The history of a topic since its last creation.
    pub(super) fn workload(&self, topic: &str) -> Workload {
        self.topics[topic].workload.clone()
    }

    /// Registers a new record and returns its id and content. Returns `None` while sending to the topic is paused.
    pub(super) fn send(
        &mut self,
        library: Library,
        topic: &'static str,
        partition: i32,
        bytes: usize,
    ) -> Option<(Value, Vec<u8>)> {
        let state = self.topics.get(topic).filter(|topic| !topic.is_paused)?;
        let sent = Sent {
            producer: library,
            topic,
            partition,
            invoked_ns: state.workload.recorder.stamp(),
            is_acked: false,
            unread_by: groups_of(topic),
        };
        let work = &mut self.work[library as usize];
        work.sent += 1;
        let id = value(process(library, 0), work.sent);
        self.outstanding.insert(id, sent);
        Some((id, content(process(library, 0), work.sent, bytes)))
    }

    pub(super) fn handle(&mut self, library: Library, event: Event<'_>) {
        let handled = match event {
            Event::Acked { id, offset } => self.acknowledge(Value(id), offset),
            Event::Assigned {
                member,
                topic,
                partition,
            } => self
                .topic(topic)
                .map(|topic| topic.record_assignment(library, member, partition)),
            Event::Read {
                member,
                topic,
                partition,
                offset,
                content,
            } => identify(&content)
                .ok_or_else(|| format!("{topic}-{partition} offset {offset} is corrupt"))
                .and_then(|(producer, number)| {
                    let value = value(producer, number);
                    self.read(library, member, (topic, partition), Read { offset, value })
                }),
            Event::Opening { member } => {
                let work = &mut self.work[library as usize];
                work.accepted_at_opening.insert(member, work.accepted);
                Ok(())
            }
            Event::Accepted {
                topic,
                partition,
                offset,
            } => self.accept(library, (topic, partition), offset),
            Event::Left { member } => {
                self.work[library as usize].left.insert(member);
                Ok(())
            }
            Event::Deadlocked => {
                self.work[library as usize].deadlocks += 1;
                Ok(())
            }
            Event::Fatal(text) => Err(format!("fatal error: {text}")),
        };
        if let Err(text) = handled {
            self.report(self.started.elapsed(), format!("{library}: {text}"));
        }
    }

    fn topic(&mut self, name: &str) -> Result<&mut Topic, String> {
        let topic = self.topics.get_mut(name);
        topic.ok_or_else(|| format!("unknown topic {name}"))
    }

    fn acknowledge(&mut self, id: Value, offset: Option<u64>) -> Result<(), String> {
        let sent = self.outstanding.get_mut(&id).filter(|sent| !sent.is_acked);
        let sent = sent.ok_or_else(|| format!("{id} is acknowledged but not in flight"))?;
        sent.is_acked = true;
        self.topics[sent.topic].record_send(id, sent, offset);
        if let Some(topic) = self.topics.get_mut(sent.topic) {
            topic.written.insert((sent.producer, sent.partition));
        }
        let acked = &mut self.work[sent.producer as usize].acked;
        *acked.entry(sent.topic).or_default() += 1;
        if sent.unread_by.is_empty() {
            self.outstanding.remove(&id);
        }
        Ok(())
    }

    fn accept(
        &mut self,
        library: Library,
        (topic, partition): (&str, i32),
        offset: u64,
    ) -> Result<(), String> {
        self.work[library as usize].accepted += 1;
        let key = (library, partition, offset);
        let number = self.work(library).accepted;
        self.topic(topic)?.acceptances.entry(key).or_insert(number);
        Ok(())
    }

    fn read(
        &mut self,
        library: Library,
        member: u32,
        (topic, partition): (&str, i32),
        read: Read,
    ) -> Result<(), String> {
        *self.work[library as usize].read.entry(member).or_default() += 1;
        if let Some(sent) = self.outstanding.get_mut(&read.value) {
            sent.unread_by.remove(&(library, Protocol::of(member)));
            if sent.is_acked && sent.unread_by.is_empty() {
                self.outstanding.remove(&read.value);
            }
        }
        let opened = self.work(library).accepted_at_opening.get(&member).copied();
        let state = self.topic(topic)?;
        let offset = read.offset;
        state.record_read(library, member, partition, read)?;
        match (state.acceptances.get(&(library, partition, offset)), opened) {
            (Some(accepted), Some(opened)) if *accepted <= opened => Err(format!(
                "member {member} received {topic}-{partition} offset {offset}, whose acceptance was confirmed before \
                 its consumer was opened"
            )),
            _ => Ok(()),
        }
    }

    /// Records that a member has rejoined. Call this before the member joins.
    pub(super) fn joining(&mut self, library: Library, member: u32) {
        self.work[library as usize].left.remove(&member);
    }

    /// Stops or resumes the sending of records to a topic.
    pub(super) fn set_paused(&mut self, topic: &str, is_paused: bool) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.is_paused = is_paused;
        }
    }

    /// Whether no record of the topic is outstanding.
    pub(super) fn is_drained(&self, topic: &str) -> bool {
        self.outstanding.values().all(|sent| sent.topic != topic)
    }

    /// Resumes the sending of records to a drained topic whose partitions have expired their producer state.
    pub(super) fn producers_expired(&mut self, topic: &str) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.written.clear();
            topic.is_paused = false;
        }
    }

    /// Whether every library has an acknowledged record in every partition of the topic.
    pub(super) fn is_written_by_all(&self, topic: &str) -> bool {
        self.topics[topic].written.len() == Library::ALL.len() * PARTITIONS as usize
    }

    /// How long ago the oldest outstanding record was sent; zero if there is none.
    pub(super) fn backlog_age(&self) -> Duration {
        let now = self.started.elapsed();
        let oldest = self.outstanding.values().map(|sent| sent.invoked_ns).min();
        now.saturating_sub(oldest.map_or(now, Duration::from_nanos))
    }

    pub(super) fn log_start(&self, topic: &str, partition: i32) -> u64 {
        let start = self.topics[topic].log_starts.get(&partition);
        start.copied().unwrap_or(0)
    }

    /// Allows consumers to skip to the offset `before` from now on. Call this before sending DeleteRecords.
    pub(super) fn deleting_records(&mut self, topic: &str, partition: i32, before: u64) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.log_starts.insert(partition, before);
        }
    }

    pub(super) fn committed(
        &mut self,
        library: Library,
        member: u32,
        (topic, partition): (&str, i32),
        offset: u64,
    ) {
        if let Some(topic) = self.topics.get_mut(topic) {
            let known = topic
                .commits
                .entry((library, Protocol::of(member), partition))
                .or_default();
            *known = offset.max(*known);
        }
    }

    /// Begins a new history for a drained topic, and resumes sending.
    pub(super) fn recreated(&mut self, topic: &'static str) {
        let old = self.topics.insert(topic, Topic::new(topic, self.started));
        self.deleted.extend(old.map(|old| old.workload));
    }

    /// Fails if any anomaly has occurred. A record that is outstanding for longer than `wait_limit` counts as an
    /// anomaly.
    pub(super) fn check_progress(&mut self, wait_limit: Duration) -> Result<(), Failure> {
        let all = self.outstanding.iter();
        if let Some((id, sent)) = all.min_by_key(|(_, sent)| sent.invoked_ns)
            && let at = Duration::from_nanos(sent.invoked_ns)
            && self.started.elapsed() >= at + wait_limit
        {
            let missing = match sent.unread_by.first() {
                Some((library, protocol)) if sent.is_acked => {
                    format!(
                        "was acknowledged, but the {protocol} group of {library} did not receive it"
                    )
                }
                _ => "was not acknowledged".to_owned(),
            };
            let producer = sent.producer;
            let topic = sent.topic;
            let partition = sent.partition;
            let record = format!("{id}, sent by {producer} to {topic}-{partition},");
            self.report(at, format!("{record} {missing} within {wait_limit:?}"));
        }
        let first = self.anomalies.first();
        first.map_or(Ok(()), |first| Err(Failure::new(&first.text)))
    }

    /// Records why the run ended early, unless an anomaly ended it.
    pub(super) fn abort(&mut self, failure: &Failure) {
        let text = failure.to_string();
        if self.anomalies.iter().all(|known| known.text != text) {
            self.report(self.started.elapsed(), text);
        }
    }

    fn report(&mut self, at: Duration, text: String) {
        self.anomalies.push(Anomaly { at, text });
    }

    /// Checks the histories and returns all anomalies, oldest first. A history with an anomaly is
    /// written to the directory `keep`.
    pub(super) fn finish(&mut self, keep: &Path) -> Vec<Anomaly> {
        for (id, sent) in self.outstanding.iter().filter(|(_, sent)| !sent.is_acked) {
            self.topics[sent.topic].record_send(*id, sent, None);
        }
        let mut anomalies = std::mem::take(&mut self.anomalies);
        let current = self.topics.values().map(|topic| &topic.workload);
        for (index, workload) in current.chain(&self.deleted).enumerate() {
            let (history, violations) = workload.recorder.take();
            let at = self.started.elapsed();
            anomalies.extend(violations.into_iter().map(|text| Anomaly { at, text }));
            let found = check(&history);
            if found.is_empty() {
                continue;
            }
            let path = keep.join(format!("history-{index}-{}.jsonl", workload.topic));
            let kept = match std::fs::write(&path, history.to_json_lines()) {
                Ok(()) => format!("history in {}", path.display()),
                Err(error) => format!("cannot write {}: {error}", path.display()),
            };
            anomalies.extend(found.iter().map(|anomaly| Anomaly {
                at: Duration::from_nanos(history.entries[anomaly.entry()].returned_ns),
                text: format!("{anomaly}; {kept}"),
            }));
        }
        anomalies.sort_by_key(|anomaly| anomaly.at);
        anomalies
    }
}

impl Topic {
    fn new(name: &str, started: Instant) -> Self {
        let mut workload = Workload::new(name, PARTITIONS);
        workload.recorder = Recorder::with_clock(move || started.elapsed());
        Self {
            workload,
            is_paused: false,
            written: BTreeSet::new(),
            log_starts: BTreeMap::new(),
            positions: BTreeMap::new(),
            commits: BTreeMap::new(),
            acceptances: BTreeMap::new(),
            resume_floors: BTreeMap::new(),
        }
    }

    fn record_send(&self, value: Value, sent: &Sent, offset: Option<u64>) {
        let produce = Operation::Produce {
            at: self.workload.at(PartitionId::new(sent.partition)),
            value,
            offset,
            transaction: None,
        };
        let outcome = if sent.is_acked {
            Outcome::Ok
        } else {
            Outcome::Unknown
        };
        let recorder = &self.workload.recorder;
        recorder.ended(process(sent.producer, 0), sent.invoked_ns, outcome, produce);
    }

    fn record_assignment(&mut self, library: Library, member: u32, partition: i32) {
        let key = (process(library, member), partition);
        self.positions.remove(&key);
        let commit = self
            .commits
            .get(&(library, Protocol::of(member), partition));
        self.resume_floors.insert(key, commit.copied().unwrap_or(0));
    }

    fn record_read(
        &mut self,
        library: Library,
        member: u32,
        partition: i32,
        read: Read,
    ) -> Result<(), String> {
        let process = process(library, member);
        let offset = read.offset;
        let at = self.workload.at(PartitionId::new(partition));
        let position = match Protocol::of(member) {
            // A share consumer receives records in any order, so it has no position.
            Protocol::Share => None,
            _ => self.positions.insert((process, partition), offset + 1),
        };
        let commit = self.resume_floors.remove(&(process, partition));
        let result = match commit.filter(|commit| offset < *commit) {
            Some(commit) => Err(format!(
                "member {member} resumed {at} at offset {offset}, but its group had committed {commit}"
            )),
            None => Ok(()),
        };
        let log_start = self.log_starts.get(&partition).copied().unwrap_or(0);
        let sought = match position {
            None => Some(offset),
            // The consumer may skip ahead, because the records below the log start offset may have been deleted.
            Some(position) if position < log_start => Some(offset.clamp(position, log_start)),
            Some(_) => None,
        };
        let poll = Operation::Poll {
            at,
            sought,
            isolation: Isolation::ReadUncommitted,
            reads: vec![read],
        };
        let recorder = &self.workload.recorder;
        recorder.ended(process, recorder.stamp(), Outcome::Ok, poll);
        result
    }
}

/// The groups that subscribe to a topic.
fn groups_of(topic: &str) -> BTreeSet<(Library, Protocol)> {
    let of_library = |library| {
        members::of(library)
            .filter(|member| members::subscription(*member).contains(&topic))
            .map(move |member| (library, Protocol::of(member)))
    };
    Library::ALL.into_iter().flat_map(of_library).collect()
}

/// A random partition of a random topic.
pub(super) fn any_partition(rng: &mut impl Rng) -> (&'static str, i32) {
    let topic = TOPICS[rng.random_range(0..TOPICS.len())];
    (topic, rng.random_range(0..PARTITIONS))
}

/// Returns a client's process number in the history. The producers of the three libraries are 10, 20 and 30. A group
/// member has the number of its library's producer plus its member number.
fn process(library: Library, member: u32) -> u32 {
    10 * (library as u32 + 1) + member
}

/// The ledger, shared with the threads of the client programs.
#[derive(Clone, Debug)]
pub(super) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self(Arc::new(Mutex::new(ledger)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
