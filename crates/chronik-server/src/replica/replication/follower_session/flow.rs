//! How many bytes a leader may send before its follower has confirmed earlier ones.
//!
//! In-sync partitions have the follower's whole window. Their records queue behind any backlog that was sent before them,
//! so a backlog gets only as much as the link carries in a round trip: its window grows until confirmations take longer.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_types::Instant;

use crate::replica::replication::wire::Window;

/// The bytes of records in one response, except for its first batch.
pub(super) const RESPONSE_BYTES: usize = 4 << 20;
/// The same for a backlog.
const BACKLOG_RESPONSE_BYTES: usize = 512 << 10;
const BACKLOG_WINDOW_MIN: usize = 2 << 20;
/// The queue that a backlog may build, unless a quarter of the round trip is longer.
const QUEUE_TIME: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Flow {
    /// `None` for a follower that has one request parked at a time, which is its only limit.
    window: Option<usize>,
    sent: u64,
    received: u64,
    /// The unconfirmed responses with a backlog: `sent` after each, its bytes and its time.
    backlog: VecDeque<(u64, usize, Instant)>,
    backlog_bytes: usize,
    backlog_window: usize,
    shortest_round_trip: Option<Duration>,
}

impl Flow {
    pub(super) const fn has_window(&self) -> bool {
        self.window.is_some()
    }

    /// For the in-sync partitions in the next response.
    pub(super) fn room(&self) -> usize {
        self.window.map_or(RESPONSE_BYTES, |window| {
            window
                .saturating_sub(self.in_sync_bytes())
                .min(RESPONSE_BYTES)
        })
    }

    /// A backlog gets half of a link that the in-sync partitions would fill.
    pub(super) fn backlog_room(&self) -> usize {
        match self.window {
            None => RESPONSE_BYTES,
            Some(window)
                if self.backlog_bytes
                    < self.backlog_window.max(self.in_sync_bytes()).min(window) =>
            {
                BACKLOG_RESPONSE_BYTES
            }
            Some(_) => 0,
        }
    }

    /// `backlog` is a part of `bytes`.
    pub(super) fn on_response(&mut self, now: Instant, bytes: usize, backlog: usize) {
        self.sent += bytes as u64;
        if backlog > 0 && self.has_window() {
            self.backlog.push_back((self.sent, backlog, now));
            self.backlog_bytes += backlog;
        }
    }

    pub(super) fn on_request(&mut self, now: Instant, window: Option<Window>) {
        let Some(Window {
            received,
            bytes: limit,
        }) = window
        else {
            return;
        };
        (self.window, self.received) = (Some(limit as usize), received.min(self.sent));
        while let Some(&(end, bytes, sent_at)) = self.backlog.front()
            && end <= received
        {
            self.backlog.pop_front();
            self.backlog_bytes -= bytes;
            // A smaller response is faster, and the follower does not confirm it at once.
            if bytes >= BACKLOG_RESPONSE_BYTES / 2 {
                self.adapt(now.since(sent_at), bytes);
            }
        }
        self.backlog_window = self
            .backlog_window
            .min(limit as usize)
            .max(BACKLOG_WINDOW_MIN);
    }

    fn adapt(&mut self, round_trip: Duration, bytes: usize) {
        let shortest = *self
            .shortest_round_trip
            .insert(round_trip.min(self.shortest_round_trip.unwrap_or(round_trip)));
        if round_trip <= shortest + QUEUE_TIME.max(shortest / 4) {
            self.backlog_window += bytes / 2;
        } else {
            self.backlog_window = self.backlog_window.saturating_sub(bytes / 4);
        }
    }

    fn in_sync_bytes(&self) -> usize {
        ((self.sent - self.received) as usize).saturating_sub(self.backlog_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_fills_a_long_link_and_builds_only_a_short_queue() {
        for (megabytes_per_second, round_trip_ms) in [(200, 80), (50, 80), (100, 1)] {
            let (mut flow, mut confirmations) =
                (Flow::default(), VecDeque::from([(Instant::default(), 0)]));
            let (mut free_at, mut longest_queue) = (Instant::default(), Duration::ZERO);
            while let Some((now, received)) = confirmations
                .pop_front()
                .filter(|(at, _)| at.as_nanos() < 10_000_000_000)
            {
                flow.on_request(
                    now,
                    Some(Window {
                        received,
                        bytes: 32 << 20,
                    }),
                );
                while let bytes @ 1.. = flow.backlog_room() {
                    flow.on_response(now, bytes, bytes);
                    free_at = free_at.max(now)
                        + Duration::from_micros(bytes as u64 / megabytes_per_second);
                    confirmations
                        .push_back((free_at + Duration::from_millis(round_trip_ms), flow.sent));
                }
                longest_queue = longest_queue.max(free_at.since(now));
                assert_eq!(flow.room(), RESPONSE_BYTES);
            }
            assert!(flow.received > megabytes_per_second * 9_000_000, "{flow:?}");
            assert!(
                longest_queue < Duration::from_millis(30 + round_trip_ms),
                "{longest_queue:?}"
            );
        }
    }

    #[test]
    fn a_follower_that_confirms_nothing_gets_two_windows_at_most() {
        let (mut flow, now) = (Flow::default(), Instant::default());
        flow.on_request(
            now,
            Some(Window {
                received: 0,
                bytes: 8 << 20,
            }),
        );
        for _ in 0..100 {
            flow.on_response(now, flow.room() + flow.backlog_room(), flow.backlog_room());
        }
        assert_eq!(flow.sent, 16 << 20);
    }
}
