//! A draft of a group's state, on which a request or timer makes its changes. It includes the steps that all group
//! types share.
//!
//! Each write adds a record and changes the state immediately, so that the next step sees it. At the end all changes
//! are undone, because the state may only reflect records that were appended (I9).

use chronik_protocol::Str;
use chronik_types::group_event::{self, MEMBER, STATIC_MEMBER};
use chronik_types::{ErrorCode, GroupProtocol};

use super::current::{CurrentOf, STATIC_LEAVE_EPOCH};
use super::state::{Change, GroupEpoch, State, TargetEpoch};
use super::{Format, GroupType, Membership, Outcome, RebalanceTimer};
use crate::clock::Now;
use crate::group::refusal::Refusal;
use crate::group::request::truncated;
use crate::group::shared::Shared;
use crate::group::view::GroupState;
use crate::group::{events, group_weight};

pub(crate) struct Draft<'a, T: GroupType> {
    pub(crate) protocol: GroupProtocol,
    format: Format<T>,
    pub(crate) state: &'a mut State<T>,
    /// The group's state that is not stored.
    pub(crate) soft: &'a T,
    pub(crate) shared: &'a mut Shared,
    pub(crate) now: Now,
    pub(crate) outcome: Outcome<T::Outcome>,
    /// The first reason for a new group epoch.
    pub(crate) reason: Option<String>,
    has_new_member: bool,
    was_rebalancing: bool,
    undo: Vec<Change<T>>,
}

impl<T: GroupType> Membership<T> {
    /// Runs `decide` on a draft. If it fails, its records are discarded.
    pub(crate) fn draft<R>(
        &mut self,
        shared: &mut Shared,
        now: Now,
        decide: impl FnOnce(&mut Draft<'_, T>) -> Result<R, Refusal>,
    ) -> (Result<R, Refusal>, Outcome<T::Outcome>) {
        let bytes = self.state.bytes;
        let is_new = self.state.is_empty();
        let of_group = || Outcome {
            group: self.id.clone(),
            ..Outcome::default()
        };
        let mut draft = Draft {
            protocol: self.protocol,
            format: self.format,
            state: &mut self.state,
            soft: &self.soft,
            shared,
            now,
            outcome: of_group(),
            reason: None,
            has_new_member: false,
            was_rebalancing: self.is_rebalancing,
            undo: Vec::new(),
        };
        let result = decide(&mut draft).and_then(|value| {
            draft.check_memory(bytes, is_new)?;
            Ok(value)
        });
        let outcome = draft.roll_back();
        assert_eq!(self.state.bytes, bytes, "a draft is undone completely");
        if result.is_err() {
            shared.take_records();
            return (result, of_group());
        }
        (result, outcome)
    }
}

impl<T: GroupType> Draft<'_, T> {
    pub(crate) fn write(&mut self, change: Change<T>) {
        if !self.shared.unwritable {
            self.shared
                .record((self.format)(&self.outcome.group, &change));
        }
        self.undo.push(self.state.apply(change));
    }

    fn roll_back(mut self) -> Outcome<T::Outcome> {
        self.outcome.has_records = !self.undo.is_empty();
        let was_assigned = self
            .undo
            .iter()
            .any(|change| matches!(change, Change::Current(..)));
        if was_assigned && self.state.group_state() == GroupState::Stable {
            let members = self.state.members.len();
            let event = format!("stable: all {members} members have their assignment");
            self.outcome.events.push(event);
            self.outcome.is_rebalancing = Some(false);
        }
        while let Some(change) = self.undo.pop() {
            self.state.apply(change);
        }
        self.outcome
    }

    fn check_memory(&self, before: usize, is_new_group: bool) -> Result<(), Refusal> {
        let growth = self.state.bytes.saturating_sub(before);
        let own = usize::from(is_new_group) * group_weight(&self.outcome.group);
        self.shared
            .check_growth(growth, self.has_new_member.then_some(own))
    }

    pub(crate) fn needs_rebalance(&mut self, reason: impl FnOnce() -> String) {
        self.reason.get_or_insert_with(reason);
    }

    pub(crate) fn check_member(&self, id: &Str, instance: Option<&Str>) -> Result<(), Refusal> {
        self.state.check_member(id, instance).map_err(|code| {
            let group = &self.outcome.group;
            let message = match code {
                ErrorCode::FencedInstanceId => {
                    format!("Static member {id} was fenced by another member with its instance id.")
                }
                _ => format!("Member {id} is not a member of group {group}."),
            };
            Refusal::new(code, message)
        })
    }

