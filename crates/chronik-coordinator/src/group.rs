//! A group: its committed offsets, and the members of one protocol.
//!
//! The offsets belong to the group id and outlive a change of protocol. A group that only stores
//! offsets is an empty classic group, as in Kafka.
//!
//! A conversion writes the tombstones of all keys of the old kind before the first value of the new
//! kind. So in a compacted log too, a value decides the kind, and a tombstone of another kind is ignored.

use std::hash::BuildHasher;
use std::time::Duration;

use chronik_protocol::generated::list_groups_response::ListedGroup;
use chronik_protocol::generated::{GroupMetadataKey, GroupMetadataValue};
use chronik_protocol::{EncodeError, Str};
use chronik_types::ErrorCode;

use crate::classic::{self, CONSUMER, ClassicGroup};
use crate::consumer::{self, Change, ConsumerGroup};
use crate::deadlines::{Kind, Timer};
use crate::encoding::Record;
use crate::events::Events;
use crate::names::Seeded;
use crate::offsets::GroupOffsets;
use crate::request::{OffsetCommit, OffsetFetch};
use crate::shard::GroupView;
use crate::shared::Shared;
use crate::{Now, encoding};

mod expiry;

pub(crate) use expiry::TOMBSTONES_MAX;

/// The first check for expired offsets comes early: the coordinator may move more often than the interval.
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
}

/// The state of a group of any kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GroupState {
    /// No members; perhaps offsets.
    Empty,
    /// The members of a classic group must join again.
    PreparingRebalance,
    /// All members of a classic group have joined; the leader assigns.
    CompletingRebalance,
    /// A consumer group has changed since its target assignment was computed.
    Assigning,
    /// A member of a consumer group has not reached its target assignment.
    Reconciling,
    /// Every member has its assignment, or can fetch it.
    Stable,
}

impl GroupState {
    pub(crate) const ALL: [Self; 6] = [
        Self::Empty,
        Self::PreparingRebalance,
        Self::CompletingRebalance,
        Self::Assigning,
        Self::Reconciling,
        Self::Stable,
    ];

