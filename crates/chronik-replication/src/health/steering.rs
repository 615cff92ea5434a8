//! Decides how a node that is cut off makes one client ask another node.
//!
//! The node cannot tell whether it was replaced or is the last survivor, so it serves whatever it can, and never gives an
//! answer that it knows to be false. A client that only waits gets a retriable error. It would ask this node again for the
//! leader or the coordinator, so its connection is closed at that lookup, and it connects to another node.
//!
//! | the client | gets |
//! |---|---|
//! | writes with `acks=all` to a partition that does not commit | NOT_LEADER_OR_FOLLOWER |
//! | writes to one with fewer acks | the same every 3 s |
//! | has read all that there is | the same, at intervals that double |
//! | sends a group's heartbeats | NOT_COORDINATOR, at such intervals |
//! | needs the controller | an error after 3 s |

use std::time::Duration;

use chronik_types::Instant;

use crate::Acks;

/// How long a client waits here before it is first turned away.
pub const PATIENCE: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The least time that a connection lasts, and that a request waits for the controller.
const CONNECTION_MIN: Duration = Duration::from_secs(3);
/// For a library that backs off, this time with closed connections alternates with the same time without. librdkafka
/// resets its backoff after 10 s.
const ROUND: Duration = Duration::from_secs(12);

/// How a client library reacts to errors and closed connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Library {
    /// It sends Metadata on the connection that got the error. Otherwise any repeated lookup counts as a sign of waiting.
    shares_connection: bool,
    /// It reports an error once it has no connection left, on which kcat exits, and reconnects ever more slowly.
    needs_connection: bool,
}

/// By a part of the software name in ApiVersions.
const LIBRARIES: [(&str, Library); 3] = [
    (
        "apache-kafka-java",
        Library {
            shares_connection: true,
            needs_connection: false,
        },
    ),
    ("rdkafka", Library::LIBRDKAFKA),
    ("confluent-kafka", Library::LIBRDKAFKA),
];

impl Library {
    const LIBRDKAFKA: Self = Self {
        shares_connection: true,
        needs_connection: true,
    };
    /// franz-go, and any library that is not listed.
    const OTHER: Self = Self {
        shares_connection: false,
        needs_connection: false,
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
    /// When that began.
    pub since: Instant,
    /// Whether the ports of all other nodes refuse connections, as they do when the processes have ended.
    pub is_last_survivor: bool,
}

/// A request whose response says where to go next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// Metadata, or InitProducerId, which any node can serve.
    Metadata,
    /// FindCoordinator.
    Coordinator,
}

/// Why a client should ask another node, in ascending order of urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Need {
    None,
    /// It makes no progress.
    Waits,
    /// Its writes are acknowledged, and may be lost.
    LosesWrites,
}

/// One connection, during one time in which its node is cut off.
#[derive(Debug)]
pub struct Steering {
    cut_off_since: Instant,
    library: Library,
    opened_at: Instant,
    need: Need,
    fetches: Intervals,
    heartbeats: Intervals,
    /// Since when it has written with few acks, or asked for what this node does not know.
    unserved_since: Option<Instant>,
    first_coordinator_lookup: Option<Instant>,
    /// When a fetch last had records.
    served_at: Option<Instant>,
}

/// Intervals that double.
#[derive(Debug, Default)]
struct Intervals {
    next: Option<Instant>,
    count: u32,
}

impl Intervals {
    /// Never true at the first call, nor twice in a row: a client that comes back is served before it is turned away again.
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
    /// For a connection that was opened at `opened_at`.
    #[must_use]
    pub fn new(cut_off: CutOff, library: Library, opened_at: Instant) -> Self {
        Self {
            cut_off_since: cut_off.since,
            library,
            opened_at,
            need: Need::None,
            fetches: Intervals::default(),
            heartbeats: Intervals::default(),
            unserved_since: None,
            first_coordinator_lookup: None,
            served_at: None,
        }
    }

    /// Whether it is from an earlier time in which the node was cut off.
    #[must_use]
    pub fn is_outdated(&self, cut_off: CutOff) -> bool {
        self.cut_off_since != cut_off.since
    }

    /// A write goes to a partition that does not commit. Returns whether it is to fail.
    pub fn on_stalled_write(&mut self, now: Instant, acks: Acks) -> bool {
        if acks != Acks::All {
            return self.note_unserved(now, Need::LosesWrites);
        }
        self.need = self.need.max(Need::Waits);
        true
    }

    /// Returns whether the replicated partitions of the fetch are to fail.
    pub fn on_fetch(&mut self, now: Instant, has_records: bool) -> bool {
        if has_records {
            self.fetches.next = None;
            self.served_at = Some(now);
            return false;
        }
        let is_due = self.fetches.is_due(now);
        if is_due {
            self.need = self.need.max(Need::Waits);
        }
        is_due
    }

