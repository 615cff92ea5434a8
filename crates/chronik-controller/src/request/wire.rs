//! The wire format of the requests that a node forwards to the active controller.
//!
//! ```text
//! request: kind u8, version u8, body (the fields in the order of their declaration)
//! ```
//! Upholds invariant I14: malformed bytes are refused, and decoding allocates no more memory than the bytes could hold.
//! Out of scope: a length and a checksum, which belong to the enclosing message.

#[cfg(test)]
mod tests;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{
    AsideCause, BrokerEpoch, ClusterId, CollectBTree, DirectoryId, DiskFault, LeaderEpoch,
    PartitionEpoch, PartitionId, TopicId,
};

use super::{
    AlterConfigOp, AlterPartition, AlterPartitionItem, AlterPartitionReassignments,
    ConfigAlteration, ControllerRequest, CreatableTopic, CreateCluster, CreatePartitions,
    CreatePartitionsTopic, CreateTopics, DeleteTopics, DirectoryState, ElectLeaders, ElectionType,
    FeatureUpdate, IncrementalAlterConfigs, PartitionReassignment, RegisterBroker, RequestKind,
    TopicRef, UpdateBrokerStatus, UpdateFeatures, UpgradeType, WantedReplicas, WantedStatus,
};
use crate::acl::{Acl, AclFilter};
use crate::credentials::{AlterScramCredentials, AlterToken, CreateAdmin};
use crate::log_ends;
use crate::log_ends::choice::ChosenLeader;
use crate::operation::Operate;
use crate::quota::AlterClientQuotas;
use crate::record::{
    ConfigResource, Listener, SupportedFeature, durability_from_number, durability_number,
};
use crate::trash::{AlterTrash, Author};

