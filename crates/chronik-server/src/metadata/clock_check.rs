//! Compares this node's wall clock with the voters' clocks, so that a wrong clock does not cause data to be deleted.
//!
//! ```text
//! request:  empty
//! response: version u8, time i64 (milliseconds since 1970)
//! ```
//! This node's clock is trusted if it is close to the median of the voters' clocks. That must hold for any value of the
//! clocks of unresponsive voters. The last reading of a voter still counts while that voter is down.
//!
//! Out of scope: suspending deletion while the clock is not trusted. The suspension applies to all code that reads
//! [`Clock::trusted_wall`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::{Clock, WallReference};
use chronik_raft::RaftNode;
use chronik_types::codec::{Reader, Writer};
use chronik_types::{CollectBTree, NodeId, Timestamp};

use super::clock_jumps::ClockJumps;
use super::quorum::address_of;
use crate::peer::{Channel, PeerApiKey, Peers};

const VERSION: u8 = 0;
const INTERVAL: Duration = Duration::from_secs(5);
/// The interval between clock checks while the clock cannot be trusted because too few voters have responded.
const RETRY: Duration = Duration::from_millis(250);
/// The time limit of a response. This limit is also the largest possible error of a clock reading.
const RESPONSE_MAX: Duration = Duration::from_secs(1);

/// The latest reading of one voter's clock.
#[derive(Clone, Copy, Debug)]
enum Reading {
    /// The voter counts as agreeing with this node's clock. Either the voter is this node, or it runs a version that is
    /// too old to report its clock.
    Agrees,
    /// The offset of the voter's clock from this node's monotonic clock, in milliseconds.
    Offset(i64),
}

/// The response to another node. It ignores a jump that this node has not accepted yet, so that nodes whose clocks have
/// jumped together do not confirm each other.
pub(crate) fn respond(clock: &Clock) -> Bytes {
    let mut w = Writer::default();
    w.u8(VERSION);
    w.i64(clock.steady_wall().as_millis());
    w.bytes.into()
}

fn decode(bytes: &[u8]) -> Option<Timestamp> {
    let mut r = Reader::new(bytes);
    r.u8().ok().filter(|version| *version == VERSION)?;
    r.i64().ok().map(Timestamp::from_millis)
}

/// Periodically reads the voters' clocks, and updates the reference that this node's clock is checked against. Never
/// returns.
pub(crate) async fn run(clock: Clock, raft: RaftNode, peers: Arc<Peers>) {
    let me = raft.member().node_id;
    let mut readings = BTreeMap::from([(me, Reading::Agrees)]);
    let mut was_skewed = false;
    let mut jumps = ClockJumps::default();
    loop {
        let members = raft.metrics().members;
        let voters = members.iter().filter(|member| member.voter);
        let voters = voters.map(|voter| (voter.member.node_id, address_of(voter, &peers)));
        let voters: BTreeMap<NodeId, String> = voters.collect_btree();
        let image = Arc::clone(&raft.image().borrow());
        let others = voters.iter().filter(|(node, _)| **node != me);
        let others = others.filter(|(node, _)| image.broker(**node).is_some());
        let others: Vec<_> = others.collect();
        drop(image);
        let calls = others.into_iter().map(|(node, address)| {
            let channel = Channel::Control;
            let key = PeerApiKey::WallClock;
            (
                *node,
                peers.call(*node, address, channel, key, Bytes::new()),
            )
        });
        let calls: Vec<_> = calls.collect();
        let asked_at = clock.now();
        for (node, call) in calls {
            let reading = tokio::select! {
                biased;
                response = call => {
                    let time = response.ok().and_then(|bytes| decode(&bytes));
                    time.map(|time| Reading::Offset(clock.offset_ms(time)))
                }
                () = clock.sleep_until(asked_at + RESPONSE_MAX) => None,
            };
            // Discard a reading that is processed much too late. Such a delay means that this process was paused, so
            // the time in the response is outdated.
            let is_recent = clock.now().since(asked_at) <= RESPONSE_MAX * 2;
            readings.extend(reading.filter(|_| is_recent).map(|reading| (node, reading)));
        }
        let known: Vec<_> = voters
            .keys()
            .filter_map(|node| readings.get(node))
            .copied()
            .collect();
        // The voters are unknown until the cluster has formed.
        if !voters.is_empty() {
            clock.set_reference(reference(voters.len(), &known));
        }
        jumps.check(&clock, offsets(&known));
        was_skewed = log_change(&clock, was_skewed);
        let is_settled = clock.trusted_wall().is_some() || known.len() == voters.len();
        let pause = if is_settled && !voters.is_empty() {
            INTERVAL
        } else {
            RETRY
        };
        clock.sleep_until(clock.now() + pause).await;
    }
}

