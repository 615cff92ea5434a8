//! The wire format of the responses to a node that forwarded a request.
//!
//! ```text
//! response: kind u8 (the same as its request), version u8, body
//! result:   ok bool, then the value, or an error: code i16, message option string
//! ```
//! Upholds invariant I14: malformed bytes are refused, and decoding allocates no more memory than the bytes could hold.
//! Out of scope: a length and a checksum, which belong to the enclosing message. A partition's ongoing reassignment is
//! not encoded either, because the leader serves all assigned replicas and does not need to know about it.

#[cfg(test)]
mod tests;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{
    BrokerEpoch, CollectBTree, ErrorCode, PartitionId, ProducerId, Timestamp, TopicId,
};

use super::{
    AlterPartitionResults, BalancedLeaders, ControllerResponse, CreatedTopic, DeletedTopic,
    PartitionResults, ProducerIdBlock,
};
use crate::acl::Acl;
use crate::error::{ApiError, ItemResult};
use crate::operation::{AdvanceMovesResult, Plan};
use crate::record::{ConfigResource, PartitionRegistration, read_topic_name};
use crate::request::{RequestKind, TopicRef};

impl ControllerResponse {
    const fn kind(&self) -> RequestKind {
        match self {
            Self::CreateCluster(_) => RequestKind::CreateCluster,
            Self::RegisterBroker(_) => RequestKind::RegisterBroker,
            Self::UpdateBrokerStatus(_) => RequestKind::UpdateBrokerStatus,
            Self::RemoveBroker(_) => RequestKind::RemoveBroker,
            Self::CreateAcls(_) => RequestKind::CreateAcls,
            Self::DeleteAcls(_) => RequestKind::DeleteAcls,
            Self::CreateTopics(_) => RequestKind::CreateTopics,
            Self::DeleteTopics(_) => RequestKind::DeleteTopics,
            Self::AlterTrash(_) => RequestKind::AlterTrash,
            Self::CreatePartitions(_) => RequestKind::CreatePartitions,
            Self::IncrementalAlterConfigs(_) => RequestKind::IncrementalAlterConfigs,
            Self::AlterClientQuotas(_) => RequestKind::AlterClientQuotas,
            Self::AllocateProducerIds(_) => RequestKind::AllocateProducerIds,
            Self::AlterPartition(_) => RequestKind::AlterPartition,
            Self::ElectLeaders(_) => RequestKind::ElectLeaders,
            Self::AlterPartitionReassignments(_) => RequestKind::AlterPartitionReassignments,
            Self::AlterScramCredentials(_) => RequestKind::AlterScramCredentials,
            Self::CreateAdmin(_) => RequestKind::CreateAdmin,
            Self::AlterToken(_) => RequestKind::AlterToken,
            Self::BalanceLeaders(_) => RequestKind::BalanceLeaders,
            Self::CompleteElections { .. } => RequestKind::CompleteElections,
            Self::RaiseInternalTopics { .. } => RequestKind::RaiseInternalTopics,
            Self::UpdateFeatures(_) => RequestKind::UpdateFeatures,
            Self::Operate(_) => RequestKind::Operate,
            Self::AdvanceMoves(_) => RequestKind::AdvanceMoves,
        }
    }

