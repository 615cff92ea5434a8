//! Checks whether copying can continue, using only the state of the two clusters. Changes nothing.

use chronik_client::OffsetSpec::{Earliest, Latest};
use chronik_types::IsolationLevel::ReadUncommitted;

use super::locate::{Tail, tails};
use crate::endpoint::Endpoint;
use crate::route::{Fault, Partition, Results};

/// Checks once, without retries, whether each partition can still be copied. Returns for each partition the fault that
/// copying would run into. The fault is permanent if the source no longer has the last batch that was copied.
pub(crate) async fn can_continue(
    source: &Endpoint,
    target: &Endpoint,
    partitions: &[Partition],
) -> Results<()> {
    let routes = target.routes(partitions).await;
    let starts = target.offsets(&routes, Earliest, ReadUncommitted).await;
    let ends = target.offsets(&routes, Latest, ReadUncommitted).await;
    let requested =
        routes
            .into_iter()
            .zip(starts)
            .zip(ends.clone())
            .map(|((route, start), end)| {
                let start = start?;
                let end = end?;
                Ok((
                    route?,
                    if start < end {
                        Tail::Before(end)
                    } else {
                        Tail::Known(None)
                    },
                ))
            });
    // Treat faults at the target as transient. The user who runs this check may lack a permission there that the
    // running copy has.
    let copied = tails(target, requested.collect()).await.into_iter();
    let copied: Vec<_> = copied
        .map(|tail| tail.map_err(|fault| Fault::Transient(fault.to_string())))
        .collect();

    let routes = source.routes(partitions).await;
    let starts = source.offsets(&routes, Earliest, ReadUncommitted).await;
    let source_ends = source.offsets(&routes, Latest, ReadUncommitted).await;
    let mut expected = vec![None; partitions.len()];
    let requested = routes.into_iter().enumerate().map(|(at, route)| {
        let route = route?;
        let source_end = source_ends[at].clone()?;
        let end = ends[at]
            .clone()
            .map_err(|fault| Fault::Transient(fault.to_string()))?;
        if source_end < end {
            return Err(Fault::Permanent(format!(
                "the source was truncated: it ends at offset {source_end}, and the copy at {end}"
            )));
        }
        let start = starts[at].clone()?;
        expected[at] = copied[at]
            .clone()?
            .filter(|tail| start < end && !tail.is_empty);
        Ok((
            route,
            expected[at].map_or(Tail::Known(None), |tail| Tail::Before(tail.next)),
        ))
    });
    let found = tails(source, requested.collect()).await.into_iter();
    let results = found
        .zip(expected)
        .zip(partitions)
        .map(|((found, expected), partition)| {
            let is_compacted = partition.topic.tombstone_retention.is_some();
            match (found?, expected) {
                (found, Some(tail))
                    if found.map_or(!is_compacted, |found| found.contradicts(&tail)) =>
                {
                    Err(Fault::Permanent(format!(
                        "the source was truncated: \
                     it has other records than the copy before offset {}",
                        tail.next
                    )))
                }
                _ => Ok(()),
            }
        });
    results.collect()
}