fn offsets(readings: &[Reading]) -> impl Iterator<Item = i64> {
    readings.iter().filter_map(|reading| match reading {
        Reading::Offset(offset) => Some(*offset),
        Reading::Agrees => None,
    })
}

/// Computes bounds on the median of the voters' clocks. Some voters may have no reading, and the bounds hold for any
/// value of their clocks. A majority of all voters' clocks is at or below `min_ms`, and a majority is at or above
/// `max_ms`.
fn reference(voters: usize, readings: &[Reading]) -> WallReference {
    let mut offsets: Vec<_> = offsets(readings).collect();
    offsets.sort_unstable();
    let agreeing = readings.len() - offsets.len();
    match (voters / 2 + 1).saturating_sub(agreeing) {
        0 => WallReference::None,
        needed if needed > offsets.len() => WallReference::Unknown,
        needed => WallReference::Bounds {
            min_ms: offsets[needed - 1],
            max_ms: offsets[offsets.len() - needed],
        },
    }
}

/// Logs when time-based deletion is suspended or resumed because of clock skew. Returns whether the clock is skewed
/// now.
fn log_change(clock: &Clock, was_skewed: bool) -> bool {
    let skew = clock.excessive_skew_ms();
    match (skew, was_skewed) {
        (Some(ahead_ms), false) => tracing::warn!(
            event = "clock_skewed",
            ahead_ms,
            "this node's clock is far from the voters' median; suspending deletion by time until the clocks agree"
        ),
        (None, true) => tracing::info!(
            event = "clock_agrees",
            "this node's clock agrees with the voters' median again"
        ),
        (Some(_), true) | (None, false) => {}
    }
    skew.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Returns a clock with one reading for each entry of `hours`. An entry is how many hours a peer's clock is ahead,
    /// and `None` stands for this node's own reading.
    fn clock(voters: usize, hours: &[Option<i64>]) -> Clock {
        let clock = Clock::simulated(Timestamp::from_millis(0));
        let reading =
            |hours: &Option<i64>| hours.map_or(Reading::Agrees, |h| Reading::Offset(h * HOUR_MS));
        let readings: Vec<_> = hours.iter().map(reading).collect();
        clock.set_reference(reference(voters, &readings));
        clock
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_is_trusted_only_if_the_median_is_close_for_any_time_of_the_silent_voters() {
        let cases: [(usize, &[Option<i64>], bool); 10] = [
            (1, &[None], true),
            (3, &[None], false),
            (3, &[None, Some(0)], true),
            (3, &[None, Some(9)], false),
            (3, &[None, Some(0), Some(9)], true),
            (3, &[None, Some(-9), Some(9)], true),
            (3, &[None, Some(-9), Some(-9)], false),
            (3, &[Some(0), Some(9)], false),
            (3, &[Some(0), Some(0), Some(9)], true),
            (5, &[None, Some(0), Some(9), Some(9), Some(9)], false),
        ];
        for (voters, hours, expected) in cases {
            let is_trusted = clock(voters, hours).trusted_wall().is_some();
            assert_eq!(is_trusted, expected, "{hours:?} of {voters}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_of_the_wall_clock_shows_before_the_next_reading() {
        let clock = clock(3, &[None, Some(0), Some(0)]);
        for (step, skew) in [(1, Some(HOUR_MS)), (-2, Some(-HOUR_MS)), (1, None)] {
            clock.step_wall(step * HOUR_MS);
            assert_eq!(clock.excessive_skew_ms(), skew);
            assert_eq!(clock.trusted_wall().is_some(), skew.is_none());
            assert_eq!(clock.latest_wall().as_millis(), skew.unwrap_or(0).max(0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stored_response_of_version_0_is_read() {
        let stored = b"\0\0\0\0\0\0\0\x03\xe8";
        let time = Timestamp::from_millis(1000);
        assert_eq!(decode(stored), Some(time));
        assert_eq!(respond(&Clock::simulated(time)), stored[..]);
    }
}
