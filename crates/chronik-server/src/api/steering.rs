//! Sends the clients of a node that is cut off to the other nodes (decision 0059).
//!
//! The node cannot tell whether it was replaced or is the last survivor, so it serves whatever it can. A client that
//! only waits gets a retriable error. It would ask this node again, so its next Metadata or FindCoordinator response
//! names another replica. That one has the current metadata if it runs; otherwise the client returns.
//!
//! | the client | gets |
//! |---|---|
//! | writes with `acks=all` to a partition that does not commit | NOT_LEADER_OR_FOLLOWER, and another leader |
//! | has read all that there is | the same, at intervals that double; franz-go gets no leader instead of another |
//! | sends a group's heartbeats | NOT_COORDINATOR, and another coordinator, at such intervals |
//! | writes with fewer acks, or needs the controller | an error every few seconds, and a closed connection at its next Metadata request |

use std::time::Duration;

use chronik_controller::{MetadataImage, PartitionRegistration};
use chronik_replication::Acks;
use chronik_types::{ErrorCode, Instant, NodeId};
use chronik_variants::BrokenVariant;

use super::Context;
use super::access::TopicKey;
use crate::progress::Redirects;
use crate::replica::replication::TopicIdPartition;

/// How long a client waits here before it is first sent away.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// How long another leader is named. Clients send several Metadata requests after an error.
const REDIRECT_SPAN: Duration = Duration::from_secs(1);
/// The same for other libraries. franz-go refreshes its metadata at most every 5 s.
const SHARED_REDIRECT_SPAN: Duration = Duration::from_secs(6);
/// Long enough for a consumer to be rejected by the other replica, and to ask for metadata again.
const JAVA_REDIRECT_SPAN: Duration = Duration::from_secs(2);
/// Without a leader, franz-go asks a random node eight times, 250 ms apart. None of these requests may get a redirect.
const FRANZ_GO_RETRIES: Duration = Duration::from_secs(2);
const JAVA: &str = "apache-kafka-java";
const FRANZ_GO: &str = "kgo";
/// The least time that a connection lasts.
const CLOSE_AFTER: Duration = Duration::from_secs(3);

/// The errors and redirects that one connection has received since its node was cut off.
#[derive(Debug, Default)]
pub(crate) struct Steering {
    cut_off_since: Instant,
    fetches: Backoff,
    heartbeats: Backoff,
    lookups: Backoff,
    redirects: Redirects,
    leaderless_until: Option<Instant>,
    unserved_since: Option<Instant>,
    closes: bool,
}

#[derive(Debug, Default)]
struct Backoff {
    next: Option<Instant>,
    count: u32,
}

impl Backoff {
    /// Never true at the first call, nor twice in a row: a client that comes back is served before it is sent away again.
    fn is_due(&mut self, now: Instant) -> bool {
        self.is_due_in_rounds(1, now)
    }

    /// The interval doubles only after each of `targets` had its turn.
    fn is_due_in_rounds(&mut self, targets: u32, now: Instant) -> bool {
        let rounds = self.count / targets;
        let interval = (PATIENCE * (1 << rounds.min(8))).min(INTERVAL_MAX / targets);
        let is_due = now >= *self.next.get_or_insert(now + interval);
        if is_due {
            self.next = None;
            self.count += 1;
        }
        is_due
    }
}

impl Steering {
    /// Whether the connection is now to be closed.
    fn note_unserved(&mut self, now: Instant) -> bool {
        let is_due = now.since(*self.unserved_since.get_or_insert(now)) >= CLOSE_AFTER;
        if is_due {
            self.unserved_since = None;
            self.closes = true;
        }
        is_due
    }
}

impl Context {
    pub(super) fn is_cut_off(&self) -> bool {
        self.steer(|_, _| true)
    }

    /// The default unless this node is cut off. The console and the node's own clients cannot leave it.
    fn steer<T: Default>(&self, decide: impl FnOnce(&mut Steering, Instant) -> T) -> T {
        let can_leave = self.connection.activity.is_some()
            && !BrokenVariant::CutOffNodeKeepsClients.is_active();
        let Some(cut_off_since) = self.node.health.cut_off_since().filter(|_| can_leave) else {
            return T::default();
        };
        let now = self.node.env.clock.now();
        let mut kept = self.connection.steering.lock();
        kept.take_if(|steering| steering.cut_off_since != cut_off_since);
        let steering = kept.get_or_insert_with(|| {
            Box::new(Steering {
                cut_off_since,
                ..Steering::default()
            })
        });
        decide(steering, now)
    }

