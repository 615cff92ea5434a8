//! ConsumerGroupHeartbeat: a member joins, changes its subscription, reconciles or leaves.

use std::time::Duration;

use chronik_protocol::generated::ConsumerGroupHeartbeatResponse as Response;
use chronik_protocol::generated::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use chronik_types::group_event::LEFT;
use chronik_types::{ErrorCode, GroupProtocol};

use super::draft::Draft;
use super::member::{Current, Member};
use super::request::ConsumerHeartbeat;
use super::{ConsumerGroup, Outcome};
use crate::assignor::{by_topic, of_topic};
use crate::classic::ClassicGroup;
use crate::clock::Now;
use crate::decision::Ticket;
use crate::group::refusal::Refusal;
use crate::group::reply::Reply;
use crate::group::request::{as_millis, not_empty};
use crate::group::shared::Shared;
use crate::membership::RebalanceTimer;
use crate::membership::current::STATIC_LEAVE_EPOCH;

/// The minimum interval at which a regular expression is matched again after topics or ACLs have changed.
const MATCH_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// A regular expression is matched again after this long even if no topics or ACLs have changed. The result depends on
/// the ACLs of the member that triggers the match, and the next such member may have different ones.
const MATCH_INTERVAL_MAX: Duration = Duration::from_secs(600);

impl ConsumerGroup {
    /// Handles a heartbeat. If this is the group's first heartbeat and a classic group with the same id exists,
    /// `replaced` is that group, which is then converted.
    pub(crate) fn heartbeat(
        &mut self,
        shared: &mut Shared,
        now: Now,
        beat: &ConsumerHeartbeat,
        replaced: Option<&ClassicGroup>,
        ticket: Ticket,
    ) -> Outcome {
        let (reply, mut outcome) = match self.pattern_to_match(shared, now, beat) {
            Some(reply) => (reply, Outcome::default()),
            None => {
                let (response, mut outcome) = self.draft(shared, now, |draft| {
                    if let Some(group) = replaced {
                        draft.upgrade(group)?;
                    }
                    match beat.epoch {
                        ..0 => draft.leave(beat),
                        _ => draft.heartbeat(beat),
                    }
                });
                let response = response.unwrap_or_else(Response::from);
                if response.error_code == ErrorCode::CoordinatorNotAvailable.code() {
                    // Renew the member's session even though the heartbeat was refused, because the cause is the
                    // coordinator's lack of memory.
                    outcome.member = Some(beat.member.clone());
                }
                (Reply::ConsumerHeartbeat(response), outcome)
            }
        };
        outcome.extra.response = Some((ticket, reply));
        outcome
    }

    /// Returns a `MatchPattern` reply if the member's regular expression is due to be matched against the topics. The
    /// server then does the matching, and submits the heartbeat again.
    fn pattern_to_match(
        &mut self,
        shared: &Shared,
        now: Now,
        beat: &ConsumerHeartbeat,
    ) -> Option<Reply> {
        let member = self.state.members.get(&beat.member);
        if beat.matched.is_some() || beat.epoch < 0 || (member.is_none() && !beat.is_join()) {
            return None;
        }
        let pattern = beat.pattern.as_ref().or_else(|| member?.pattern.as_ref());
        let pattern = not_empty(pattern?.clone())?;
        let Some((stored, _)) = self.state.patterns().get_key_value(&pattern) else {
            return Some(Reply::MatchPattern {
                pattern,
                is_new: true,
            });
        };
        let last = self.soft.matched.get(&pattern).copied();
        let is_due = last.is_none_or(|(at, version)| {
            let is_outdated = version < shared.cluster.version();
            let interval = if is_outdated {
                MATCH_INTERVAL_MIN
            } else {
                MATCH_INTERVAL_MAX
            };
            now.instant >= at + interval
        });
        is_due.then(|| {
            // Record the attempt now, so that other members with the same expression do not match it too.
            let version = last.map_or(0, |(_, version)| version);
            self.soft
                .matched
                .insert(stored.clone(), (now.instant, version));
            Reply::MatchPattern {
                pattern,
                is_new: false,
            }
        })
    }
}

