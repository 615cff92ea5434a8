//! The findings of one group, from its latest sample and its history.

use std::collections::BTreeSet;

use chronik_config::name;

use super::partition::PartitionTrack;
use super::track::Track;
use super::{
    GroupSample, LINGER_ROUNDS, LogInfo, Member, PartitionSample, TopicSample, rebalances,
};
use crate::code::{self, Code};
use crate::text::{and_others, argument, plain, records, span};
use crate::{Finding, Now, Subject};

/// The client id of Kafka's console consumer.
const CONSOLE_CLIENT_ID: &str = "console-consumer";
/// The client id of `chronik consume`.
const CLI_CLIENT_ID: &str = "chronik";
/// The start of the client id of a sink task in Kafka Connect.
const CONNECT_CLIENT_ID_PREFIX: &str = "connector-consumer-";
/// Kafka Streams puts this into the client id of its consumers.
const STREAMS_CLIENT_ID_PART: &str = "-StreamThread-";

/// The number of evaluation rounds for which a new coordinator keeps a finding of the previous coordinator. The new
/// coordinator needs that much history to detect the same problem itself.
const INHERITED_ROUNDS: i64 = 14;
/// The number of evaluation rounds for which a new coordinator keeps an inherited `group_falling_behind` finding if it
/// observes no lag growth itself.
const INHERITED_GROWTH_ROUNDS: i64 = 4;
/// How many expired offsets a remedy lists.
const OFFSETS_LISTED_MAX: usize = 20;
/// Unread records are at risk once this share of their retention is used up.
const AT_RISK_PERCENT: u64 = 75;
/// A lower threshold than `AT_RISK_PERCENT`, for records that retention will delete within [`SOON_ROUNDS`].
const SOON_PERCENT: u64 = 40;
const SOON_ROUNDS: i64 = 10;
/// If a group has members, its records count as at risk only after its lag has not shrunk for this many evaluation
/// rounds.
const NO_PROGRESS_ROUNDS: i64 = 6;
/// A Kafka Streams application commits nothing while it restores its state. For this many rounds after a member has
/// joined, its wait is only a note.
const RESTORE_ROUNDS: i64 = 120;
/// For this many rounds, the wait for a group's first commit on one of its partitions is only a note.
const FIRST_COMMIT_ROUNDS: i64 = 120;
/// Replaces [`FIRST_COMMIT_ROUNDS`] for a sink of Kafka Connect.
const FIRST_FILE_ROUNDS: i64 = 2880;
/// A group is falling behind once its lag has grown for this many evaluation rounds, and it has committed in at least
/// [`COMMIT_ROUNDS_MIN`] of them.
const GROWTH_ROUNDS_MIN: i64 = 10;
const COMMIT_ROUNDS_MIN: u32 = 3;
/// A growing lag is reported as a note for this many evaluation rounds, and as a warning after that.
const GROWTH_NOTE_ROUNDS: i64 = 60;
/// Replaces [`GROWTH_NOTE_ROUNDS`] while the producers write far more than usual, which may be a backfill.
const BACKFILL_NOTE_ROUNDS: i64 = 720;
/// How long a topic may be without a consumer before that is reported.
const UNASSIGNED_ROUNDS: i64 = 12;
/// The expiry of offsets is reported at most a day ahead.
const EXPIRY_NOTICE_MS_MAX: i64 = 86_400_000;

/// A partition that the group reads, and whose leader has responded.
struct Row<'a> {
    topic: &'a TopicSample,
    sample: &'a PartitionSample,
    log: &'a LogInfo,
    track: &'a PartitionTrack,
}

impl Row<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic.name, self.sample.partition)
    }

    fn next_offset(&self) -> i64 {
        self.track.next_unread.max(self.log.start)
    }

    fn lag(&self) -> i64 {
        self.track.lag(self.log)
    }
}