    fn is_library(&self, name: &str) -> bool {
        self.connection
            .software
            .get()
            .is_some_and(|(software, _)| software.contains(name))
    }

    /// Java and librdkafka send Metadata on the connection that got the error. Other libraries use another one.
    fn with_redirects<T>(
        &self,
        steering: &mut Steering,
        apply: impl FnOnce(&mut Redirects, Duration) -> T,
    ) -> T {
        if [JAVA, "rdkafka", "confluent-kafka"]
            .iter()
            .any(|name| self.is_library(name))
        {
            return apply(&mut steering.redirects, REDIRECT_SPAN);
        }
        let mut shared = self.node.progress.redirects.lock();
        apply(
            shared.of(
                self.connection.peer.ip(),
                self.client_id.as_deref().unwrap_or_default(),
            ),
            SHARED_REDIRECT_SPAN,
        )
    }

    /// Whether a write is to fail with NOT_LEADER_OR_FOLLOWER. A partition that still commits keeps its producers.
    pub(super) fn turns_away_write(&self, key: TopicIdPartition, acks: Acks) -> bool {
        self.steer(|steering, now| {
            let waits = self
                .node
                .replicas
                .get(key.0, key.1)
                .ok()
                .and_then(|partition| partition.commit_waits(now));
            if !waits.is_some_and(|waits| {
                waits.is_under_min_isr
                    || self
                        .node
                        .progress
                        .has_stood_still(key, waits.uncommitted_from)
            }) {
                return false;
            }
            if acks == Acks::All {
                self.with_redirects(steering, |redirects, span| redirects.add(&[key], now, span));
                return true;
            }
            steering.note_unserved(now)
        })
    }

    /// A write has failed for a cause that only another node can remedy.
    pub(super) fn redirect(&self, key: TopicIdPartition) {
        self.steer(|steering, now| {
            self.with_redirects(steering, |redirects, span| redirects.add(&[key], now, span))
        });
    }

