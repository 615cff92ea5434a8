//! Flow control: how many bytes a leader may send before its follower has confirmed the earlier bytes.
//!
//! A record waits behind all records that were sent before it. The window should therefore hold only as many bytes as
//! the link carries in one round trip. To find that size, the window grows until confirmations start to take longer.
//! The window applies separately to in-sync partitions and to backlogs.
//!
//! Out of scope: detecting that the network route has become slower during a catch-up. In that case the window stays at
//! its minimum until the link is idle.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::Instant;

use crate::replica::replication::throttle::{Throttle, ThrottleSet};
use crate::replica::replication::wire::{Grant, Window};

/// The size limit for in-sync records in one response. The first batch is sent even if it exceeds the limit.
const RESPONSE_BYTES: usize = 1 << 20;
/// The size limit for backlog records in one response. The first batch is sent even if it exceeds the limit.
const BACKLOG_RESPONSE_BYTES: usize = 512 << 10;
/// The minimum window of a backlog. In-sync partitions always have at least [`Window::BYTES_MIN`].
const BACKLOG_WINDOW_MIN: usize = 2 << 20;
/// The link counts as idle while fewer than this many bytes are in flight. A response that is sent on an idle link is
/// used to measure the idle round-trip time.
const IDLE_BYTES: usize = 128 << 10;
/// The queueing delay that a window may cause. If a quarter of the idle round-trip time is longer than this value, the
/// longer delay is allowed.
const QUEUE_TIME: Duration = Duration::from_millis(10);

/// Records that the follower has not confirmed.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    /// The value of `Flow::sent` after these records.
    end: u64,
    bytes: usize,
    /// The throttles of a backlog; `None` for in-sync partitions.
    backlog: Option<ThrottleSet>,
    sent_at: Instant,
    /// The unconfirmed bytes that were sent before these records.
    bytes_ahead: usize,
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    /// The window in bytes, or `None` for a follower that sends no window. Such a follower may park only one request at
    /// a time, which limits its bytes in flight.
    window: Option<usize>,
    sent: u64,
    in_flight: VecDeque<InFlight>,
    in_sync_bytes: usize,
    backlog_bytes: usize,
    idle_round_trip: Duration,
}

impl Flow {
    pub(super) const fn has_window(&self) -> bool {
        self.window.is_some()
    }

    /// Returns the maximum bytes of in-sync records in the next response, which is 0 while the window is full.
    pub(super) fn in_sync_bytes_max(&self) -> usize {
        match self.window {
            None => Window::BYTES_MIN,
            Some(window) if self.in_sync_bytes < window.max(Window::BYTES_MIN) => RESPONSE_BYTES,
            Some(_) => 0,
        }
    }

    /// Returns the maximum bytes of backlog records in the next response. If the in-sync partitions alone could fill
    /// the link, the backlog still gets half of the link's capacity.
    pub(super) fn backlog_bytes_max(&self) -> usize {
        match self.window {
            None => Window::BYTES_MIN,
            Some(window) if self.backlog_bytes < window.max(self.in_sync_bytes) => {
                BACKLOG_RESPONSE_BYTES
            }
            Some(_) => 0,
        }
    }

    /// Returns the unused part of the newest grant. The bytes in flight are subtracted, because the follower had not
    /// received them when it computed the grant.
    pub(super) fn unused(&self, grant: Grant) -> Grant {
        let unused = |bytes: u32, throttle: Throttle| {
            let counted = self
                .in_flight
                .iter()
                .filter(|sent| sent.backlog.is_some_and(|set| set.contains(throttle)));
            counted.fold(bytes, |left, sent| {
                left.saturating_sub(sent.bytes.try_into().unwrap_or(u32::MAX))
            })
        };
        Grant {
            follower_bytes: unused(grant.follower_bytes, Throttle::Follower),
            move_bytes: unused(grant.move_bytes, Throttle::MoveIn),
        }
    }

    /// Records that bytes were sent. `backlog` has the throttles of a backlog, and is `None` for in-sync partitions.
    pub(super) fn on_sent(&mut self, now: Instant, bytes: usize, backlog: Option<ThrottleSet>) {
        if bytes == 0 {
            return;
        }
        let bytes_ahead = self.unconfirmed();
        self.sent += bytes as u64;
        *self.bytes_of(backlog) += bytes;
        self.in_flight.push_back(InFlight {
            end: self.sent,
            bytes,
            backlog,
            sent_at: now,
            bytes_ahead,
        });
    }

