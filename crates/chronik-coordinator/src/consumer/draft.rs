//! Changes to the draft of a consumer group's state that are common to members of the consumer protocol and of the
//! classic protocol.

use chronik_protocol::Str;
use chronik_types::{ErrorCode, GroupProtocol};

use super::Consumers;
use super::member::{Member, topic_list};
use super::request::PatternMatch;
use super::state::{Change, Matches};
use crate::group::refusal::Refusal;
use crate::membership::draft;

/// The maximum number of regular expressions in one group.
const PATTERNS_MAX: usize = 1_000;

pub(super) type Draft<'a> = draft::Draft<'a, Consumers>;

impl Draft<'_> {
    /// Admits a joining member. A static member replaces the previous member with the same instance id.
    pub(super) fn admit(
        &mut self,
        id: &Str,
        instance: Option<&Str>,
        is_classic: bool,
    ) -> Result<(), Refusal> {
        let previous = instance.and_then(|instance| self.state.static_member(instance));
        if let Some((old, instance)) = previous.filter(|old| *old != id).cloned().zip(instance) {
            let has_left = self.state.is_stopped(&old);
            if !has_left && !is_classic && !self.state.is_classic(&old) {
                let message = format!(
                    "Static member {id} with instance id {instance} cannot join the group because the instance id is \
                     owned by {old} member."
                );
                return Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message));
            }
            self.replace(&old, id);
        } else if !self.state.members.contains_key(id) {
            self.check_capacity(if self.protocol == GroupProtocol::Share {
                self.shared.settings.share_group_size_max
            } else {
                self.shared.settings.consumer_group_size_max
            })?;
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
        self.delete_replaced(old, new);
        self.write(Change::Member(new.clone(), member));
        self.write(Change::Target(new.clone(), Some(target)));
        self.write(Change::Current(new.clone(), Some(current)));
    }

    /// Stores a member's subscription and settings, if they have changed.
    pub(super) fn update_member(&mut self, id: &Str, member: Member) {
        let before = self.state.members.get(id);
        if before == Some(&member) {
            return;
        }
        let pattern = before.and_then(|old| old.pattern.clone());
        match before {
            None => self.note_new_member(id, &member.client.id, &member.client.host),
            Some(old) if old.topics != member.topics || old.pattern != member.pattern => {
                self.needs_rebalance(|| format!("member {id} changed its subscription"));
            }
            Some(old) if old.assignor != member.assignor => {
                self.needs_rebalance(|| format!("member {id} changed its assignor"));
            }
            Some(_) => {}
        }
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
        self.outcome.extra.matched = Some((pattern.clone(), matched.metadata_version));
        match self.state.patterns().get(pattern) {
            Some(stored) if stored.topics == topics => return Ok(()),
            None if self.state.patterns().len() >= PATTERNS_MAX => {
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
        self.write(Change::Extra(pattern.clone(), Some(matches)));
        Ok(())
    }

    fn drop_pattern_if_unused(&mut self, pattern: Option<Str>) {
        if let Some(pattern) = pattern
            && !self.state.is_pattern_used(&pattern)
            && self.state.patterns().contains_key(&pattern)
        {
            self.write(Change::Extra(pattern, None));
        }
    }

    /// Removes a member, which releases its partitions. `what` gives the reason for the group's event, and completes
    /// the sentence "member X ...".
    pub(super) fn remove_member(&mut self, id: &Str, what: &str) {
        let pattern = self
            .state
            .members
            .get(id)
            .and_then(|member| member.pattern.clone());
        self.delete_member(id, what);
        self.drop_pattern_if_unused(pattern);
    }

    /// Starts a new group epoch if the members, their subscriptions or the subscribed topics changed.
    pub(super) fn advance_epoch(&mut self) {
        let version = Some(self.shared.cluster.version());
        if self.reason.is_some() || self.soft.topics_checked != version {
            let hash = self.state.topics_hash(&*self.shared.cluster);
            self.outcome.extra.topics_checked = version;
            self.advance_epoch_with(hash, "a subscribed topic was created, deleted or expanded");
        }
    }
}
