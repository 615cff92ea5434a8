//! A member's heartbeats, in any of the three protocols.
//!
//! Until the scenario stops the clients, a member drops responses, repeats heartbeats and revokes partitions slowly.
//! After a random time it leaves the group, or stops without leaving. The same client process then joins again with a
//! new member id.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_io::Rng;
use chronik_protocol::Str;
use chronik_types::ErrorCode;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::owners::Lease;
use super::protocol::{Heartbeat, HeartbeatResponse, Partitions, Protocol};
use super::share_session::ShareSession;
use super::wire::{Failed, GroupWire};
use super::{GroupClients, HEARTBEAT_INTERVAL, SESSION, now};
use crate::machine_fault::{coin, millis};

const LEAVE_EPOCH: i32 = -1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// The member stays until the groups are checked.
    Lasting,
    /// The member ends when the scenario stops the clients.
    Temporary,
}

/// The partitions that a member of the share group fetches from, or `None` once the member has ended. Partitions are
/// never removed from the set. Members therefore compete for records, like real members whose assignment is outdated.
#[derive(Clone, Debug)]
pub(super) struct Fetched(Arc<Mutex<Option<Partitions>>>);

impl Fetched {
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Partitions>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Member {
    groups: GroupClients,
    protocol: Protocol,
    rng: Rng,
    id: Str,
    epoch: i32,
    assignment: Partitions,
    /// Whether the last heartbeat's response is unknown.
    has_missed_response: bool,
    wire: Option<GroupWire>,
    fetched: Fetched,
}

impl Member {
    /// Runs a series of members in one process, each with a new member id.
    pub(super) async fn run(groups: GroupClients, protocol: Protocol, process: u32, role: Role) {
        let rng = groups.clients.rng(process);
        let mut sessions = JoinSet::new();
        let has_ended = || match role {
            Role::Lasting => groups.observed().is_checked,
            Role::Temporary => groups.clients.is_stopping(),
        };
        for number in (1..).take_while(|_| !has_ended()) {
            let mut member = Self {
                groups: groups.clone(),
                protocol,
                rng: Rng::seeded(rng.next_u64()),
                id: format!("member-{process}-{number}").into(),
                epoch: 0,
                assignment: Partitions::new(),
                has_missed_response: false,
                wire: None,
                fetched: Fetched(Arc::new(Mutex::new(Some(Partitions::new())))),
            };
            if protocol == Protocol::Share {
                for address in &groups.clients.addresses {
                    let id = member.id.clone();
                    let fetched = member.fetched.clone();
                    let session = ShareSession::new(groups.clone(), id, fetched, rng.next_u64());
                    sessions.spawn(session.run(address.clone()));
                }
            }
            let end = now() + millis(&rng, 500, 6000);
            while !has_ended() && (now() < end || groups.clients.is_stopping()) {
                Box::pin(member.heartbeat()).await;
                sleep(HEARTBEAT_INTERVAL).await;
            }
            *member.fetched.lock() = None;
            if !member.misbehaves(2) {
                Box::pin(member.leave()).await;
            }
            sleep(millis(&rng, 0, 300)).await;
        }
        sessions.join_all().await;
    }

    /// Returns true with a probability of one in `cases`, and never once the clients are stopping.
    fn misbehaves(&self, cases: u64) -> bool {
        !self.groups.clients.is_stopping() && self.rng.below(cases) == 0
    }

    fn request(&self) -> Heartbeat {
        let observed = self.groups.observed();
        Heartbeat {
            member: self.id.clone(),
            epoch: self.epoch,
            topic: observed.topic,
            owned: observed.owners.owned_by(self.protocol, &self.id, now()),
            is_full: self.epoch == 0 || self.has_missed_response || coin(&self.rng),
        }
    }

    async fn heartbeat(&mut self) {
        if self.wire.is_none() {
            let found = self.groups.find_coordinator(self.protocol, &self.rng).await;
            self.wire = found.ok();
        }
        if self.misbehaves(10) {
            self.send(&self.request()).await;
            self.has_missed_response = true;
        }
        let beat = self.request();
        let sent = now();
        let may_be_stale = self.groups.observed().may_be_partitioned;
        let response = self.send(&beat).await;
        self.has_missed_response = response.is_none();
        let Some(response) = response else { return };
        self.apply(&beat, response, sent, may_be_stale);
        // Sometimes resend the heartbeat as a late duplicate. This is done only if the member epoch has changed,
        // because the coordinator can recognise a duplicate only by its outdated epoch.
        if beat.epoch != 0 && beat.epoch != self.epoch && self.misbehaves(3) {
            self.send(&beat).await;
            self.has_missed_response = true;
        }
    }

    /// Sends a heartbeat, and handles its failure.
    async fn send(&mut self, beat: &Heartbeat) -> Option<HeartbeatResponse> {
        let response = self.protocol.heartbeat(self.wire.as_ref()?, beat);
        let timed_out = Err(Failed::Refused(ErrorCode::RequestTimedOut));
        let failed = match timeout(SESSION / 2, response).await.unwrap_or(timed_out) {
            Ok(response) => return Some(response),
            Err(failed) => failed,
        };
        let recorder = &self.groups.clients.recorder;
        let id = &self.id;
        recorder.note(format_args!("{id} in epoch {}: {failed}", beat.epoch));
        let owners = &mut self.groups.observed().owners;
        match failed {
            Failed::Refused(
                ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound,
            ) => {
                owners.release(self.protocol, id);
                self.epoch = 0;
                self.assignment = Partitions::new();
            }
            Failed::Refused(_) | Failed::Lost(_) => {
                owners.forget_coordinator(self.protocol, id);
                self.wire = None;
            }
        }
        None
    }

    fn apply(
        &mut self,
        beat: &Heartbeat,
        response: HeartbeatResponse,
        sent: Duration,
        may_be_stale: bool,
    ) {
        let clients = &self.groups.clients;
        let epoch = response.epoch;
        if let Some(new) = response.assignment.filter(|new| *new != self.assignment) {
            let event = format!("{} in epoch {epoch} is assigned {new:?}", self.id);
            clients.recorder.note(event);
            self.assignment = new;
        }
        self.epoch = epoch;
        let address = self.wire.as_ref().map(|wire| wire.connection().addr());
        let mut addresses = clients.addresses.iter();
        let coordinator = addresses.position(|candidate| Some(candidate.as_str()) == address);
        let mut observed = self.groups.observed();
        if self.protocol == Protocol::Share {
            observed.share_coordinator = coordinator;
            if let Some(fetched) = &mut *self.fetched.lock() {
                fetched.extend(&self.assignment);
            }
            return;
        }
        let mut partitions = self.assignment.clone();
        if self.misbehaves(2) {
            partitions.extend(&beat.owned);
        }
        let lease = Lease {
            partitions,
            until: sent + SESSION,
            coordinator,
            may_be_stale: may_be_stale || observed.may_be_partitioned,
        };
        let renewed = observed.owners.renew(self.protocol, &self.id, lease, now());
        if let Err(violation) = renewed {
            clients.recorder.violation(violation);
        }
    }

    async fn leave(&mut self) {
        self.groups
            .observed()
            .owners
            .release(self.protocol, &self.id);
        self.epoch = LEAVE_EPOCH;
        self.send(&self.request()).await;
    }
}
