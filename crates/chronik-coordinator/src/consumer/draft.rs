//! A decision in progress, and the steps that requests of both protocols share.
//!
//! Each write gathers a record and changes the state at once, so that the next step sees it. At the
//! end all changes are undone: the state follows only records that were appended (I9).

use chronik_protocol::Str;
use chronik_types::{ErrorCode, GroupProtocol};

use super::member::{Member, STATIC_LEAVE_EPOCH, topic_list};
use super::request::PatternMatch;
use super::state::{Change, GroupEpoch, Matches, State, TargetEpoch};
use super::{ConsumerGroup, Outcome, encode};
use crate::clock::Now;
use crate::group::group_weight;
use crate::group::refusal::Refusal;
use crate::group::request::truncated;
use crate::group::shared::Shared;
use crate::group::view::GroupState;

/// The most regular expressions in one group.
const PATTERNS_MAX: usize = 1_000;

pub(super) struct Draft<'a> {
    pub(super) protocol: GroupProtocol,
    pub(super) state: &'a mut State,
    pub(super) sh: &'a mut Shared,
    pub(super) now: Now,
    pub(super) outcome: Outcome,
    /// The first reason for a new group epoch.
    reason: Option<String>,
    /// Whether the stored hash is that of the current metadata.
    are_topics_checked: bool,
    has_new_member: bool,
    was_rebalancing: bool,
    undo: Vec<Change>,
}

impl ConsumerGroup {
    /// Runs `decide` on a draft. After an error no records are left.
    pub(super) fn draft<T>(
        &mut self,
        sh: &mut Shared,
        now: Now,
        decide: impl FnOnce(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> (Result<T, Refusal>, Outcome) {
        let (bytes, is_new) = (self.state.bytes(), self.state.is_empty());
        let of_group = || Outcome {
            group: self.id.clone(),
            ..Outcome::default()
        };
        let mut draft = Draft {
            are_topics_checked: self.topics_checked == Some(sh.cluster.version()),
            protocol: self.protocol,
            state: &mut self.state,
            sh,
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
        assert_eq!(self.state.bytes(), bytes, "a draft is undone completely");
        if result.is_err() {
            sh.take_records();
            return (result, of_group());
        }
        (result, outcome)
    }
}

impl Draft<'_> {
    pub(super) fn write(&mut self, change: Change) {
        if !self.sh.unwritable {
            self.sh
                .record(encode(self.protocol, &self.outcome.group, &change));
        }
        self.undo.push(self.state.apply(change));
    }

    fn roll_back(mut self) -> Outcome {
        self.outcome.has_records = !self.undo.is_empty();
        let was_assigned = self.undo.iter().any(|it| matches!(it, Change::Current(..)));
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
        let growth = self.state.bytes().saturating_sub(before);
        let own = usize::from(is_new_group) * group_weight(&self.outcome.group);
        self.sh
            .check_growth(growth, self.has_new_member.then_some(own))
    }

    pub(super) fn needs_rebalance(&mut self, reason: impl FnOnce() -> String) {
        self.reason.get_or_insert_with(reason);
    }

    /// Admits a joining member, which takes the place of its instance's previous member if there is one.
    pub(super) fn admit(
        &mut self,
        id: &Str,
        instance: Option<&Str>,
        is_classic: bool,
    ) -> Result<(), Refusal> {
        let previous = instance.and_then(|instance| self.state.static_member(instance));
        if let Some((old, instance)) = previous.filter(|old| *old != id).cloned().zip(instance) {
            let has_left = self.state.current(&old).epoch == STATIC_LEAVE_EPOCH;
            if !has_left && !is_classic && !self.state.is_classic(&old) {
                let message = format!(
                    "Static member {id} with instance id {instance} cannot join the group because the instance id is owned by {old} member."
                );
                return Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message));
            }
            self.replace(&old, id);
        } else if !self.state.members.contains_key(id) {
            let max = match self.protocol == GroupProtocol::Share {
                true => self.sh.settings.share_group_size_max,
                false => self.sh.settings.consumer_group_size_max,
            };
            let kind = self.protocol.name();
            if self.state.members.len() >= max {
                let message =
                    format!("The {kind} group has reached its maximum capacity of {max} members.");
                return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
            }
            self.has_new_member = true;
        } else if self.state.current(id).epoch < 0 {
            let current = self.state.current(id).released(0);
            self.write(Change::Current(id.clone(), Some(current)));
        }
        Ok(())
    }