    /// Refuses a new member of a group that has `max` members.
    pub(crate) fn check_capacity(&self, max: usize) -> Result<(), Refusal> {
        if self.state.members.len() < max {
            return Ok(());
        }
        let kind = self.protocol.name();
        let message =
            format!("The {kind} group has reached its maximum capacity of {max} members.");
        Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message))
    }

    pub(crate) fn note_new_member(&mut self, id: &Str, client: &str, host: &str) {
        let client = truncated(client, 256);
        let event = group_event::joined(id, client, host);
        self.outcome.events.push(event);
        self.needs_rebalance(|| format!("new member {id}"));
        self.has_new_member = true;
    }

    /// Stores the next assignment of the member whose request is being handled. The member's rebalance timer is
    /// restarted if it must revoke anything, and stopped otherwise.
    pub(crate) fn reconcile_to(&mut self, id: &Str, next: CurrentOf<T>) {
        self.outcome.has_new_assignment = true;
        self.outcome.rebalance_timer = if next.revoking.is_empty() {
            RebalanceTimer::Stop
        } else {
            RebalanceTimer::Restart
        };
        self.write(Change::Current(id.clone(), Some(next)));
    }

    /// Marks a static member as having left temporarily, until its instance rejoins.
    pub(crate) fn stop_member(&mut self, id: &Str) {
        self.reconcile_to(id, self.state.current(id).released(STATIC_LEAVE_EPOCH));
        self.outcome.member = Some(id.clone());
        let units = T::UNITS;
        let event = format!("{STATIC_MEMBER}{id} left, and keeps its {units} for its session");
        self.outcome.events.push(event);
    }

    /// Writes tombstones for a member's records, and returns whether it had any. `what` gives the reason for the
    /// group's event, and completes the sentence "member X ...".
    pub(crate) fn delete_member(&mut self, id: &Str, what: &str) -> bool {
        let written = self.undo.len();
        self.write_tombstones(id);
        let was_known = self.undo.len() > written;
        if was_known {
            let event = format!("{MEMBER}{id} {what}");
            self.needs_rebalance(|| event.clone());
            self.outcome.events.push(event);
        }
        was_known
    }

    /// Deletes the keys of a static member whose instance has joined with a new id.
    pub(crate) fn delete_replaced(&mut self, old: &Str, new: &Str) {
        self.write_tombstones(old);
        let event = format!("{STATIC_MEMBER}{old} replaced by {new}");
        self.outcome.events.push(event);
    }

    fn write_tombstones(&mut self, id: &Str) {
        if self.state.currents.contains_key(id) {
            self.write(Change::Current(id.clone(), None));
        }
        if self.state.targets.contains_key(id) {
            self.write(Change::Target(id.clone(), None));
        }
        if self.state.members.contains_key(id) {
            self.write(Change::Member(id.clone(), None));
        }
    }

    /// Starts a new group epoch if a rebalance is needed or the inputs have changed. `change` is the reason to log in
    /// the second case.
    pub(crate) fn advance_epoch_with(&mut self, inputs: T::Inputs, change: &str) {
        if self.state.inputs() != Some(inputs) {
            self.needs_rebalance(|| change.to_owned());
        }
        let Some(reason) = self.reason.take() else {
            return;
        };
        let epoch = self.state.epoch().max(self.state.assignment_epoch());
        let epoch = epoch.saturating_add(1);
        self.write(Change::GroupEpoch(Some(GroupEpoch { epoch, inputs })));
        self.outcome.is_rebalancing = Some(!self.state.members.is_empty());
        if self.state.members.is_empty() {
            // Store the target epoch, whose timestamp records when the group became empty. Offset retention counts from
            // that time.
            self.write_target_epoch();
            self.outcome.events.push("the group is empty".to_owned());
        } else {
            let event = events::rebalance(self.was_rebalancing, &reason);
            self.outcome.events.push(event);
        }
    }

    /// Stores as many target assignments as fit into half a batch, and returns whether all of them did. If not, the
    /// target epoch stays stale and a later decision writes the rest. Until then, two members' targets may overlap.
    /// That is safe, because a member never gets a partition or task that another member still holds.
    pub(crate) fn write_targets(&mut self, targets: Vec<(Str, T::Target)>) -> bool {
        for (written, (id, target)) in targets.into_iter().enumerate() {
            if written > 0 && self.shared.is_batch_half_full() {
                return false;
            }
            self.write(Change::Target(id, Some(target)));
        }
        true
    }

    /// Records that the target assignment is up to date with the group epoch.
    pub(crate) fn write_target_epoch(&mut self) {
        let epoch = self.state.epoch();
        let at = self.now.wall;
        self.write(Change::TargetEpoch(Some(TargetEpoch { epoch, at })));
    }
}