impl ControllerRequest {
    /// Encodes the request.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        let author = match self {
            Self::DeleteTopics(request) => request.author.as_ref(),
            Self::IncrementalAlterConfigs(request) => request.author.as_ref(),
            _ => None,
        };
        self.kind().write_head(&mut w, author.is_some());
        match self {
            Self::CreateCluster(request) => request.write(&mut w),
            Self::RegisterBroker(request) => request.write(&mut w),
            Self::UpdateBrokerStatus(request) => request.write(&mut w),
            Self::RemoveBroker { node } => w.node(*node),
            Self::CreateAcls(acls) => w.list(acls.iter(), |w, acl| acl.write(w)),
            Self::DeleteAcls(filters) => w.list(filters.iter(), |w, filter| filter.write(w)),
            Self::CreateTopics(request) => {
                w.list(request.topics.iter(), |w, topic| topic.write(w));
                w.bool(request.validate_only);
            }
            Self::DeleteTopics(request) => {
                w.list(request.topics.iter(), |w, topic| topic.write(w));
                author.iter().for_each(|author| author.write(&mut w));
            }
            Self::AlterTrash(request) => request.write(&mut w),
            Self::CreatePartitions(request) => {
                w.list(request.topics.iter(), |w, topic| topic.write(w));
                w.bool(request.validate_only);
            }
            Self::IncrementalAlterConfigs(request) => {
                w.list(request.resources.iter(), |w, resource| resource.write(w));
                w.bool(request.validate_only);
                author.iter().for_each(|author| author.write(&mut w));
            }
            Self::AlterClientQuotas(request) => request.write(&mut w),
            Self::AllocateProducerIds { node, broker_epoch } => {
                w.node(*node);
                w.u64(broker_epoch.get());
            }
            Self::AlterPartition(request) => request.write(&mut w),
            Self::ElectLeaders(request) => request.write(&mut w),
            Self::AlterPartitionReassignments(request) => request.write(&mut w),
            Self::AlterScramCredentials(request) => request.write(&mut w),
            Self::CreateAdmin(request) => request.write(&mut w),
            Self::AlterToken(request) => request.write(&mut w),
            Self::BalanceLeaders => {}
            Self::CompleteElections(chosen) => w.list(chosen.iter(), |w, chosen| chosen.write(w)),
            Self::RaiseInternalTopics { wanted } => {
                w.list(wanted.iter(), |w, wanted| wanted.write(w));
            }
            Self::UpdateFeatures(request) => {
                w.list(request.updates.iter(), |w, update| update.write(w));
                w.bool(request.validate_only);
            }
            Self::Operate(request) => request.write(&mut w),
            Self::AdvanceMoves { concurrent_max } => w.u32(*concurrent_max),
        }
        w.bytes
    }

    /// Decodes a request that was encoded by [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let (kind, has_author) = RequestKind::read_head(&mut r, "controller request")?;
        let request = Self::read_body(kind, has_author, &mut r)?;
        r.end()?;
        Ok(request)
    }

    fn read_body(
        kind: RequestKind,
        has_author: bool,
        r: &mut Reader<'_>,
    ) -> Result<Self, DecodeError> {
        Ok(match kind {
            RequestKind::CreateCluster => Self::CreateCluster(CreateCluster::read(r)?),
            RequestKind::RegisterBroker => Self::RegisterBroker(RegisterBroker::read(r)?),
            RequestKind::UpdateBrokerStatus => {
                Self::UpdateBrokerStatus(UpdateBrokerStatus::read(r)?)
            }
            RequestKind::RemoveBroker => Self::RemoveBroker { node: r.node()? },
            RequestKind::CreateAcls => Self::CreateAcls(r.list(Acl::read)?),
            RequestKind::DeleteAcls => Self::DeleteAcls(r.list(AclFilter::read)?),
            RequestKind::CreateTopics => Self::CreateTopics(CreateTopics {
                topics: r.list(CreatableTopic::read)?,
                validate_only: r.bool()?,
            }),
            RequestKind::DeleteTopics => Self::DeleteTopics(DeleteTopics {
                topics: r.list(TopicRef::read)?,
                author: has_author.then(|| Author::read(r)).transpose()?,
            }),
            RequestKind::AlterTrash => Self::AlterTrash(AlterTrash::read(r)?),
            RequestKind::CreatePartitions => Self::CreatePartitions(CreatePartitions {
                topics: r.list(CreatePartitionsTopic::read)?,
                validate_only: r.bool()?,
            }),
            RequestKind::IncrementalAlterConfigs => {
                Self::IncrementalAlterConfigs(IncrementalAlterConfigs {
                    resources: r.list(ConfigAlteration::read)?,
                    validate_only: r.bool()?,
                    author: has_author.then(|| Author::read(r)).transpose()?,
                })
            }
            RequestKind::AlterClientQuotas => Self::AlterClientQuotas(AlterClientQuotas::read(r)?),
            RequestKind::AllocateProducerIds => Self::AllocateProducerIds {
                node: r.node()?,
                broker_epoch: BrokerEpoch::new(r.u64()?),
            },
            RequestKind::AlterPartition => Self::AlterPartition(AlterPartition::read(r)?),
            RequestKind::ElectLeaders => Self::ElectLeaders(ElectLeaders::read(r)?),
            RequestKind::AlterPartitionReassignments => {
                Self::AlterPartitionReassignments(AlterPartitionReassignments::read(r)?)
            }
            RequestKind::AlterScramCredentials => {
                Self::AlterScramCredentials(AlterScramCredentials::read(r)?)
            }
            RequestKind::CreateAdmin => Self::CreateAdmin(Box::new(CreateAdmin::read(r)?)),
            RequestKind::AlterToken => Self::AlterToken(AlterToken::read(r)?),
            RequestKind::BalanceLeaders => Self::BalanceLeaders,
            RequestKind::Operate => Self::Operate(Operate::read(r)?),
            RequestKind::AdvanceMoves => Self::AdvanceMoves {
                concurrent_max: r.u32()?,
            },
            RequestKind::CompleteElections => Self::CompleteElections(r.list(ChosenLeader::read)?),
            RequestKind::RaiseInternalTopics => Self::RaiseInternalTopics {
                wanted: r.list(WantedReplicas::read)?,
            },
            RequestKind::UpdateFeatures => Self::UpdateFeatures(UpdateFeatures {
                updates: r.list(FeatureUpdate::read)?,
                validate_only: r.bool()?,
            }),
        })
    }
}