    /// Returns whether the group's heartbeat is to fail.
    pub fn on_heartbeat(&mut self, now: Instant) -> bool {
        self.heartbeats.is_due(now)
    }

    /// The client asks for a topic that may have been created since the node was cut off.
    pub fn on_unknown_topic(&mut self, now: Instant) {
        self.note_unserved(now, Need::Waits);
    }

    /// A request has waited for the controller since `began`. Returns whether it is to fail.
    pub fn on_controller_wait(&mut self, now: Instant, began: Instant) -> bool {
        let has_waited = now.since(began.max(self.cut_off_since)) >= CONNECTION_MIN;
        if has_waited {
            self.need = self.need.max(Need::Waits);
        }
        has_waited
    }

    /// Returns whether to close the connection instead of responding.
    pub fn on_lookup(&mut self, now: Instant, lookup: Lookup, cut_off: CutOff) -> bool {
        let is_repeated = match lookup {
            Lookup::Metadata => !self.library.shares_connection,
            Lookup::Coordinator => {
                now.since(*self.first_coordinator_lookup.get_or_insert(now)) >= PATIENCE
            }
        };
        if self.need == Need::LosesWrites {
            return true;
        }
        let is_reading = self.served_at.is_some_and(|at| now.since(at) < PATIENCE);
        let is_pause = now.since(cut_off.since).as_secs() / ROUND.as_secs() % 2 == 1;
        (is_repeated || self.need == Need::Waits)
            && now.since(self.opened_at) >= CONNECTION_MIN
            && !is_reading
            && !(self.library.needs_connection && (is_pause || cut_off.is_last_survivor))
    }

    fn note_unserved(&mut self, now: Instant, need: Need) -> bool {
        let is_due = now.since(*self.unserved_since.get_or_insert(now)) >= CONNECTION_MIN;
        if is_due {
            self.unserved_since = None;
            self.need = self.need.max(need);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JAVA: &str = "apache-kafka-java";
    const LIBRDKAFKA: &str = "confluent-kafka-python";
    const FRANZ_GO: &str = "kgo";

    /// The seconds after the cut-off at which a client loses its connection. It sends `request` and a lookup every second,
    /// and reconnects at once.
    fn closes(
        software: &str,
        lookup: Lookup,
        is_last_survivor: bool,
        request: impl Fn(&mut Steering, Instant),
    ) -> Vec<u64> {
        let at = |second: u64| Instant::default() + Duration::from_secs(100 + second);
        let cut_off = CutOff {
            since: at(0),
            is_last_survivor,
        };
        let mut steering = Steering::new(cut_off, Library::named(software), Instant::default());
        let closed = (0..30).filter(|second| {
            request(&mut steering, at(*second));
            let is_closed = steering.on_lookup(at(*second), lookup, cut_off);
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
            closes(JAVA, Lookup::Metadata, false, write(Acks::All)),
            Vec::from_iter((0..30).step_by(3))
        );
        assert_eq!(
            closes(LIBRDKAFKA, Lookup::Metadata, false, write(Acks::All)),
            [0, 3, 6, 9, 24, 27]
        );
    }

    #[test]
    fn librdkafka_keeps_its_connection_to_the_last_survivor_unless_it_may_lose_writes() {
        assert_eq!(
            closes(LIBRDKAFKA, Lookup::Metadata, true, write(Acks::All)),
            []
        );
        assert_eq!(
            closes(LIBRDKAFKA, Lookup::Metadata, true, write(Acks::Leader))[..2],
            [3, 7]
        );
    }

    #[test]
    fn a_consumer_is_disconnected_only_once_it_has_read_everything() {
        let fetch = |has_records| {
            move |steering: &mut Steering, now| _ = steering.on_fetch(now, has_records)
        };
        for lookup in [Lookup::Metadata, Lookup::Coordinator] {
            assert_eq!(closes(JAVA, lookup, false, fetch(true)), []);
            assert_eq!(closes(JAVA, lookup, false, fetch(false))[..2], [1, 4]);
        }
    }

    #[test]
    fn lookups_alone_close_a_connection_if_the_errors_arrive_on_another() {
        assert_eq!(closes(JAVA, Lookup::Metadata, false, |_, _| {}), []);
        assert_eq!(
            closes(JAVA, Lookup::Coordinator, false, |_, _| {})[..2],
            [1, 4]
        );
        assert_eq!(
            closes(FRANZ_GO, Lookup::Metadata, false, |_, _| {})[..2],
            [0, 3]
        );
    }
}