impl Draft<'_> {
    fn heartbeat(&mut self, beat: &ConsumerHeartbeat) -> Result<Response, Refusal> {
        let id = &beat.member;
        let missed_response = if beat.is_join() {
            self.admit(id, beat.instance.as_ref(), false)?;
            false
        } else {
            self.check_member(id, beat.instance.as_ref())?;
            let current = self.state.current(id);
            current.check_epoch(self.protocol, beat.epoch, || owns_subset(current, beat))?
        };
        let before = self.state.members.get(id).cloned().unwrap_or_default();
        if before.classic.is_some() {
            self.outcome.rebalance_timer = RebalanceTimer::Stop;
        }
        self.update_member(id, updated(before, beat));
        if let Some(matched) = &beat.matched {
            self.update_pattern(matched)?;
        }
        self.advance_epoch();
        self.update_target();
        // Do not reconcile if the request has the member's previous epoch. It may be a late duplicate whose owned
        // partitions are outdated. The member just gets its current assignment again, so that it is never more than one
        // epoch behind.
        let mut has_changed = false;
        let next = if missed_response {
            None
        } else if self.protocol == GroupProtocol::Share {
            self.state.adopt_target(&*self.shared.cluster, id)
        } else {
            self.state
                .reconcile(&*self.shared.cluster, id, beat.owned.as_deref())
        };
        if let Some(next) = next {
            has_changed = next.assigned != self.state.current(id).assigned;
            self.reconcile_to(id, next);
        }
        self.outcome.member = Some(id.clone());
        let current = self.state.current(id);
        let sends_assignment = beat.is_full() || missed_response || has_changed;
        let timing = self
            .shared
            .cluster
            .timing(self.protocol, &self.outcome.group);
        Ok(Response {
            member_id: Some(id.clone()),
            member_epoch: current.epoch,
            heartbeat_interval_ms: as_millis(timing.heartbeat_interval),
            assignment: sends_assignment.then(|| assignment(current)),
            ..Response::default()
        })
    }

    fn leave(&mut self, beat: &ConsumerHeartbeat) -> Result<Response, Refusal> {
        let id = &beat.member;
        self.check_member(id, beat.instance.as_ref())?;
        if beat.epoch == STATIC_LEAVE_EPOCH {
            self.stop_member(id);
        } else {
            self.remove_member(id, LEFT);
            self.advance_epoch();
        }
        Ok(Response {
            member_id: Some(id.clone()),
            member_epoch: beat.epoch,
            ..Response::default()
        })
    }
}

/// Whether the member reports only partitions that are assigned to it.
fn owns_subset(current: &Current, beat: &ConsumerHeartbeat) -> bool {
    beat.owned.as_ref().is_some_and(|owned| {
        let mut owned = owned
            .iter()
            .flat_map(|(topic, indexes)| of_topic(*topic, indexes));
        owned.all(|partition| current.assigned.contains_key(&partition))
    })
}

fn updated(mut member: Member, beat: &ConsumerHeartbeat) -> Member {
    if beat.is_join() {
        // Start from the defaults, because a join carries the member's full metadata. A restarted static member must
        // not inherit its old subscription.
        member = Member {
            instance: member.instance,
            ..Member::default()
        };
    }
    Member {
        instance: beat.instance.clone().or(member.instance),
        rack: beat.rack.clone().or(member.rack),
        client: beat.client.clone(),
        topics: beat.topics.clone().unwrap_or(member.topics),
        pattern: beat.pattern.clone().map_or(member.pattern, not_empty),
        rebalance_timeout: beat.rebalance_timeout.unwrap_or(member.rebalance_timeout),
        assignor: beat.assignor.clone().or(member.assignor),
        classic: None,
    }
}

fn assignment(current: &Current) -> Assignment {
    let topics = by_topic(current.assigned.keys()).into_iter();
    let topics = topics.map(|(topic, partitions)| TopicPartitions {
        topic_id: topic.get(),
        partitions,
    });
    Assignment {
        topic_partitions: topics.collect(),
    }
}
