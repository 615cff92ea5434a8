//! Steers clients to other brokers while this node is cut off from the controller, by applying the steering rules to
//! their requests (decision 0059).
//!
//! Out of scope: the rules themselves, and the needs of each client library (`health/steering.rs` of
//! `chronik-replication`).

use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_protocol::ApiKey;
use chronik_replication::Acks;
use chronik_replication::health::steering::{CutOff, Library, Others, PATIENCE, Steering};
use chronik_types::{ErrorCode, Instant, NodeId};
use chronik_variants::BrokenVariant;

use super::Context;
use super::access::TopicKey;
use crate::replica::replication::TopicIdPartition;

/// A node that cannot reach any other node closes client connections after a random delay of up to this long. Without
/// the delay, a client would lose all its connections at once when every node is cut off.
const CLOSE_DELAY_MAX_MS: u64 = 300;

impl Context {
    pub(super) fn is_cut_off(&self) -> bool {
        self.steer(|_, _, _| true)
    }

    /// Runs `decide` if this node is cut off from the controller, and otherwise returns `T::default()`. The console and
    /// the node's internal clients always get the default, because they cannot move to another node.
    fn steer<T: Default>(&self, decide: impl FnOnce(&mut Steering, Instant, CutOff) -> T) -> T {
        let cut_off = self
            .node
            .cluster_health
            .steering()
            .filter(|_| !BrokenVariant::CutOffNodeKeepsClients.is_active());
        let Some((cut_off, activity)) = cut_off.zip(self.connection.activity.as_ref()) else {
            return T::default();
        };
        let mut kept = self.connection.steering.lock();
        kept.take_if(|steering| steering.is_outdated(cut_off));
        let steering = kept.get_or_insert_with(|| {
            let software = self.connection.software.get().map_or("", |(name, _)| name);
            Box::new(Steering::new(
                cut_off,
                Library::named(software),
                activity.connected_at(),
            ))
        });
        decide(steering, self.node.env.clock.now(), cut_off)
    }

    /// Whether a write must fail with NOT_LEADER_OR_FOLLOWER. Writes to a partition that still commits records are
    /// accepted.
    pub(super) fn should_reject_write(&self, key: TopicIdPartition, acks: Acks) -> bool {
        self.steer(|steering, now, _| {
            let partition = self.node.replicas.get(key.0, key.1).ok();
            let is_stalled = partition
                .as_ref()
                .and_then(|partition| partition.commit_waits(now))
                .is_some_and(|waits| {
                    waits.is_under_min_isr
                        || self
                            .node
                            .cluster_health
                            .is_commit_stalled(key, waits.uncommitted_from)
                });
            if !is_stalled {
                steering.on_served_write(now);
                return false;
            }
            let acks = match acks {
                Acks::Leader if partition.is_some_and(|partition| partition.commits_acks_one()) => {
                    Acks::All
                }
                acks => acks,
            };
            steering.on_stalled_write(now, acks)
        })
    }

    /// Records that a write has failed, and that the client can recover only by moving to another node.
    pub(super) fn note_stuck_write(&self) {
        self.steer(|steering, now, _| steering.on_stalled_write(now, Acks::All));
    }

    /// Awaits `work`. Gives up and returns `None` if it has taken at least `PATIENCE` and this node is cut off from the
    /// controller.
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

    /// Awaits a coordinator's response. If the response is slow and this node is cut off from the controller, returns
    /// NOT_COORDINATOR, so that the client looks for another coordinator. The future is boxed to keep the handler's
    /// state small.
    pub(super) fn await_coordinator<T>(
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

    /// Whether the replicated partitions of a fetch must fail with NOT_LEADER_OR_FOLLOWER.
    pub(super) fn should_reject_fetch(&self, has_records: bool) -> bool {
        self.steer(|steering, now, _| steering.on_fetch(now, has_records))
    }

    /// The throttle time to put into a Produce or Fetch response while this node is steering the client to other
    /// brokers.
    pub(super) fn steering_throttle_ms(&self) -> i32 {
        super::throttle_time::millis(self.steer(|steering, now, _| steering.take_throttle(now)))
    }

    /// Whether a group's heartbeat must fail with NOT_COORDINATOR.
    pub(super) fn should_reject_heartbeat(&self) -> bool {
        self.steer(|steering, now, _| steering.on_heartbeat(now))
    }

    /// Waits until a pending request to the controller must be failed. That happens when this node is cut off from the
    /// controller and the request has waited too long.
    pub(super) async fn until_stranded(&self) {
        let began = self.node.env.clock.now();
        while !self.steer(|steering, now, _| steering.is_stranded(now, began)) {
            tokio::time::sleep(PATIENCE / 2).await;
        }
    }

    /// If this request must get no response, returns the delay after which the connection is closed.
    pub(super) fn close_delay(&self, api_key: ApiKey) -> Option<Duration> {
        let is_lookup = matches!(
            api_key,
            ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::InitProducerId
        );
        let decide = |steering: &mut Steering, now, cut_off| {
            let mut closes = self.node.cluster_health.recent_closes.lock();
            let is_closed =
                steering.on_lookup(now, cut_off, self.connection.peer.ip(), &mut closes);
            let delay_ms = || match cut_off.others {
                Others::Silent => self.node.env.rng.below(CLOSE_DELAY_MAX_MS),
                Others::Down | Others::SomeRespond => 0,
            };
            is_closed.then(|| Duration::from_millis(delay_ms()))
        };
        is_lookup.then(|| self.steer(decide)).flatten()
    }

    /// The controller id to advertise. Any broker can forward requests to the real controller unless it is cut off, so
    /// a node that is cut off names another broker instead of itself.
    pub(super) fn controller_hint(&self, image: &MetadataImage) -> Option<NodeId> {
        let me = self.node.config.node_id;
        let hint = self.node.controller_hint(image);
        if hint != Some(me) || !self.is_cut_off() {
            return hint;
        }
        let others = image.brokers().filter(|broker| broker.node != me);
        let other = others.min_by_key(|broker| !broker.is_active());
        other.map(|broker| broker.node).or(hint)
    }
}
