//! Finds the leaders and offsets of partitions in both clusters, and the last batch of each copy.
//!
//! The target is queried before the source, for two reasons. The target's end offset can then exceed the source's only
//! if the source was truncated. And a promotion is noticed even if the source is unreachable.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_client::{ClientError, Connection, OffsetSpec};
use chronik_protocol::BatchIter;
use chronik_types::IsolationLevel::ReadUncommitted;

use super::cursor::{Fingerprint, Position};
use crate::endpoint::Endpoint;
use crate::requests::{self, FetchLimits};
use crate::route::{Fault, Partition, Results, Route, Side, without_arguments};

/// The maximum number of partitions in one Fetch for last batches.
const TAILS_PER_REQUEST: usize = 256;
const TAIL_LIMITS: FetchLimits = FetchLimits {
    bytes: 2 << 20,
    wait: Duration::ZERO,
    isolation: ReadUncommitted,
};

pub(super) struct Located {
    pub(super) position: Position,
    pub(super) source: Route,
    /// The connection to the partition's leader at the target.
    pub(super) target: Connection,
}

/// Finds each partition's leaders and offsets in both clusters. `known` has the last batch that was sent to each
/// partition, which often makes it unnecessary to read that batch from the target.
pub(super) async fn locate(
    source: Endpoint,
    target: Endpoint,
    partitions: Vec<Partition>,
    known: Vec<Option<Fingerprint>>,
) -> Results<Located> {
    let routes = target.routes(&partitions).await;
    let probed = (target.request_from_leaders(without_arguments(&routes), requests::probe)).await;
    if probed.iter().all(Result::is_err) {
        target.client.prefer_another_node();
        return probed
            .into_iter()
            .filter_map(Result::err)
            .map(Err)
            .collect();
    }
    let requested = routes.into_iter().zip(&probed).zip(known);
    let requested = requested.map(|((route, probed), known)| {
        let (offsets, _) = probed.as_ref().map_err(Clone::clone)?;
        let tail = match known.filter(|tail| tail.next == offsets.end) {
            _ if offsets.start >= offsets.end => Tail::Known(None),
            Some(known) => Tail::Known(Some(known)),
            None => Tail::Before(offsets.end),
        };
        Ok((route?, tail))
    });
    let tails = self::tails(&target, requested.collect()).await;
    let routes = source.routes(&partitions).await;
    let starts = (source.offsets(&routes, OffsetSpec::Earliest, ReadUncommitted)).await;
    let ends = (source.offsets(&routes, OffsetSpec::Latest, ReadUncommitted)).await;
    for (endpoint, has_failed) in [
        (&target, tails.iter().any(Result::is_err)),
        (&source, ends.iter().any(Result::is_err)),
    ] {
        if has_failed {
            endpoint.client.prefer_another_node();
        }
    }
    let all = probed
        .into_iter()
        .zip(tails)
        .zip(routes.into_iter().zip(starts).zip(ends));
    let located = all.map(|((probed, tail), ((route, start), end))| {
        let (offsets, connection) = probed?;
        Ok(Located {
            source: route?,
            position: Position {
                source_start: start?,
                source_end: end?,
                target: offsets,
                tail: tail?,
            },
            target: connection,
        })
    });
    located.collect()
}

pub(super) enum Tail {
    Known(Option<Fingerprint>),
    /// The batch that ends at this offset must be read.
    Before(i64),
}

/// Returns the fingerprint of each requested last batch, or `None` for a partition in which no batch ends at the
/// requested offset.
pub(super) async fn tails(
    endpoint: &Endpoint,
    requested: Results<(Route, Tail)>,
) -> Results<Option<Fingerprint>> {
    let side = endpoint.side;
    (endpoint.request_from_leaders(requested, move |connection, requested| {
        read_tails(side, connection, requested)
    }))
    .await
}

async fn read_tails(
    side: Side,
    connection: Connection,
    requested: Vec<(Route, Tail)>,
) -> Result<Results<Option<Fingerprint>>, ClientError> {
    let unread = Fault::Transient(format!(
        "{side}: the last batch of the copy was not returned"
    ));
    // Use a small fetch size at the source. Only one batch is needed, and the source would fill a larger response with
    // the records after it.
    let partition_bytes = if side == Side::Source {
        64 << 10
    } else {
        TAIL_LIMITS.bytes
    };
    let mut results = Vec::new();
    let mut pending = VecDeque::new();
    for (index, (route, tail)) in requested.into_iter().enumerate() {
        results.push(match tail {
            Tail::Known(known) => Ok(known),
            Tail::Before(end) => {
                pending.push_back((index, (route, end - 1)));
                Err(unread.clone())
            }
        });
    }
    while !pending.is_empty() {
        let count = pending.len().min(TAILS_PER_REQUEST);
        let (indexes, wanted): (Vec<_>, Vec<_>) = pending.drain(..count).unzip();
        let fetched =
            requests::fetch_at_most(&connection, &wanted, TAIL_LIMITS, partition_bytes).await?;
        let mut left_out = Vec::new();
        for ((index, wanted), data) in indexes.into_iter().zip(wanted).zip(fetched) {
            let records = match data {
                Ok(data) => data.and_then(|data| data.records).unwrap_or_default(),
                Err(error) => {
                    results[index] = Err(Fault::of(side, &error));
                    continue;
                }
            };
            match BatchIter::new(&records).next() {
                Some(Ok((_, header))) => {
                    let is_last = header.last_offset() == wanted.1;
                    results[index] = Ok(is_last.then(|| Fingerprint::of(&header, &records)));
                }
                // The response reached its size limit before it included this partition's batch, so request the
                // partition again.
                Some(Err(_)) | None => left_out.push((index, wanted)),
            }
        }
        if left_out.len() < count {
            pending.extend(left_out);
        }
    }
    Ok(results)
}
