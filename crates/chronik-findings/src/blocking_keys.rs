//! Reports the keys that stop a partition of a share group with key order.

use std::collections::BTreeMap;

use crate::text::records;
use crate::{Finding, Now, Subject, code};

/// A finding ends this many rounds after its last report. That bridges the time between two slow records of a key.
const LASTS_ROUNDS: i64 = 2;
const GROUPS_MAX: usize = 1000;

/// A key whose records fill the window of record locks.
#[derive(Clone, Debug)]
pub struct BlockedPartition {
    pub topic: String,
    pub partition: i32,
    /// The offset of the key's first unfinished record.
    pub offset: i64,
    /// The number of the key's unfinished records.
    pub records: i64,
    /// The size of the window.
    pub locks_max: i64,
    /// Whether the node's memory keeps the window below `share.partition.max.record.locks`.
    pub lacks_memory: bool,
}

/// One blocked partition of each group.
#[derive(Debug, Default)]
pub struct BlockingKeys(BTreeMap<String, Report>);

#[derive(Debug)]
struct Report {
    blocked: BlockedPartition,
    first_ms: i64,
    last_ms: i64,
}

impl BlockingKeys {
    pub fn record(&mut self, now: Now, group: &str, blocked: BlockedPartition) {
        let known = self.0.get(group);
        if known.is_some() || self.0.len() < GROUPS_MAX {
            let report = Report {
                blocked,
                first_ms: known.map_or(now.ms, |known| known.first_ms),
                last_ms: now.ms,
            };
            self.0.insert(group.to_owned(), report);
        }
    }

    /// Returns the current findings, and forgets the groups that are no longer blocked.
    pub fn findings(&mut self, now: Now) -> Vec<Finding> {
        self.0
            .retain(|_, report| now.is_within(LASTS_ROUNDS, report.last_ms));
        self.0
            .iter()
            .map(|(group, report)| report.finding(group))
            .collect()
    }
}

impl Report {
    fn finding(&self, group: &str) -> Finding {
        let BlockedPartition {
            topic,
            partition,
            offset,
            locks_max,
            ..
        } = &self.blocked;
        let subject = Subject::Group(group.to_owned());
        let cause = format!(
            "share {subject} cannot deliver other keys of {topic}-{partition}: the record at offset {offset} is \
             slow or fails, and its key has {} in the window of {locks_max} record locks",
            records(self.blocked.records)
        );
        let setting = if self.blocked.lacks_memory {
            "chronik.memory.budget.bytes on the nodes"
        } else {
            "share.partition.max.record.locks for the group"
        };
        let remedy = format!(
            "see the record with `chronik consume {topic} --partition {partition} --offset {offset} --count 1 \
             --show-key`, and make the workers accept or reject this key's records sooner; a larger {setting} lets \
             the other keys run further ahead"
        );
        let finding = Finding::new(code::KEY_BLOCKS_PARTITION, subject, cause).with_remedy(remedy);
        finding.in_topic(topic).since(self.first_ms)
    }
}