    /// Kafka's name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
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
            GroupKind::Consumer(_) => None,
        }
    }

    pub(crate) fn consumer(&mut self) -> Option<&mut ConsumerGroup> {
        match &mut self.kind {
            GroupKind::Classic(_) => None,
            GroupKind::Consumer(group) => Some(group),
        }
    }

    /// Applies the record of a classic group.
    pub(crate) fn apply_classic(&mut self, sh: &mut Shared, value: &GroupMetadataValue) {
        self.make_classic(sh);
        if let Some(group) = self.classic() {
            group.apply(sh, value);
        }
    }

    /// Applies a record of a consumer group.
    pub(crate) fn apply_consumer(&mut self, sh: &mut Shared, change: Change) {
        if let GroupKind::Classic(group) = &mut self.kind
            && !change.is_tombstone()
        {
            group.drop_everyone(sh);
            let events = std::mem::take(&mut group.events);
            self.kind = GroupKind::Consumer(ConsumerGroup::new(&self.id, events));
        }
        if let Some(group) = self.consumer() {
            group.replay(sh, change);
            if !group.is_stored() {
                self.make_classic(sh);
            }
        }
    }

    fn make_classic(&mut self, sh: &mut Shared) {
        if let GroupKind::Consumer(group) = &mut self.kind {
            group.clear(sh);
            let mut classic = ClassicGroup::new(&self.id);
            classic.events = std::mem::take(&mut group.events);
            self.kind = GroupKind::Classic(classic);
        }
    }

    /// Starts the timers once the log has been read.
    pub(crate) fn loaded(&mut self, sh: &mut Shared, now: Now) {
        match &mut self.kind {
            GroupKind::Classic(group) => group.loaded(sh, now),
            GroupKind::Consumer(group) => group.start_timers(sh, now),
        }
        let interval = sh.settings.offsets_retention_check_interval;
        let wait = self.share_of(sh, interval.min(FIRST_EXPIRY_CHECK_MAX));
        sh.arm(&self.id, Kind::Expiry, now.instant + wait);
    }

    /// A fraction of the interval that depends on the group's id, which spreads periodic work.
    fn share_of(&self, sh: &Shared, interval: Duration) -> Duration {
        const PARTS: u32 = 1 << 16;
        let hash = Seeded(sh.settings.hash_seed).hash_one(self.id.as_bytes());
        let part = u32::try_from(hash % u64::from(PARTS)).unwrap_or(0);
        interval / PARTS * part
    }

    /// The tombstones of the group, without those of its offsets.
    pub(crate) fn tombstones(&self) -> Vec<Result<Record, EncodeError>> {
        match &self.kind {
            GroupKind::Classic(_) => {
                let group = self.id.clone();
                vec![encoding::group(&GroupMetadataKey { group }, None)]
            }
            GroupKind::Consumer(group) => group.tombstones(),
        }
    }

    /// Whether nothing is left of it.
    pub(crate) fn is_gone(&self) -> bool {
        self.offsets.len() == 0
            && matches!(&self.kind, GroupKind::Classic(group) if group.is_gone())
    }

    /// Whether the log has a record of it other than an offset.
    pub(crate) fn is_stored(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.stored,
            GroupKind::Consumer(group) => group.is_stored(),
        }
    }

    fn is_idle(&self) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_idle(),
            GroupKind::Consumer(group) => group.members() == 0,
        }
    }

    pub(crate) fn group_type(&self) -> &'static str {
        match &self.kind {
            GroupKind::Classic(_) => classic::GROUP_TYPE,
            GroupKind::Consumer(_) => consumer::GROUP_TYPE,
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        match &self.kind {
            GroupKind::Classic(group) => group.state.into(),
            GroupKind::Consumer(group) => group.state(),
        }
    }

    pub(crate) fn members(&self) -> usize {
        match &self.kind {
            GroupKind::Classic(group) => group.members().len(),
            GroupKind::Consumer(group) => group.members(),
        }
    }

    pub(crate) fn events(&self) -> &Events {
        match &self.kind {
            GroupKind::Classic(group) => &group.events,
            GroupKind::Consumer(group) => &group.events,
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.kind {
            GroupKind::Classic(group) => group.is_subscribed_to(topic),
            GroupKind::Consumer(group) => group.is_subscribed_to(topic),
        }
    }

    pub(crate) fn check_commit(
        &mut self,
        sh: &mut Shared,
        now: Now,
        commit: &OffsetCommit,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        match &mut self.kind {
            GroupKind::Classic(group) if is_transactional => {
                group.check_transactional_commit(commit)
            }
            GroupKind::Classic(group) => group.check_commit(sh, now, commit),
            GroupKind::Consumer(group) => group.check_commit(commit, is_transactional),
        }
    }

    pub(crate) fn check_fetch(&self, fetch: &OffsetFetch) -> Result<(), ErrorCode> {
        match (&self.kind, &fetch.member) {
            (GroupKind::Consumer(group), Some((member, epoch))) => {
                group.check_fetch(member, *epoch)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn check_offset_delete(&self) -> Result<(), ErrorCode> {
        match &self.kind {
            GroupKind::Classic(group) => group.check_offset_delete(),
            GroupKind::Consumer(_) => Ok(()),
        }
    }

    pub(crate) fn list(&self) -> ListedGroup {
        ListedGroup {
            group_id: self.id.clone(),
            protocol_type: match &self.kind {
                GroupKind::Classic(group) => group.protocol_type.clone().unwrap_or_default(),
                GroupKind::Consumer(_) => CONSUMER.into(),
            },
            group_state: self.state().as_str().into(),
            group_type: self.group_type().into(),
        }
    }

    /// The group with at most `offsets_max` of its offsets; there may be a million.
    pub(crate) fn view(&self, sh: &Shared, offsets_max: usize) -> GroupView {
        let view = match &self.kind {
            GroupKind::Classic(group) => group.view(),
            GroupKind::Consumer(group) => group.view(sh),
        };
        let offsets = self.offsets.iter().take(offsets_max);
        let offsets = offsets.map(|(topic, index, offset)| (topic.to_owned(), index, offset));
        GroupView {
            offsets: offsets.collect(),
            offsets_left_out: self.offsets.len().saturating_sub(offsets_max),
            events: self.events().iter().cloned().collect(),
            ..view
        }
    }

    /// The bytes that it holds besides members and offsets.
    pub(crate) fn own_weight(&self) -> usize {
        group_weight(&self.id) + self.events().weight()
    }

    /// All bytes that it holds.
    pub(crate) fn weight(&self) -> usize {
        let members = match &self.kind {
            GroupKind::Classic(group) => group.weight(),
            GroupKind::Consumer(group) => group.weight(),
        };
        self.own_weight() + self.offsets.bytes() + members
    }

    /// Panics if an invariant does not hold. Returns the bytes that count against `held_bytes_max`.
    pub(crate) fn check_invariants(&self, sh: &Shared) -> usize {
        let expiry = Timer {
            group: self.id.clone(),
            kind: Kind::Expiry,
        };
        assert!(
            self.state() != GroupState::Empty || sh.deadlines.is_armed(&expiry),
            "{}: an empty group has no expiry check",
            self.id
        );
        match &self.kind {
            GroupKind::Classic(group) => group.check_invariants(sh),
            GroupKind::Consumer(group) => group.check_invariants(sh),
        }
    }
}

/// The bytes that a group of this id holds by itself: its fields and its deadlines.
pub(crate) fn group_weight(id: &str) -> usize {
    1024 + id.len()
}
