//! Decides how a node that is cut off from the cluster steers a client to another node.
//!
//! The node cannot know whether it was replaced or is the last survivor. So it serves what it can, and never sends a
//! response that it knows to be false. A client that makes no progress gets a retriable error, after which it looks up
//! the leader or the coordinator again. It would send that lookup to this same node, so the node closes the connection
//! instead of responding, and the client connects to another node. The Java client would just reconnect to this node.
//! Its error therefore carries a throttle time, which makes it send the lookup to another node.
//!
//! | the client | gets |
//! |---|---|
//! | waits for a commit in a partition that does not commit | NOT_LEADER_OR_FOLLOWER |
//! | writes to such a partition without waiting for a commit | NOT_LEADER_OR_FOLLOWER every 3 s |
//! | has read all available records | NOT_LEADER_OR_FOLLOWER, at doubling intervals |
//! | sends a group's heartbeats | NOT_COORDINATOR, at doubling intervals |
//! | needs the controller | an error after 3 s |

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use chronik_types::Instant;

use crate::Acks;

/// How long a client waits on this node before it gets its first error.
pub const PATIENCE: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// A connection is not closed before it is this old. A request also waits at least this long for the controller before
/// it fails.
const CONNECTION_MIN: Duration = Duration::from_secs(3);
/// After closing a client's connection, the node may also close that client's new connections for this long. This
/// outlasts librdkafka's two retries of a Metadata request, each on a new connection.
const RETRY_SPAN: Duration = Duration::from_millis(1500);
/// The throttle time that is sent with an error. It is longer than the Java client's backoff between two Metadata
/// requests, so that the next one goes to another node.
const THROTTLE: Duration = Duration::from_secs(2);
/// If a library reconnects with a growing backoff, the node alternates between closing its connections and leaving them
/// open, each for this long. The pause lets librdkafka reset its backoff, which takes 10 s.
const ROUND: Duration = Duration::from_secs(12);

/// How a client library reacts to errors and closed connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Library {
    /// Whether the library behaves like librdkafka, which switches to another node only when it has no connection left.
    /// When all its connections have failed, librdkafka reports an error that makes kcat exit. It also reconnects with
    /// a growing backoff.
    needs_connection: bool,
    /// Whether the library avoids sending lookups to a node that throttles it.
    avoids_throttle: bool,
    /// Whether the library repeats a failed lookup on another node at once, but waits for seconds after a stale
    /// response.
    retries_elsewhere: bool,
}

/// The known libraries, each with a substring of its software name in ApiVersions.
const LIBRARIES: [(&str, Library); 4] = [
    (
        "apache-kafka-java",
        Library {
            avoids_throttle: true,
            ..Library::OTHER
        },
    ),
    (
        "kgo",
        Library {
            retries_elsewhere: true,
            ..Library::OTHER
        },
    ),
    ("rdkafka", Library::LIBRDKAFKA),
    ("confluent-kafka", Library::LIBRDKAFKA),
];

impl Library {
    const LIBRDKAFKA: Self = Self {
        needs_connection: true,
        ..Self::OTHER
    };
    /// Any library that is not listed.
    const OTHER: Self = Self {
        needs_connection: false,
        avoids_throttle: false,
        retries_elsewhere: false,
    };

    /// The library with this software name.
    #[must_use]
    pub fn named(software: &str) -> Self {
        let listed = LIBRARIES.iter().find(|(name, _)| software.contains(name));
        listed.map_or(Self::OTHER, |(_, library)| *library)
    }
}

/// What the node knows while it is cut off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CutOff {
    /// When the node became cut off.
    pub since: Instant,
    /// The state of the other nodes, according to this node's probes.
    pub others: Others,
}

/// The other nodes, as a node that is cut off sees them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Others {
    /// Most nodes refuse connections, which means that their processes have ended, and no node is unresponsive.
    Down,
    /// No node responds, or the probes do not show why this node is cut off.
    Silent,
    /// Some nodes respond, and are probably cut off too. The rest are unresponsive.
    SomeRespond,
}

/// The clients' addresses whose connections a node has just closed.
#[derive(Debug, Default)]
pub struct RecentCloses(BTreeMap<IpAddr, Instant>);

impl RecentCloses {
    fn has(&self, client: IpAddr, now: Instant) -> bool {
        self.0
            .get(&client)
            .is_some_and(|at| now.since(*at) < RETRY_SPAN)
    }

    fn add(&mut self, client: IpAddr, now: Instant) {
        self.0.retain(|_, at| now.since(*at) < RETRY_SPAN);
        self.0.insert(client, now);
    }
}

/// Why a client should switch to another node, in ascending order of urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Need {
    None,
    /// The client makes no progress.
    Waits,
    /// The client's writes are acknowledged, but may be lost.
    LosesWrites,
}

