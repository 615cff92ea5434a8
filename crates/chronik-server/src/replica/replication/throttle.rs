//! Replication throttles: the rates at which this node sends and receives the backlog of replicas that
//! are not in sync.
//!
//! ```text
//! leader                                                follower
//! Leader, MoveOut ─► allowance ─┐                       Follower, MoveIn
//!                               ├─► read ─── records ─► spend
//! queue of throttled streams ───┤                         │
//!                               └─────────── grant ◄──── allowance
//! ```
//! A throttle limits only how many throttled bytes a response carries. It never delays a request, a
//! response or a follower's offsets, so in-sync partitions on the same connection do not wait for it.
//!
//! - `limiter`: one rate. - `queue`: which streams are next. - `replicas`: which replicas are throttled.
//!
//! Out of scope: reading and sending (`follower_session`), receiving (`fetcher`).

mod limiter;
mod queue;
mod replicas;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use chronik_settings::broker::ReplicationRates;
use chronik_types::Instant;
use prometheus_client::metrics::MetricType;

use limiter::{RateLimiter, Ticket};
pub(crate) use queue::BacklogQueue;
pub(crate) use replicas::{ThrottleLists, ThrottledReplicas};

use super::wire::Grant;

/// One of a node's replication throttles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Throttle {
    /// `leader.replication.throttled.rate`
    Leader,
    /// `follower.replication.throttled.rate`
    Follower,
    /// `chronik.moves.bytes.per.second`, for what the node sends.
    MoveOut,
    /// `chronik.moves.bytes.per.second`, for what the node receives.
    MoveIn,
}

impl Throttle {
    const ALL: [Self; 4] = [Self::Leader, Self::Follower, Self::MoveOut, Self::MoveIn];

    const fn label(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::MoveOut => "move_out",
            Self::MoveIn => "move_in",
        }
    }
}

/// The throttles that apply to one replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ThrottleSet(u8);

impl ThrottleSet {
    pub(crate) const NONE: Self = Self(0);
    /// The throttles that the leader enforces.
    pub(crate) const SENDING: Self = Self::NONE.with(Throttle::Leader).with(Throttle::MoveOut);
    /// The throttles that the follower enforces.
    pub(crate) const RECEIVING: Self = Self::NONE.with(Throttle::Follower).with(Throttle::MoveIn);

    const fn with(self, throttle: Throttle) -> Self {
        Self(self.0 | (1 << throttle as u8))
    }

    pub(crate) const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn contains(self, throttle: Throttle) -> bool {
        self.with(throttle) == self
    }

    fn iter(self) -> impl Iterator<Item = Throttle> {
        let all = Throttle::ALL.into_iter();
        all.filter(move |throttle| self.contains(*throttle))
    }

    fn all() -> impl Iterator<Item = Self> {
        (0..1 << Throttle::ALL.len()).map(Self)
    }
}

/// The rate limiters of a node, shared by all its replication connections.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    limiters: Mutex<[RateLimiter; 4]>,
    has_default_move_rate: AtomicBool,
}

impl Throttles {
    pub(crate) fn configure(&self, now: Instant, rates: ReplicationRates) {
        self.has_default_move_rate
            .store(rates.is_default_for_moves, Ordering::Relaxed);
        let mut limiters = self.limiters.lock();
        for throttle in Throttle::ALL {
            let rate = match throttle {
                Throttle::Leader => rates.leader,
                Throttle::Follower => rates.follower,
                Throttle::MoveOut | Throttle::MoveIn => rates.moves,
            };
            limiters[throttle as usize].set_rate(now, rate);
        }
    }

    /// Returns the subset of a replica's `throttles` that applies to new records, which are the records written after
    /// its replication began. The default rate for replica moves does not apply to new records. If it did, a replica
    /// could never catch up with a partition that is written faster than that rate.
    pub(crate) fn of_new_records(&self, throttles: ThrottleSet) -> ThrottleSet {
        if self.has_default_move_rate.load(Ordering::Relaxed) {
            return throttles.intersection(
                ThrottleSet::NONE
                    .with(Throttle::Leader)
                    .with(Throttle::Follower),
            );
        }
        throttles
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let help = "Bytes replicated under a replication throttle.";
        let family = scrape.family(MetricType::Counter, "replication_throttled_bytes", help);
        let limiters = self.limiters.lock();
        for throttle in Throttle::ALL {
            let bytes = limiters[throttle as usize].spent_bytes();
            family.add(&[("throttle", throttle.label())], bytes);
        }
    }
}

/// One connection's share of its node's [`Throttles`]. Connections take turns.
#[derive(Debug)]
pub(crate) struct ThrottleShare {
    throttles: Arc<Throttles>,
    tickets: [Ticket; 4],
}

impl ThrottleShare {
    /// Creates the share of a new connection. It queues behind all other connections, so that reconnecting cannot
    /// bypass a throttle.
    pub(crate) fn new(throttles: &Arc<Throttles>) -> Self {
        let tickets = throttles
            .limiters
            .lock()
            .each_ref()
            .map(RateLimiter::ticket);
        Self {
            throttles: Arc::clone(throttles),
            tickets,
        }
    }

    /// Returns the bytes that a leader may send now under one throttle. A follower that sends no grant accepts any
    /// amount.
    pub(crate) fn allowance(
        &self,
        now: Instant,
        throttle: Throttle,
        grant: Option<Grant>,
    ) -> usize {
        match throttle {
            Throttle::Leader | Throttle::MoveOut => self.own_allowance(now, throttle) as usize,
            Throttle::Follower => grant.map_or(usize::MAX, |grant| grant.follower_bytes as usize),
            Throttle::MoveIn => grant.map_or(usize::MAX, |grant| grant.move_bytes as usize),
        }
    }

    /// Returns the grant: the throttled bytes that this follower lets its leader send now.
    pub(crate) fn grant(&self, now: Instant) -> Grant {
        Grant {
            follower_bytes: self.own_allowance(now, Throttle::Follower),
            move_bytes: self.own_allowance(now, Throttle::MoveIn),
        }
    }

    fn own_allowance(&self, now: Instant, throttle: Throttle) -> u32 {
        let slot = throttle as usize;
        self.throttles.limiters.lock()[slot].allowance(now, self.tickets[slot])
    }

    /// Counts bytes that were sent or received.
    pub(crate) fn spend(&mut self, now: Instant, throttles: ThrottleSet, bytes: usize) {
        for throttle in throttles.iter() {
            let slot = throttle as usize;
            self.tickets[slot] = self.throttles.limiters.lock()[slot].spend(now, bytes);
        }
    }

    /// Returns the first time after `now` at which one of these throttles lets this connection continue.
    pub(crate) fn next_turn(&self, now: Instant, throttles: ThrottleSet) -> Option<Instant> {
        let mut limiters = self.throttles.limiters.lock();
        let slots = throttles.iter().map(|throttle| throttle as usize);
        slots
            .filter_map(|slot| limiters[slot].paid_at(now, self.tickets[slot]))
            .min()
    }
}
