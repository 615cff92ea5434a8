//! The history of client operations and their results, in a form that can be stored and loaded.
//!
//! The history has one [`Entry`] per operation, stored as JSON lines. Values are unique across the history, so a value
//! identifies its send, and the checker can distinguish a duplicate from a second send. All times are nanoseconds on
//! the same clock. An operation took effect between `invoked` and `returned`, if at all.
//!
//! Invariants of a well-formed history:
//! - Each value is sent once.
//! - A process's operations of the same kind are ordered by `invoked`. Its sends may overlap, but its polls may not.
//! - A send with acks=0 is recorded as [`Outcome::Unknown`], because it is never acknowledged.
//! - Unless a member records a reset, it never commits an offset below the committed offset that it fetched in its
//!   generation.
//! - A producer commits a transaction only after all sends of the transaction were acknowledged.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A number that identifies a record's content: its key, value and headers together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Value(pub u64);

/// One client: a producer, a consumer or an admin client, with its own order of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Process(pub u32);

impl Process {
    /// The process that reads all records again when `chronik verify` or a transactional workload ends.
    pub const FINAL_READER: Self = Self(0);
}

/// One transaction of one producer, unique over the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Transaction(pub u32);

/// The partition that an operation applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: u32,
}

/// How an operation ended, as far as its client can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect, and never will.
    Fail,
    /// After a timeout or a lost connection, the operation may or may not have taken effect, and may still do so.
    Unknown,
}

/// The isolation level of a poll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    #[default]
    ReadUncommitted,
    ReadCommitted,
}

/// Which records a partition may delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cleanup {
    /// Any record may be deleted.
    Delete,
    /// All records except the last of each key may be deleted. A record's key is its value modulo `keys`.
    Compact { keys: u64 },
}

/// One record as a poll returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    pub offset: u64,
    pub value: Value,
}

/// One operation, and what its client learned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Operation {
    /// The send of one record.
    Produce {
        at: TopicPartition,
        value: Value,
        /// The record's offset, if the acknowledgement included it.
        offset: Option<u64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        transaction: Option<Transaction>,
    },
    /// The records that one poll returned from one partition, in the order in which they arrived.
    Poll {
        at: TopicPartition,
        /// The offset that the consumer seeked to before the poll. If it is `None`, the poll continues where this
        /// process's previous poll ended.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sought: Option<u64>,
        #[serde(default)]
        isolation: Isolation,
        reads: Vec<Read>,
    },
    /// A query for the latest offset, which is the offset that the next record will get.
    LogEnd {
        at: TopicPartition,
        offset: Option<u64>,
    },
    /// A request to commit or abort a transaction; it may be repeated. A successful InitProducerId
    /// counts as an abort of the previous producer's transaction.
    EndTransaction {
        transaction: Transaction,
        commit: bool,
    },
    /// A member of the group made an output from an input. The output's send is a separate entry.
    Transform {
        group: String,
        input: Value,
        output: Value,
    },
    /// A group's offset of one partition, sent as part of a transaction.
    CommitTxnOffset {
        transaction: Transaction,
        group: String,
        at: TopicPartition,
        offset: u64,
    },
    /// A fetch of the committed offset of a group that commits only in transactions.
    FetchTxnOffset {
        group: String,
        at: TopicPartition,
        /// `None` if nothing is committed.
        offset: Option<u64>,
        /// Whether the request set `require_stable` and reached a node that was the group's current coordinator at some
        /// time after `invoked`.
        stable: bool,
    },
    /// A wait for the last stable offset to reach an earlier high watermark. The wait gives up only after all
    /// transactions have had time to expire in a healthy cluster.
    AwaitStableOffset {
        at: TopicPartition,
        high_watermark: u64,
        last_stable_offset: u64,
    },
    /// Records of this partition may be deleted at any time of the run.
    EnableCleanup {
        at: TopicPartition,
        cleanup: Cleanup,
    },
    /// A commit of a group's offset for one partition.
    CommitOffset {
        group: String,
        at: TopicPartition,
        offset: u64,
        /// The generation of the committing member; `None` if the client is not a group member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u32>,
        /// Whether this is a deliberate reset, which may move the committed offset backwards.
        #[serde(default, skip_serializing_if = "is_false")]
        reset: bool,
    },
    /// A fetch of a group's committed offset for one partition.
    FetchOffset {
        group: String,
        at: TopicPartition,
        /// The generation that the fetching member has already joined; `None` if the client is not a group member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<u32>,
        /// The committed offset, or `None` if nothing is committed.
        offset: Option<u64>,
    },
    /// A member's partitions in one generation. The member began to join at `invoked`, and received its assignment at
    /// `from_ns`. At `returned`, it released the partitions or learned that it had to release them.
    Own {
        group: String,
        generation: u32,
        member: String,
        from_ns: u64,
        partitions: Vec<TopicPartition>,
    },
    /// A member of the consumer protocol (KIP-848) was assigned a partition. The member's commits for the partition
    /// belong to this assignment until its next `Assign` entry for the partition. The member owns the partition at
    /// least until the last of those commits.
    Assign {
        group: String,
        at: TopicPartition,
        member_epoch: u32,
    },
    /// A member of a share group acquired records. `Poll` entries hold the records' contents.
    Acquire {
        group: String,
        at: TopicPartition,
        offsets: Vec<u64>,
        /// The key of each record, if the group has key order.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        keys: Vec<u64>,
    },
    /// A member of a share group accepted records.
    Accept {
        group: String,
        at: TopicPartition,
        offsets: Vec<u64>,
    },
    /// A member of a share group rejected a record. It may be retried or discarded afterwards.
    Reject {
        group: String,
        at: TopicPartition,
        offset: u64,
    },
    /// From `invoked` to `returned`, nothing disturbed the group, and it had live members that subscribed to these
    /// partitions. The period was long enough for the group to become stable.
    GroupLives {
        group: String,
        partitions: Vec<TopicPartition>,
    },
}

