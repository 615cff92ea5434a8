//! The stored state of a group's members: the latest value of each of its keys, and indexes over them.
//!
//! The state depends only on the last value of each key, and not on the order of the keys. So replaying a compacted log
//! gives the same final state, even though a partition may temporarily have two holders during the replay.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;

use chronik_protocol::Str;
use chronik_types::{CollectBTree, ErrorCode, Timestamp};

use super::GroupType;
use super::current::{Current, CurrentOf, STATIC_LEAVE_EPOCH};
use crate::group::view::GroupState;

/// The epoch of a new group and of its empty target assignment.
const FIRST_EPOCH: i32 = 1;

/// The stored state of a group. Its fields change only in [`Self::apply`].
#[derive(Debug)]
pub(crate) struct State<T: GroupType> {
    pub(crate) group_epoch: Option<GroupEpoch<T::Inputs>>,
    pub(crate) target_epoch: Option<TargetEpoch>,
    pub(crate) members: BTreeMap<Str, T::Member>,
    pub(crate) currents: BTreeMap<Str, CurrentOf<T>>,
    pub(crate) targets: BTreeMap<Str, T::Target>,
    pub(crate) extras: BTreeMap<T::ExtraKey, T::Extra>,
    /// Instance ids with their member ids.
    instances: BTreeSet<(Str, Str)>,
    pub(crate) index: T::Index,
    /// An estimate of this state's memory use, in bytes.
    pub(crate) bytes: usize,
}

/// The new value of one key; `None` is a tombstone.
#[derive(Debug)]
pub(crate) enum Change<T: GroupType> {
    GroupEpoch(Option<GroupEpoch<T::Inputs>>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Str, Option<Box<T::Member>>),
    Current(Str, Option<CurrentOf<T>>),
    Target(Str, Option<T::Target>),
    Extra(T::ExtraKey, Option<T::Extra>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupEpoch<I> {
    pub(crate) epoch: i32,
    pub(crate) inputs: I,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TargetEpoch {
    /// The group epoch for which the target assignment was computed.
    pub(crate) epoch: i32,
    pub(crate) at: Timestamp,
}

impl<T: GroupType> Change<T> {
    pub(crate) const fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::GroupEpoch(None)
                | Self::TargetEpoch(None)
                | Self::Member(_, None)
                | Self::Current(_, None)
                | Self::Target(_, None)
                | Self::Extra(_, None)
        )
    }
}

impl<T: GroupType> State<T> {
    pub(super) fn new() -> Self {
        Self {
            group_epoch: None,
            target_epoch: None,
            members: BTreeMap::new(),
            currents: BTreeMap::new(),
            targets: BTreeMap::new(),
            extras: BTreeMap::new(),
            instances: BTreeSet::new(),
            index: T::Index::default(),
            bytes: 0,
        }
    }

    /// Applies a change, and returns the change that undoes it.
    pub(super) fn apply(&mut self, change: Change<T>) -> Change<T> {
        self.bytes += T::weight(&change);
        let old = match change {
            Change::GroupEpoch(new) => Change::GroupEpoch(replace(&mut self.group_epoch, new)),
            Change::TargetEpoch(new) => Change::TargetEpoch(replace(&mut self.target_epoch, new)),
            Change::Member(id, new) => {
                let (id, old) = swap(
                    &mut self.members,
                    &id,
                    new.map(|member| *member),
                    Str::detached,
                );
                let entry = |member: &T::Member| Some((T::instance(member)?.clone(), id.clone()));
                if let Some(entry) = old.as_ref().and_then(entry) {
                    self.instances.remove(&entry);
                }
                self.instances.extend(self.members.get(&id).and_then(entry));
                Change::Member(id, old.map(Box::new))
            }
            Change::Current(id, new) => {
                let (id, old) = swap(&mut self.currents, &id, new, Str::detached);
                Change::Current(id, old)
            }
            Change::Target(id, new) => {
                let (id, old) = swap(&mut self.targets, &id, new, Str::detached);
                Change::Target(id, old)
            }
            Change::Extra(key, new) => {
                let (key, old) = swap(&mut self.extras, &key, new, Clone::clone);
                Change::Extra(key, old)
            }
        };
        self.bytes -= T::weight(&old);
        T::reindex(self, &old);
        old
    }

