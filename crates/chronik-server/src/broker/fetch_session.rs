//! Fetch sessions (KIP-227): the broker remembers a client's partitions, so that requests and responses list only
//! changes.
//!
//! ```text
//! id 0, epoch 0 ─► full response, new session at epoch 1      epoch -1 ─► full response, session closed
//! id n, epoch e ─► if e is the session's epoch: request and response list only changes, next epoch e + 1
//! ```
//!
//! Upholds invariant I14: the number of sessions is limited, and a session's memory is charged to a budget. If no slot
//! or memory is free, the client gets session id 0, which is always legal. Out of scope: a session's partitions
//! (`fetch_set`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::Rng;
use chronik_io::sync::Mutex;
use chronik_protocol::generated::fetch_request::FetchRequest;
use chronik_types::{ErrorCode, Instant};
use tokio::sync::OwnedMutexGuard;

use super::fetch_set::FetchSet;
use crate::resources::memory_budget::Budget;

/// A session that is idle for this long may be evicted in favour of a new one.
const EVICT_AFTER: Duration = Duration::from_secs(120);
/// A session that is idle for this long is removed. The value is twice the default of `max.poll.interval.ms`.
const EXPIRE_AFTER: Duration = Duration::from_secs(600);

/// A fetch set, locked by the fetch that is using it.
type SharedSet = Arc<tokio::sync::Mutex<FetchSet>>;

/// The fetch set from a connection's last fetch without a session. It is kept for reuse, because librdkafka lists the
/// same partitions in every request.
#[derive(Default)]
pub(crate) struct LastFetch(Mutex<Option<SharedSet>>);

impl std::fmt::Debug for LastFetch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LastFetch")
    }
}

/// A request's session and its partitions.
pub(crate) struct StartedFetch {
    /// The session id for the response; `None` is sent as 0.
    pub(crate) session: Option<i32>,
    /// Whether the response lists only changed partitions.
    pub(crate) incremental: bool,
    pub(crate) set: OwnedMutexGuard<FetchSet>,
}

/// All sessions of a node.
pub(crate) struct FetchSessions {
    slots: usize,
    budget: Budget,
    rng: Rng,
    /// Drop a session only after releasing this lock, because dropping a session locks its partitions.
    table: Mutex<BTreeMap<i32, Session>>,
}

struct Session {
    epoch: i32,
    uses_ids: bool,
    set: SharedSet,
    last_used: Instant,
}

impl FetchSessions {
    pub(crate) fn new(slots: usize, budget: Budget, rng: Rng) -> Self {
        Self {
            slots,
            budget,
            rng,
            table: Mutex::default(),
        }
    }

    /// The number of open sessions.
    pub(crate) fn count(&self) -> usize {
        self.table.lock().len()
    }

    /// Finds or creates the request's fetch set, and applies the request to it.
    pub(crate) fn begin(
        &self,
        now: Instant,
        last: &LastFetch,
        version: i16,
        request: &FetchRequest,
    ) -> Result<StartedFetch, ErrorCode> {
        let id = request.session_id;
        let uses_ids = version >= 13;
        if request.session_epoch > 0 {
            let mut set = self.advance(now, uses_ids, request)?;
            set.update(&request.topics, &request.forgotten_topics_data);
            if !set.charge(&self.budget) {
                // The session no longer fits into the memory budget, so close it. Kafka has no error for that, but
                // FETCH_SESSION_ID_NOT_FOUND makes the client start again with a full fetch.
                self.remove(id);
                return Err(ErrorCode::FetchSessionIdNotFound);
            }
            return Ok(StartedFetch {
                session: Some(id),
                incremental: true,
                set,
            });
        }
        if id != 0 {
            self.remove(id);
        }
        let kept = last.0.lock().take();
        let kept = kept.and_then(|shared| shared.try_lock_owned().ok());
        let mut set = kept.unwrap_or_else(|| {
            SharedSet::default()
                .try_lock_owned()
                .expect("the lock is new")
        });
        set.replace(&request.topics);
        let mut is_charged = set.charge(&self.budget);
        while !is_charged && self.evict(now, EVICT_AFTER) {
            is_charged = set.charge(&self.budget);
        }
        let shared = OwnedMutexGuard::mutex(&set);
        let session = (is_charged && request.session_epoch == 0)
            .then(|| self.open(now, uses_ids, shared))
            .flatten();
        // For a fetch without a session, keeping the fetch set is only an optimisation. So keep the set only if at most
        // a third of the memory budget is in use. Sessions and responses need the rest of the budget.
        let is_spare = self.budget.used() <= self.budget.total() / 3;
        if is_charged && is_spare && session.is_none() && !set.is_empty() {
            *last.0.lock() = Some(Arc::clone(shared));
        }
        Ok(StartedFetch {
            session,
            incremental: false,
            set,
        })
    }

    /// Removes the sessions that clients have abandoned without closing them.
    pub(crate) fn expire(&self, now: Instant) {
        while self.evict(now, EXPIRE_AFTER) {}
    }