struct Case<'a> {
    now: Now,
    group: &'a GroupSample,
    track: &'a Track,
    rows: Vec<Row<'a>>,
    /// The group's name as an argument of a shell command.
    id: String,
}

fn failed_jobs(group: &GroupSample) -> Option<Finding> {
    let of_topic = |topic: &TopicSample| -> i64 {
        let counts = topic.partitions.iter().filter_map(|partition| {
            let log_start = partition.log.as_ref().map_or(0, |log| log.start);
            Some(partition.failed_jobs.as_ref()?.count_from(log_start))
        });
        counts.sum()
    };
    let topic = group.topics.iter().max_by_key(|topic| of_topic(topic))?;
    let jobs: i64 = group.topics.iter().map(of_topic).sum();
    // `chronik verify` rejects jobs on purpose.
    (jobs > 0 && !group.name.starts_with("chronik-verify-")).then(|| {
        let subject = Subject::Group(group.name.clone());
        let most = if of_topic(topic) < jobs { ", most of them" } else { "" };
        let plural = if jobs == 1 { "" } else { "s" };
        let cause = format!("share {subject} has {jobs} failed job{plural}{most} in {}", topic.name);
        let name = argument(&group.name);
        let remedy = format!(
            "list them with `chronik group jobs {name} --failed`; when the cause is fixed, run `chronik group retry \
             {name}`, or give them up with `chronik group discard {name}`"
        );
        Finding::new(code::JOBS_FAILED, subject, cause).with_remedy(remedy).in_topic(&topic.name)
    })
}

pub(super) fn evaluate(now: Now, group: &GroupSample, track: &mut Track) -> Vec<Finding> {
    let case = Case::new(now, group, track);
    let looping = rebalances::evaluate(now, group, track.caught_up_ms.max(track.first_ms));
    let is_loop_at_fault = looping
        .as_ref()
        .is_some_and(|finding| finding.severity < crate::Severity::Note);
    let halted = case.stopped().or_else(|| case.stuck(is_loop_at_fault));
    let slow = case
        .falling_behind()
        .filter(|_| halted.is_none() && !is_loop_at_fault);
    let lost = case.lost();
    let at_risk = case.at_risk().filter(|_| lost.is_none());
    // A new coordinator has no other record of the group's last member than an inherited finding.
    let was_console = |finding: &Finding| {
        finding.is(code::GROUP_STOPPED) && finding.clients.contains(CONSOLE_CLIENT_ID)
    };
    let is_abandoned = group.members.is_empty()
        && (case.was_read_by(CONSOLE_CLIENT_ID)
            || track.is_abandoned
            || track.inherited.iter().any(was_console));
    let found = [
        lost,
        at_risk,
        halted,
        slow,
        looping,
        case.unassigned(),
        case.expiring(),
        failed_jobs(group),
    ];
    let mut found: Vec<_> = found
        .into_iter()
        .flatten()
        .map(|finding| finding.as_note_if(is_abandoned))
        .collect();
    let mut inherited = track.inherited.clone();
    inherited.retain(|old| {
        case.may_still_hold(old)
            && !found
                .iter()
                .any(|own| own.code == old.code && own.severity <= old.severity)
    });
    found.extend(inherited.iter().cloned());
    track.inherited = inherited;
    track.is_abandoned = is_abandoned;
    for finding in &mut found {
        let earlier = track
            .findings
            .iter()
            .find(|earlier| earlier.code == finding.code);
        finding.since_ms = earlier
            .and_then(|earlier| earlier.since_ms)
            .or(finding.since_ms)
            .or(Some(now.ms));
        if finding.is(code::GROUP_STOPPED) {
            finding.since_ms = track.stopped_since_ms.or(finding.since_ms);
            track.stopped_since_ms = finding.since_ms;
        }
    }
    crate::combine(found)
}

