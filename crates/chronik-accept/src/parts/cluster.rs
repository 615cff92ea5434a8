//! The targets that a cluster of three nodes must reach, as seen by its clients.
//!
//! A gap is the longest time between two acknowledgements of a librdkafka producer that sends to one partition every 5
//! ms. librdkafka uses its defaults, except when testing an unresponsive node. After each run with a failure, Chronik's
//! own client reads back every acknowledged record, and the history is checked. In the long form, every part except
//! `resize` and `rebalance` also runs on three Apache Kafka nodes.

mod coordinator;
mod cost;
mod cut;
mod failover;
mod fault;
mod form;
mod kafka_comparison;
mod rebalance;
mod resize;
mod rolling;
mod spread;
mod thousand;
mod views;

use chronik_types::PartitionId;
use chronik_verify::Workload;
use chronik_verify::history::{Operation, Outcome as Ended};
use chronik_verify::workload::value;

use super::Part;
use crate::cluster::NODES;
use crate::final_check::HistoryCheck;
use crate::librdkafka::{Deliveries, Librdkafka};
use crate::{Failure, Outcome, Setup};
use kafka_comparison::KafkaComparison;

/// Notes that apply to all rows of the results page.
pub(super) const NOTES: &str = "\
A gap is the longest time between two acknowledgements that a producer with librdkafka sees; it sends
a record every 5 ms, with the library's defaults unless a row says otherwise.

Three nodes of a real Kafka run on the same machine in the same run, with 1 GB of heap each and
Kafka's defaults, but that deleted files go at once: what they acknowledge is in memory, not synced.
Its runs lie between ours, and the system that is not measured idles. They are fewer, because they take longer,
some of them minutes: a p95 of fewer than 20 is the longest.

";

pub(super) const PARTS: &[Part] = &[
    Part {
        name: "form",
        about: "from a first and from a later start to the first acknowledged produce",
        run: form::run,
    },
    Part {
        name: "failover",
        about: "kill -9 of a partition's leader, and of the controller with it",
        run: failover::run,
    },
    Part {
        name: "coordinator",
        about: "kill -9 of the node that coordinates groups with a million offsets",
        run: coordinator::run,
    },
    Part {
        name: "cut",
        about: "a partition's leader stops responding",
        run: cut::run,
    },
    Part {
        name: "rolling",
        about: "clean restarts under load",
        run: rolling::run,
    },
    Part {
        name: "resize",
        about: "from one node to five and back under load, by commands alone",
        run: resize::run,
    },
    Part {
        name: "rebalance",
        about: "a thousand partitions are rebalanced onto a fourth node under load",
        run: rebalance::run,
    },
    Part {
        name: "thousand",
        about: "a thousand partitions in one call",
        run: thousand::run,
    },
    Part {
        name: "views",
        about: "all nodes return the same metadata",
        run: views::run,
    },
    Part {
        name: "cost",
        about: "CPU per GB beside Kafka's",
        run: cost::run,
    },
];

/// Returns the client for a part that uses Chronik's own commands. If the part cannot run, adds a row that says why and
/// returns `None`.
fn client_for_operations(
    setup: &Setup,
    part: &str,
    outcome: &mut Outcome,
) -> Result<Option<Librdkafka>, Failure> {
    if setup.against_kafka {
        outcome.figure(part, "Kafka does not have these commands");
        return Ok(None);
    }
    let client = Librdkafka::of(setup);
    if client.is_none() {
        outcome.skip(setup, part, "librdkafka is not built")?;
    }
    Ok(client)
}

/// Returns a node other than `node`.
fn other_node(node: i32) -> i32 {
    let other = NODES.into_iter().find(|id| *id != node);
    other.expect("a cluster has three nodes")
}

/// Adds a sender's records to the history. All sends are recorded as starting before the first one completes, so that
/// the checker does not assume an order that no client observed.
fn record_sends(workload: &Workload, process: u32, partition: i32, deliveries: &Deliveries) {
    let recorder = &workload.recorder;
    let acknowledged = deliveries.acknowledged.iter();
    let acknowledged = acknowledged.map(|a| (a.number, Ended::Ok, Some(a.offset)));
    let failed = deliveries.failed.iter();
    let failed = failed.map(|(number, _)| (*number, Ended::Unknown, None));
    let mut sent: Vec<_> = acknowledged.chain(failed).collect();
    sent.sort_by_key(|(number, ..)| *number);
    let sent: Vec<_> = sent
        .into_iter()
        .map(|sent| (recorder.stamp(), sent))
        .collect();
    for (invoked, (number, outcome, offset)) in sent {
        let operation = Operation::Produce {
            at: workload.at(PartitionId::new(partition)),
            value: value(process, number),
            offset,
            transaction: None,
        };
        recorder.ended(process, invoked, outcome, operation);
    }
}

/// Adds rows with the results of reading the records back after each run with a failure.
fn read_back(
    outcome: &mut Outcome,
    comparison: KafkaComparison<'_>,
    [ours, kafka]: [Vec<HistoryCheck>; 2],
) -> Result<(), Failure> {
    let runs = ours.len();
    let history_check = total(ours);
    outcome.check_target(
        format!("read back after each of these {runs} runs"),
        "nothing acknowledged is lost, moved or duplicated",
        history_check.summary(),
        history_check.violations.is_empty(),
    );
    comparison.figure(outcome, kafka.len(), || total(kafka).summary())
}

/// Adds up the results of several history checks.
fn total(history_checks: Vec<HistoryCheck>) -> HistoryCheck {
    let mut total = HistoryCheck::default();
    for one in history_checks {
        total.acknowledged += one.acknowledged;
        total.unacknowledged += one.unacknowledged;
        total.stored += one.stored;
        total.violations.extend(one.violations);
    }
    total
}
