//! A member of a consumer group: what it has declared, and which partitions it has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_protocol::Str;
use chronik_types::CollectBTree;

use crate::assignor::Partition;
use crate::classic::member::protocols_weight;
use crate::group::request::{Client, Protocol};

/// The epoch of a static member that has left and whose instance may come back.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// What a member has declared.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Member {
    pub(super) instance: Option<Str>,
    pub(super) rack: Option<Str>,
    pub(super) client: Client,
    /// Sorted and without duplicates. Members with equal lists share one.
    pub(super) topics: Arc<[Str]>,
    /// Its regular expression, which is not empty.
    pub(super) pattern: Option<Str>,
    pub(super) rebalance_timeout: Duration,
    pub(super) assignor: Option<Str>,
    /// Present if it uses JoinGroup, SyncGroup and Heartbeat.
    pub(super) classic: Option<ClassicMember>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ClassicMember {
    pub(super) session_timeout: Duration,
    /// In the order of its preference.
    pub(super) protocols: Vec<Protocol>,
}

impl Member {
    /// The bytes that it holds with its timers, without its list of topics.
    pub(super) fn weight(&self) -> usize {
        let texts = [&self.instance, &self.rack, &self.pattern, &self.assignor];
        let texts: usize = texts.into_iter().flatten().map(Str::len).sum();
        let protocols = self.classic.as_ref();
        let protocols = protocols.map_or(0, |classic| protocols_weight(&classic.protocols));
        1024 + texts + self.client.id.len() + self.client.host.len() + protocols
    }
}

impl ClassicMember {
    pub(super) fn protocol(&self, name: &Str) -> Option<&Protocol> {
        self.protocols.iter().find(|it| it.name == *name)
    }
}

/// Partitions, each with the member epoch in which it was assigned (KIP-1251).
pub(super) type Held = BTreeMap<Partition, i32>;

/// A member's epoch and current assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Current {
    pub(super) epoch: i32,
    /// The epoch before the last change. The member still has it if the response was lost.
    pub(super) previous_epoch: i32,
    /// Whether another member still holds a partition of its target.
    pub(super) is_waiting: bool,
    pub(super) assigned: Held,
    /// The partitions that it must give up before its epoch advances.
    pub(super) revoking: Held,
}

impl Current {
    pub(super) fn held(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The member epoch in which it got a partition that it holds.
    pub(super) fn held_since(&self, partition: &Partition) -> Option<i32> {
        let epoch = self.assigned.get(partition);
        epoch.or_else(|| self.revoking.get(partition)).copied()
    }

    pub(super) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.epoch == target_epoch && !self.is_waiting && self.revoking.is_empty()
    }

    /// The assignment of a static member between two processes. The next one has an epoch of at
    /// least 0, so it may commit for all partitions.
    pub(super) fn released(&self, epoch: i32) -> Self {
        Self {
            epoch,
            previous_epoch: 0,
            is_waiting: false,
            assigned: self.assigned.keys().map(|it| (*it, 0)).collect_btree(),
            revoking: Held::new(),
        }
    }
}

/// Sorts topic names and drops duplicates. The names are copied, so that their buffer can be freed.
pub(super) fn topic_list(mut names: Vec<Str>) -> Arc<[Str]> {
    names.sort_unstable();
    names.dedup();
    names.iter().map(Str::detached).collect()
}
