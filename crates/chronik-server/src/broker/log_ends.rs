//! Collects the log ends of the replicas of offline partitions, for an unclean election.
//!
//! ```text
//! request:  version u8, list of (topic id, partition i32)
//! response: version u8, list of log ends in the order of the request
//! ```
//! Out of scope: the choice among the replicas (`chronik-controller`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::{LogEnd, LogEnds};
use chronik_types::codec::DecodeError;
use chronik_types::{AnyError, Offset, PartitionId, TopicId};

use super::Broker;
use super::message_format::MessageFormat;
use crate::peer::{Channel, PeerApiKey};

const FORMAT: MessageFormat = MessageFormat {
    what: "a message about log ends",
    version: 0,
};
/// How long to wait for the other nodes. If a node does not respond in time, the controller elects no leader for any
/// partition with a replica on that node.
const RESPONSE_MAX: Duration = Duration::from_secs(3);

impl Broker {
    /// Returns the log ends of the running replicas of offline partitions. `topics` selects the partitions, and `None`
    /// selects all offline partitions.
    pub(crate) async fn log_ends(
        self: &Arc<Self>,
        topics: Option<&[(String, Vec<PartitionId>)]>,
    ) -> LogEnds {
        self.wait_for_read_barrier().await;
        let image = self.image();
        let clock = &self.env.clock;
        let mut ends = LogEnds::new();
        let mut calls = Vec::new();
        for (node, logs) in image.logs_to_compare(topics) {
            if node == self.config.node_id {
                ends.extend(
                    logs.iter()
                        .map(|log| ((log.0, log.1, node), self.log_end(*log))),
                );
            } else if let Some(address) = self.peers.address(node) {
                let channel = Channel::Control;
                let key = PeerApiKey::LogEnds;
                let call = self.peers.call(
                    node,
                    &address,
                    channel,
                    key,
                    FORMAT.encode_partitions(&logs),
                );
                calls.push((node, logs, call));
            }
        }
        let deadline = clock.now() + RESPONSE_MAX;
        for (node, logs, call) in calls {
            let response = tokio::select! {
                biased;
                response = call => response.ok(),
                () = clock.sleep_until(deadline) => None,
            };
            let reported = response.and_then(|bytes| decode_response(&bytes).ok());
            let replicas = logs.into_iter().map(|(topic, id)| (topic, id, node));
            ends.extend(replicas.zip(reported.unwrap_or_default()));
        }
        ends
    }

    /// Responds to another node's request for log ends.
    pub(crate) fn serve_log_ends(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let logs = FORMAT.decode_partitions(body)?;
        let ends: Vec<_> = logs.into_iter().map(|log| self.log_end(log)).collect();
        Ok(encode_response(&ends))
    }

    pub(super) fn log_end(&self, (topic, partition): (TopicId, PartitionId)) -> LogEnd {
        let log = self.replicas.logs().get(topic, partition);
        let end = log.as_ref().map(|log| log.end_as_leader().ok());
        let (last_epoch, offset) = end.flatten().unwrap_or((None, Offset::ZERO));
        LogEnd {
            is_usable: end != Some(None) && log.is_none_or(|log| !log.is_offline()),
            last_epoch,
            offset,
        }
    }
}

fn encode_response(ends: &[LogEnd]) -> Bytes {
    FORMAT.encode(|w| w.list(ends.iter(), |w, end| end.write(w)))
}

fn decode_response(bytes: &[u8]) -> Result<Vec<LogEnd>, DecodeError> {
    FORMAT.decode(bytes, |r| r.list(LogEnd::read))
}

#[cfg(test)]
mod tests {
    use chronik_types::{LeaderEpoch, Uuid};

    use super::*;

    #[test]
    fn stored_messages_of_version_0_are_read() {
        let request = b"\0\0\0\0\x01aaaaaaaaaaaaaaaa\0\0\0\x02";
        let log = (
            TopicId::new(Uuid::from_bytes([b'a'; 16])),
            PartitionId::new(2),
        );
        assert_eq!(FORMAT.decode_partitions(request), Ok(vec![log]));
        assert_eq!(FORMAT.encode_partitions(&[log]), request[..]);

        let response = b"\0\0\0\0\x01\x01\x01\0\0\0\x03\0\0\0\0\0\0\0\x09";
        let end = LogEnd {
            is_usable: true,
            last_epoch: Some(LeaderEpoch::new(3)),
            offset: Offset::new(9),
        };
        assert_eq!(decode_response(response), Ok(vec![end]));
        assert_eq!(encode_response(&[end]), response[..]);
    }
}