    /// A tombstone for every key, in the order that Kafka's coordinator requires.
    pub(super) fn tombstones(&self) -> Vec<Change<T>> {
        let mut all = Vec::new();
        all.extend(
            self.currents
                .keys()
                .map(|id| Change::Current(id.clone(), None)),
        );
        all.extend(
            self.targets
                .keys()
                .map(|id| Change::Target(id.clone(), None)),
        );
        all.extend(self.target_epoch.map(|_| Change::TargetEpoch(None)));
        all.extend(
            self.members
                .keys()
                .map(|id| Change::Member(id.clone(), None)),
        );
        let mut epoch = self.group_epoch.map(|_| Change::GroupEpoch(None));
        all.extend(epoch.take_if(|_| T::IS_EXTRA_DELETED_LAST));
        all.extend(
            self.extras
                .keys()
                .map(|key| Change::Extra(key.clone(), None)),
        );
        all.extend(epoch);
        all
    }

    /// Whether no key has a value.
    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0 && self.group_epoch.is_none() && self.target_epoch.is_none()
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.group_epoch.map_or(FIRST_EPOCH, |group| group.epoch)
    }

    pub(crate) fn inputs(&self) -> Option<T::Inputs> {
        self.group_epoch.map(|group| group.inputs)
    }

    pub(crate) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    /// Whether the group has changed since its target assignment was computed.
    pub(crate) fn is_target_stale(&self) -> bool {
        self.epoch() > self.assignment_epoch()
    }

    pub(super) fn group_state(&self) -> GroupState {
        let is_reconciled = |id| self.current(id).is_reconciled(self.assignment_epoch());
        if self.members.is_empty() {
            GroupState::Empty
        } else if !T::is_ready(self.inputs()) {
            GroupState::NotReady
        } else if self.is_target_stale() {
            GroupState::Assigning
        } else if self.members.keys().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Every member id that occurs in any stored key.
    pub(super) fn member_ids(&self) -> BTreeSet<&Str> {
        let ids = self.members.keys().chain(self.currents.keys());
        ids.chain(self.targets.keys()).collect_btree()
    }

    pub(crate) fn current(&self, id: &Str) -> &CurrentOf<T> {
        self.currents.get(id).unwrap_or(Current::NONE)
    }

    pub(crate) fn target(&self, id: &Str) -> &T::Target {
        self.targets.get(id).unwrap_or(T::NO_TARGET)
    }

    pub(crate) fn is_classic(&self, id: &Str) -> bool {
        self.members.get(id).and_then(T::classic_session).is_some()
    }

    /// Whether `id` is a static member that has left and may come back.
    pub(crate) fn is_stopped(&self, id: &Str) -> bool {
        self.current(id).epoch == STATIC_LEAVE_EPOCH
    }

    /// The member id of an instance.
    pub(crate) fn static_member(&self, instance: &Str) -> Option<&Str> {
        let (found, id) = self
            .instances
            .range((instance.clone(), Str::EMPTY)..)
            .next()?;
        (found == instance).then_some(id)
    }

    /// Checks that a member is in the group, and that it still owns its instance id.
    pub(crate) fn check_member(&self, id: &Str, instance: Option<&Str>) -> Result<(), ErrorCode> {
        match instance.map(|instance| self.static_member(instance)) {
            Some(Some(owner)) if owner != id => Err(ErrorCode::FencedInstanceId),
            Some(Some(_)) | None if self.members.contains_key(id) => Ok(()),
            _ => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Panics if the indexes differ from indexes rebuilt from the stored values.
    pub(super) fn check_invariants(&self) {
        let mut rebuilt = Self::new();
        for (id, member) in &self.members {
            rebuilt.apply(Change::Member(id.clone(), Some(Box::new(member.clone()))));
        }
        for (id, current) in &self.currents {
            rebuilt.apply(Change::Current(id.clone(), Some(current.clone())));
        }
        for (id, target) in &self.targets {
            rebuilt.apply(Change::Target(id.clone(), Some(target.clone())));
        }
        for (key, extra) in &self.extras {
            rebuilt.apply(Change::Extra(key.clone(), Some(extra.clone())));
        }
        assert_eq!(self.bytes, rebuilt.bytes, "bytes of the members");
        assert_eq!(self.instances, rebuilt.instances);
        assert_eq!(self.index, rebuilt.index);
    }
}

/// Replaces a value, and returns the stored key with the old value. A new key is copied with `copy`, because `key` may
/// point into a large buffer that it would otherwise keep in memory.
fn swap<K: Ord + Clone, V>(
    map: &mut BTreeMap<K, V>,
    key: &K,
    new: Option<V>,
    copy: fn(&K) -> K,
) -> (K, Option<V>) {
    let (stored, old) = map.remove_entry(key).unzip();
    let key = stored.unwrap_or_else(|| copy(key));
    map.extend(new.map(|new| (key.clone(), new)));
    (key, old)
}
