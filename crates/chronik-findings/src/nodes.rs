//! The rules for a node's certificates, addresses, crashes, elections and partitions.

use std::collections::BTreeSet;

use chronik_types::words::{shell_word, some_of};
use chronik_types::{NodeId, TopicPartition};

use crate::events::Events;
use crate::text::{and_others, plain, span};
use crate::{Finding, Now, Severity, Subject, code};

const DAY_MS: i64 = 86_400_000;
const DAY_ROUNDS: i64 = 2880;
/// This many crashes within a day are a warning, and within [`CRASH_LOOP_ROUNDS`] a problem.
const CRASHES_MIN: usize = 3;
const CRASH_LOOP_ROUNDS: i64 = 30;
/// Crashes within a shorter time count as one outage, such as a failover test.
const CRASH_SERIES_ROUNDS_MIN: i64 = 4;
/// The longest time before its expiry at which a certificate is reported.
pub const EXPIRY_NOTICE_MS_MAX: i64 = 30 * DAY_MS;

/// Returns how long before its expiry a certificate is reported, given the start and the end of its validity. Tools
/// that renew certificates do so when a third of the validity is left, so a fifth reports only those that they missed.
pub fn expiry_notice_ms([from_ms, until_ms]: [i64; 2]) -> i64 {
    EXPIRY_NOTICE_MS_MAX.min(until_ms.saturating_sub(from_ms) / 5)
}

/// Returns a finding if a certificate has expired or expires soon, given the start and the end of its validity.
pub fn certificate(
    now: Now,
    node: NodeId,
    listener: &str,
    subject: &str,
    [from_ms, until_ms]: [i64; 2],
) -> Option<Finding> {
    let left = until_ms.saturating_sub(now.ms);
    let notice = expiry_notice_ms([from_ms, until_ms]);
    let finding = |code, when: String| {
        Finding::new(
            code,
            Subject::node(node),
            format!(
                "the certificate {} of listener {listener} on node {node} {when}",
                plain(subject)
            ),
        )
    };
    match left {
        ..0 => Some(
            finding(
                code::CERTIFICATE_EXPIRED,
                format!("expired {} ago, so clients refuse it", span(-left)),
            )
            .since(until_ms),
        ),
        _ if left < notice => Some(
            finding(
                code::CERTIFICATE_EXPIRING,
                format!("expires in {}", span(left)),
            )
            .since(from_ms.max(until_ms - notice)),
        ),
        _ => None,
    }
}

/// The advertised addresses of one listener on the nodes that are serving.
pub struct Advertised<'a> {
    pub listener: &'a str,
    pub addresses: Vec<(NodeId, String)>,
}

impl Advertised<'_> {
    /// Returns a finding if other nodes advertise the same address as `node`, and `node` is the first of them in the
    /// list.
    pub fn duplicate(&self, node: NodeId) -> Option<Finding> {
        let (_, own) = self.addresses.iter().find(|(id, _)| *id == node)?;
        let sharing: Vec<_> = self
            .addresses
            .iter()
            .filter(|(_, address)| address.eq_ignore_ascii_case(own))
            .map(|(id, _)| *id)
            .collect();
        (sharing.len() > 1 && sharing[0] == node).then(|| {
            let cause = format!(
                "nodes {} advertise the same address {own} on listener {}, so clients reach only one of them",
                some_of(&sharing),
                self.listener
            );
            Finding::new(code::DUPLICATE_ADDRESS, Subject::Listener(self.listener.to_owned()), cause)
                .with_remedy(format!("correct the node that does not listen there: {}", self.correction("NODE")))
        })
    }

    /// Returns findings for the other nodes that `from` cannot connect to. Returns none if half or more of the
    /// addresses failed, because the cause may then be `from` itself: a node in a container may be unable to reach any
    /// advertised address. Such a node may also fail to reach only its own address, so that failure is not reported
    /// either.
    pub fn unreachable(&self, from: NodeId, failures: &[(NodeId, String)]) -> Vec<Finding> {
        let is_minority = failures.len() * 2 < self.addresses.len();
        let others = self
            .addresses
            .iter()
            .filter(|(id, _)| *id != from && is_minority);
        let findings = others.filter_map(|(id, address)| {
            let (_, error) = failures.iter().find(|(failed, _)| failed == id)?;
            let cause = format!("node {id} runs, but its advertised address {address} takes no connections from node \
                                 {from}: {error}");
            let remedy = format!("open that port, or correct the address: {}", self.correction(&id.to_string()));
            Some(Finding::new(code::ADDRESS_UNREACHABLE, Subject::node(*id), cause).with_remedy(remedy))
        });
        findings.collect()
    }

    fn correction(&self, node: &str) -> String {
        format!(
            "`chronik config set --broker {node} {}`",
            shell_word(format!(
                "advertised.listeners={}://HOST:PORT",
                self.listener
            ))
        )
    }
}

/// The unclean elections of the last day, one finding for each topic.
pub fn unclean_elections(now: Now, events: &Events) -> Vec<Finding> {
    let recent = events
        .of_kind("unclean_leader")
        .filter(|event| now.is_within(DAY_ROUNDS, event.at_ms));
    let mut elections: Vec<_> = recent
        .filter_map(|event| {
            Some((
                event.fields.get("partition")?.rsplit_once('-')?,
                event.fields.get("log_end")?,
                event.at_ms,
            ))
        })
        .collect();
    elections.sort_by_key(|((topic, _), _, at_ms)| (*topic, -at_ms));
    let findings = elections.chunk_by(|election, other| election.0.0 == other.0.0).map(|of_topic| {
        let ((topic, partition), end, at_ms) = of_topic[0];
        let partitions: BTreeSet<_> = of_topic.iter().map(|election| election.0.1).collect();
        let cause = format!(
            "an unclean leader election may have lost acknowledged records of {topic}-{partition} (from offset \
             {end} on){}",
            and_others(partitions.len() - 1)
        );
        Finding::new(code::UNCLEAN_ELECTION, Subject::Topic(topic.to_owned()), cause).since(at_ms)
    });
    findings.collect()
}

