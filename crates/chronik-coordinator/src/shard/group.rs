//! A group: its committed offsets, and the members of one protocol.
//!
//! The offsets belong to the group id and outlive a change of protocol. A group that only stores
//! offsets is an empty classic group, as in Kafka.

use std::hash::BuildHasher;
use std::time::Duration;

use chronik_protocol::{EncodeError, Str};
use chronik_types::{ErrorCode, GroupProtocol};

use crate::classic::{self, ClassicGroup};
use crate::clock::Now;
use crate::consumer::ConsumerGroup;
use crate::deadlines::{Kind, Timer};
use crate::encoding::Record;
use crate::group::events::Events;
use crate::group::group_weight;
use crate::group::names::Seeded;
use crate::group::offsets::GroupOffsets;
use crate::group::request::{OffsetCommit, OffsetFetch};
use crate::group::shared::Shared;
use crate::group::view::GroupState;
use crate::share::ShareGroup;
use crate::streams::StreamsGroup;

mod expiry;
mod replay;
mod view;

pub(crate) use expiry::TOMBSTONES_MAX;

/// The upper limit of the jitter before a loaded group is first checked for expired offsets. Without it, the check
/// might never run if the coordinator moved more often than the check interval.
const FIRST_EXPIRY_CHECK_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: Str,
    pub(crate) offsets: GroupOffsets,
    pub(crate) kind: GroupKind,
}

/// The protocol of a group, with its members.
#[derive(Debug)]
pub(crate) enum GroupKind {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
    Share(ShareGroup),
    Streams(StreamsGroup),
}

impl Group {
    pub(crate) fn new(id: &Str) -> Self {
        let classic = ClassicGroup::new(id);
        Self {
            id: classic.id.clone(),
            offsets: GroupOffsets::default(),
            kind: GroupKind::Classic(classic),
        }
    }

    pub(crate) fn classic(&mut self) -> Option<&mut ClassicGroup> {
        match &mut self.kind {
            GroupKind::Classic(group) => Some(group),
            _ => None,
        }
    }

    /// The members of a consumer or share group, if it has this protocol.
    pub(crate) fn members_of(&mut self, protocol: GroupProtocol) -> Option<&mut ConsumerGroup> {
        match (&mut self.kind, protocol) {
            (GroupKind::Consumer(group), GroupProtocol::Consumer) => Some(group),
            (GroupKind::Share(group), GroupProtocol::Share) => Some(&mut group.members),
            _ => None,
        }
    }

    pub(crate) fn streams(&mut self) -> Option<&mut StreamsGroup> {
        match &mut self.kind {
            GroupKind::Streams(group) => Some(group),
            _ => None,
        }
    }

    /// Returns the group's protocol, or `None` for a classic group.
    pub(crate) const fn protocol(&self) -> Option<GroupProtocol> {
        match &self.kind {
            GroupKind::Classic(_) => None,
            GroupKind::Consumer(_) => Some(GroupProtocol::Consumer),
            GroupKind::Share(_) => Some(GroupProtocol::Share),
            GroupKind::Streams(_) => Some(GroupProtocol::Streams),
        }
    }

    /// Starts the member timers of a consumer, share or Streams group. Their timeouts come from the cluster metadata.
    pub(crate) fn start_timers(&self, shared: &mut Shared, now: Now) {
        match &self.kind {
            GroupKind::Classic(_) => {}
            GroupKind::Consumer(group) => group.start_timers(shared, now),
            GroupKind::Share(group) => group.members.start_timers(shared, now),
            GroupKind::Streams(group) => group.start_timers(shared, now),
        }
    }

    /// Starts the timers once the log has been read.
    pub(crate) fn loaded(&mut self, shared: &mut Shared, now: Now) {
        if let Some(group) = self.classic() {
            group.loaded(shared, now);
        }
        self.start_timers(shared, now);
        let interval = shared.settings.offsets_retention_check_interval;
        let wait = now.grace(interval) + self.jitter(shared, interval.min(FIRST_EXPIRY_CHECK_MAX));
        shared.arm(&self.id, Kind::Expiry, now.instant + wait);
    }

    /// Returns a fraction of `interval` that depends on the group id, so that the periodic work of groups is spread
    /// over time.
    fn jitter(&self, shared: &Shared, interval: Duration) -> Duration {
        const PARTS: u32 = 1 << 16;
        let hash = Seeded(shared.settings.hash_seed).hash_one(self.id.as_bytes());
        let part = u32::try_from(hash % u64::from(PARTS)).unwrap_or(0);
        interval / PARTS * part
    }

    /// The tombstones of the group, without those of its offsets.
    pub(crate) fn tombstones(&self) -> Vec<Result<Record, EncodeError>> {
        match &self.kind {
            GroupKind::Classic(group) => vec![group.tombstone()],
            GroupKind::Consumer(group) => group.tombstones(),
            GroupKind::Share(group) => group.tombstones(),
            GroupKind::Streams(group) => group.tombstones(),
        }
    }