    /// Adjusts the window, and returns the number of bytes that the request confirms. A request without a window
    /// confirms all bytes. `bytes_max` is this node's own limit on the window.
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        window: Option<Window>,
        bytes_max: usize,
    ) -> usize {
        let received = window.map_or(self.sent, |window| window.received);
        let unconfirmed = self.unconfirmed();
        let mut round_trip = Duration::ZERO;
        while let Some(&sent) = self.in_flight.front().filter(|sent| sent.end <= received) {
            self.in_flight.pop_front();
            *self.bytes_of(sent.backlog) -= sent.bytes;
            round_trip = now.since(sent.sent_at);
            if sent.bytes_ahead < IDLE_BYTES || round_trip < self.idle_round_trip {
                self.idle_round_trip = round_trip;
            }
        }
        let confirmed = unconfirmed - self.unconfirmed();
        let mut bytes = self.window.unwrap_or(0);
        if round_trip > self.idle_round_trip + QUEUE_TIME.max(self.idle_round_trip / 4) {
            bytes = bytes.saturating_sub(confirmed / 4);
        } else if 2 * unconfirmed >= bytes {
            // The window grows only while at least half of it is in use, because an unused window shows nothing about
            // the link's capacity.
            bytes += confirmed / 2;
        }
        self.window = window.map(|window| {
            bytes
                .min(bytes_max)
                .min(window.bytes as usize)
                .max(BACKLOG_WINDOW_MIN)
        });
        confirmed
    }

    const fn unconfirmed(&self) -> usize {
        self.in_sync_bytes + self.backlog_bytes
    }

    const fn bytes_of(&mut self, backlog: Option<ThrottleSet>) -> &mut usize {
        if backlog.is_some() {
            &mut self.backlog_bytes
        } else {
            &mut self.in_sync_bytes
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKLOG: Option<ThrottleSet> = Some(ThrottleSet::NONE);

    /// Simulates sending for ten seconds. Returns the rate in MB/s, the longest queueing delay, and the peak bytes in
    /// flight.
    fn fill_link(
        backlog: Option<ThrottleSet>,
        (mb_per_s, round_trip_ms): (u64, u64),
        (follower_limit, leader_limit): (u32, usize),
    ) -> (u64, Duration, usize) {
        let mut flow = Flow::default();
        let mut confirmations = VecDeque::from([(Instant::default(), 0)]);
        let mut free_at = Instant::default();
        let mut queue = Duration::ZERO;
        let mut in_flight = 0;
        while let Some((now, received)) = confirmations
            .pop_front()
            .filter(|(at, _)| at.as_nanos() < 10_000_000_000)
        {
            flow.on_request(
                now,
                Some(Window {
                    received,
                    bytes: follower_limit,
                }),
                leader_limit,
            );
            while let bytes @ 1.. =
                backlog.map_or_else(|| flow.in_sync_bytes_max(), |_| flow.backlog_bytes_max())
            {
                flow.on_sent(now, bytes, backlog);
                free_at = free_at.max(now) + Duration::from_micros(bytes as u64 / mb_per_s);
                confirmations
                    .push_back((free_at + Duration::from_millis(round_trip_ms), flow.sent));
            }
            queue = queue.max(free_at.since(now));
            in_flight = in_flight.max(flow.unconfirmed());
            assert!(
                flow.in_sync_bytes_max() + flow.backlog_bytes_max() > 0,
                "in-sync records and backlogs must not block each other"
            );
        }
        (flow.sent / 10_000_000, queue, in_flight)
    }

    #[test]
    fn the_window_fills_a_long_link_and_builds_only_a_short_queue() {
        for backlog in [None, BACKLOG] {
            for link @ (mb_per_s, round_trip_ms) in [(200, 80), (50, 80), (100, 1)] {
                let (rate, queue, _) = fill_link(backlog, link, (64 << 20, 64 << 20));
                assert!(rate > mb_per_s * 9 / 10, "{link:?}: {rate}");
                assert!(
                    queue < Duration::from_millis(60 + round_trip_ms),
                    "{link:?}: {queue:?}"
                );
            }
        }
    }

    #[test]
    fn the_memory_of_either_node_limits_the_window() {
        for backlog in [None, BACKLOG] {
            for limits in [(8 << 20, 64 << 20), (64 << 20, 8 << 20)] {
                assert_eq!(fill_link(backlog, (1000, 80), limits).2, 8 << 20);
            }
        }
    }

    #[test]
    fn bytes_use_up_the_grants_of_their_throttles_until_they_are_confirmed() {
        let mut flow = Flow::default();
        let now = Instant::default();
        let grant = Grant {
            follower_bytes: 100,
            move_bytes: 20,
        };
        flow.on_sent(now, 30, Some(ThrottleSet::RECEIVING));
        flow.on_sent(now, 500, Some(ThrottleSet::SENDING));
        assert_eq!(
            flow.unused(grant),
            Grant {
                follower_bytes: 70,
                move_bytes: 0
            }
        );
        assert_eq!(
            flow.on_request(
                now,
                Some(Window {
                    received: 30,
                    bytes: 0
                }),
                0
            ),
            30
        );
        assert_eq!(flow.unused(grant), grant);
    }
}
