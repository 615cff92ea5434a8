//! The reasons why a group lags at this moment. The checks need no history, so they work with any Kafka cluster.

use crate::code::{self, Code};
use crate::text::{and_others, plain};
use crate::{Finding, Subject};

/// A group as DescribeGroups reports it.
pub struct Described<'a> {
    pub name: &'a str,
    pub state: &'a str,
    pub protocol_type: &'a str,
    pub has_members: bool,
    /// The reason for the group's latest rebalance.
    pub last_rebalance: Option<&'a str>,
    pub rows: Vec<Row<'a>>,
}

/// A partition that the group has committed an offset for, or that a member owns.
pub struct Row<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub committed: Option<i64>,
    pub start: Option<i64>,
    /// The last stable offset, read after `end`.
    pub stable: Option<i64>,
    pub end: Option<i64>,
    pub has_lag: bool,
    pub has_member: bool,
}

impl Row<'_> {
    /// Whether the group has read up to an open transaction. The committed offset may be one below the last stable
    /// offset, because a transaction marker may follow the last record read.
    fn is_held(&self) -> bool {
        self.stable < self.end
            && self
                .stable
                .zip(self.committed)
                .is_some_and(|(held, at)| (held - 1..=held).contains(&at))
    }
}

/// A code, its text, and whether it applies to a partition.
type Check<'a> = (&'a Code, &'a str, &'a dyn Fn(&Row<'_>) -> bool);

impl Described<'_> {
    /// Returns the causes of the lag, the most fundamental first.
    pub fn causes(&self) -> Vec<Finding> {
        let finding = |code, text| Finding::new(code, Subject::Group(self.name.to_owned()), text);
        let assigns = self.state == "Stable"
            && matches!(self.protocol_type, "consumer" | "share" | "streams");
        let checks: [Check<'_>; 6] = [
            (
                code::OFFLINE,
                "no leader responds, so consumers cannot read",
                &|row| row.end.is_none(),
            ),
            (
                code::OPEN_TRANSACTION,
                "an open transaction holds read_committed consumers back",
                &|row| row.is_held(),
            ),
            (
                code::UNASSIGNED,
                "no member is assigned, so the lag grows",
                &|row| assigns && !row.has_member && row.has_lag,
            ),
            (
                code::RECORDS_DELETED,
                "records were deleted before the group committed them",
                &|row| row.committed.is_some() && row.committed < row.start,
            ),
            (
                code::BEYOND_END,
                "the committed offset is beyond the end of the log",
                &|row| row.end.is_some() && row.committed > row.end,
            ),
            (
                code::NO_COMMIT,
                "the assigned member has never committed an offset, so the lag counts all records",
                &|row| {
                    self.protocol_type != "share" && row.committed.is_none() && row.end > row.start
                },
            ),
        ];
        let of_partitions = checks.into_iter().filter_map(|(code, text, applies)| {
            let mut affected = self.rows.iter().filter(|row| applies(row));
            let Row {
                topic, partition, ..
            } = affected.next()?;
            Some(
                finding(
                    code,
                    format!(
                        "{topic}-{partition}{}: {text}.",
                        and_others(affected.count())
                    ),
                )
                .in_topic(topic),
            )
        });
        self.of_state()
            .map(|(code, text)| finding(code, text))
            .into_iter()
            .chain(of_partitions)
            .collect()
    }

    fn of_state(&self) -> Option<(&'static Code, String)> {
        let reason = self
            .last_rebalance
            .map(|why| format!(" The latest rebalance began because: {}.", plain(why)))
            .unwrap_or_default();
        Some(match self.state {
            "PreparingRebalance" | "CompletingRebalance" => (
                code::REBALANCING,
                format!(
                    "The group is rebalancing, \
                which can pause its members.{reason}"
                ),
            ),
            "Assigning" | "Reconciling" => (
                code::REBALANCING,
                format!(
                    "The group is rebalancing, which pauses the \
                partitions that move.{reason}"
                ),
            ),
            "NotReady" => (
                code::NOT_READY,
                "The Streams group is not ready: a source topic or an internal topic is \
                missing or has the wrong number of partitions."
                    .to_owned(),
            ),
            _ if !self.has_members && self.rows.iter().any(|row| row.has_lag) => (
                code::NO_MEMBERS,
                format!(
                    "The group has no members: its consumers are stopped, or assign \
                                            partitions themselves.{reason}"
                ),
            ),
            _ => return None,
        })
    }
}