impl CreateCluster {
    fn write(&self, w: &mut Writer) {
        w.uuid(self.cluster_id.get());
        w.u8(durability_number(self.default_durability));
        w.list(self.features.iter(), |w, (name, level)| {
            w.str(name);
            w.i16(*level);
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster_id: ClusterId::new(r.uuid()?),
            default_durability: durability_from_number(r.u8()?)?,
            features: r.list(|r| Ok((r.str()?, r.i16()?)))?,
        })
    }
}

impl RegisterBroker {
    fn write(&self, w: &mut Writer) {
        w.node(self.node);
        w.uuid(self.cluster_id.get());
        w.uuid(self.incarnation_id);
        w.uuid(self.directory_id.get());
        self.directory_state.write(w);
        w.option(self.previous_broker_epoch, |w, broker_epoch| {
            w.u64(broker_epoch.get())
        });
        for partitions in [&self.damaged, &self.unsynced] {
            w.list(partitions.iter(), |w, (topic, partition)| {
                w.uuid(topic.get());
                w.i32(partition.get());
            });
        }
        w.list(self.listeners.iter(), |w, listener| listener.write(w));
        w.option(self.rack.as_deref(), Writer::str);
        w.list(self.features.iter(), |w, feature| feature.write(w));
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let partition =
            |r: &mut Reader<'_>| Ok((TopicId::new(r.uuid()?), PartitionId::new(r.i32()?)));
        Ok(Self {
            node: r.node()?,
            cluster_id: ClusterId::new(r.uuid()?),
            incarnation_id: r.uuid()?,
            directory_id: DirectoryId::new(r.uuid()?),
            directory_state: DirectoryState::read(r)?,
            previous_broker_epoch: r.option(|r| Ok(BrokerEpoch::new(r.u64()?)))?,
            damaged: r.list(partition)?,
            unsynced: r.list(partition)?,
            listeners: r.list(Listener::read)?,
            rack: r.option(Reader::str)?,
            features: r.list(SupportedFeature::read)?,
        })
    }
}

impl DirectoryState {
    fn write(self, w: &mut Writer) {
        w.u8(match self {
            Self::Clean => 0,
            Self::Intact => 1,
            Self::Lost => 2,
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8()? {
            0 => Ok(Self::Clean),
            1 => Ok(Self::Intact),
            2 => Ok(Self::Lost),
            _ => Err(DecodeError::Invalid {
                what: "directory state",
            }),
        }
    }
}

impl UpdateBrokerStatus {
    fn write(&self, w: &mut Writer) {
        w.node(self.node);
        w.u64(self.broker_epoch.get());
        self.status.write(w);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            node: r.node()?,
            broker_epoch: BrokerEpoch::new(r.u64()?),
            status: WantedStatus::read(r)?,
        })
    }
}

impl WantedStatus {
    fn write(self, w: &mut Writer) {
        w.u8(match self {
            Self::Unfenced => 0,
            Self::Fenced => 1,
            Self::ShuttingDown => 2,
            Self::DiskFull => 3,
            Self::DiskFreed => 4,
            Self::DiskFault(_) => 5,
            Self::Aside(_) => 6,
            Self::Unreachable => 7,
        });
        if let Self::DiskFault(fault) = self {
            DiskFault::write(fault, w);
        }
        if let Self::Aside(cause) = self {
            AsideCause::write(cause, w);
        }
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8()? {
            0 => Ok(Self::Unfenced),
            1 => Ok(Self::Fenced),
            2 => Ok(Self::ShuttingDown),
            3 => Ok(Self::DiskFull),
            4 => Ok(Self::DiskFreed),
            5 => DiskFault::read(r).map(Self::DiskFault),
            6 => AsideCause::read(r).map(Self::Aside),
            7 => Ok(Self::Unreachable),
            _ => Err(DecodeError::Invalid {
                what: "broker status",
            }),
        }
    }
}

