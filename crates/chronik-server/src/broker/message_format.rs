//! Encodes and decodes peer messages that begin with a version byte and have only one version.

use bytes::Bytes;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{PartitionId, TopicId};

/// The version of a family of messages, and the name that error messages use for the family.
pub(crate) struct MessageFormat {
    pub(crate) what: &'static str,
    pub(crate) version: u8,
}

impl MessageFormat {
    pub(crate) fn encode(&self, write: impl FnOnce(&mut Writer)) -> Bytes {
        let mut w = Writer::default();
        w.u8(self.version);
        write(&mut w);
        w.bytes.into()
    }

    /// Decodes a message. Fails if the message has a different version or has trailing bytes.
    pub(crate) fn decode<'a, T>(
        &self,
        bytes: &'a [u8],
        read: impl FnOnce(&mut Reader<'a>) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        let mut r = Reader::new(bytes);
        let version = r.u8()?;
        if version != self.version {
            return Err(DecodeError::UnsupportedVersion {
                what: self.what,
                version,
                newest: self.version,
            });
        }
        let message = read(&mut r)?;
        r.end()?;
        Ok(message)
    }

    /// Encodes a request that is a list of partitions.
    pub(super) fn encode_partitions(&self, partitions: &[(TopicId, PartitionId)]) -> Bytes {
        self.encode(|w| {
            w.list(partitions.iter(), |w, (topic, partition)| {
                w.uuid(topic.get());
                w.i32(partition.get());
            });
        })
    }

    pub(super) fn decode_partitions(
        &self,
        bytes: &[u8],
    ) -> Result<Vec<(TopicId, PartitionId)>, DecodeError> {
        self.decode(bytes, |r| {
            r.list(|r| Ok((TopicId::new(r.uuid()?), PartitionId::new(r.i32()?))))
        })
    }
}