    fn advance(
        &self,
        now: Instant,
        uses_ids: bool,
        request: &FetchRequest,
    ) -> Result<OwnedMutexGuard<FetchSet>, ErrorCode> {
        let mut table = self.table.lock();
        let session = table
            .get_mut(&request.session_id)
            .ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if request.session_epoch != session.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_ids != uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        // If the set is still locked, the node has not responded to the session's previous request yet. The next epoch
        // is valid only after that response.
        let set = Arc::clone(&session.set)
            .try_lock_owned()
            .map_err(|_| ErrorCode::InvalidFetchSessionEpoch)?;
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.last_used = now;
        Ok(set)
    }

    fn open(&self, now: Instant, uses_ids: bool, set: &SharedSet) -> Option<i32> {
        if self.count() >= self.slots {
            self.evict(now, EVICT_AFTER);
        }
        let mut table = self.table.lock();
        if table.len() >= self.slots {
            return None;
        }
        let id = loop {
            let drawn = i32::try_from(self.rng.next_u64() & 0x7fff_ffff).unwrap_or(0);
            if drawn != 0 && !table.contains_key(&drawn) {
                break drawn;
            }
        };
        table.insert(
            id,
            Session {
                epoch: 1,
                uses_ids,
                set: Arc::clone(set),
                last_used: now,
            },
        );
        Some(id)
    }

    fn remove(&self, id: i32) -> Option<Session> {
        self.table.lock().remove(&id)
    }

    /// Removes the least recently used session if it has been idle for at least `idle_min`, and returns whether it did.
    fn evict(&self, now: Instant, idle_min: Duration) -> bool {
        let oldest = self
            .table
            .lock()
            .iter()
            .map(|(id, session)| (session.last_used, *id))
            .min();
        oldest.is_some_and(|(used, id)| now.since(used) >= idle_min && self.remove(id).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::fetch_set::tests::topics;

    fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
        FetchRequest {
            session_id,
            session_epoch,
            topics: topics(partitions, 0),
            ..FetchRequest::default()
        }
    }

    fn sessions(slots: usize) -> FetchSessions {
        FetchSessions::new(slots, Budget::new(1 << 20), Rng::seeded(1))
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(0) + Duration::from_secs(seconds)
    }

    /// Begins a fetch, and returns the session id of its response.
    fn begin(
        sessions: &FetchSessions,
        seconds: u64,
        request: &FetchRequest,
    ) -> Result<Option<i32>, ErrorCode> {
        Ok(sessions
            .begin(at(seconds), &LastFetch::default(), 12, request)?
            .session)
    }

    fn open(sessions: &FetchSessions, seconds: u64) -> Option<i32> {
        begin(sessions, seconds, &request(0, 0, &[0, 1])).unwrap()
    }

    #[test]
    fn wrong_ids_and_epochs_are_refused() {
        let sessions = sessions(10);
        let id = open(&sessions, 0).unwrap();
        let fetch = |id, epoch| begin(&sessions, 1, &request(id, epoch, &[]));
        assert_eq!(fetch(id, 2), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(fetch(id ^ 1, 1), Err(ErrorCode::FetchSessionIdNotFound));
        let parked = sessions.begin(at(1), &LastFetch::default(), 12, &request(id, 1, &[]));
        assert_eq!(fetch(id, 2), Err(ErrorCode::InvalidFetchSessionEpoch));
        drop(parked);
        assert_eq!(fetch(id, 2), Ok(Some(id)));
        assert_eq!(fetch(id, -1), Ok(None));
        assert_eq!((sessions.count(), sessions.budget.used()), (0, 0));
    }

    #[test]
    fn a_session_is_charged_for_its_partitions_and_idle_sessions_are_evicted() {
        let sessions = sessions(10);
        let id = open(&sessions, 0).unwrap();
        // Fill half of the budget. Sessions cannot grow beyond that, because the other half is kept for responses that
        // clients have not read yet.
        let budget = &sessions.budget;
        let _rest = budget.try_reserve(budget.total() / 2 - budget.used());
        assert_eq!(
            begin(&sessions, 1, &request(id, 1, &[7])),
            Err(ErrorCode::FetchSessionIdNotFound)
        );
        assert_eq!(sessions.count(), 0);
        assert_eq!(
            [1, 60, 122].map(|seconds| open(&sessions, seconds).is_some()),
            [true, false, true]
        );
    }

    #[test]
    fn a_long_topic_name_is_charged_for_every_partition() {
        let partitions: Vec<i32> = (0..100).collect();
        let mut long = request(0, 0, &partitions);
        long.topics[0].topic = "x".repeat(30_000).into();
        assert_eq!(begin(&sessions(1), 0, &long), Ok(None));
    }

    #[test]
    fn an_idle_session_gives_its_slot_to_another_and_expires_in_the_end() {
        let sessions = sessions(1);
        assert_eq!(
            [0, 60, 121].map(|seconds| open(&sessions, seconds).is_some()),
            [true, false, true]
        );
        sessions.expire(at(700));
        assert_eq!(sessions.count(), 1);
        sessions.expire(at(721));
        assert_eq!((sessions.count(), sessions.budget.used()), (0, 0));
    }
}
