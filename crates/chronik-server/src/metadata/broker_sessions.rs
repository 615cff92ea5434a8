//! The active controller's broker sessions. They are kept only in memory.
//!
//! ```text
//! heartbeat ─► heard        connection closed, new controller ─► suspected ─(refused)─► gone
//!     silence for the session timeout ─► expired ◄───────────────────────────────────────┘
//! ```
//! A session belongs to one broker epoch. An unfenced broker that has sent no heartbeat yet gets the full session
//! timeout. All brokers get the full timeout again after this process was paused or cut off from the quorum. The
//! session of the previous controller counts from that node's last Raft heartbeat, so that an election does not delay
//! the session's expiry.
//!
//! Out of scope: fencing, which is the controller's decision, and connecting to brokers that are suspected to be down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_controller::{BrokerRegistration, MetadataImage};
use chronik_io::sync::{Mutex, MutexGuard};
use chronik_settings::SessionTiming;
use chronik_types::{BrokerEpoch, Instant, NodeId};
use tokio::sync::Notify;

/// A timer that fires this late means that this process was paused.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);

/// The controller's sessions with the brokers.
pub(crate) struct BrokerSessions {
    timing: SessionTiming,
    /// The longest normal gap between two updates of the table. A longer gap means that this process was paused. The
    /// limit is at most half of the session timeout, so that a pause that is too short to be detected cannot expire a
    /// broker's session.
    silence_max: Duration,
    table: Mutex<Table>,
    /// Notified when a session ends before its timeout.
    ended: Notify,
    suspected: Notify,
}

#[derive(Default)]
struct Table {
    sessions: BTreeMap<NodeId, Session>,
    suspects: BTreeSet<NodeId>,
    /// When this process last updated the table.
    active_at: Option<Instant>,
}

impl Table {
    /// Records that this process is active. If the process was paused, every broker's session timeout restarts.
    fn note_activity(&mut self, silence_max: Duration, now: Instant) {
        let active_at = self.active_at.replace(now);
        if active_at.is_some_and(|active_at| now > active_at + silence_max) {
            self.restart();
        }
    }

    /// Restarts all timeouts, except for processes that are known to have ended.
    fn restart(&mut self) {
        self.sessions.retain(|_, session| session.is_gone);
    }
}

#[derive(Clone, Copy)]
struct Session {
    broker_epoch: BrokerEpoch,
    heard: Instant,
    is_gone: bool,
    /// Whether a heartbeat has reached this controller.
    is_confirmed: bool,
}

