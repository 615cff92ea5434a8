//! Removes members: by LeaveGroup, from the member or an admin client, and by session timeout.

use chronik_protocol::Str;
use chronik_protocol::generated::LeaveGroupResponse;
use chronik_protocol::generated::leave_group_response::MemberResponse;
use chronik_types::ErrorCode;
use chronik_types::group_event::{LEFT, MEMBER, TIMED_OUT};

use super::{ClassicGroup, client_reason};
use crate::clock::Now;
use crate::deadlines::Kind;
use crate::group::request::{LeaveGroup, Leaver};
use crate::group::shared::Shared;

impl ClassicGroup {
    /// Handles LeaveGroup. Each member gets its own result, and the group rebalances once.
    pub(crate) fn leave(
        &mut self,
        shared: &mut Shared,
        now: Now,
        leave: &LeaveGroup,
    ) -> LeaveGroupResponse {
        let mut gone = Vec::new();
        let each = leave.members.iter().map(|leaver| {
            let result = self.leave_one(shared, now, leaver);
            let (error, id) = match result {
                Ok(id) => (ErrorCode::None, id),
                Err(error) => (error, None),
            };
            gone.extend(id);
            left(leaver, error)
        });
        let members = each.collect();
        if !gone.is_empty() {
            let reason = format!("members left: {}", gone.join(", "));
            self.rebalance_or_complete(shared, now, super::truncated(&reason, 1024));
        } else {
            // No full member has left, but a pending member id may have been removed. The join phase may have been
            // waiting only for that id.
            self.maybe_complete_join(shared, now);
        }
        LeaveGroupResponse {
            members,
            ..LeaveGroupResponse::default()
        }
    }

    /// Returns the id of the removed member; `None` for a pending id.
    fn leave_one(
        &mut self,
        shared: &mut Shared,
        now: Now,
        leaver: &Leaver,
    ) -> Result<Option<String>, ErrorCode> {
        let instance = leaver.instance.as_ref();
        let id = match (&leaver.member, instance) {
            (Some(id), _) if self.pending.contains_key(id) => {
                if instance.is_some() {
                    return Err(ErrorCode::UnknownServerError);
                }
                self.drop_pending(shared, id);
                return Ok(None);
            }
            (Some(id), _) => {
                self.check_member(id, instance)?;
                id.clone()
            }
            (None, Some(instance)) => {
                let known = self.statics.get(instance);
                known.cloned().ok_or(ErrorCode::UnknownMemberId)?
            }
            (None, None) => return Err(ErrorCode::UnknownMemberId),
        };
        self.drop_member(shared, &id);
        let reason = client_reason(leaver.reason.as_ref());
        self.event(
            shared,
            now,
            format!("{MEMBER}{id} {LEFT}; client reason: {reason}"),
        );
        Ok(Some(id.as_str().to_owned()))
    }

    /// Removes the member if its session has expired.
    pub(crate) fn on_session_timer(&mut self, shared: &mut Shared, now: Now, id: &Str) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        // Extend the session of a member that is waiting in JoinGroup or SyncGroup. A new member's first JoinGroup is
        // an exception and can time out, because its client may be gone.
        if member.is_parked() && !member.is_new {
            member.session_ends = member
                .session_ends
                .max(now.instant + member.session_timeout);
        }
        let ends = member.session_ends;
        if ends > now.instant {
            shared.arm(&self.id, Kind::Session(id.clone()), ends);
            return;
        }
        self.drop_member(shared, id);
        self.event(shared, now, format!("{MEMBER}{id} {TIMED_OUT}"));
        self.rebalance_or_complete(shared, now, &format!("{MEMBER}{id} {TIMED_OUT}"));
    }

    /// Removes a pending id if it has expired.
    pub(crate) fn on_pending_timer(&mut self, shared: &mut Shared, now: Now, id: &Str) {
        match self.pending.get(id) {
            None => {}
            Some(pending) if pending.ends > now.instant => {
                shared.arm(&self.id, Kind::Pending(id.clone()), pending.ends);
            }
            Some(_) => {
                self.drop_pending(shared, id);
                self.event(
                    shared,
                    now,
                    format!(
                        "pending member {id} removed: it did not join with its assigned id in time"
                    ),
                );
                self.maybe_complete_join(shared, now);
            }
        }
    }
}

/// One member's result in the response.
pub(crate) fn left(leaver: &Leaver, error: ErrorCode) -> MemberResponse {
    MemberResponse {
        member_id: leaver.member.clone().unwrap_or_default(),
        group_instance_id: leaver.instance.clone(),
        error_code: error.code(),
    }
}