/// For a group that has disappeared, returns a finding if the cause was the expiry of its offsets.
pub(super) fn expired(now: Now, group: &str, track: &Track) -> Option<Finding> {
    let warning = track
        .findings
        .iter()
        .find(|finding| finding.is(code::OFFSETS_EXPIRING))
        .filter(|_| track.expires_ms <= Some(now.ms))?;
    let cause = format!(
        "the offsets of {} have expired, so its consumers will start where auto.offset.reset says",
        warning.subject
    );
    let mut finding = Finding::new(code::OFFSETS_EXPIRED, warning.subject.clone(), cause)
        .since(now.ms)
        .with_severity(warning.severity);
    if let Some((topic, known)) = track
        .topics
        .iter()
        .find(|(_, topic)| !topic.partitions.is_empty())
    {
        let offsets: Vec<_> = known
            .partitions
            .iter()
            .take(OFFSETS_LISTED_MAX)
            .map(|partition| format!("{}={}", partition.partition, partition.offset))
            .collect();
        let first = known.partitions[0];
        finding = finding.in_topic(topic).with_remedy(format!(
            "set each offset before they start, as in `chronik group reset-offsets {} --topic {topic}:{} --to {} \
             --execute`; by partition, those of {topic} began with {}",
            argument(group), first.partition, first.offset, offsets.join(", ")
        ));
    }
    Some(finding)
}

impl Member {
    fn describe(&self) -> String {
        format!(
            "client {} at {}",
            plain(&self.client_id),
            plain(self.host.trim_start_matches('/'))
        )
    }
}

impl<'a> Case<'a> {
    fn new(now: Now, group: &'a GroupSample, track: &'a Track) -> Self {
        // Topics without committed offsets are skipped, because consumers that store their offsets elsewhere cannot be
        // evaluated.
        let topics = group.topics.iter().filter(|topic| {
            topic
                .partitions
                .iter()
                .any(|partition| partition.committed.is_some())
        });
        let rows = topics.flat_map(|topic| {
            topic.partitions.iter().filter_map(move |sample| {
                Some(Row {
                    topic,
                    sample,
                    log: sample.log.as_ref()?,
                    track: track.partition(&topic.name, sample.partition)?,
                })
            })
        });
        Self {
            now,
            group,
            track,
            rows: rows.collect(),
            id: argument(&group.name),
        }
    }