    /// Moves the subscription and the partitions of a static member to its new id.
    fn replace(&mut self, old: &Str, new: &Str) {
        if self.state.members.contains_key(new) {
            self.remove_member(new, "took over another instance");
        }
        let member = self.state.members.get(old).cloned().map(Box::new);
        let target = self.state.target(old).clone();
        let current = self.state.current(old).released(0);
        self.write_tombstones(old);
        self.write(Change::Member(new.clone(), member));
        self.write(Change::Target(new.clone(), Some(target)));
        self.write(Change::Current(new.clone(), Some(current)));
        let event = format!("static member {old} replaced by {new}");
        self.outcome.events.push(event);
    }

    /// Stores what a member has declared, if that has changed.
    pub(super) fn update_member(&mut self, id: &Str, member: Member) {
        let before = self.state.members.get(id);
        if before == Some(&member) {
            return;
        }
        let change = match before {
            None => {
                let client = truncated(&member.client.id, 256);
                let host = &member.client.host;
                let event = format!("member {id} (client {client} at {host}) joined");
                self.outcome.events.push(event);
                Some(format!("new member {id}"))
            }
            Some(old) if old.topics != member.topics || old.pattern != member.pattern => {
                Some(format!("member {id} changed its subscription"))
            }
            Some(old) if old.assignor != member.assignor => {
                Some(format!("member {id} changed its assignor"))
            }
            Some(_) => None,
        };
        let pattern = before.and_then(|old| old.pattern.clone());
        self.reason = self.reason.take().or(change);
        self.write(Change::Member(id.clone(), Some(Box::new(member))));
        self.drop_pattern_if_unused(pattern);
    }

    /// Stores the topics that a regular expression matches, if they have changed.
    pub(super) fn update_pattern(&mut self, matched: &PatternMatch) -> Result<(), Refusal> {
        let pattern = &matched.pattern;
        let topics = matched.topics.as_ref();
        let Some(topics) = topics.filter(|_| self.state.is_pattern_used(pattern)) else {
            return Ok(());
        };
        let topics = topic_list(topics.clone());
        self.outcome.matched = Some((pattern.clone(), matched.metadata_version));
        match self.state.patterns.get(pattern) {
            Some(stored) if stored.topics == topics => return Ok(()),
            None if self.state.patterns.len() >= PATTERNS_MAX => {
                let message =
                    format!("The group already has {PATTERNS_MAX} different regular expressions.");
                return Err(Refusal::new(ErrorCode::InvalidRegularExpression, message));
            }
            Some(_) | None => {}
        }
        self.needs_rebalance(|| "the topics that match a subscribed pattern changed".into());
        let matches = Matches {
            topics,
            metadata_version: i64::try_from(matched.metadata_version).unwrap_or(i64::MAX),
            at: self.now.wall,
        };
        self.write(Change::Pattern(pattern.clone(), Some(matches)));
        Ok(())
    }

    fn drop_pattern_if_unused(&mut self, pattern: Option<Str>) {
        if let Some(pattern) = pattern
            && !self.state.is_pattern_used(&pattern)
            && self.state.patterns.contains_key(&pattern)
        {
            self.write(Change::Pattern(pattern, None));
        }
    }

    /// Removes a member, which releases its partitions. `what` completes "member X ...".
    pub(super) fn remove_member(&mut self, id: &Str, what: &str) {
        let pattern = self.state.members.get(id).and_then(|it| it.pattern.clone());
        let written = self.undo.len();
        self.write_tombstones(id);
        self.drop_pattern_if_unused(pattern);
        if self.undo.len() > written {
            let event = format!("member {id} {what}");
            self.needs_rebalance(|| event.clone());
            self.outcome.events.push(event);
        }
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

    /// Starts a new group epoch if the members, their subscriptions or the subscribed topics changed.
    pub(super) fn advance_epoch(&mut self) {
        if self.reason.is_none() && self.are_topics_checked {
            return;
        }
        let topics_hash = self.state.topics_hash(&*self.sh.cluster);
        self.outcome.topics_checked = Some(self.sh.cluster.version());
        if self.state.group_epoch.map(|it| it.topics_hash) != Some(topics_hash) {
            self.needs_rebalance(|| "a subscribed topic was created, deleted or expanded".into());
        }
        let Some(reason) = self.reason.take() else {
            return;
        };
        let epoch = self.state.epoch().max(self.state.assignment_epoch());
        let epoch = epoch.saturating_add(1);
        self.write(Change::GroupEpoch(Some(GroupEpoch { epoch, topics_hash })));
        self.outcome.is_rebalancing = Some(!self.state.members.is_empty());
        if self.state.members.is_empty() {
            // The retention of the offsets counts from this time.
            let at = self.now.wall;
            self.write(Change::TargetEpoch(Some(TargetEpoch { epoch, at })));
            self.outcome.events.push("the group is empty".to_owned());
        } else {
            let event = crate::group::events::rebalance(self.was_rebalancing, &reason);
            self.outcome.events.push(event);
        }
    }
}
