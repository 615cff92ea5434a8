//! What a node reports to its peers about itself: its version, its disk, and the sizes of its replicas.
//!
//! ```text
//! request:  version u8, scope u8
//! response: version u8, software version string, usage
//! ```
//! Only nodes that have registered with support for level 2 of `chronik.version` are asked.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::codec::{DecodeError, Reader, Writer};
use chronik_controller::{BrokerRegistration, Disk, MetadataImage, Usage};
use chronik_types::{ChronikVersion, CollectBTree, NodeId};

use super::Broker;
use crate::peer::{Channel, PeerApiKey};
use crate::replica::manager::ReplicaManager;

const VERSION: u8 = 0;

/// The replicas whose sizes a report has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    None = 0,
    /// Those of partitions that are moving, or queued to.
    Moving = 1,
    All = 2,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NodeReport {
    pub(crate) version: String,
    pub(crate) usage: Usage,
}

impl NodeReport {
    fn of(replicas: &ReplicaManager, image: &MetadataImage, scope: Scope) -> Self {
        let (node, disk) = (
            replicas.replication().node,
            &replicas.replication().disk_space,
        );
        let disks = disk.latest().map(|space| {
            let (total, usable) = (space.total, disk.usable(space));
            (node, Disk { total, usable })
        });
        let held = match scope {
            Scope::None => Vec::new(),
            Scope::Moving | Scope::All => replicas.all(),
        };
        let sizes = held.iter().filter_map(|partition| {
            let (topic, id) = partition.key();
            let state = image.topic_by_id(topic)?.partition(id)?;
            let is_moving = state.reassignment.is_some() || image.planned_move(topic, id).is_some();
            (scope == Scope::All || is_moving).then(|| ((topic, id), partition.size_bytes()))
        });
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            usage: Usage {
                disks: disks.into_iter().collect_btree(),
                sizes: sizes.collect_btree(),
            },
        }
    }

    fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        w.u8(VERSION);
        w.str(&self.version);
        self.usage.write(&mut w);
        w.bytes.into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        read_version(&mut r)?;
        let report = Self {
            version: r.str()?,
            usage: Usage::read(&mut r)?,
        };
        r.end()?;
        Ok(report)
    }
}

fn read_version(r: &mut Reader<'_>) -> Result<(), DecodeError> {
    match r.u8()? {
        VERSION => Ok(()),
        version => Err(DecodeError::UnsupportedVersion {
            what: "a node report",
            version,
            newest: VERSION,
        }),
    }
}

/// Answers another node.
pub(crate) fn answer(
    replicas: &ReplicaManager,
    image: &MetadataImage,
    body: &[u8],
) -> Result<Bytes, DecodeError> {
    let mut r = Reader::new(body);
    read_version(&mut r)?;
    let scope = [Scope::None, Scope::Moving, Scope::All].get(usize::from(r.u8()?));
    let scope = *scope.ok_or(DecodeError::Invalid {
        what: "scope of a node report",
    })?;
    r.end()?;
    Ok(NodeReport::of(replicas, image, scope).encode())
}

/// The highest level of `chronik.version` that a broker supports.
pub(crate) fn level_max(broker: &BrokerRegistration) -> i16 {
    let mut features = broker.features.iter();
    let feature = features.find(|feature| feature.name == ChronikVersion::NAME);
    feature.map_or(0, |feature| feature.max)
}

/// Whether a broker is expected to answer with a report.
pub(crate) fn reports(broker: &BrokerRegistration) -> bool {
    !broker.fenced && level_max(broker) >= ChronikVersion::Operations as i16
}

impl Broker {
    /// The reports of this node and of those others that answer within `limit`.
    pub(crate) async fn node_reports(
        &self,
        image: &MetadataImage,
        scope: Scope,
        limit: Duration,
    ) -> BTreeMap<NodeId, NodeReport> {
        let (me, clock) = (self.config.node_id, &self.env.clock);
        let body = Bytes::from(vec![VERSION, scope as u8]);
        let others = image.brokers().filter(|b| b.node != me && reports(b));
        let calls = others.filter_map(|broker| {
            let address = self.peers.address(broker.node)?;
            let (channel, key) = (Channel::Control, PeerApiKey::NodeReport);
            let call = self
                .peers
                .call(broker.node, &address, channel, key, body.clone());
            Some((broker.node, call))
        });
        let calls: Vec<_> = calls.collect();
        let mut reports = BTreeMap::from([(me, NodeReport::of(&self.replicas, image, scope))]);
        let deadline = clock.now() + limit;
        for (node, call) in calls {
            let answer = tokio::select! {
                biased;
                answer = call => answer.ok(),
                () = clock.sleep_until(deadline) => None,
            };
            if let Some(Ok(report)) = answer.map(|bytes| NodeReport::decode(&bytes)) {
                reports.insert(node, report);
            }
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::{PartitionId, TopicId, Uuid};

    use super::*;

    #[test]
    fn a_stored_report_of_version_0_is_read() {
        let stored: &[&[u8]] = &[
            b"\0\0\0\0\x031.2",
            b"\0\0\0\x01\0\0\0\x04\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x08",
            b"\0\0\0\x01aaaaaaaaaaaaaaaa\0\0\0\x02\0\0\0\0\0\0\0\x07",
        ];
        let key = (
            TopicId::new(Uuid::from_bytes([b'a'; 16])),
            PartitionId::new(2),
        );
        let report = NodeReport {
            version: "1.2".to_owned(),
            usage: Usage {
                disks: [(
                    NodeId::new(4),
                    Disk {
                        total: 9,
                        usable: 8,
                    },
                )]
                .into(),
                sizes: [(key, 7)].into(),
            },
        };
        assert_eq!(NodeReport::decode(&stored.concat()).unwrap(), report);
        assert_eq!(report.encode(), stored.concat());
    }
}
