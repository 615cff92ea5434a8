//! Commits and verifies the offsets of groups without members. Each offset is derived from its group and partition, so
//! that a client can check the offsets it fetches.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_types::ErrorCode;
use tokio::task::JoinSet;

use crate::Failure;
use crate::requests::{GIVE_UP, connect_early, expect_no_errors};

/// The topic that the offsets refer to. Every group has an offset in each of its partitions.
pub(crate) const TOPIC: &str = "read";
pub(crate) const PARTITIONS: i32 = 100;
/// The default number of partitions of `__consumer_offsets`.
pub(crate) const SHARDS: i32 = 50;

/// The OffsetCommit and OffsetFetch versions to use, which identify topics by name.
pub(crate) const COMMIT: i16 = 8;
const FETCH_OFFSETS: i16 = 8;

/// The number of clients that commit or fetch offsets concurrently.
const CLIENTS: usize = 8;

/// The backoff before retrying a coordinator that is not ready. Many clients retry at once, and their requests must not
/// keep the coordinator busy.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);

/// Returns the group id for a group number.
pub(crate) fn name(group: i32) -> String {
    format!("group-{group}")
}

/// Returns the partition of `__consumer_offsets` that stores a group, using Kafka's hash.
pub(crate) fn shard(group: i32) -> i32 {
    shard_of(&name(group))
}

/// Like [`shard`], but takes the group's name, which must be ASCII.
pub(crate) fn shard_of(name: &str) -> i32 {
    let hash = |hash: i32, byte: u8| hash.wrapping_mul(31).wrapping_add(i32::from(byte));
    name.bytes().fold(0, hash).checked_abs().unwrap_or(0) % SHARDS
}

/// Picks one of `groups` for each partition of `__consumer_offsets` that stores any of them.
pub(crate) fn one_of_each_shard(groups: &[i32]) -> Vec<i32> {
    let by_shard: BTreeMap<i32, i32> = groups.iter().map(|group| (shard(*group), *group)).collect();
    by_shard.into_values().collect()
}

/// The offset that a group commits for a partition. It differs between groups, so that a mix-up is detected.
fn offset(group: i32, partition: i32) -> i64 {
    i64::from(group) * i64::from(PARTITIONS) + i64::from(partition)
}

/// Builds the OffsetCommit request of a group without members.
pub(crate) fn commit(
    group: i32,
    partitions: impl IntoIterator<Item = i32>,
) -> m::OffsetCommitRequest {
    let of_partition = |partition_index| m::offset_commit_request::OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset(group, partition_index),
        ..Default::default()
    };
    m::OffsetCommitRequest {
        group_id: name(group).as_str().into(),
        topics: vec![m::offset_commit_request::OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: partitions.into_iter().map(of_partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Commits all offsets of `groups`, whose coordinator must be `node`.
pub(crate) async fn commit_all(node: &str, groups: &[i32]) -> Result<(), Failure> {
    let mut writers = JoinSet::new();
    for groups in shares(groups) {
        let connection = Connection::connect(node).await?;
        writers.spawn(async move {
            for group in groups {
                let request = commit(group, 0..PARTITIONS);
                expect_no_errors(&connection.call(&request, COMMIT).await?)?;
            }
            Ok::<_, Failure>(())
        });
    }
    all(writers).await.map(drop)
}

/// Fetches the offsets of `groups` from their coordinator `node`, and returns how many match what was committed.
pub(crate) async fn count_correct_offsets(node: &str, groups: &[i32]) -> Result<i32, Failure> {
    let mut readers = JoinSet::new();
    for groups in shares(groups) {
        let connection = Connection::connect(node).await?;
        readers.spawn(async move {
            let mut right = 0;
            for group in groups {
                let found = fetch(&connection, group).await?;
                right += found.map_err(|e| Failure::new(format!("OffsetFetch: {e:?}")))?;
            }
            Ok(right)
        });
    }
    Ok(all(readers).await?.iter().sum())
}

/// Divides the groups among the concurrent clients.
fn shares(groups: &[i32]) -> Vec<Vec<i32>> {
    let share = groups.len().div_ceil(CLIENTS).max(1);
    groups.chunks(share).map(<[i32]>::to_vec).collect()
}

/// Fetches the offsets of each group from the node address that is paired with the group in `groups`, and fails unless
/// they match what was committed. Retries while a node is not up or not ready. The timeout counts from `begun`.
pub(crate) async fn wait_for_correct_offsets(
    groups: &[(i32, String)],
    begun: Instant,
) -> Result<(), Failure> {
    let mut fetchers = JoinSet::new();
    for (group, node) in groups.iter().cloned() {
        fetchers.spawn(async move {
            let connection = connect_early(&node, begun).await?;
            loop {
                match fetch(&connection, group).await? {
                    Ok(PARTITIONS) => return Ok(()),
                    Ok(right) => {
                        let name = name(group);
                        return Err(Failure::new(format!("{name} has {right} correct offsets")));
                    }
                    Err(error) if error.is_retriable() && begun.elapsed() < GIVE_UP => {}
                    Err(error) => return Err(Failure::new(format!("OffsetFetch: {error:?}"))),
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        });
    }
    all(fetchers).await.map(drop)
}

/// Returns how many of a group's offsets match what was committed, or the error code of the OffsetFetch response.
async fn fetch(connection: &Connection, group: i32) -> Result<Result<i32, ErrorCode>, Failure> {
    let request = m::OffsetFetchRequest {
        groups: vec![m::offset_fetch_request::OffsetFetchRequestGroup {
            group_id: name(group).as_str().into(),
            topics: None,
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(&request, FETCH_OFFSETS).await?;
    let Some(found) = response.groups.first() else {
        return Err(Failure::new("the OffsetFetch response has no group"));
    };
    match ErrorCode::from_code(found.error_code) {
        Some(ErrorCode::None) => {}
        error => return Ok(Err(error.unwrap_or(ErrorCode::UnknownServerError))),
    }
    let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
    let right = partitions.filter(|p| p.committed_offset == offset(group, p.partition_index));
    Ok(Ok(i32::try_from(right.count()).unwrap_or(i32::MAX)))
}

async fn all<T: 'static>(mut tasks: JoinSet<Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    let mut results = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        results.push(ended.map_err(|e| Failure::new(format!("a client died: {e}")))??);
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_maps_to_the_same_offsets_partition_as_in_kafka() {
        assert_eq!(shard_of("hello"), 22);
        assert_eq!(shard_of("polygenelubricants"), 0);
    }

    #[test]
    fn groups_are_divided_among_clients_and_the_sample_covers_every_shard() {
        let groups: Vec<i32> = (0..401).collect();
        let shares = shares(&groups);
        assert_eq!((shares.len(), shares.concat()), (CLIENTS, groups.clone()));
        assert!(super::shares(&[]).is_empty());
        let mut shards: Vec<i32> = one_of_each_shard(&groups).into_iter().map(shard).collect();
        shards.sort_unstable();
        assert_eq!(shards, (0..SHARDS).collect::<Vec<_>>());
    }
}