impl BrokerSessions {
    pub(crate) fn new(timing: SessionTiming) -> Self {
        Self {
            timing,
            silence_max: (timing.heartbeat_interval + PAUSE).min(timing.timeout / 2),
            table: Mutex::default(),
            ended: Notify::new(),
            suspected: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    pub(crate) const fn timing(&self) -> SessionTiming {
        self.timing
    }

    /// Notes that the worker threads, which receive the heartbeats, are running.
    pub(crate) fn note_running(&self, now: Instant) {
        self.lock().note_activity(self.silence_max, now);
    }

    /// Restarts all session timeouts if a majority of the voters has not responded for two thirds of the session
    /// timeout. In that case the controller itself is cut off, so missing heartbeats do not show that brokers are down.
    /// `ago` is the time since a majority last responded.
    pub(crate) fn note_quorum_contact(&self, ago: Duration) {
        if ago > self.timing.timeout * 2 / 3 {
            self.lock().restart();
        }
    }

    /// Renews a session for a heartbeat that a worker thread has received.
    pub(crate) fn heard(&self, node: NodeId, broker_epoch: BrokerEpoch, now: Instant) {
        self.note_running(now);
        self.renew(node, broker_epoch, now);
    }

    /// Renews a session, without implying that the worker threads are running.
    pub(crate) fn renew(&self, node: NodeId, broker_epoch: BrokerEpoch, now: Instant) {
        let mut table = self.lock();
        let before = table.sessions.get(&node);
        // Ignore a late heartbeat with an older broker epoch.
        if before.is_none_or(|before| before.broker_epoch <= broker_epoch) {
            let session = Session {
                broker_epoch,
                heard: now,
                is_gone: false,
                is_confirmed: true,
            };
            table.sessions.insert(node, session);
        }
    }

    /// Starts tracking sessions when this node becomes the controller. Every unfenced broker is marked as possibly
    /// down, so that it is checked.
    ///
    /// `before` has the previous controller and the time of its last Raft heartbeat. The broker session of the previous
    /// controller counts from that time. However, that broker keeps at least two fifths of the session timeout, so that
    /// it has time to find the new controller.
    pub(crate) fn begin(
        &self,
        image: &MetadataImage,
        before: Option<(NodeId, Instant)>,
        now: Instant,
    ) {
        let mut table = self.lock();
        let known = std::mem::take(&mut table.sessions);
        if let Some((node, heard)) = before
            && let Some(broker) = image.broker(node)
        {
            // If this node was the controller earlier, it may have recorded a more recent heartbeat from that broker.
            let known = known
                .get(&node)
                .filter(|s| s.broker_epoch == broker.broker_epoch);
            let heard = known.map_or(heard, |known| known.heard.max(heard));
            let timeout = self.timing.timeout;
            // Count the previous controller's session from its last heartbeat only if that heartbeat is more recent
            // than the session timeout. A longer silence probably means that this node was paused, so the previous
            // controller then gets a full session timeout.
            if now.since(heard) < timeout {
                let session = Session {
                    broker_epoch: broker.broker_epoch,
                    heard: heard + now.since(heard).saturating_sub(timeout * 3 / 5),
                    is_gone: false,
                    is_confirmed: false,
                };
                table.sessions.insert(node, session);
            }
        }
        table.active_at = Some(now);
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        table.suspects.extend(unfenced.map(|broker| broker.node));
        self.suspected.notify_one();
    }

    /// Marks a broker as possibly down, because its connection has ended.
    pub(crate) fn suspect(&self, node: NodeId) {
        self.lock().suspects.insert(node);
        self.suspected.notify_one();
    }

    /// Waits until some brokers are suspected to be down, and returns them.
    pub(crate) async fn suspects(&self) -> BTreeSet<NodeId> {
        loop {
            let suspects = std::mem::take(&mut self.lock().suspects);
            if !suspects.is_empty() {
                return suspects;
            }
            self.suspected.notified().await;
        }
    }

    /// Ends the session of this broker epoch, because the broker's port refuses connections.
    pub(crate) fn gone(&self, node: NodeId, broker_epoch: BrokerEpoch, now: Instant) {
        let mut table = self.lock();
        let session = table.sessions.entry(node).or_insert(Session {
            broker_epoch,
            heard: now,
            is_gone: false,
            is_confirmed: false,
        });
        if session.broker_epoch == broker_epoch {
            session.is_gone = true;
            self.ended.notify_one();
        }
    }

    /// The unfenced brokers whose session has expired, and the time of the next check.
    pub(crate) fn expired(
        &self,
        image: &MetadataImage,
        now: Instant,
    ) -> (Vec<(NodeId, BrokerEpoch)>, Option<Instant>) {
        let mut table = self.lock();
        table.note_activity(self.silence_max, now);
        let mut expired = Vec::new();
        let mut next = None::<Instant>;
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            let fresh = Session {
                broker_epoch: broker.broker_epoch,
                heard: now,
                is_gone: false,
                is_confirmed: false,
            };
            let session = table.sessions.entry(broker.node).or_insert(fresh);
            if session.broker_epoch < broker.broker_epoch {
                *session = fresh;
            }
            let ends = session.heard + self.timing.timeout;
            if session.is_gone || ends <= now {
                expired.push((broker.node, broker.broker_epoch));
            } else {
                next = Some(next.map_or(ends, |next| next.min(ends)));
            }
        }
        (expired, next)
    }

    /// Whether a broker has sent no heartbeat for half of the session timeout, although its process is not known to
    /// have ended.
    pub(crate) fn is_unheard(&self, node: NodeId, now: Instant) -> bool {
        let table = self.lock();
        table.sessions.get(&node).is_some_and(|session| {
            !session.is_gone && now.since(session.heard) > self.timing.timeout / 2
        })
    }

    /// Whether any heartbeat of a broker's current session has reached this controller.
    pub(crate) fn was_heard(&self, node: NodeId) -> bool {
        self.lock()
            .sessions
            .get(&node)
            .is_some_and(|session| session.is_confirmed)
    }

    /// Whether this controller has received a heartbeat from a broker's registered process within the last half of the
    /// session timeout.
    pub(crate) fn is_confirmed(&self, broker: &BrokerRegistration, now: Instant) -> bool {
        self.lock()
            .sessions
            .get(&broker.node)
            .is_some_and(|session| {
                session.is_confirmed && now.since(session.heard) <= self.timing.timeout / 2
            })
    }

    /// Returns when a session has ended before its timeout.
    pub(crate) async fn ended(&self) {
        self.ended.notified().await;
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::two_brokers;

    const ONE: NodeId = NodeId::new(1);
    const TWO: NodeId = NodeId::new(2);
    /// The broker epoch of both brokers in [`two_brokers`].
    const BROKER_EPOCH: BrokerEpoch = BrokerEpoch::new(2);

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn sessions() -> BrokerSessions {
        let timeout = Duration::from_secs(9);
        let interval = Duration::from_secs(2);
        BrokerSessions::new(SessionTiming::fixed(timeout, interval))
    }

    #[test]
    fn silence_ends_a_session_and_a_heartbeat_keeps_it() {
        let sessions = sessions();
        let image = two_brokers();
        assert_eq!(sessions.expired(&image, at(1)), (vec![], Some(at(10))));
        for second in [3, 5, 7, 9] {
            sessions.heard(ONE, BROKER_EPOCH, at(second));
        }
        assert_eq!(sessions.expired(&image, at(9)), (vec![], Some(at(10))));
        let (expired, next) = sessions.expired(&image, at(10));
        assert_eq!((expired, next), (vec![(TWO, BROKER_EPOCH)], Some(at(18))));
    }

    #[test]
    fn a_broker_that_is_gone_has_no_session_until_its_next_broker_epoch() {
        let sessions = sessions();
        let image = two_brokers();
        sessions.gone(TWO, BROKER_EPOCH, at(1));
        assert_eq!(sessions.expired(&image, at(1)).0, [(TWO, BROKER_EPOCH)]);
        sessions.heard(TWO, BROKER_EPOCH.next(), at(2));
        sessions.gone(TWO, BROKER_EPOCH, at(2));
        assert_eq!(sessions.expired(&image, at(2)).0, []);
    }

    #[test]
    fn the_previous_controllers_session_counts_from_its_last_raft_heartbeat() {
        let sessions = sessions();
        let image = two_brokers();
        sessions.begin(&image, Some((ONE, at(20))), at(22));
        assert_eq!(sessions.expired(&image, at(22)), (vec![], Some(at(29))));
        for second in [24, 26, 28] {
            sessions.heard(TWO, BROKER_EPOCH, at(second));
        }
        let expired = sessions.expired(&image, at(29)).0;
        assert_eq!(
            expired,
            [(ONE, BROKER_EPOCH)],
            "broker 2 has a full session"
        );
        // The first case is a slow election, which leaves the previous controller two fifths of the session timeout.
        // The second case is a pause of this node, after which the previous controller gets the full timeout.
        sessions.begin(&image, Some((ONE, at(30))), at(38));
        let ends = at(38) + Duration::from_millis(3600);
        assert_eq!(sessions.expired(&image, at(38)), (vec![], Some(ends)));
        sessions.begin(&image, Some((ONE, at(20))), at(60));
        assert_eq!(sessions.expired(&image, at(60)), (vec![], Some(at(69))));
    }

    #[test]
    fn a_controller_without_a_quorum_or_with_stalled_workers_fences_only_ended_processes() {
        let sessions = sessions();
        let image = two_brokers();
        sessions.expired(&image, at(1));
        sessions.gone(TWO, BROKER_EPOCH, at(1));
        (2..=10).for_each(|second| sessions.note_running(at(second)));
        sessions.note_quorum_contact(Duration::from_secs(9));
        assert_eq!(sessions.expired(&image, at(10)).0, [(TWO, BROKER_EPOCH)]);
        // The heartbeat thread of the controller's own broker keeps running.
        (11..=30).for_each(|second| sessions.renew(TWO, BROKER_EPOCH, at(second)));
        assert_eq!(sessions.expired(&image, at(30)).0, []);
    }

    #[test]
    fn a_reelected_controller_keeps_the_more_recent_heartbeat() {
        let sessions = sessions();
        let image = two_brokers();
        sessions.begin(&image, Some((ONE, at(20))), at(21));
        sessions.heard(ONE, BROKER_EPOCH, at(23));
        sessions.begin(&image, Some((ONE, at(20))), at(24));
        assert_eq!(sessions.expired(&image, at(24)), (vec![], Some(at(32))));
    }

    #[test]
    fn no_broker_is_fenced_after_the_controller_was_paused() {
        let sessions = sessions();
        let image = two_brokers();
        sessions.expired(&image, at(1));
        assert_eq!(sessions.expired(&image, at(60)), (vec![], Some(at(69))));
        // After a pause of the controller, a heartbeat may arrive before the next check. The pause must still be
        // detected, although the sessions have only just run out.
        sessions.heard(ONE, BROKER_EPOCH, at(70));
        assert_eq!(sessions.expired(&image, at(70)), (vec![], Some(at(79))));
    }

    #[test]
    fn for_any_timeout_missed_heartbeats_end_a_session_but_a_controller_pause_does_not() {
        let image = two_brokers();
        for timeout in [1, 2, 9, 60].map(Duration::from_secs) {
            let heard = at(100);
            let heartbeats = timeout / 3;
            for tenths in 0..20 {
                let sessions = BrokerSessions::new(SessionTiming::fixed(timeout, heartbeats));
                sessions.heard(TWO, BROKER_EPOCH, heard);
                // The pause begins just before the next heartbeat of broker 2 is due.
                let paused = heard + heartbeats;
                sessions.heard(ONE, BROKER_EPOCH, paused);
                let (expired, _) = sessions.expired(&image, paused + timeout * tenths / 10);
                assert_eq!(expired, [], "{tenths} tenths of {timeout:?}");
            }
            let sessions = BrokerSessions::new(SessionTiming::fixed(timeout, heartbeats));
            sessions.heard(TWO, BROKER_EPOCH, heard);
            for n in 1..=4 {
                sessions.heard(ONE, BROKER_EPOCH, heard + heartbeats * n);
            }
            let (expired, _) = sessions.expired(&image, heard + heartbeats * 4);
            assert_eq!(expired, [(TWO, BROKER_EPOCH)], "{timeout:?}");
        }
    }

    #[test]
    fn a_late_session_check_does_not_count_as_a_pause() {
        let sessions = sessions();
        let image = two_brokers();
        sessions.expired(&image, at(1));
        // A slow decision delays the next check, while heartbeats keep arriving.
        for second in [3, 5, 7, 9, 11, 13] {
            sessions.heard(ONE, BROKER_EPOCH, at(second));
        }
        assert_eq!(sessions.expired(&image, at(13)).0, [(TWO, BROKER_EPOCH)]);
    }
}
