//! The timing of broker sessions, derived from three settings.
//!
//! The default session timeout is short, so that partitions fail over quickly when a host stops responding. A broker
//! that is only stalled, such as by a slow disk, is tolerated for as long as in Kafka, unless the operator sets
//! `broker.session.timeout.ms`.

use std::time::Duration;

use chronik_config::{key, name};

use crate::reader::Reader;
use crate::setting::InvalidSetting;

const TIMEOUT: &str = name::BROKER_SESSION_TIMEOUT_MS;
/// Kafka's default session timeout.
const KAFKA_TIMEOUT: Duration = Duration::from_secs(9);
/// The default of [`SessionTiming::stall_max`]. With the default session timeout added, a stalled broker is fenced
/// after about [`KAFKA_TIMEOUT`].
const STALL_MAX: Duration = Duration::from_secs(7);
/// The longest heartbeat interval if this node sets no session timeout. The cap is needed because the controller may
/// apply the short default session timeout, regardless of this node's settings.
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The minimum length of the default session timeout, in quorum round trips. A session must outlast the slowest
/// controller election, which takes 15 round trips.
const ROUND_TRIPS_PER_SESSION: u32 = 20;

/// When brokers send heartbeats, and when the controller fences them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionTiming {
    /// The time between heartbeats, which is at most a third of `timeout`.
    pub heartbeat_interval: Duration,
    /// The time without a heartbeat after which a broker is fenced.
    pub timeout: Duration,
    /// The session timeout of a node without peers.
    pub lone_timeout: Duration,
    /// How long a broker keeps sending heartbeats while its journal or its worker threads are stalled.
    pub stall_max: Duration,
}

impl SessionTiming {
    pub(crate) fn read(read: &Reader<'_>) -> Result<Self, InvalidSetting> {
        let interval = read.get(&key::BROKER_HEARTBEAT_INTERVAL_MS);
        let timeout = read.get(&key::BROKER_SESSION_TIMEOUT_MS);
        if read.is_given(TIMEOUT) {
            return Ok(Self::fixed(timeout, interval));
        }
        let round_trip = read.get(&key::QUORUM_ROUND_TRIP_MAX_MS);
        // The timeout is at least 4.5 heartbeat intervals, which is the ratio of Kafka's defaults (9 s and 2 s).
        let timeout = timeout
            .max(round_trip * ROUND_TRIPS_PER_SESSION)
            .max(interval * 9 / 2);
        Ok(Self {
            heartbeat_interval: interval.min(INTERVAL_MAX),
            timeout,
            lone_timeout: timeout.max(KAFKA_TIMEOUT),
            stall_max: (timeout / 2).max(STALL_MAX),
        })
    }

    /// Returns the timing for a session timeout that the operator has set.
    pub fn fixed(timeout: Duration, heartbeat_interval: Duration) -> Self {
        Self {
            heartbeat_interval: heartbeat_interval.min(timeout / 3),
            timeout,
            lone_timeout: timeout,
            stall_max: timeout / 2,
        }
    }

    /// Returns the timing for a node without an internal listener. No other broker can take over, so the node sends
    /// heartbeats less often.
    pub fn without_peers(self) -> Self {
        Self {
            heartbeat_interval: self.lone_timeout / 4,
            timeout: self.lone_timeout,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{NodeConfig, Source};

    /// Returns the heartbeat interval, the timeout, that of a lone node and the longest stall, in milliseconds.
    fn timing(given: &[(&str, &str)]) -> [u128; 4] {
        let given = given.iter();
        let given = given.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::Flag));
        let t = NodeConfig::resolve(given).unwrap().broker_sessions;
        [t.heartbeat_interval, t.timeout, t.lone_timeout, t.stall_max].map(|d| d.as_millis())
    }

    #[test]
    fn the_default_session_grows_with_round_trip_and_interval_and_a_set_one_is_kept() {
        let far = ("chronik.quorum.round.trip.max.ms", "250");
        let slow = ("broker.heartbeat.interval.ms", "2000");
        let set = ("broker.session.timeout.ms", "3000");
        assert_eq!(timing(&[]), [200, 1500, 9000, 7000]);
        assert_eq!(timing(&[far]), [200, 5000, 9000, 7000]);
        assert_eq!(timing(&[slow]), [500, 9000, 9000, 7000]);
        assert_eq!(timing(&[set, far]), [200, 3000, 3000, 1500]);
        assert_eq!(timing(&[set, slow]), [1000, 3000, 3000, 1500]);
    }
}