    /// Encodes the response.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        self.kind().write_head(&mut w, false);
        self.write_body(&mut w);
        w.bytes
    }

    fn write_body(&self, w: &mut Writer) {
        match self {
            Self::CreateCluster(result)
            | Self::UpdateBrokerStatus(result)
            | Self::RemoveBroker(result)
            | Self::UpdateFeatures(result) => write_result(w, result, write_nothing),
            Self::RegisterBroker(result) => {
                write_result(w, result, |w, broker_epoch| w.u64(broker_epoch.get()));
            }
            Self::CreateAcls(result) => write_result(w, result, |w, results| {
                w.list(results.iter(), |w, acl_result| {
                    write_result(w, acl_result, write_nothing)
                });
            }),
            Self::DeleteAcls(result) => write_result(w, result, |w, matches| {
                w.list(matches.iter(), |w, acls| {
                    w.list(acls.iter(), |w, acl| acl.write(w))
                });
            }),
            Self::CreateTopics(topics) => w.list(topics.iter(), |w, (name, result)| {
                w.str(name);
                write_result(w, result, |w, topic| topic.write(w));
            }),
            Self::DeleteTopics(topics) => w.list(topics.iter(), |w, (topic, result)| {
                topic.write(w);
                write_result(w, result, |w, topic| topic.write(w));
            }),
            Self::CreatePartitions(topics) => w.list(topics.iter(), |w, (name, result)| {
                w.str(name);
                write_result(w, result, write_nothing);
            }),
            Self::IncrementalAlterConfigs(resources) => {
                w.list(resources.iter(), |w, (resource, result)| {
                    resource.write(w);
                    write_result(w, result, write_nothing);
                });
            }
            Self::AlterClientQuotas(results) => w.list(results.iter(), |w, result| {
                write_result(w, result, write_nothing);
            }),
            Self::AllocateProducerIds(result) => write_result(w, result, |w, block| block.write(w)),
            Self::AlterPartition(result) => write_result(w, result, write_partitions),
            Self::ElectLeaders(result) | Self::AlterPartitionReassignments(result) => {
                write_result(w, result, write_partition_results);
            }
            Self::AlterScramCredentials(users) => w.list(users.iter(), |w, (user, result)| {
                w.str(user);
                write_result(w, result, write_nothing);
            }),
            Self::CreateAdmin(result) => write_result(w, result, |w, is_new| w.bool(*is_new)),
            Self::AlterToken(result) => write_result(w, result, |w, at| w.i64(at.as_millis())),
            Self::BalanceLeaders(balanced) => {
                w.count(balanced.moved);
                w.bool(balanced.are_more);
            }
            Self::CompleteElections { elected } => w.count(*elected),
            Self::RaiseInternalTopics { added } => w.count(*added),
            Self::AlterTrash(result) => write_result(w, result, write_nothing),
            Self::Operate(plan) => plan.write(w),
            Self::AdvanceMoves(advanced) => advanced.write(w),
        }
    }

    /// Decodes a response that was encoded by [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let (kind, _) = RequestKind::read_head(&mut r, "controller response")?;
        let response = Self::read_body(kind, &mut r)?;
        r.end()?;
        Ok(response)
    }

    fn read_body(kind: RequestKind, r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match kind {
            RequestKind::CreateCluster => Self::CreateCluster(read_result(r, read_nothing)?),
            RequestKind::RegisterBroker => {
                Self::RegisterBroker(read_result(r, |r| Ok(BrokerEpoch::new(r.u64()?)))?)
            }
            RequestKind::UpdateBrokerStatus => {
                Self::UpdateBrokerStatus(read_result(r, read_nothing)?)
            }
            RequestKind::RemoveBroker => Self::RemoveBroker(read_result(r, read_nothing)?),
            RequestKind::CreateAcls => Self::CreateAcls(read_result(r, |r| {
                r.list(|r| read_result(r, read_nothing))
            })?),
            RequestKind::DeleteAcls => {
                Self::DeleteAcls(read_result(r, |r| r.list(|r| r.list(Acl::read)))?)
            }
            RequestKind::CreateTopics => {
                Self::CreateTopics(r.list(|r| Ok((r.str()?, read_result(r, CreatedTopic::read)?)))?)
            }
            RequestKind::DeleteTopics => Self::DeleteTopics(
                r.list(|r| Ok((TopicRef::read(r)?, read_result(r, DeletedTopic::read)?)))?,
            ),
            RequestKind::CreatePartitions => {
                Self::CreatePartitions(r.list(|r| Ok((r.str()?, read_result(r, read_nothing)?)))?)
            }
            RequestKind::IncrementalAlterConfigs => Self::IncrementalAlterConfigs(
                r.list(|r| Ok((ConfigResource::read(r)?, read_result(r, read_nothing)?)))?,
            ),
            RequestKind::AlterClientQuotas => {
                Self::AlterClientQuotas(r.list(|r| read_result(r, read_nothing))?)
            }
            RequestKind::AllocateProducerIds => {
                Self::AllocateProducerIds(read_result(r, ProducerIdBlock::read)?)
            }
            RequestKind::AlterPartition => Self::AlterPartition(read_result(r, read_partitions)?),
            RequestKind::ElectLeaders => {
                Self::ElectLeaders(read_result(r, read_partition_results)?)
            }
            RequestKind::AlterPartitionReassignments => {
                Self::AlterPartitionReassignments(read_result(r, read_partition_results)?)
            }
            RequestKind::AlterScramCredentials => Self::AlterScramCredentials(
                r.list(|r| Ok((r.str()?, read_result(r, read_nothing)?)))?,
            ),
            RequestKind::CreateAdmin => Self::CreateAdmin(read_result(r, |r| r.bool())?),
            RequestKind::AlterToken => {
                Self::AlterToken(read_result(r, |r| r.i64().map(Timestamp::from_millis))?)
            }
            RequestKind::BalanceLeaders => Self::BalanceLeaders(BalancedLeaders {
                moved: r.u32()? as usize,
                are_more: r.bool()?,
            }),
            RequestKind::CompleteElections => Self::CompleteElections {
                elected: r.u32()? as usize,
            },
            RequestKind::RaiseInternalTopics => Self::RaiseInternalTopics {
                added: r.u32()? as usize,
            },
            RequestKind::UpdateFeatures => Self::UpdateFeatures(read_result(r, read_nothing)?),
            RequestKind::AlterTrash => Self::AlterTrash(read_result(r, read_nothing)?),
            RequestKind::Operate => Self::Operate(Plan::read(r)?),
            RequestKind::AdvanceMoves => Self::AdvanceMoves(AdvanceMovesResult::read(r)?),
        })
    }
}