fn is_false(flag: &bool) -> bool {
    !flag
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub process: Process,
    pub invoked_ns: u64,
    pub returned_ns: u64,
    pub outcome: Outcome,
    #[serde(flatten)]
    pub operation: Operation,
}

/// All operations of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub entries: Vec<Entry>,
    /// Whether the run ended by reading every partition up to the highest known offset. Only then is an unread value at
    /// the end of a log an anomaly.
    pub read_to_the_end: bool,
}

/// A line that is not a valid entry.
#[derive(Debug)]
pub struct MalformedLine {
    /// The line number, counted from 1.
    pub line: usize,
    pub reason: String,
}

impl History {
    /// Serializes the history with one entry per line.
    pub fn to_json_lines(&self) -> String {
        let mut text = String::new();
        for entry in &self.entries {
            let line = serde_json::to_string(entry);
            text.push_str(&line.expect("an entry has string keys only, so it always serialises"));
            text.push('\n');
        }
        text
    }

    /// Parses the output of [`History::to_json_lines`]. Empty lines are skipped.
    pub fn from_json_lines(text: &str, read_to_the_end: bool) -> Result<Self, MalformedLine> {
        let mut entries = Vec::new();
        for (index, line) in text.lines().enumerate() {
            if line.trim().is_empty() {
                continue;
            }
            let entry = serde_json::from_str(line).map_err(|e| MalformedLine {
                line: index + 1,
                reason: e.to_string(),
            })?;
            entries.push(entry);
        }
        Ok(Self {
            entries,
            read_to_the_end,
        })
    }
}

impl fmt::Display for MalformedLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "line {} is not a history entry: {}",
            self.line, self.reason
        )
    }
}

impl std::error::Error for MalformedLine {}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "value {}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn sample() -> History {
        let at = TopicPartition {
            topic: "t".to_owned(),
            partition: 3,
        };
        let entry = |invoked_ns, outcome, operation| Entry {
            process: Process(1),
            invoked_ns,
            returned_ns: invoked_ns + 5,
            outcome,
            operation,
        };
        History {
            entries: vec![
                entry(
                    10,
                    Outcome::Ok,
                    Operation::Produce {
                        at: at.clone(),
                        value: Value(7),
                        offset: Some(0),
                        transaction: None,
                    },
                ),
                entry(
                    20,
                    Outcome::Unknown,
                    Operation::Produce {
                        at: at.clone(),
                        value: Value(8),
                        offset: None,
                        transaction: Some(Transaction(2)),
                    },
                ),
                entry(
                    30,
                    Outcome::Ok,
                    Operation::Poll {
                        at: at.clone(),
                        sought: Some(0),
                        isolation: Isolation::ReadCommitted,
                        reads: vec![Read {
                            offset: 0,
                            value: Value(7),
                        }],
                    },
                ),
                entry(40, Outcome::Fail, Operation::LogEnd { at, offset: None }),
                entry(
                    50,
                    Outcome::Ok,
                    Operation::EndTransaction {
                        transaction: Transaction(2),
                        commit: false,
                    },
                ),
            ],
            read_to_the_end: true,
        }
    }

    #[test]
    fn the_stored_form_is_one_line_per_entry_and_reads_back() {
        let history = sample();
        let text = history.to_json_lines();
        expect![[r#"
            {"process":1,"invoked_ns":10,"returned_ns":15,"outcome":"ok","op":"produce","at":{"topic":"t","partition":3},"value":7,"offset":0}
            {"process":1,"invoked_ns":20,"returned_ns":25,"outcome":"unknown","op":"produce","at":{"topic":"t","partition":3},"value":8,"offset":null,"transaction":2}
            {"process":1,"invoked_ns":30,"returned_ns":35,"outcome":"ok","op":"poll","at":{"topic":"t","partition":3},"sought":0,"isolation":"read_committed","reads":[{"offset":0,"value":7}]}
            {"process":1,"invoked_ns":40,"returned_ns":45,"outcome":"fail","op":"log_end","at":{"topic":"t","partition":3},"offset":null}
            {"process":1,"invoked_ns":50,"returned_ns":55,"outcome":"ok","op":"end_transaction","transaction":2,"commit":false}
        "#]]
        .assert_eq(&text);
        let back = History::from_json_lines(&text, true).expect("what was written reads back");
        assert_eq!(back, history);
    }

    #[test]
    fn a_malformed_line_is_reported_with_its_number() {
        let broken = format!("{}\n{{\"op\":\"nonsense\"}}\n", sample().to_json_lines());
        let refused =
            History::from_json_lines(&broken, true).expect_err("the last line is no entry");
        assert_eq!(refused.line, 7, "the empty line counts as a line");
    }
}
