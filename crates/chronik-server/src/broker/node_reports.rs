//! The report that a node sends to its peers: its version, its disk, the sizes of its replicas, and its backup.
//!
//! ```text
//! request:  version u8, scope u8
//! response: version u8, software version string, usage, option backup
//! backup:   node i32, url string, store id uuid, interval i64, partitions i32, lag in offsets i64, lag in ms i64,
//!           option lagging partition, age of the round i64, is behind bool, option error,
//!           list of incomplete topic, list of shortened partition, restore window i64
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{BrokerRegistration, Disk, MetadataImage, Usage};
use chronik_protocol::Str;
use chronik_protocol::generated::describe_operations_response::NodeBackup;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{ChronikVersion, CollectBTree, NodeId};

use super::Broker;
use super::message_format::MessageFormat;
use crate::peer::{Channel, PeerApiKey};

const FORMAT: MessageFormat = MessageFormat {
    what: "a node report",
    version: 2,
};

/// Selects the replicas whose sizes a report includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    None = 0,
    /// The replicas of partitions that are moving, or are queued to move.
    Moving = 1,
    All = 2,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct NodeReport {
    pub(crate) version: String,
    pub(crate) usage: Usage,
    pub(crate) backup: Option<NodeBackup>,
}

impl NodeReport {
    fn of(broker: &Broker, image: &MetadataImage, scope: Scope) -> Self {
        let replicas = &broker.replicas;
        let node = replicas.replication().node;
        let disk = &replicas.replication().disk_space;
        let disks = disk.latest().map(|space| {
            let total = space.total;
            let usable = disk.usable(space);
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
            backup: None,
        }
    }

    fn encode(&self) -> Bytes {
        FORMAT.encode(|w| {
            w.str(&self.version);
            self.usage.write(w);
            w.option(self.backup.as_ref(), write_backup);
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        FORMAT.decode(bytes, |r| {
            Ok(Self {
                version: r.str()?,
                usage: Usage::read(r)?,
                backup: r.option(read_backup)?,
            })
        })
    }
}

fn write_backup(w: &mut Writer, status: &NodeBackup) {
    w.i32(status.node_id);
    w.str(&status.url);
    w.uuid(status.store_id);
    w.i64(status.interval_ms);
    w.i32(status.partitions);
    w.i64(status.lag_offsets);
    w.i64(status.lag_ms);
    w.option(status.lagging_partition.as_deref(), Writer::str);
    w.i64(status.round_age_ms);
    w.bool(status.behind);
    w.option(status.error.as_deref(), Writer::str);
    for names in [&status.incomplete_topics, &status.shortened_partitions] {
        w.list(names.iter(), |w, name| w.str(name));
    }
    w.i64(status.window_ms);
}

fn read_backup(r: &mut Reader<'_>) -> Result<NodeBackup, DecodeError> {
    let text = |r: &mut Reader<'_>| r.str().map(Str::from);
    Ok(NodeBackup {
        node_id: r.i32()?,
        url: text(r)?,
        store_id: r.uuid()?,
        interval_ms: r.i64()?,
        partitions: r.i32()?,
        lag_offsets: r.i64()?,
        lag_ms: r.i64()?,
        lagging_partition: r.option(text)?,
        round_age_ms: r.i64()?,
        behind: r.bool()?,
        error: r.option(text)?,
        incomplete_topics: r.list(text)?,
        shortened_partitions: r.list(text)?,
        window_ms: r.i64()?,
    })
}

/// Responds to another node's request for a report.
pub(crate) fn answer(
    broker: &Broker,
    image: &MetadataImage,
    backup: Option<NodeBackup>,
    body: &[u8],
) -> Result<Bytes, DecodeError> {
    let scope = FORMAT.decode(body, Reader::u8)?;
    let scope = [Scope::None, Scope::Moving, Scope::All].get(usize::from(scope));
    let scope = *scope.ok_or(DecodeError::Invalid {
        what: "scope of a node report",
    })?;
    let report = NodeReport::of(broker, image, scope);
    Ok(NodeReport { backup, ..report }.encode())
}

/// The highest level of `chronik.version` that a broker supports.
pub(crate) fn level_max(broker: &BrokerRegistration) -> i16 {
    let mut features = broker.features.iter();
    let feature = features.find(|feature| feature.name == ChronikVersion::NAME);
    feature.map_or(0, |feature| feature.max)
}

impl Broker {
    /// Returns the reports of this node and of the other nodes that respond within `limit`. This node's own report has
    /// no backup status.
    pub(crate) async fn node_reports(
        &self,
        image: &MetadataImage,
        scope: Scope,
        limit: Duration,
    ) -> BTreeMap<NodeId, NodeReport> {
        let me = self.config.node_id;
        let clock = &self.env.clock;
        let others = image.brokers().filter(|b| b.node != me && !b.fenced);
        let calls = others.filter_map(|broker| {
            let address = self.peers.address(broker.node)?;
            let channel = Channel::Control;
            let key = PeerApiKey::NodeReport;
            let body = FORMAT.encode(|w| w.u8(scope as u8));
            let call = self.peers.call(broker.node, &address, channel, key, body);
            Some((broker.node, call))
        });
        let calls: Vec<_> = calls.collect();
        let mut reports = BTreeMap::from([(me, NodeReport::of(self, image, scope))]);
        let deadline = clock.now() + limit;
        for (node, call) in calls {
            let response = tokio::select! {
                biased;
                response = call => response.ok(),
                () = clock.sleep_until(deadline) => None,
            };
            if let Some(Ok(report)) = response.map(|bytes| NodeReport::decode(&bytes)) {
                reports.insert(node, report);
            }
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    #[test]
    fn a_stored_report_is_read() {
        let stored: &[&[u8]] = &[
            b"\x02\0\0\0\x031.2\0\0\0\0\0\0\0\0",
            b"\x01\0\0\0\x04\0\0\0\x01uaaaaaaaaaaaaaaaa\0\0\0\0\0\0\0\x05\0\0\0\x06",
            b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x08\x01\0\0\0\x01p\0\0\0\0\0\0\0\x09",
            b"\x01\x01\0\0\0\x01e\0\0\0\x01\0\0\0\x01t\0\0\0\x01\0\0\0\x01s",
            b"\0\0\0\0\0\0\0\x0a",
        ];
        let backup = NodeBackup {
            node_id: 4,
            url: "u".into(),
            store_id: Uuid::from_bytes([b'a'; 16]),
            interval_ms: 5,
            partitions: 6,
            lag_offsets: 7,
            lag_ms: 8,
            lagging_partition: Some("p".into()),
            round_age_ms: 9,
            behind: true,
            error: Some("e".into()),
            incomplete_topics: vec!["t".into()],
            shortened_partitions: vec!["s".into()],
            window_ms: 10,
        };
        let report = NodeReport::decode(&stored.concat()).unwrap();
        assert_eq!(report.backup, Some(backup));
        assert_eq!(report.encode(), stored.concat());
    }
}