    /// Whether the group has no offsets or other state left, so that the shard can remove it.
    pub(crate) fn is_gone(&self) -> bool {
        self.offsets.len() == 0
            && matches!(&self.kind, GroupKind::Classic(group) if group.is_gone())
    }

    /// Whether the log has a record of this group other than an offset.
    pub(crate) fn is_stored(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.stored,
            GroupKind::Consumer(group) => group.is_stored(),
            GroupKind::Share(group) => group.is_stored(),
            GroupKind::Streams(group) => group.is_stored(),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_idle(),
            _ => self.members() == 0,
        }
    }

    pub(crate) fn group_type(&self) -> &'static str {
        self.protocol()
            .map_or(classic::GROUP_TYPE, GroupProtocol::name)
    }

    pub(crate) fn state(&self) -> GroupState {
        match &self.kind {
            GroupKind::Classic(group) => group.state.into(),
            GroupKind::Consumer(group) => group.state(),
            GroupKind::Share(group) => group.members.state(),
            GroupKind::Streams(group) => group.state(),
        }
    }

    pub(crate) fn members(&self) -> usize {
        match &self.kind {
            GroupKind::Classic(group) => group.members().len(),
            GroupKind::Consumer(group) => group.members(),
            GroupKind::Share(group) => group.members.members(),
            GroupKind::Streams(group) => group.members(),
        }
    }

    pub(crate) fn events(&self) -> &Events {
        match &self.kind {
            GroupKind::Classic(group) => &group.events,
            GroupKind::Consumer(group) => &group.events,
            GroupKind::Share(group) => &group.members.events,
            GroupKind::Streams(group) => &group.events,
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_subscribed_to(topic),
            GroupKind::Consumer(group) => group.is_subscribed_to(topic),
            GroupKind::Share(group) => group.members.is_subscribed_to(topic),
            GroupKind::Streams(group) => group.is_subscribed_to(topic),
        }
    }

    pub(crate) fn check_commit(
        &mut self,
        shared: &mut Shared,
        now: Now,
        commit: &OffsetCommit,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        match &mut self.kind {
            GroupKind::Share(_) => Err(ErrorCode::GroupIdNotFound),
            _ if commit.is_restore && commit.generation.is_none() => Ok(()),
            GroupKind::Classic(group) if is_transactional => {
                group.check_transactional_commit(commit)
            }
            GroupKind::Classic(group) => group.check_commit(shared, now, commit),
            GroupKind::Consumer(group) => group.check_commit(commit, is_transactional),
            GroupKind::Streams(group) => group.check_commit(commit, is_transactional),
        }
    }

    pub(crate) fn check_fetch(&self, fetch: &OffsetFetch) -> Result<(), ErrorCode> {
        match (&self.kind, &fetch.member) {
            (GroupKind::Consumer(group), Some((member, epoch))) => {
                group.check_fetch(member, *epoch)
            }
            (GroupKind::Streams(group), Some((member, epoch))) => group.check_fetch(member, *epoch),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_offset_delete(&self) -> Result<(), ErrorCode> {
        match &self.kind {
            GroupKind::Classic(group) => group.check_offset_delete(),
            GroupKind::Consumer(_) | GroupKind::Streams(_) => Ok(()),
            GroupKind::Share(_) => Err(ErrorCode::GroupIdNotFound),
        }
    }

    /// The memory that the group uses apart from its members and offsets, in bytes.
    pub(crate) fn own_weight(&self) -> usize {
        group_weight(&self.id) + self.events().weight()
    }

    /// The total memory that the group uses, in bytes.
    pub(crate) fn weight(&self) -> usize {
        let members = match &self.kind {
            GroupKind::Classic(group) => group.weight(),
            GroupKind::Consumer(group) => group.weight(),
            GroupKind::Share(group) => group.members.weight() + group.state_bytes(),
            GroupKind::Streams(group) => group.weight(),
        };
        self.own_weight() + self.offsets.bytes() + members
    }

    /// Panics if an invariant does not hold. Returns the bytes that count against `held_bytes_max`.
    pub(crate) fn check_invariants(&self, shared: &Shared) -> usize {
        let expiry = Timer {
            group: self.id.clone(),
            kind: Kind::Expiry,
        };
        assert!(
            self.state() != GroupState::Empty || shared.deadlines.is_armed(&expiry),
            "{}: an empty group has no expiry check",
            self.id
        );
        match &self.kind {
            GroupKind::Classic(group) => group.check_invariants(shared),
            GroupKind::Consumer(members) | GroupKind::Share(ShareGroup { members, .. }) => {
                members.check_invariants(shared);
                members.weight()
            }
            GroupKind::Streams(group) => {
                group.check_invariants(shared);
                group.weight()
            }
        }
    }
}
