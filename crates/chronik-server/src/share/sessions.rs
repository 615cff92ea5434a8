//! Share sessions. A member's session holds the partitions that the member fetches from this node, and the next session
//! epoch.
//!
//! A session belongs to the connection that used it last, and ends when that connection is closed. The member's
//! acquired records are then released.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};

use chronik_protocol::Str;
use chronik_types::ErrorCode;

use super::{PartitionKey, SharePartition, Shares};
use crate::resources::memory_budget::{Budget, Reservation};

const SESSION_BYTES: usize = 512;
const PARTITION_BYTES: usize = 64;

#[derive(Default)]
pub(super) struct Sessions {
    /// The open sessions, by group and member.
    open: BTreeMap<(Str, Str), Session>,
    last_connection: u64,
}

struct Session {
    next_epoch: i32,
    connection: u64,
    partitions: BTreeSet<PartitionKey>,
    memory: Reservation,
    _slot: Reservation,
}

/// The fields of a request that concern its session.
pub(crate) struct SessionRequest<'a> {
    pub(crate) group: &'a Str,
    pub(crate) member: &'a Str,
    /// 0 opens the session, and -1 closes it.
    pub(crate) epoch: i32,
    pub(crate) added: &'a [PartitionKey],
    pub(crate) forgotten: &'a [PartitionKey],
}

/// Represents a client connection. Dropping this value closes the connection's share sessions.
pub(crate) struct ShareConnection {
    shares: Arc<Shares>,
    id: u64,
}

impl fmt::Debug for ShareConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ShareConnection({})", self.id)
    }
}

impl Drop for ShareConnection {
    fn drop(&mut self) {
        let mut closed = Vec::new();
        self.shares.sessions.lock().open.retain(|key, session| {
            closed.extend((session.connection == self.id).then(|| key.clone()));
            session.connection != self.id
        });
        for (group, member) in closed {
            self.shares.release_member(&group, &member);
        }
    }
}

impl Shares {
    /// Whether a member's session is open, and `connection` is the connection that used it last.
    pub(crate) fn has_session(
        &self,
        connection: &OnceLock<ShareConnection>,
        (group, member): (&Str, &Str),
    ) -> bool {
        let sessions = self.sessions.lock();
        let session = sessions.open.get(&(group.clone(), member.clone()));
        session
            .zip(connection.get())
            .is_some_and(|(session, own)| session.connection == own.id)
    }

    /// Releases the records of a member, and returns the partitions in which it had any.
    pub(crate) fn release_member(&self, group: &Str, member: &Str) -> Vec<Arc<SharePartition>> {
        let group = self.groups.lock().get(group).cloned();
        let mut partitions = group.map(|group| group.partitions()).unwrap_or_default();
        partitions.retain(|partition| partition.release_member(self, member));
        partitions
    }

    /// Applies a request to its session. Returns the session's partitions, each with a flag that says whether the
    /// partition is new in the session.
    pub(crate) fn use_session(
        self: &Arc<Self>,
        connection: &OnceLock<ShareConnection>,
        request: &SessionRequest<'_>,
    ) -> Result<Vec<(PartitionKey, bool)>, ErrorCode> {
        let sessions = &mut *self.sessions.lock();
        let connection = connection.get_or_init(|| {
            sessions.last_connection += 1;
            let shares = Arc::clone(self);
            let id = sessions.last_connection;
            ShareConnection { shares, id }
        });
        let open = &mut sessions.open;
        let budget = &self.node.budgets.connections;
        let key = (request.group.clone(), request.member.clone());
        let own_bytes = SESSION_BYTES + key.0.len();
        if request.epoch == -1 {
            return open
                .remove(&key)
                .map(|_| Vec::new())
                .ok_or(ErrorCode::ShareSessionNotFound);
        }
        if request.epoch == 0 {
            open.remove(&key);
            let reserve = |pool: &Budget, amount| {
                pool.try_reserve(amount)
                    .ok_or(ErrorCode::ShareSessionLimitReached)
            };
            let session = Session {
                next_epoch: 0,
                connection: connection.id,
                partitions: BTreeSet::new(),
                memory: reserve(budget, own_bytes)?,
                _slot: reserve(&self.node.budgets.share_sessions, 1)?,
            };
            open.insert((key.0.detached(), key.1.detached()), session);
        }
        let session = open.get_mut(&key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if session.next_epoch != request.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let mut new = BTreeSet::new();
        new.extend(
            request
                .added
                .iter()
                .filter(|key| !session.partitions.contains(key)),
        );
        if !new.is_empty() {
            let Some(more) = budget.try_reserve_spare(PARTITION_BYTES * new.len()) else {
                open.remove(&key);
                return Err(ErrorCode::ShareSessionLimitReached);
            };
            session.memory.merge(more);
            session.partitions.extend(&new);
        }
        for key in request.forgotten {
            session.partitions.remove(key);
        }
        session
            .memory
            .shrink_to(own_bytes + PARTITION_BYTES * session.partitions.len());
        session.next_epoch = request.epoch.checked_add(1).unwrap_or(1);
        session.connection = connection.id;
        Ok(session
            .partitions
            .iter()
            .map(|key| (*key, new.contains(key)))
            .collect())
    }
}