fn write_result<T>(w: &mut Writer, result: &ItemResult<T>, write: impl FnOnce(&mut Writer, &T)) {
    w.bool(result.is_ok());
    match result {
        Ok(value) => write(w, value),
        Err(error) => error.write(w),
    }
}

fn read_result<T>(
    r: &mut Reader<'_>,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<ItemResult<T>, DecodeError> {
    Ok(if r.bool()? {
        Ok(read(r)?)
    } else {
        Err(ApiError::read(r)?)
    })
}

fn write_nothing(_: &mut Writer, (): &()) {}

fn read_nothing(_: &mut Reader<'_>) -> Result<(), DecodeError> {
    Ok(())
}

/// The version in which partition states are encoded in responses.
const PARTITION_VERSION: u8 = 1;

fn write_partitions(w: &mut Writer, topics: &AlterPartitionResults) {
    w.list(topics.iter(), |w, (topic, partitions)| {
        w.uuid(topic.get());
        w.list(partitions.iter(), |w, (partition, result)| {
            w.i32(partition.get());
            write_result(w, result, |w, state| state.write(w, PARTITION_VERSION));
        });
    });
}

fn read_partitions(r: &mut Reader<'_>) -> Result<AlterPartitionResults, DecodeError> {
    let partition = |r: &mut Reader<'_>| {
        let id = PartitionId::new(r.i32()?);
        let state = |r: &mut Reader<'_>| PartitionRegistration::read(r, PARTITION_VERSION);
        Ok((id, read_result(r, state)?))
    };
    let topics = r.list(|r| Ok((TopicId::new(r.uuid()?), r.list(partition)?)))?;
    Ok(topics.into_iter().collect_btree())
}

fn write_partition_results(w: &mut Writer, topics: &PartitionResults) {
    w.list(topics.iter(), |w, (name, partitions)| {
        w.str(name);
        w.list(partitions.iter(), |w, (partition, result)| {
            w.i32(partition.get());
            write_result(w, result, write_nothing);
        });
    });
}

fn read_partition_results(r: &mut Reader<'_>) -> Result<PartitionResults, DecodeError> {
    let partition = |r: &mut Reader<'_>| {
        let id = PartitionId::new(r.i32()?);
        Ok((id, read_result(r, read_nothing)?))
    };
    r.list(|r| Ok((r.str()?, r.list(partition)?)))
}

impl ApiError {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.i16(self.code.code());
        w.option(self.message.as_deref(), Writer::str);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            code: ErrorCode::from_code(r.i16()?)
                .ok_or(DecodeError::Invalid { what: "error code" })?,
            message: r.option(Reader::str)?,
        })
    }
}

impl CreatedTopic {
    fn write(&self, w: &mut Writer) {
        w.uuid(self.id.get());
        w.i32(self.partitions);
        w.i16(self.replication_factor);
        w.list(self.configs.iter(), |w, (name, value)| {
            w.str(name);
            w.str(value);
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: TopicId::new(r.uuid()?),
            partitions: r.i32()?,
            replication_factor: r.i16()?,
            configs: r
                .list(|r| Ok((r.str()?, r.str()?)))?
                .into_iter()
                .collect_btree(),
        })
    }
}

impl DeletedTopic {
    fn write(&self, w: &mut Writer) {
        w.uuid(self.id.get());
        w.str(self.name.as_str());
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: TopicId::new(r.uuid()?),
            name: read_topic_name(r)?,
        })
    }
}

impl ProducerIdBlock {
    fn write(&self, w: &mut Writer) {
        w.i64(self.start.get());
        w.i32(self.len);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            start: ProducerId::new(r.i64()?),
            len: r.i32()?,
        })
    }
}
