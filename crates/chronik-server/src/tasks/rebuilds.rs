//! Limits which replica rebuilds run at the same time on a node, so that they do not fill the node's volume (decision
//! 0032).
//!
//! A stale replica immediately moves its old log to another directory, which needs no extra space. The replica then
//! waits for its turn to fetch a new log. The new log is assumed to become as large as the old log. The rebuilds with
//! the fewest bytes left to write go first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::task;
use chronik_types::Instant;

use crate::broker::Broker;
use crate::replica::partition::Partition;
use crate::replica::replication::TopicIdPartition;

const CONCURRENT_MAX: usize = 4;
const INTERVAL: Duration = Duration::from_millis(500);
/// A lack of space is reported once it has lasted this long.
const SHORTAGE_MIN: Duration = Duration::from_secs(2);
/// If the free space grows by this many bytes in one interval, an old log is assumed to be still being deleted. No lack
/// of space is reported during that deletion.
const FREEING_BYTES_MIN: u64 = 64 << 20;

struct Rebuild {
    partition: Arc<Partition>,
    /// The old log's directory and size, once they are known.
    old_log: Option<(PathBuf, u64)>,
}

/// The sizes of one rebuild, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Demand {
    old: u64,
    new: u64,
    /// The size of the last fetch response that the rebuild discarded for lack of disk space.
    refused: u64,
}

impl Demand {
    /// The free bytes that the rebuild needs in order to continue.
    fn needed(self) -> u64 {
        self.old.saturating_sub(self.new).max(self.refused)
    }

    /// The bytes that the rebuild is still expected to write. A new log that has outgrown the old one is assumed to
    /// double.
    fn expected(self) -> u64 {
        if self.new < self.old {
            self.needed()
        } else {
            self.new
        }
    }

    /// The sort key of the queue: the rebuild with the fewest bytes left to write comes first. Once a new log has
    /// outgrown its old log, the rebuild counts as having nothing left to write. Among such rebuilds, the largest new
    /// log comes first, so that a running rebuild keeps its turn.
    const fn rank(self) -> (u64, Reverse<u64>) {
        (self.old.saturating_sub(self.new), Reverse(self.new))
    }
}

/// A period in which no rebuild has enough disk space to continue.
struct Shortage {
    since: Instant,
    free_bytes: u64,
    is_logged: bool,
}

#[derive(Default)]
struct Turns {
    rebuilds: BTreeMap<TopicIdPartition, Rebuild>,
    shortage: Option<Shortage>,
}

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    let requests = &node.replicas.replication().rebuilds;
    let mut turns = Turns::default();
    loop {
        if turns.rebuilds.is_empty() {
            requests.marked().await
        } else {
            drop(tokio::time::timeout(INTERVAL, requests.marked()).await)
        }
        let node = Arc::clone(&node);
        turns = task::blocking(move || {
            turns.update(&node);
            turns.assign(&node);
            turns
        })
        .await;
    }
}

impl Turns {
    /// Adds the replicas that have requested a turn, and removes those that no longer need one.
    fn update(&mut self, node: &Broker) {
        for key in node.replicas.replication().rebuilds.take() {
            if let Ok(partition) = node.replicas.get(key.0, key.1) {
                self.rebuilds.insert(
                    key,
                    Rebuild {
                        partition,
                        old_log: None,
                    },
                );
            }
        }
        self.rebuilds.retain(|key, rebuild| {
            let current = node.replicas.get(key.0, key.1);
            let stays = current.is_ok_and(|partition| {
                Arc::ptr_eq(&partition, &rebuild.partition) && partition.is_rebuilding()
            });
            if !stays {
                rebuild.partition.set_rebuild_turn(false);
            }
            // The size is measured again during a shortage, because an operator may delete an old log to free space.
            if stays && (rebuild.old_log.is_none() || self.shortage.is_some()) {
                rebuild.old_log = Some(rebuild.partition.old_log_size());
            }
            stays
        });
    }

    fn assign(&mut self, node: &Broker) {
        let mut queue = Vec::new();
        for Rebuild { partition, old_log } in self.rebuilds.values() {
            match old_log.as_ref().zip(partition.rebuild_progress()) {
                Some((&(ref dir, old), (new, refused))) => {
                    queue.push((Demand { old, new, refused }, partition, dir))
                }
                None => partition.set_rebuild_turn(false),
            }
        }
        queue.sort_by_key(|(demand, ..)| demand.rank());
        let free_bytes = |demand: Demand| {
            node.disk_space
                .free_bytes_for_rebuild(demand.old.max(demand.new))
        };
        let running = admitted(queue.iter().map(|(demand, ..)| *demand), free_bytes);
        for (at, (_, partition, _)) in queue.iter().enumerate() {
            partition.set_rebuild_turn(at < running);
        }
        let before = self.shortage.take();
        let mut reported = None;
        if let Some((demand, partition, dir)) = queue.first().filter(|_| running == 0) {
            let now = node.env.clock.now();
            let needed = demand.needed();
            let free_bytes = free_bytes(*demand);
            let before = before.filter(|shortage| {
                free_bytes.saturating_sub(shortage.free_bytes) < FREEING_BYTES_MIN
            });
            let (since, was_logged) = before.map_or((now, false), |shortage| {
                (shortage.since, shortage.is_logged)
            });
            let is_logged = now.since(since) >= SHORTAGE_MIN;
            if is_logged && !was_logged {
                tracing::error!(
                    event = "rebuild_lacks_space",
                    partition = %partition.name(),
                    needed,
                    available = free_bytes,
                    old_log = %dir.display(),
                    "the replica cannot be rebuilt beside its old log; grow the volume, or delete the old log while \
                     the partition's other replicas are in sync"
                );
            }
            reported = is_logged.then_some((needed, free_bytes));
            self.shortage = Some(Shortage {
                since,
                free_bytes,
                is_logged,
            });
        }
        *node.replicas.replication().rebuild_shortage.write() = reported;
    }
}

/// Returns how many rebuilds at the front of the queue may run. Several run together only if the free space is twice
/// their total expected size. Without that margin, rebuilds that all turn out larger than expected could fill the disk
/// before any of them finishes.
fn admitted(queue: impl Iterator<Item = Demand>, free_bytes: impl Fn(Demand) -> u64) -> usize {
    let mut total = 0;
    let first = queue.take(CONCURRENT_MAX).enumerate();
    let fitting = first.take_while(|(at, demand)| {
        total += demand.expected();
        match at {
            0 => demand.needed() <= free_bytes(*demand),
            _ => total.saturating_mul(2) < free_bytes(*demand),
        }
    });
    fitting.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(sizes: &[(u64, u64)], free_bytes: u64) -> usize {
        let queue = sizes.iter().map(|&(old, new)| Demand {
            old,
            new,
            refused: 0,
        });
        admitted(queue, |_| free_bytes)
    }

    #[test]
    fn rebuilds_run_together_only_with_free_space_for_twice_their_size() {
        let counts = [9, 10, 60, 61, 120, 121]
            .map(|free_bytes| running(&[(10, 0), (20, 0), (30, 0)], free_bytes));
        assert_eq!(counts, [0, 1, 1, 2, 2, 3]);
    }

    #[test]
    fn a_rebuild_that_has_outgrown_its_old_log_reserves_space_to_double() {
        assert_eq!(running(&[(10, 12), (10, 11), (10, 0)], 35), 1);
    }
}