/// The finding for a node whose checks are incomplete. `predicate` follows the node's name.
#[must_use]
pub fn not_checked(node: NodeId, predicate: &str) -> Finding {
    Finding::new(
        code::NOT_CHECKED,
        Subject::node(node),
        format!("node {node} {predicate}"),
    )
}

/// The finding for a user from whom other findings are hidden.
#[must_use]
pub fn hidden() -> Finding {
    let cause = "some findings are about topics or groups that this user may not describe";
    Finding::new(code::NOT_CHECKED, Subject::Cluster, cause).with_remedy("ask an administrator")
}

/// The finding for a node that cannot collect the cluster's status.
#[must_use]
pub fn cluster_unreadable(node: NodeId, error: &str) -> Finding {
    let cause = format!("node {node} cannot read the state of its cluster: {error}");
    Finding::new(code::NODE_UNHEALTHY, Subject::node(node), cause)
}

/// The finding for a node whose last alert or heartbeat has failed. `failure` begins with the receiver.
#[must_use]
pub fn alerts_failing(node: NodeId, failure: &str) -> Finding {
    let cause = format!("the last request of node {node} to {failure}");
    Finding::new(code::ALERTS_FAILING, Subject::node(node), cause)
}

#[must_use]
pub fn registry_read_only() -> Finding {
    let cause = "the schema registry refuses changes, because _schemas has unreadable records";
    Finding::new(code::REGISTRY_READ_ONLY, Subject::Cluster, cause)
}

#[must_use]
pub fn compaction_failing(node: NodeId, partition: &TopicPartition, why: &str) -> Finding {
    let cause = format!("node {node} cannot compact {partition}: {}", plain(why));
    Finding::new(
        code::COMPACTION_FAILING,
        Subject::Topic(partition.topic.to_string()),
        cause,
    )
}

/// The finding for a node that has not yet accepted a jump of its clock.
#[must_use]
pub fn clock_jump(node: NodeId, ahead_ms: i64) -> Finding {
    let jump = span(ahead_ms.saturating_abs());
    let event = if ahead_ms > 0 {
        format!("its clock has jumped {jump} ahead, or it was stopped for that long")
    } else {
        format!("its clock has jumped {jump} back")
    };
    let cause = format!("node {node} deletes nothing by time for up to 6 hours, because {event}");
    Finding::new(code::CLOCK_JUMPED, Subject::Node(node.to_string()), cause)
}

/// The finding for a node whose value of a setting that deletes is overruled by the safer value of `other`.
#[must_use]
pub fn overruled_setting(node: NodeId, name: &str, other: NodeId, value: &str) -> Finding {
    let cause = format!(
        "{name} of node {node} is not used, because node {other} has a safer value: {name}={value}"
    );
    Finding::new(
        code::RETENTION_DIFFERS,
        Subject::Node(node.to_string()),
        cause,
    )
}

/// Returns a finding if the node keeps ending without a shutdown. It lasts until the node has run for clearly longer
/// than between its crashes.
pub fn crashes(now: Now, node: NodeId, events: &Events) -> Option<Finding> {
    let starts_ms: Vec<_> = events
        .of_kind("recovered")
        .map(|event| event.at_ms)
        .collect();
    let last_ms = *starts_ms.last()?;
    let series = |rounds| {
        let series =
            &starts_ms[starts_ms.partition_point(|at_ms| last_ms - at_ms > now.rounds(rounds))..];
        let longest_run_ms = series.windows(2).map(|pair| pair[1] - pair[0]).max()?;
        (series.len() >= CRASHES_MIN && last_ms - series[0] >= now.rounds(CRASH_SERIES_ROUNDS_MIN))
            .then_some((series, longest_run_ms))
    };
    let lasts =
        |(_, longest_run_ms): &(_, i64)| now.since(last_ms) < longest_run_ms + longest_run_ms / 2;
    let crash_loop = series(CRASH_LOOP_ROUNDS).filter(lasts);
    let (series, _) = crash_loop.or_else(|| series(DAY_ROUNDS).filter(lasts))?;
    let cause = format!(
        "node {node} has crashed or been killed {} times in {}, last {} ago",
        series.len(),
        span(last_ms - series[0]),
        span(now.since(last_ms))
    );
    let severity = if crash_loop.is_some() {
        Severity::Problem
    } else {
        Severity::Warning
    };
    Some(
        Finding::new(code::NODE_CRASHING, Subject::node(node), cause)
            .with_severity(severity)
            .since(series[0]),
    )
}

/// Whether a partition with `records` records holds too large a share of its topic's `topic_records`.
pub const fn is_hot(records: i64, topic_records: i64, partitions: usize) -> bool {
    partitions >= 3 && records >= 1000 && records / 7 >= topic_records / 10
}

/// The finding for a partition that [`is_hot`].
pub fn hot_partition(
    topic: &str,
    partition: i32,
    records: i64,
    of_topic: i64,
    writers: BTreeSet<String>,
) -> Finding {
    let cause = format!(
        "partition {topic}-{partition} has {records} of the topic's {of_topic} records, so one consumer gets most of \
         the writes"
    );
    Finding {
        clients: writers,
        ..Finding::new(code::HOT_PARTITION, Subject::Topic(topic.to_owned()), cause)
    }
}
