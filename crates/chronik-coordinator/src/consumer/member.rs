//! A member of a consumer group: its subscription and settings, and its partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_protocol::Str;

use crate::assignor::Partition;
use crate::classic::member::protocols_weight;
use crate::group::request::{Client, Protocol};
use crate::membership::current::{self, Grant};

/// A member's subscription and settings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Member {
    pub(crate) instance: Option<Str>,
    pub(crate) rack: Option<Str>,
    pub(crate) client: Client,
    /// The subscribed topics, sorted and without duplicates. Members with equal lists share one allocation.
    pub(crate) topics: Arc<[Str]>,
    /// The subscribed regular expression, which is never empty.
    pub(crate) pattern: Option<Str>,
    pub(crate) rebalance_timeout: Duration,
    pub(crate) assignor: Option<Str>,
    /// Present if the member uses the classic protocol: JoinGroup, SyncGroup and Heartbeat.
    pub(crate) classic: Option<ClassicMember>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClassicMember {
    pub(crate) session_timeout: Duration,
    /// The member's protocols, in order of preference.
    pub(crate) protocols: Vec<Protocol>,
}

impl Member {
    /// The memory used by the member and its timers, in bytes, excluding its list of topics.
    pub(crate) fn weight(&self) -> usize {
        let texts = [&self.instance, &self.rack, &self.pattern, &self.assignor];
        let texts: usize = texts.into_iter().flatten().map(Str::len).sum();
        let protocols = self.classic.as_ref();
        let protocols = protocols.map_or(0, |classic| protocols_weight(&classic.protocols));
        1024 + texts + self.client.id.len() + self.client.host.len() + protocols
    }
}

impl ClassicMember {
    pub(crate) fn protocol(&self, name: &Str) -> Option<&Protocol> {
        self.protocols
            .iter()
            .find(|protocol| protocol.name == *name)
    }
}

/// Partitions, each with the member epoch in which it was assigned (KIP-1251).
pub(crate) type Held = BTreeMap<Partition, i32>;

pub(crate) type Current = current::Current<Partition, i32>;

impl Grant for i32 {
    fn backdated(self) -> Self {
        0
    }
}

impl Current {
    /// The member epoch in which a partition was assigned, or `None` if the member does not hold it.
    pub(crate) fn held_since(&self, partition: &Partition) -> Option<i32> {
        let epoch = self.assigned.get(partition);
        epoch.or_else(|| self.revoking.get(partition)).copied()
    }
}

/// Sorts topic names and drops duplicates. The names are copied, so that their buffer can be freed.
pub(crate) fn topic_list(mut names: Vec<Str>) -> Arc<[Str]> {
    names.sort_unstable();
    names.dedup();
    names.iter().map(Str::detached).collect()
}