    fn finding(&self, code: &Code, rows: &[&Row<'_>], predicate: String) -> Finding {
        let subject = Subject::Group(self.group.name.clone());
        let cause = format!("{subject} {predicate}");
        let mut seen = BTreeSet::new();
        let topics = rows
            .iter()
            .map(|row| &row.topic.name)
            .filter(|name| seen.insert(*name))
            .cloned()
            .collect();
        Finding {
            topics,
            ..Finding::new(code, subject, cause)
        }
    }

    /// The rows with a positive weight, in descending order of weight. `None` if there are no such rows.
    fn heaviest(&self, weight: impl Fn(&Row<'_>) -> Option<i64>) -> Option<Vec<&Row<'a>>> {
        let mut rows: Vec<_> = self
            .rows
            .iter()
            .filter(|row| weight(row) > Some(0))
            .collect();
        rows.sort_by_key(|row| std::cmp::Reverse(weight(row)));
        (!rows.is_empty()).then_some(rows)
    }

    fn was_read_by(&self, client_id: &str) -> bool {
        self.track
            .run
            .member
            .as_ref()
            .is_some_and(|member| member.client_id == client_id)
    }

    fn was_found(&self, code: &Code) -> bool {
        self.track.findings.iter().any(|finding| finding.is(code))
    }

    fn if_unused(&self) -> String {
        format!(
            "if it is no longer used, run `chronik group delete {}`",
            self.id
        )
    }

    fn may_still_hold(&self, inherited: &Finding) -> bool {
        let is_within = |rounds| self.now.is_within(rounds, self.track.first_ms);
        let is_behind = self.track.caught_up_ms != self.now.ms;
        match inherited {
            finding if finding.is(code::RECORDS_LOST) => is_within(LINGER_ROUNDS),
            finding if finding.is(code::GROUP_FALLING_BEHIND) => {
                is_within(INHERITED_GROWTH_ROUNDS) || self.track.growth.is_some()
            }
            finding if finding.is(code::GROUP_STOPPED) => {
                is_within(INHERITED_ROUNDS)
                    && self.group.members.is_empty()
                    && self.track.advanced_ms[1] == 0
            }
            finding if finding.is(code::TOPIC_UNASSIGNED) => is_within(INHERITED_ROUNDS),
            finding if finding.is(code::OFFSETS_EXPIRING) || finding.is(code::OFFSETS_EXPIRED) => {
                false
            }
            finding if finding.is(code::REBALANCE_LOOP) => {
                is_within(rebalances::WINDOW) && (is_behind || !self.group.events.is_empty())
            }
            _ => is_within(INHERITED_ROUNDS) && is_behind,
        }
    }

    fn lost(&self) -> Option<Finding> {
        let rows = self.heaviest(|row| {
            self.now
                .is_within(LINGER_ROUNDS, row.track.lost_ms)
                .then_some(row.track.lost)
        })?;
        // If an earlier coordinator had already reported a loss, this coordinator's count omits those records. So also
        // count the deleted records between the group's offset and the log start offset.
        let ahead = |row: &Row<'_>| {
            if self.track.had_lost {
                row.log.start - row.track.offset
            } else {
                0
            }
        };
        let first = rows[0];
        let count = records(rows.iter().map(|row| row.track.lost.max(ahead(row))).sum());
        let [from, upto] = first.track.lost_range;
        let from = if ahead(first) > 0 {
            from.min(first.track.offset)
        } else {
            from
        };
        let earlier = if self.track.had_lost {
            ", besides any that it had skipped before its coordinator changed"
        } else {
            ""
        };
        let predicate = format!(
            "has so far lost up to {count} of {} (within offsets {from} to {}){}, because retention overtook \
             it{earlier}",
            first.name(),
            upto - 1,
            and_others(rows.len() - 1)
        );
        let topic = &first.topic.name;
        let mut remedy = format!(
            "send them again from their source, and keep records for longer (`chronik topic describe {topic}` shows \
             the retention) or consume faster"
        );
        let overtaken: Vec<_> = rows
            .iter()
            .filter(|row| row.topic.name == *topic && row.track.offset < row.log.start)
            .map(|row| row.sample.partition.to_string())
            .collect();
        if !overtaken.is_empty() && self.group.members.is_empty() {
            remedy += &format!(
                "; so that it reads what is left, run `chronik group reset-offsets {} --topic {topic}:{} --to \
                 earliest --execute` and start its consumers",
                self.id,
                overtaken.join(",")
            );
        }
        Some(
            self.finding(code::RECORDS_LOST, &rows, predicate)
                .with_remedy(remedy),
        )
    }

    fn at_risk(&self) -> Option<Finding> {
        let rounds = if self.track.empty_since_ms.is_some() {
            1
        } else {
            NO_PROGRESS_ROUNDS
        };
        if self
            .now
            .is_within(rounds, self.track.gained_ms.max(self.track.caught_up_ms))
            && !self.was_found(code::RECORDS_AT_RISK)
        {
            return None;
        }
        let rows = self.heaviest(|row| {
            let expiry = row.log.expiry.filter(|_| {
                row.log
                    .records(row.track.read_upto.max(row.next_offset()), row.log.end)
                    > 0
            })?;
            let is_soon = expiry.percent >= SOON_PERCENT
                && expiry
                    .left_ms
                    .is_some_and(|left| left < self.now.rounds(SOON_ROUNDS));
            (expiry.percent >= AT_RISK_PERCENT || is_soon)
                .then(|| expiry.percent.try_into().unwrap_or(i64::MAX))
        })?;
        let first = rows[0];
        let expiry = rows[0].log.expiry?;
        let (setting, when) = match expiry.left_ms {
            Some(0) => (name::RETENTION_MS, "at its next check".to_owned()),
            Some(left) => (name::RETENTION_MS, format!("in {}", span(left))),
            None => (
                name::RETENTION_BYTES,
                format!(
                    "soon, because newer ones take {}% of retention.bytes",
                    expiry.percent
                ),
            ),
        };
        let predicate = format!(
            "is about to lose unread records of {}{}: retention deletes the first {when}",
            first.name(),
            and_others(rows.len() - 1)
        );
        let raised = expiry
            .limit
            .saturating_mul(expiry.percent / 100 + 1)
            .saturating_mul(2);
        let then = if self.group.members.is_empty() {
            format!("start its consumers; {}", self.if_unused())
        } else {
            "fix or add consumers".to_owned()
        };
        let remedy = format!(
            "gain time with `chronik topic alter {} --config {setting}={raised}`, and {then}",
            first.topic.name
        );
        Some(
            self.finding(code::RECORDS_AT_RISK, &rows, predicate)
                .with_remedy(remedy),
        )
    }

    /// Returns the partitions, among those that `is_meant` selects, whose unread records have waited at least
    /// their `timeout_ms` for a commit. Time before `from_ms` does not count. Also returns when the wait began for the
    /// partition with the largest lag.
    fn waiting(
        &self,
        from_ms: i64,
        timeout_ms: impl Fn(&Row<'_>) -> i64,
        is_meant: impl Fn(&Row<'_>) -> bool,
    ) -> Option<(Vec<&Row<'a>>, i64)> {
        let since = |row: &Row<'_>| Some(row.track.waiting_since_ms?.max(from_ms));
        let rows = self.heaviest(|row| {
            (self.now.since(since(row)?) >= timeout_ms(row) && is_meant(row)).then(|| row.lag())
        })?;
        let since_ms = since(rows[0])?;
        Some((rows, since_ms))
    }

    fn stopped(&self) -> Option<Finding> {
        let empty_since = self.track.empty_since_ms?;
        let run = &self.track.run;
        // A group that never had a member may use manual partition assignment, which commits without joining the group.
        // Being empty is normal for it, so it counts as stopped only after the longer commit timeout.
        let timeout = |row: &Row<'_>| {
            if run.member.is_some() {
                self.track.absence_timeout_ms(self.now)
            } else {
                row.track.pace.timeout_ms(self.now)
            }
        };
        let Some((rows, since)) = self.waiting(empty_since, timeout, |_| true) else {
            // No records have waited long enough, but keep an earlier warning. The wait also ends after a single offset
            // reset or when the unread records are deleted, and neither means that the group is running again.
            let earlier = self.track.findings.iter().find(|finding| {
                finding.is(code::GROUP_STOPPED) && finding.severity < crate::Severity::Note
            });
            return earlier
                .filter(|finding| finding.since_ms >= Some(self.track.advanced_ms[1]))
                .cloned();
        };
        let last = run
            .member
            .as_ref()
            .map(|member| format!("; its last member was {}", member.describe()))
            .unwrap_or_default();
        let lag = records(rows.iter().map(|row| row.lag()).sum());
        let predicate = format!(
            "has stopped: it has no members, and a lag of {lag} in {}{}{last}",
            rows[0].name(),
            and_others(rows.len() - 1)
        );
        let mut finding = self
            .finding(code::GROUP_STOPPED, &rows, predicate)
            .with_remedy(format!("start its consumers; {}", self.if_unused()));
        if self.was_read_by(CONSOLE_CLIENT_ID) {
            finding.clients.insert(CONSOLE_CLIENT_ID.to_owned());
        }
        Some(
            finding
                .since(since)
                .as_note_if(!run.is_service || self.was_read_by(CLI_CLIENT_ID)),
        )
    }

    fn stuck(&self, is_loop_at_fault: bool) -> Option<Finding> {
        let track = self.track;
        let timeout = |row: &Row<'_>| row.track.pace.timeout_ms(self.now);
        // A group that is catching up does not count as stuck, because it may read its backlog one partition at a time
        // while the other partitions wait.
        let is_catching_up = track.is_catching_up();
        if track.empty_since_ms.is_some() || (is_catching_up && !self.was_found(code::GROUP_STUCK))
        {
            return None;
        }
        let is_held = |row: &Row<'_>| {
            row.log.stable < row.log.end && row.log.records(row.next_offset(), row.log.stable) == 0
        };
        let is_owned = |row: &Row<'_>| row.sample.member.is_some() || !self.group.is_stable;
        let stuck_timeout = |row: &Row<'_>| row.track.pace.stuck_timeout_ms(self.now, row.lag());
        let Some((rows, since)) = self.waiting(track.run.started_ms, stuck_timeout, |row| {
            is_owned(row) && !is_held(row)
        }) else {
            let (rows, since) = self.waiting(track.run.started_ms, timeout, is_held)?;
            let predicate = format!(
                "has waited {} for an open transaction at offset {} of {}{}",
                span(self.now.since(since)),
                rows[0].log.stable,
                rows[0].name(),
                and_others(rows.len() - 1)
            );
            return Some(
                self.finding(code::GROUP_BLOCKED, &rows, predicate)
                    .since(since),
            );
        };
        let first = rows[0];
        let offset = if track.commits_next_offset {
            first.next_offset()
        } else {
            // `next_offset` assumes that such a group has read the record at its committed offset.
            first.track.offset.max(first.log.start)
        };
        let topic = &first.topic.name;
        let partition = first.sample.partition;
        let member = first
            .sample
            .member
            .and_then(|index| self.group.members.get(index))
            .or(track.run.member.as_ref());
        let predicate = format!(
            "is stuck at offset {offset} of {}{}: {} has committed nothing there for {}, with a lag of {}",
            first.name(),
            and_others(rows.len() - 1),
            member.map_or_else(|| "its consumer".to_owned(), Member::describe),
            span(self.now.since(since)),
            records(first.lag())
        );
        let mut remedy = format!(
            "read the consumer's log and the next record, `chronik consume {topic} --partition {partition} --offset \
             {offset} --count 1`; to skip it, stop the consumers and run `chronik group reset-offsets {} --topic \
             {topic}:{partition} --to {} --execute`",
            self.id,
            offset + 1
        );
        if is_loop_at_fault || rebalances::has_departure(self.group, since) {
            remedy = format!(
                "its members also leave the group, so raise max.poll.interval.ms if a batch takes longer than that; \
                 otherwise {remedy}"
            );
        }
        Some(Finding {
            record: Some((partition, offset)),
            ..self
                .finding(code::GROUP_STUCK, &rows, predicate)
                .with_remedy(remedy)
                .since(since)
                .as_note_if(self.awaits_first_commit(&rows, since) || self.may_be_restoring(since))
        })
    }

    /// Whether the group has never committed on the `waiting` partitions, but does commit on others. Nothing is known
    /// about the pace of those partitions yet, and a sink may need hours to fill its first file there.
    fn awaits_first_commit(&self, waiting: &[&Row<'_>], since_ms: i64) -> bool {
        // Kafka Connect commits the position at which it began until the sink reports another.
        let is_connect = self
            .group
            .members
            .iter()
            .any(|member| member.client_id.starts_with(CONNECT_CLIENT_ID_PREFIX));
        let rounds = if is_connect {
            FIRST_FILE_ROUNDS
        } else {
            FIRST_COMMIT_ROUNDS
        };
        self.now.is_within(rounds, since_ms)
            && waiting.iter().all(|row| {
                row.sample
                    .committed
                    .is_none_or(|offset| is_connect && offset <= row.log.start)
            })
            && self
                .rows
                .iter()
                .any(|row| row.sample.committed_ms > since_ms)
    }

    /// Whether this is a Kafka Streams application whose records have been waiting only since it was last started or
    /// scaled.
    fn may_be_restoring(&self, since_ms: i64) -> bool {
        let is_streams = |member: &Member| member.client_id.contains(STREAMS_CLIENT_ID_PART);
        let was_stuck = self.track.findings.iter().any(|finding| {
            finding.is(code::GROUP_STUCK) && finding.severity < crate::Severity::Note
        });
        let changed_ms = self.track.changed_ms;
        self.group.members.iter().any(is_streams)
            && !was_stuck
            && self.now.is_within(RESTORE_ROUNDS, since_ms)
            && self.now.is_within(RESTORE_ROUNDS, changed_ms)
            && self.rows.iter().any(|row| {
                row.lag() > 0 && row.sample.committed_ms < changed_ms + self.now.rounds(2)
            })
    }

    fn falling_behind(&self) -> Option<Finding> {
        let growth = self.track.growth.as_ref().filter(|growth| {
            growth.rounds >= GROWTH_ROUNDS_MIN && growth.rounds_with_commits >= COMMIT_ROUNDS_MIN
        })?;
        let rate = growth.produced / growth.rounds;
        // Small growth is ignored, because even the lag of a group that keeps up varies with the timing of its commits.
        let rows = self
            .heaviest(|row| Some(row.lag()))
            .filter(|_| growth.produced - growth.consumed > 2 * rate.max(1))?;
        let may_be_backfill = self.track.usual_rate.is_none_or(|usual| rate > 2 * usual);
        let predicate = format!(
            "falls ever further behind, most in {}: in {} it has read {}, while {} arrived",
            rows[0].name(),
            span(self.now.rounds(growth.rounds)),
            records(growth.consumed),
            growth.produced
        );
        Some(
            self.finding(code::GROUP_FALLING_BEHIND, &rows, predicate)
                .since(growth.since_ms)
                .as_note_if(
                    growth.rounds
                        < if may_be_backfill {
                            BACKFILL_NOTE_ROUNDS
                        } else {
                            GROWTH_NOTE_ROUNDS
                        },
                ),
        )
    }

    fn unassigned(&self) -> Option<Finding> {
        let mut topics = self
            .track
            .topics
            .iter()
            .filter_map(|(name, topic)| Some((name, topic.unassigned_since_ms?)));
        // Wait `UNASSIGNED_ROUNDS` before reporting, because a consumer may take up to `metadata.max.age.ms` (5 minutes
        // by default) to discover a new topic.
        let (topic, since) =
            topics.find(|(_, since)| !self.now.is_within(UNASSIGNED_ROUNDS, *since))?;
        let members: BTreeSet<_> = self.group.members.iter().map(Member::describe).collect();
        let predicate = format!(
            "has assigned topic {topic} to no member although one subscribes to it, as when applications with \
             different topics share a group id; its members are {}",
            chronik_types::words::some_of(members)
        );
        Some(
            self.finding(code::TOPIC_UNASSIGNED, &[], predicate)
                .in_topic(topic)
                .since(since),
        )
    }

    fn expiring(&self) -> Option<Finding> {
        let left = self.group.expires_ms?.saturating_sub(self.now.ms);
        let retention = self.group.offsets_retention_ms;
        let notice = (retention / 4)
            .min(EXPIRY_NOTICE_MS_MAX)
            .max(self.now.rounds(2).min(retention / 4 * 3));
        (left <= notice).then(|| {
            let when = if left > 0 {
                format!("in {}", span(left))
            } else {
                "at the next check".to_owned()
            };
            let predicate = format!(
                "has no members, and its offsets expire {when}; its consumers would then start \
                                     where auto.offset.reset says"
            );
            let remedy = format!(
                "start its consumers, or raise offsets.retention.minutes; {}",
                self.if_unused()
            );
            self.finding(code::OFFSETS_EXPIRING, &[], predicate)
                .with_remedy(remedy)
                .as_note_if(self.track.lag == 0)
        })
    }
}