/// The steering state of one connection, for one period in which its node is cut off.
#[derive(Debug)]
pub struct Steering {
    cut_off_since: Instant,
    client_library: Library,
    opened_at: Instant,
    need: Need,
    fetches: Intervals,
    heartbeats: Intervals,
    /// Since when the client has written to a partition that does not commit, without waiting for a commit.
    unserved_since: Option<Instant>,
    /// When a fetch last had records.
    read_at: Option<Instant>,
    written_at: Option<Instant>,
    /// Whether a write or a fetch was rejected since the last call of [`Self::take_throttle`].
    has_new_error: bool,
    throttled_at: Option<Instant>,
}

/// A timer whose interval doubles each time it elapses.
#[derive(Debug, Default)]
struct Intervals {
    next: Option<Instant>,
    count: u32,
}

impl Intervals {
    /// Whether the current interval has elapsed. Never returns true on the first call or twice in a row, so that a
    /// client that comes back to this node is served before it is rejected again.
    fn is_due(&mut self, now: Instant) -> bool {
        let interval = (PATIENCE * (1 << self.count.min(8))).min(INTERVAL_MAX);
        let is_due = now >= *self.next.get_or_insert(now + interval);
        if is_due {
            self.next = None;
            self.count += 1;
        }
        is_due
    }
}

impl Steering {
    /// Creates the state of a connection that was opened at `opened_at`.
    #[must_use]
    pub fn new(cut_off: CutOff, library: Library, opened_at: Instant) -> Self {
        Self {
            cut_off_since: cut_off.since,
            client_library: library,
            opened_at,
            need: Need::None,
            fetches: Intervals::default(),
            heartbeats: Intervals::default(),
            unserved_since: None,
            read_at: None,
            written_at: None,
            has_new_error: false,
            throttled_at: None,
        }
    }

    /// Whether this state belongs to an earlier period in which the node was cut off.
    #[must_use]
    pub fn is_outdated(&self, cut_off: CutOff) -> bool {
        self.cut_off_since != cut_off.since
    }

    /// Called for a write to a partition that does not commit. Returns whether the write must fail.
    pub fn on_stalled_write(&mut self, now: Instant, acks: Acks) -> bool {
        if acks != Acks::All {
            return self.on_unreplicated_write(now);
        }
        self.reject(Need::Waits);
        true
    }

    /// Returns whether the fetch must fail for its replicated partitions.
    pub fn on_fetch(&mut self, now: Instant, has_records: bool) -> bool {
        if has_records {
            self.fetches.next = None;
            self.read_at = Some(now);
            return false;
        }
        let is_due = self.fetches.is_due(now);
        if is_due {
            self.reject(Need::Waits);
        }
        is_due
    }

    /// Returns whether the group's heartbeat must fail.
    pub fn on_heartbeat(&mut self, now: Instant) -> bool {
        self.heartbeats.is_due(now)
    }

    /// Returns whether a request that has waited for the controller since `began` must fail.
    #[must_use]
    pub fn is_stranded(&self, now: Instant, began: Instant) -> bool {
        now.since(began.max(self.cut_off_since)) >= CONNECTION_MIN
    }

    /// Called for a write to a partition that still commits.
    pub const fn on_served_write(&mut self, now: Instant) {
        self.written_at = Some(now);
    }

