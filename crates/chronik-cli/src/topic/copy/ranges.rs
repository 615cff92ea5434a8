//! The offsets that a copy reads. They are fixed at its start.

use std::collections::BTreeMap;
use std::ops::Range;

use chronik_client::{Client, Commits, OffsetSpec, PartitionRange, Start, Stop};
use chronik_io::Clock;
use chronik_types::words::{shell_word, some_of};
use chronik_types::{IsolationLevel, Offset, PartitionId, Timestamp};
use clap::ArgMatches;

use super::options::CopyFlags;
use super::options::RangeFlags;
use crate::args::parsed;
use crate::cluster::explain;
use crate::consume::Position;
use crate::timestamps::parse_time_option;
use crate::{Failure, failure, partitions, usage};

pub(super) struct Ranges {
    pub(super) topic: String,
    pub(super) offsets: BTreeMap<PartitionId, Range<Offset>>,
    /// The commits of `--group` for these partitions.
    pub(super) committed: Commits,
    /// Describes the records that were asked for and cannot be copied.
    pub(super) warnings: Vec<String>,
}

impl Ranges {
    pub(super) async fn plan(
        client: &Client,
        topic: &str,
        ids: &[PartitionId],
        args: &ArgMatches,
    ) -> Result<Self, Failure> {
        let options: CopyFlags = parsed(args);
        let range: RangeFlags = parsed(args);
        let logs = partitions::bounds(client, topic, ids, IsolationLevel::ReadCommitted)
            .await
            .map_err(explain)?;
        let written = partitions::bounds(client, topic, ids, IsolationLevel::ReadUncommitted)
            .await
            .map_err(explain)?;
        // The last stable offsets are read again, because records may have been committed between the two requests.
        let stable = partitions::bounds(client, topic, ids, IsolationLevel::ReadCommitted)
            .await
            .map_err(explain)?;
        let group = options.group.as_ref();
        let mut committed = match group {
            Some(group) => client.group_commits(group, topic).await.map_err(explain)?,
            None => Commits::new(),
        };
        committed.retain(|(_, id), _| logs.contains_key(id));
        let firsts = offsets_at(client, (topic, ids), "from", range.from.as_deref()).await?;
        let stops = offsets_at(client, (topic, ids), "to", range.to.as_deref()).await?;
        let mut ranges = Self {
            topic: topic.to_owned(),
            offsets: BTreeMap::new(),
            committed,
            warnings: Vec::new(),
        };
        let mut open = Vec::new();
        for (id, log) in logs {
            let at = |offsets: &BTreeMap<_, Offset>| {
                offsets
                    .get(&id)
                    .map_or(log.end, |offset| log.end.min(*offset))
            };
            let committed = ranges
                .committed
                .get(&(topic.to_owned(), id))
                .map(|commit| commit.offset);
            let start = match (committed, range.offset, &firsts) {
                (Some(offset), ..) | (None, Some(Position::At(Start::Offset(offset))), _) => offset,
                (None, Some(Position::At(Start::Latest)), _) => log.end,
                (None, Some(Position::BeforeEnd(count)), _) => {
                    Offset::new(log.end.get().saturating_sub(count)).max(log.start)
                }
                (None, _, Some(firsts)) => at(firsts),
                (None, ..) => log.start,
            };
            let start = if (log.start..=written[&id].end).contains(&start) {
                start
            } else {
                let group = group.filter(|_| committed.is_some());
                ranges.out_of_range(&options, (id, start), &written[&id], group)?;
                log.start
            };
            let end = stops.as_ref().map_or(log.end, at).max(start);
            if end >= log.end && stable[&id].end < written[&id].end {
                open.push(format!("{topic}-{id} from offset {}", log.end));
            }
            ranges.offsets.insert(id, start..end);
        }
        if !open.is_empty() {
            ranges.warnings.push(format!(
                "not copied, because a transaction is still open: {}",
                some_of(open)
            ));
        }
        Ok(ranges)
    }

    /// Fails unless the user accepts that the copy starts at the log's start instead.
    fn out_of_range(
        &mut self,
        options: &CopyFlags,
        (id, start): (PartitionId, Offset),
        log: &Range<Offset>,
        group: Option<&String>,
    ) -> Result<(), Failure> {
        let origin = group.map_or_else(
            || "--offset".to_owned(),
            |group| format!("the offset of group {}", shell_word(group)),
        );
        let cause = if start < log.start {
            format!("the records before offset {} are deleted", log.start)
        } else {
            format!("the partition ends at offset {}", log.end)
        };
        let text = format!("{origin} is {start} in {}-{id}, but {cause}", self.topic);
        if !options.force || (group.is_none() && start > log.end) {
            let remedy = if group.is_some() {
                "Pass --force to continue at the partition's start"
            } else {
                "Pass another offset"
            };
            return Err(failure(format!("{text}. {remedy}")));
        }
        self.warnings.push(text);
        Ok(())
    }

    /// The ranges for a fetcher, each cut to at most this many offsets.
    pub(super) fn first(&self, offsets_max: i64) -> Vec<PartitionRange> {
        let ranges = self.offsets.iter().map(|(id, offsets)| PartitionRange {
            topic: self.topic.clone(),
            partition: *id,
            start: Start::Offset(offsets.start),
            stop: Stop::Offset(
                offsets
                    .end
                    .min(Offset::new(offsets.start.get().saturating_add(offsets_max))),
            ),
        });
        ranges.collect()
    }
}

/// Returns the first offsets at or after the time of an option, if it is given. Partitions without one are left out.
async fn offsets_at(
    client: &Client,
    (topic, ids): (&str, &[PartitionId]),
    option: &str,
    text: Option<&str>,
) -> Result<Option<BTreeMap<PartitionId, Offset>>, Failure> {
    let Some(text) = text else {
        return Ok(None);
    };
    let millis =
        parse_time_option(option, text, Clock::real().wall().as_millis()).map_err(usage)?;
    let spec = OffsetSpec::At(Timestamp::from_millis(millis));
    let found = partitions::offsets(client, topic, ids, spec, IsolationLevel::ReadCommitted).await;
    found.map(Some).map_err(explain)
}
