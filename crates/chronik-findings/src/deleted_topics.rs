//! Remembers the topics that were deleted recently, so that a node notices when a client creates one again.

use std::collections::VecDeque;

use chronik_types::words::counted;

use crate::Now;

const TOPICS_MAX: usize = 1000;
const REMEMBERED_ROUNDS: i64 = 120;

/// What a topic had when it was deleted.
#[derive(Debug)]
pub struct DeletedTopic {
    pub name: String,
    pub partitions: usize,
    /// Whether the topic had settings of its own.
    pub had_settings: bool,
}

impl DeletedTopic {
    /// Describes what a new topic with `partitions` partitions and default settings lacks. Returns an empty text if it
    /// lacks only the records.
    pub fn difference(&self, partitions: usize) -> String {
        let count = (partitions != self.partitions).then(|| {
            format!(
                "with {} instead of {}",
                counted(partitions, "partition"),
                self.partitions
            )
        });
        let settings = self.had_settings.then(|| "without its settings".to_owned());
        let parts: Vec<_> = count.into_iter().chain(settings).collect();
        parts.join(" and ")
    }
}

/// The most recent deletions, each with its time.
#[derive(Debug, Default)]
pub struct DeletedTopics(VecDeque<(i64, DeletedTopic)>);

impl DeletedTopics {
    pub fn insert(&mut self, now: Now, topic: DeletedTopic) {
        if self.0.len() == TOPICS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now.ms, topic));
    }

    /// Removes and returns the latest deletion of this name, unless it is too long ago.
    pub fn take(&mut self, now: Now, name: &str) -> Option<DeletedTopic> {
        let position = self.0.iter().rposition(|(_, topic)| topic.name == name)?;
        let (deleted_ms, topic) = self.0.remove(position)?;
        now.is_within(REMEMBERED_ROUNDS, deleted_ms)
            .then_some(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_remembered_for_an_hour_with_what_the_topic_had() {
        let at = |minutes: i64| Now {
            ms: minutes * 60_000,
            interval_ms: 30_000,
        };
        let mut deleted = DeletedTopics::default();
        for name in ["orders", "old"] {
            deleted.insert(
                at(0),
                DeletedTopic {
                    name: name.to_owned(),
                    partitions: 6,
                    had_settings: true,
                },
            );
        }
        let orders = deleted.take(at(59), "orders").unwrap();
        assert_eq!(
            orders.difference(1),
            "with 1 partition instead of 6 and without its settings"
        );
        assert!(deleted.take(at(59), "orders").is_none());
        assert!(deleted.take(at(61), "old").is_none());
    }
}