impl CreatableTopic {
    fn write(&self, w: &mut Writer) {
        w.str(&self.name);
        w.i32(self.partitions);
        w.i16(self.replication_factor);
        w.list(self.assignments.iter(), |w, (partition, replicas)| {
            w.i32(partition.get());
            w.list(replicas.iter(), |w, node| w.node(*node));
        });
        w.list(self.configs.iter(), |w, (name, value)| {
            w.str(name);
            w.option(value.as_deref(), Writer::str);
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            name: r.str()?,
            partitions: r.i32()?,
            replication_factor: r.i16()?,
            assignments: r.list(|r| Ok((PartitionId::new(r.i32()?), r.list(Reader::node)?)))?,
            configs: r.list(|r| Ok((r.str()?, r.option(Reader::str)?)))?,
        })
    }
}

impl TopicRef {
    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Self::Name(name) => {
                w.u8(0);
                w.str(name);
            }
            Self::Id(id) => {
                w.u8(1);
                w.uuid(id.get());
            }
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8()? {
            0 => Ok(Self::Name(r.str()?)),
            1 => Ok(Self::Id(TopicId::new(r.uuid()?))),
            _ => Err(DecodeError::Invalid {
                what: "topic name or id",
            }),
        }
    }
}

impl CreatePartitionsTopic {
    fn write(&self, w: &mut Writer) {
        w.str(&self.name);
        w.i32(self.count);
        w.option(self.assignments.as_ref(), |w, assignments| {
            w.list(assignments.iter(), |w, replicas| {
                w.list(replicas.iter(), |w, node| w.node(*node));
            });
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            name: r.str()?,
            count: r.i32()?,
            assignments: r.option(|r| r.list(|r| r.list(Reader::node)))?,
        })
    }
}

impl ConfigAlteration {
    fn write(&self, w: &mut Writer) {
        self.resource.write(w);
        w.list(self.ops.iter(), |w, (name, op)| {
            w.str(name);
            op.write(w);
        });
        w.bool(self.replace);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            resource: ConfigResource::read(r)?,
            ops: r.list(|r| Ok((r.str()?, AlterConfigOp::read(r)?)))?,
            replace: r.bool()?,
        })
    }
}

impl AlterConfigOp {
    fn write(&self, w: &mut Writer) {
        let (number, value) = match self {
            Self::Set(value) => (0, value),
            Self::Delete => return w.u8(1),
            Self::Append(value) => (2, value),
            Self::Subtract(value) => (3, value),
        };
        w.u8(number);
        w.option(value.as_deref(), Writer::str);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match r.u8()? {
            0 => Ok(Self::Set(r.option(Reader::str)?)),
            1 => Ok(Self::Delete),
            2 => Ok(Self::Append(r.option(Reader::str)?)),
            3 => Ok(Self::Subtract(r.option(Reader::str)?)),
            _ => Err(DecodeError::Invalid {
                what: "configuration change",
            }),
        }
    }
}