    /// Gives up `work` if it takes long on a node that is cut off.
    pub(super) async fn unless_cut_off<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return Some(result),
                () = async { tokio::time::sleep(PATIENCE).await } => if self.is_cut_off() {
                    return None;
                },
            }
        }
    }

    /// Awaits a coordinator's response, or sends the client to another coordinator. Boxed, to keep the handler's state small.
    pub(super) fn coordinated<T>(
        &self,
        work: impl Future<Output = Result<T, ErrorCode>>,
    ) -> impl Future<Output = Result<T, ErrorCode>> {
        let work = Box::pin(work);
        async {
            self.unless_cut_off(work)
                .await
                .unwrap_or(Err(ErrorCode::NotCoordinator))
        }
    }

    /// Whether another node could lead the partition.
    pub(super) fn is_replicated(&self, (topic, index): TopicIdPartition) -> bool {
        let image = self.node.image();
        let state = self
            .visible_topic(&image, TopicKey::Id(topic.get()))
            .and_then(|topic| topic.partition(index));
        state.is_some_and(|state| state.replicas.len() > 1)
    }

    /// Whether the replicated partitions of a fetch are to fail with NOT_LEADER_OR_FOLLOWER.
    pub(super) fn turns_away_fetch(
        &self,
        partitions: &[TopicIdPartition],
        has_records: bool,
    ) -> bool {
        self.steer(|steering, now| {
            if has_records {
                steering.fetches.next = None;
                self.with_redirects(steering, |redirects, _| redirects.remove(partitions));
                return false;
            }
            let is_due = steering.fetches.is_due(now);
            if is_due {
                self.with_redirects(steering, |redirects, span| {
                    if self.is_library(FRANZ_GO) {
                        redirects.leaderless_until = Some(now + REDIRECT_SPAN);
                    } else if self.is_library(JAVA) {
                        redirects.add(partitions, now, JAVA_REDIRECT_SPAN);
                    } else {
                        redirects.add(partitions, now, span);
                    }
                });
            }
            is_due
        })
    }

    /// Whether a group's heartbeat is to fail with NOT_COORDINATOR.
    pub(super) fn turns_away_heartbeat(&self) -> bool {
        self.steer(|steering, now| steering.heartbeats.is_due(now))
    }

    /// The client needs something that this node cannot give it without metadata.
    pub(super) fn note_unserved(&self) {
        self.steer(Steering::note_unserved);
    }

    /// Returns once a request for the controller has waited in vain on a node that is cut off.
    pub(super) async fn until_stranded(&self) {
        let began = self.node.env.clock.now();
        let is_stranded = |steering: &mut Steering, now: Instant| {
            let has_waited = now.since(began.max(steering.cut_off_since)) >= CLOSE_AFTER;
            steering.closes |= has_waited;
            has_waited
        };
        while !self.steer(is_stranded) {
            tokio::time::sleep(PATIENCE / 2).await;
        }
    }

    /// Whether to close the connection instead of responding to Metadata.
    pub(super) fn closes_connection(&self) -> bool {
        self.steer(|steering, _| steering.closes)
    }

    /// The leader to name instead of this node.
    pub(super) fn redirected_leader(
        &self,
        image: &MetadataImage,
        key: TopicIdPartition,
        state: &PartitionRegistration,
    ) -> Option<NodeId> {
        self.steer(|steering, now| {
            state
                .leader
                .filter(|leader| *leader == self.node.config.node_id)?;
            let turn = self.with_redirects(steering, |redirects, _| redirects.turn(key, now))?;
            self.other_replica(image, state, turn)
        })
    }

    /// Whether to name no leader. franz-go then asks again at once; after a redirect, its consumer would wait 5 s.
    pub(super) fn withholds_leader(&self, state: &PartitionRegistration) -> bool {
        state.replicas.len() > 1
            && self.steer(|steering, now| {
                let shared =
                    self.with_redirects(steering, |redirects, _| redirects.leaderless_until);
                if let Some(until) = shared.filter(|until| now <= *until) {
                    steering.leaderless_until = Some(until + FRANZ_GO_RETRIES);
                }
                Some(now) <= steering.leaderless_until
            })
    }

    /// The throttle time of a Metadata response. A Java consumer asks the node with the fewest requests in flight, which
    /// after a redirect is always this one, but skips a node that throttles it.
    pub(super) fn redirect_throttle_ms(&self) -> i32 {
        let is_redirected = self
            .steer(|steering, now| steering.fetches.count > 0 && steering.redirects.is_active(now));
        if is_redirected && self.is_library(JAVA) {
            super::throttle_time::millis(JAVA_REDIRECT_SPAN)
        } else {
            0
        }
    }

    /// The coordinator to name instead of the last known one, which may have been replaced too.
    pub(super) fn redirected_coordinator(
        &self,
        image: &MetadataImage,
        state: &PartitionRegistration,
    ) -> Option<NodeId> {
        self.steer(|steering, now| {
            let other = self.other_replica(image, state, steering.lookups.count as usize)?;
            let others = u32::try_from(state.replicas.len() - 1).ok()?.max(1);
            steering
                .lookups
                .is_due_in_rounds(others, now)
                .then_some(other)
        })
    }

    /// The controller to name. Any broker forwards to the real one, but not one that is cut off.
    pub(super) fn controller_hint(&self, image: &MetadataImage) -> Option<NodeId> {
        let (me, hint) = (self.node.config.node_id, self.node.controller_hint(image));
        if hint != Some(me) || !self.is_cut_off() {
            return hint;
        }
        let others = image.brokers().filter(|broker| broker.node != me);
        let other = others.min_by_key(|broker| !broker.is_active());
        other.map(|broker| broker.node).or(hint)
    }

    /// The first turn has the replica that the controller would elect.
    fn other_replica(
        &self,
        image: &MetadataImage,
        state: &PartitionRegistration,
        turn: usize,
    ) -> Option<NodeId> {
        let is_other =
            |node: &&NodeId| **node != self.node.config.node_id && Some(**node) != state.leader;
        let mut others: Vec<_> = state.replicas.iter().filter(is_other).collect();
        // This node may have fenced the healthy ones before it was cut off.
        if others.iter().any(|node| image.is_active(**node)) {
            others.retain(|node| image.is_active(**node));
        }
        Some(*others[turn.checked_rem(others.len())?])
    }
}
