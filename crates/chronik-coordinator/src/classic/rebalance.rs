//! The join phase of a rebalance: waits for the members, and starts the next generation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::Str;
use chronik_types::group_event::{MEMBER, REBALANCE_STARTED, REBALANCE_TIMEOUT, REMOVED};
use chronik_types::{CollectBTree, ErrorCode};

use super::{ClassicGroup, ClassicState, JoinPhase, respond_to_join, respond_to_sync, sync_error};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::decision::After;
use crate::group::request::Protocol;
use crate::group::shared::Shared;

/// The shortest wait when only static members are left and none has joined.
const STATIC_JOIN_WAIT_MIN: Duration = Duration::from_secs(1);

impl ClassicGroup {
    /// Whether the group is waiting out `group.initial.rebalance.delay.ms`.
    pub(super) fn is_initial(&self) -> bool {
        self.join_phase.is_some_and(|phase| phase.initial.is_some())
    }

    /// After a membership change, starts a rebalance or checks whether the running one can complete.
    pub(super) fn rebalance_or_complete(&mut self, shared: &mut Shared, now: Now, reason: &str) {
        match self.state {
            ClassicState::PreparingRebalance => self.maybe_complete_join(shared, now),
            ClassicState::Empty | ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.prepare_rebalance(shared, now, reason);
            }
        }
    }

    pub(super) fn prepare_rebalance(&mut self, shared: &mut Shared, now: Now, reason: &str) {
        if self.state == ClassicState::CompletingRebalance {
            self.reset_assignments(shared, now, ErrorCode::RebalanceInProgress);
        }
        self.unsynced.clear();
        self.sync_ends = None;
        let was_empty = self.state == ClassicState::Empty;
        self.set_state(ClassicState::PreparingRebalance, now);
        self.event(shared, now, format!("{REBALANCE_STARTED}{reason}"));
        if was_empty {
            let delay = shared.settings.initial_rebalance_delay;
            let left = self.rebalance_timeout().saturating_sub(delay);
            self.wait_for_joins(shared, now, delay, Some(left));
        } else {
            self.complete_or_wait(shared, now);
        }
    }

    fn wait_for_joins(
        &mut self,
        shared: &mut Shared,
        now: Now,
        wait: Duration,
        initial: Option<Duration>,
    ) {
        let ends = now.instant + wait;
        self.join_phase = Some(JoinPhase { ends, initial });
        shared.disarm(&self.id, Kind::Join);
        shared.arm(&self.id, Kind::Join, ends);
    }

    fn complete_or_wait(&mut self, shared: &mut Shared, now: Now) {
        if self.has_all_joined() {
            self.complete_join(shared, now);
        } else {
            self.wait_for_joins(shared, now, self.rebalance_timeout(), None);
        }
    }

    pub(super) fn maybe_complete_join(&mut self, shared: &mut Shared, now: Now) {
        let gathers = self.state == ClassicState::PreparingRebalance && !self.is_initial();
        if gathers && self.has_all_joined() {
            self.complete_join(shared, now);
        }
    }

    fn has_all_joined(&self) -> bool {
        self.joining == self.members.len() && self.pending.is_empty()
    }

    /// The longest rebalance timeout of all members.
    fn rebalance_timeout(&self) -> Duration {
        let timeouts = self.members.values().map(|m| m.rebalance_timeout);
        timeouts.max().unwrap_or_default()
    }

    /// Handles the join phase's timer.
    pub(crate) fn on_join_timer(&mut self, shared: &mut Shared, now: Now) {
        let Some(phase) = self.join_phase else {
            return;
        };
        if phase.ends > now.instant {
            shared.arm(&self.id, Kind::Join, phase.ends);
            return;
        }
        match phase.initial {
            Some(left) if self.new_member_added => {
                self.new_member_added = false;
                let delay = shared.settings.initial_rebalance_delay.min(left);
                self.wait_for_joins(shared, now, delay, Some(left.saturating_sub(delay)));
            }
            _ => self.complete_join(shared, now),
        }
    }

    /// Removes the dynamic members that have not rejoined, and starts the next generation.
    fn complete_join(&mut self, shared: &mut Shared, now: Now) {
        self.join_phase = None;
        self.new_member_added = false;
        shared.disarm(&self.id, Kind::Join);
        let missing = self.members.values().filter(|m| m.join.is_none());
        let missing = missing.filter(|m| m.instance.is_none());
        for id in missing.map(|m| m.id.clone()).collect::<Vec<_>>() {
            self.drop_member(shared, &id);
            self.event(
                shared,
                now,
                format!("{MEMBER}{id} {REMOVED}: it did not rejoin within the {REBALANCE_TIMEOUT}"),
            );
        }
        if !self.members.is_empty() && !self.elect_leader() {
            // Only static members are left, and none has joined. Wait until they join or their sessions expire. The
            // wait has a minimum, because their rebalance timeout may be zero.
            let wait = self.rebalance_timeout().max(STATIC_JOIN_WAIT_MIN);
            self.wait_for_joins(shared, now, wait, None);
            return;
        }
        // The generation wraps to zero, because a negative value means no generation.
        self.generation = self.generation.checked_add(1).unwrap_or(0);
        if self.members.is_empty() {
            self.become_empty(shared, now);
        } else {
            self.begin_generation(shared, now);
        }
        shared.schedule_retention_check(&self.id, now);
    }

    fn become_empty(&mut self, shared: &mut Shared, now: Now) {
        self.protocol = None;
        self.leader = None;
        self.subscribed = self.subscriptions();
        self.set_state(ClassicState::Empty, now);
        self.event(shared, now, "the group is empty".to_owned());
        self.store(shared, &self.to_value(None));
    }

    fn begin_generation(&mut self, shared: &mut Shared, now: Now) {
        self.protocol = self.select_protocol(None);
        self.subscribed = self.subscriptions();
        self.set_state(ClassicState::CompletingRebalance, now);
        self.event(
            shared,
            now,
            format!("new generation with {} members", self.members.len()),
        );
        self.unsynced = self.members.keys().cloned().collect_btree();
        self.joining = 0;
        for id in self.unsynced.clone() {
            let is_leader = self.leader.as_ref() == Some(&id);
            let waits = self.members.get_mut(&id).and_then(|m| {
                m.is_new = false;
                m.join.take()
            });
            if waits.is_some() {
                let reply = self.join_response(&id, is_leader);
                respond_to_join(shared, waits, reply);
            }
            self.renew_session(shared, now, &id);
        }
        let ends = now.instant + self.rebalance_timeout();
        self.sync_ends = Some(ends);
        shared.arm(&self.id, Kind::Sync, ends);
    }

    /// Keeps the leader if it has rejoined, or else picks a member that has. Returns false if none has.
    fn elect_leader(&mut self) -> bool {
        let joined = |id: &Str| self.members.get(id).is_some_and(|m| m.join.is_some());
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        let next = self.members.values().find(|m| m.join.is_some());
        let next = next.map(|m| m.id.clone());
        let found = next.is_some();
        if found {
            self.leader = next;
        }
        found
    }

    /// Selects the protocol that all members support and that most members prefer. `instead` overrides one member's
    /// protocol list.
    pub(super) fn select_protocol(&self, instead: Option<(&Str, &[Protocol])>) -> Option<Str> {
        let of = |id: &Str| match instead {
            Some((other, protocols)) if other == id => Some(protocols),
            _ => self.members.get(id).map(|m| m.protocols.as_slice()),
        };
        let names = |list: &[Protocol]| list.iter().map(|p| p.name.clone()).collect_btree();
        let (without, with): (BTreeSet<Str>, BTreeSet<Str>) = match instead {
            None => Default::default(),
            Some((id, list)) => {
                let own = self.members.get(id).map(|m| names(&m.protocols));
                (own.unwrap_or_default(), names(list))
            }
        };
        let all = self.members.len();
        let by_all = |p: &&Protocol| {
            let now = self.supported.get(&p.name).copied().unwrap_or(0);
            let then = now + usize::from(with.contains(&p.name));
            then - usize::from(without.contains(&p.name)) == all
        };
        // The leader's preference breaks a tie.
        let first = self.leader.as_ref();
        let first = first.or_else(|| self.members.keys().next())?;
        let mut candidates: Vec<&Str> = Vec::new();
        let mut places = BTreeMap::new();
        for protocol in of(first)?.iter().filter(by_all) {
            places.entry(&protocol.name).or_insert_with(|| {
                candidates.push(&protocol.name);
                candidates.len() - 1
            });
        }
        let mut votes = vec![0_usize; candidates.len()];
        for id in self.members.keys() {
            let mut liked = of(id).unwrap_or_default().iter();
            if let Some(vote) = liked.find_map(|p| places.get(&p.name)) {
                votes[*vote] += 1;
            }
        }
        let most = *votes.iter().max()?;
        let winner = votes.iter().position(|count| *count == most)?;
        Some(candidates[winner].clone())
    }

    /// Clears all assignments, and fails the parked SyncGroup requests.
    pub(super) fn reset_assignments(&mut self, shared: &mut Shared, now: Now, error: ErrorCode) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            member.assignment = Bytes::new();
            let waits = member.sync.take();
            self.charge(shared, &id);
            if waits.is_some() {
                respond_to_sync(shared, waits, sync_error(error), After::Now);
                self.renew_session(shared, now, &id);
            }
        }
    }
}