impl AlterPartition {
    fn write(&self, w: &mut Writer) {
        w.node(self.node);
        w.u64(self.broker_epoch.get());
        w.u64(self.attempt);
        w.list(self.topics.iter(), |w, (topic, items)| {
            w.uuid(topic.get());
            w.list(items.iter(), |w, item| item.write(w));
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let topic = |r: &mut Reader<'_>| {
            let id = TopicId::new(r.uuid()?);
            Ok((id, r.list(AlterPartitionItem::read)?))
        };
        Ok(Self {
            node: r.node()?,
            broker_epoch: BrokerEpoch::new(r.u64()?),
            attempt: r.u64()?,
            topics: r.list(topic)?.into_iter().collect_btree(),
        })
    }
}

impl AlterPartitionItem {
    fn write(&self, w: &mut Writer) {
        w.i32(self.partition.get());
        w.i32(self.leader_epoch.get());
        w.i32(self.partition_epoch.get());
        w.list(self.isr.iter(), |w, (node, broker_epoch)| {
            w.node(*node);
            w.option(*broker_epoch, |w, broker_epoch| w.u64(broker_epoch.get()));
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            partition: PartitionId::new(r.i32()?),
            leader_epoch: LeaderEpoch::new(r.i32()?),
            partition_epoch: PartitionEpoch::new(r.i32()?),
            isr: r.list(|r| Ok((r.node()?, r.option(|r| Ok(BrokerEpoch::new(r.u64()?)))?)))?,
        })
    }
}

impl ElectLeaders {
    fn write(&self, w: &mut Writer) {
        match (self.kind, &self.log_ends) {
            (ElectionType::Preferred, _) => w.u8(0),
            (ElectionType::Unclean, None) => w.u8(1),
            (ElectionType::Unclean, Some(ends)) => {
                w.u8(2);
                log_ends::write(w, ends);
            }
        }
        w.option(self.topics.as_ref(), |w, topics| {
            w.list(topics.iter(), |w, (name, partitions)| {
                w.str(name);
                w.list(partitions.iter(), |w, partition| w.i32(partition.get()));
            });
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let partition = |r: &mut Reader<'_>| Ok(PartitionId::new(r.i32()?));
        let (kind, log_ends) = match r.u8()? {
            0 => (ElectionType::Preferred, None),
            1 => (ElectionType::Unclean, None),
            2 => (ElectionType::Unclean, Some(log_ends::read(r)?)),
            kind => {
                let what = "election";
                return Err(DecodeError::UnknownKind { what, kind });
            }
        };
        Ok(Self {
            kind,
            log_ends,
            topics: r.option(|r| r.list(|r| Ok((r.str()?, r.list(partition)?))))?,
        })
    }
}

impl AlterPartitionReassignments {
    fn write(&self, w: &mut Writer) {
        w.list(self.topics.iter(), |w, (name, partitions)| {
            w.str(name);
            w.list(partitions.iter(), |w, partition| partition.write(w));
        });
        w.bool(self.may_change_factor);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            topics: r.list(|r| Ok((r.str()?, r.list(PartitionReassignment::read)?)))?,
            may_change_factor: r.bool()?,
        })
    }
}

impl PartitionReassignment {
    fn write(&self, w: &mut Writer) {
        w.i32(self.partition.get());
        w.option(self.replicas.as_ref(), |w, replicas| {
            w.list(replicas.iter(), |w, node| w.node(*node));
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            partition: PartitionId::new(r.i32()?),
            replicas: r.option(|r| r.list(Reader::node))?,
        })
    }
}

impl WantedReplicas {
    fn write(&self, w: &mut Writer) {
        w.str(&self.topic);
        w.count(self.factor);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            topic: r.str()?,
            factor: r.u32()? as usize,
        })
    }
}

impl FeatureUpdate {
    fn write(&self, w: &mut Writer) {
        w.str(&self.feature);
        w.i16(self.level);
        w.option(self.upgrade_type, |w, upgrade_type| {
            w.u8(match upgrade_type {
                UpgradeType::Upgrade => 1,
                UpgradeType::SafeDowngrade => 2,
                UpgradeType::UnsafeDowngrade => 3,
            });
        });
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            feature: r.str()?,
            level: r.i16()?,
            upgrade_type: r.option(|r| match r.u8()? {
                1 => Ok(UpgradeType::Upgrade),
                2 => Ok(UpgradeType::SafeDowngrade),
                3 => Ok(UpgradeType::UnsafeDowngrade),
                _ => Err(DecodeError::Invalid {
                    what: "upgrade type",
                }),
            })?,
        })
    }
}