    /// Called when the client looks up a leader or a coordinator. Returns whether to close the connection instead of
    /// responding.
    ///
    /// Any connection may be closed, even one that has had no error. Clients send a lookup after an error, but that
    /// error may have arrived on another connection, or from another node that is cut off.
    pub fn on_lookup(
        &mut self,
        now: Instant,
        cut_off: CutOff,
        client: IpAddr,
        closes: &mut RecentCloses,
    ) -> bool {
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now.since(at) < PATIENCE);
        let is_served =
            is_recent(self.read_at) || (is_recent(self.written_at) && self.need == Need::None);
        let is_pause = now.since(cut_off.since).as_secs() / ROUND.as_secs() % 2 == 1;
        let is_spared = is_served
            || cut_off.others == Others::Down
            || (self.client_library.needs_connection && is_pause);
        // A new connection normally gets its response, so that clients can still bootstrap from the last survivor.
        let may_close = now.since(self.opened_at) >= CONNECTION_MIN
            || (self.client_library.retries_elsewhere && now.since(cut_off.since) < ROUND);
        if self.need == Need::LosesWrites || (!is_spared && may_close) {
            closes.add(client, now);
            return true;
        }
        // Also close the new connections on which librdkafka retries the lookup. Otherwise the client would alternate
        // between two nodes that are both cut off.
        !is_spared
            && self.client_library.needs_connection
            && cut_off.others == Others::SomeRespond
            && closes.has(client, now)
    }

    /// Returns the throttle time for a Produce or Fetch response. Throttles are spaced out, so that the client can use
    /// the partitions that this node still serves.
    pub fn take_throttle(&mut self, now: Instant) -> Duration {
        let is_due = self
            .throttled_at
            .is_none_or(|at| now.since(at) >= THROTTLE + CONNECTION_MIN);
        if std::mem::take(&mut self.has_new_error) && is_due && self.client_library.avoids_throttle
        {
            self.throttled_at = Some(now);
            THROTTLE
        } else {
            Duration::ZERO
        }
    }

    fn reject(&mut self, need: Need) {
        self.need = self.need.max(need);
        self.has_new_error = true;
    }

    fn on_unreplicated_write(&mut self, now: Instant) -> bool {
        let is_due = now.since(*self.unserved_since.get_or_insert(now)) >= CONNECTION_MIN;
        if is_due {
            self.unserved_since = None;
            self.reject(Need::LosesWrites);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::Others::{Down, Silent, SomeRespond};
    use super::*;

    const JAVA: &str = "apache-kafka-java";
    const LIBRDKAFKA: &str = "confluent-kafka-python";
    const FRANZ_GO: &str = "kgo";

    /// The seconds after the cut-off at which a client loses its connection. It sends `request` and a lookup every
    /// second, and reconnects at once.
    fn closes(
        software: &str,
        others: Others,
        request: impl Fn(&mut Steering, Instant),
    ) -> Vec<u64> {
        let at = |second: u64| Instant::default() + Duration::from_secs(100 + second);
        let cut_off = CutOff {
            since: at(0),
            others,
        };
        let mut steering = Steering::new(cut_off, Library::named(software), Instant::default());
        let mut recent = RecentCloses::default();
        let closed = (0..30).filter(|second| {
            request(&mut steering, at(*second));
            let is_closed =
                steering.on_lookup(at(*second), cut_off, [127, 0, 0, 1].into(), &mut recent);
            if is_closed {
                steering = Steering::new(cut_off, Library::named(software), at(*second));
            }
            is_closed
        });
        closed.collect()
    }

    fn write(acks: Acks) -> impl Fn(&mut Steering, Instant) {
        move |steering, now| {
            steering.on_stalled_write(now, acks);
        }
    }

    #[test]
    fn a_waiting_producer_is_disconnected_every_three_seconds_and_librdkafka_gets_pauses() {
        assert_eq!(
            closes(JAVA, Silent, write(Acks::All)),
            Vec::from_iter((0..30).step_by(3))
        );
        assert_eq!(
            closes(LIBRDKAFKA, Silent, write(Acks::All)),
            [0, 3, 6, 9, 24, 27]
        );
    }

    #[test]
    fn franz_go_gets_no_stale_metadata_during_a_handover() {
        let closed = closes(FRANZ_GO, SomeRespond, write(Acks::All));
        assert_eq!(closed, Vec::from_iter((0..12).chain((14..30).step_by(3))));
    }

    #[test]
    fn a_client_keeps_its_connection_to_the_last_survivor_unless_it_may_lose_writes() {
        assert_eq!(closes(LIBRDKAFKA, Down, write(Acks::All)), []);
        assert_eq!(closes(LIBRDKAFKA, Down, write(Acks::Leader))[..2], [3, 7]);
    }

    #[test]
    fn a_consumer_is_disconnected_only_once_it_has_read_everything() {
        let fetch = |has_records| {
            move |steering: &mut Steering, now| _ = steering.on_fetch(now, has_records)
        };
        assert_eq!(closes(JAVA, Silent, fetch(true)), []);
        assert_eq!(closes(JAVA, Silent, fetch(false))[..2], [0, 3]);
    }

    #[test]
    fn a_lookup_closes_any_connection_that_is_not_being_served() {
        assert_eq!(closes("sarama", Silent, |_, _| {})[..2], [0, 3]);
        assert_eq!(closes(JAVA, Silent, Steering::on_served_write), []);
    }

    #[test]
    fn only_java_is_throttled_and_only_with_an_error() {
        for (software, expected) in [(JAVA, &[2, 7][..]), (LIBRDKAFKA, &[])] {
            let since = Instant::default();
            let mut steering = Steering::new(
                CutOff {
                    since,
                    others: Silent,
                },
                Library::named(software),
                since,
            );
            let throttled = (0..20).filter(|second| {
                let now = since + Duration::from_secs(*second);
                if (2..10).contains(second) {
                    steering.on_stalled_write(now, Acks::All);
                }
                !steering.take_throttle(now).is_zero()
            });
            assert_eq!(throttled.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn librdkafka_also_loses_the_connections_of_its_retries_if_another_node_is_cut_off_too() {
        assert_eq!(
            closes(LIBRDKAFKA, SomeRespond, write(Acks::All))[..4],
            [0, 1, 4, 5]
        );
        assert_eq!(closes(JAVA, SomeRespond, write(Acks::All))[..2], [0, 3]);
    }
}
