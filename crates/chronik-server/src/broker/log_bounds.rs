//! Finds the log start offset and the high watermark of any partition in the cluster. They are used to compute the lag
//! of groups.
//!
//! ```text
//! request:  version u8, list of (topic id, partition i32)
//! response: version u8, list of optional (log start offset i64, high watermark i64) in the order of the request
//! ```
//! A request is sent to the leader only if no in-sync replica on this node knows both offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_types::codec::DecodeError;
use chronik_types::{AnyError, NodeId, Offset, PartitionId, TopicId};

use super::Broker;
use super::message_format::MessageFormat;
use crate::coordinator::BoundsSource;
use crate::peer::{Channel, PeerApiKey};

const FORMAT: MessageFormat = MessageFormat {
    what: "a message about log bounds",
    version: 0,
};
const RESPONSE_MAX: Duration = Duration::from_secs(3);

type Key = (TopicId, PartitionId);
/// The range from the log start offset to the high watermark.
type Bounds = Range<Offset>;

impl Broker {
    /// Returns the bounds of the partitions. A partition is left out if it is offline, or if its leader does not
    /// respond in time.
    pub(crate) async fn log_bounds(&self, partitions: BTreeSet<Key>) -> BTreeMap<Key, Bounds> {
        let image = self.image();
        let clock = &self.env.clock;
        let mut found = BTreeMap::new();
        let mut remote = BTreeMap::<NodeId, Vec<Key>>::new();
        for key in partitions {
            let local = self.local_bounds(&image, key);
            // Only the leader of a tiered partition is sure to know its start offset.
            let knows_start = || {
                self.replicas
                    .get(key.0, key.1)
                    .is_ok_and(|held| held.known_start().is_some())
            };
            let is_complete = local.is_some() && knows_start();
            found.extend(local.map(|bounds| (key, bounds)));
            if !is_complete && let Some(leader) = self.remote_leader(&image, key) {
                remote.entry(leader).or_default().push(key);
            }
        }
        let mut calls = Vec::new();
        for (node, keys) in remote {
            if let Some(address) = self.peers.address(node) {
                let channel = Channel::Console;
                let key = PeerApiKey::LogBounds;
                let call = self.peers.call(
                    node,
                    &address,
                    channel,
                    key,
                    FORMAT.encode_partitions(&keys),
                );
                calls.push((keys, call));
            }
        }
        let deadline = clock.now() + RESPONSE_MAX;
        for (keys, call) in calls {
            let response = tokio::select! {
                biased;
                response = call => response.ok(),
                () = clock.sleep_until(deadline) => None,
            };
            let reported = response.and_then(|bytes| decode_response(&bytes).ok());
            let reported = keys.into_iter().zip(reported.unwrap_or_default());
            found.extend(reported.filter_map(|(key, bounds)| Some((key, bounds?))));
        }
        found
    }

    /// Responds to another node's request for log bounds.
    pub(crate) fn serve_log_bounds(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let keys = FORMAT.decode_partitions(body)?;
        let image = self.image();
        let bounds = keys.into_iter().map(|key| self.local_bounds(&image, key));
        Ok(encode_response(&bounds.collect::<Vec<_>>()))
    }

    /// Returns the bounds of this node's replica. Returns `None` if the replica is offline. Also returns `None` if the
    /// replica is outside the ISR, because it may then lack most of the log. The start offset of a tiered partition is
    /// recorded in the manifest, and a follower may not know it. Such a follower reports 0, as if no record had been
    /// deleted.
    fn local_bounds(&self, image: &MetadataImage, (topic, id): Key) -> Option<Bounds> {
        let state = image.topic_by_id(topic)?.partition(id)?;
        let replica = self.replicas.get(topic, id).ok()?;
        let is_current = state.isr.contains(&self.config.node_id) && replica.check_online().is_ok();
        is_current.then(|| replica.known_start().unwrap_or_default()..replica.high_watermark())
    }

    fn remote_leader(&self, image: &MetadataImage, (topic, id): Key) -> Option<NodeId> {
        let leader = image.topic_by_id(topic)?.partition(id)?.leader?;
        (leader != self.config.node_id).then_some(leader)
    }
}

impl BoundsSource for Broker {
    async fn bounds(&self, partitions: BTreeSet<Key>) -> BTreeMap<Key, Bounds> {
        self.log_bounds(partitions).await
    }
}

fn encode_response(all: &[Option<Bounds>]) -> Bytes {
    FORMAT.encode(|w| {
        w.list(all.iter(), |w, bounds| {
            w.option(bounds.as_ref(), |w, bounds| {
                w.i64(bounds.start.get());
                w.i64(bounds.end.get());
            });
        });
    })
}

fn decode_response(bytes: &[u8]) -> Result<Vec<Option<Bounds>>, DecodeError> {
    FORMAT.decode(bytes, |r| {
        r.list(|r| r.option(|r| Ok(Offset::new(r.i64()?)..Offset::new(r.i64()?))))
    })
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    #[test]
    fn stored_messages_of_version_0_are_read() {
        let request = b"\0\0\0\0\x01aaaaaaaaaaaaaaaa\0\0\0\x02";
        let topic = TopicId::new(Uuid::from_bytes([b'a'; 16]));
        let key = (topic, PartitionId::new(2));
        assert_eq!(FORMAT.decode_partitions(request), Ok(vec![key]));
        assert_eq!(FORMAT.encode_partitions(&[key]), request[..]);

        let response = b"\0\0\0\0\x02\0\x01\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x09";
        let bounds = vec![None, Some(Offset::new(3)..Offset::new(9))];
        assert_eq!(encode_response(&bounds), response[..]);
        assert_eq!(decode_response(response), Ok(bounds));
    }
}
