//! The partitions of a topic that a command names, and their offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use chronik_client::{Client, ClientError, IfMissing, OffsetSpec};
use chronik_types::{CollectBTree, IsolationLevel, Offset, PartitionId};
use clap::{Arg, ArgMatches, value_parser};

use super::{Failure, cluster};
use crate::args::{arg_of, parsed};

#[derive(clap::Args)]
struct PartitionFlag {
    #[arg(long, short = 'p', value_name = "N", value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    partition: Vec<i32>,
}

/// The option `--partition`, which [`chosen`] reads.
pub(crate) fn option(help: &'static str) -> Arg {
    arg_of::<PartitionFlag>().help(help)
}

/// Returns the values of `--partition`, sorted and without duplicates.
pub(crate) fn chosen(args: &ArgMatches) -> Vec<PartitionId> {
    let given = parsed::<PartitionFlag>(args).partition.into_iter();
    let mut chosen: Vec<_> = given.map(PartitionId::new).collect();
    chosen.sort();
    chosen.dedup();
    chosen
}

/// The chosen partitions, or all if none is chosen. Fails if the topic or a partition does not exist.
pub(crate) async fn select(
    client: &Client,
    topic: &str,
    chosen: &[PartitionId],
) -> Result<Vec<PartitionId>, Failure> {
    let known = match client.topic(topic, IfMissing::Fail).await {
        Ok(known) => known.partitions,
        Err(error) => return Err(cluster::explain_existing(client, &error).await),
    };
    match chosen.iter().find(|id| !known.contains_key(*id)) {
        Some(&partition) => Err(cluster::explain(ClientError::UnknownPartition {
            topic: topic.to_owned(),
            partition,
            count: known.len(),
        })),
        None if chosen.is_empty() => Ok(known.into_keys().collect()),
        None => Ok(chosen.to_vec()),
    }
}

/// The offsets that a consumer can read now, by partition.
pub(crate) async fn bounds(
    client: &Client,
    topic: &str,
    partitions: &[PartitionId],
    isolation: IsolationLevel,
) -> Result<BTreeMap<PartitionId, Range<Offset>>, ClientError> {
    let starts = offsets(client, topic, partitions, OffsetSpec::Earliest, isolation).await?;
    let ends = offsets(client, topic, partitions, OffsetSpec::Latest, isolation).await?;
    let bounds = partitions.iter().map(|id| {
        let start = starts.get(id).copied().unwrap_or(Offset::ZERO);
        (
            *id,
            start..ends.get(id).map_or(start, |end| start.max(*end)),
        )
    });
    Ok(bounds.collect_btree())
}

/// Lists the offsets that `spec` describes. Partitions without a matching record are left out.
pub(crate) async fn offsets(
    client: &Client,
    topic: &str,
    partitions: &[PartitionId],
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Result<BTreeMap<PartitionId, Offset>, ClientError> {
    let specs: Vec<_> = partitions.iter().map(|id| (*id, spec)).collect();
    let listed = client.list_offsets_with(topic, &specs, isolation).await?;
    let found = listed.into_iter();
    Ok(found
        .filter_map(|(id, found)| Some((id, found?.offset)))
        .collect_btree())
}
