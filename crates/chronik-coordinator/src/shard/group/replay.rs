//! Replays the records of a group. The types of those records determine the group's protocol.
//!
//! A protocol conversion writes tombstones for all keys of the old protocol before it writes the first record of the
//! new protocol. So a record with a value always determines the group's protocol, even in a compacted log. A tombstone
//! that belongs to another protocol is ignored.

use std::mem::take;

use chronik_protocol::generated::GroupMetadataValue;
use chronik_types::GroupProtocol;

use super::{Group, GroupKind};
use crate::assignor::Partition;
use crate::classic::ClassicGroup;
use crate::consumer::{self, ConsumerGroup};
use crate::group::shared::Shared;
use crate::share::{Part, ShareGroup, Stored};
use crate::streams::{self, StreamsGroup};

impl Group {
    pub(crate) fn apply_classic(&mut self, shared: &mut Shared, value: &GroupMetadataValue) {
        self.convert(shared, None);
        if let Some(group) = self.classic() {
            group.apply(shared, value);
        }
    }

    /// Applies a record of the members of a consumer or share group.
    pub(crate) fn apply_members(
        &mut self,
        shared: &mut Shared,
        protocol: GroupProtocol,
        change: consumer::Change,
    ) {
        if !change.is_tombstone() {
            self.convert(shared, Some(protocol));
        }
        if let Some(group) = self.members_of(protocol) {
            group.replay(shared, change);
            self.convert_if_deleted(shared);
        }
    }

    pub(crate) fn apply_share_state(
        &mut self,
        shared: &mut Shared,
        partition: Partition,
        value: Option<Stored>,
    ) {
        if value.is_some() {
            self.convert(shared, Some(GroupProtocol::Share));
        }
        if let GroupKind::Share(group) = &mut self.kind {
            group.replay(shared, partition, value);
            self.convert_if_deleted(shared);
        }
    }

    pub(crate) fn apply_share_part(
        &mut self,
        shared: &mut Shared,
        partition: Partition,
        part: Part,
    ) {
        if !part.is_tombstone() {
            self.convert(shared, Some(GroupProtocol::Share));
        }
        if let GroupKind::Share(group) = &mut self.kind {
            group.replay_part(shared, partition, part);
            self.convert_if_deleted(shared);
        }
    }

    pub(crate) fn apply_streams(&mut self, shared: &mut Shared, change: streams::Change) {
        if !change.is_tombstone() {
            self.convert(shared, Some(GroupProtocol::Streams));
        }
        if let Some(group) = self.streams() {
            group.replay(shared, change);
            self.convert_if_deleted(shared);
        }
    }

    fn convert_if_deleted(&mut self, shared: &mut Shared) {
        if !self.is_stored() {
            self.convert(shared, None);
        }
    }

    /// Turns the group into an empty group of another protocol, keeping its offsets and events.
    fn convert(&mut self, shared: &mut Shared, protocol: Option<GroupProtocol>) {
        if self.protocol() == protocol {
            return;
        }
        let events = match &mut self.kind {
            GroupKind::Classic(group) => {
                group.drop_all_members(shared);
                take(&mut group.events)
            }
            GroupKind::Consumer(group) => {
                group.clear(shared);
                take(&mut group.events)
            }
            GroupKind::Share(group) => {
                group.clear(shared);
                take(&mut group.members.events)
            }
            GroupKind::Streams(group) => {
                group.clear(shared);
                take(&mut group.events)
            }
        };
        let id = &self.id;
        self.kind = match protocol {
            None => {
                let mut group = ClassicGroup::new(id);
                group.events = events;
                GroupKind::Classic(group)
            }
            Some(GroupProtocol::Consumer) => GroupKind::Consumer(ConsumerGroup::new(id, events)),
            Some(GroupProtocol::Share) => GroupKind::Share(ShareGroup::new(id, events)),
            Some(GroupProtocol::Streams) => GroupKind::Streams(StreamsGroup::new(id, events)),
        };
    }
}
