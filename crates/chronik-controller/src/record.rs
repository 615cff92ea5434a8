//! The records of the metadata log.
//!
//! ```text
//! record: kind u8, version u8, length u32, body
//! ```
//! A record holds the result of a controller decision, so a node that replays it has nothing to decide. An unknown kind
//! or version is reported as an error, because a node that skipped the record would have a different metadata image
//! than the other nodes (I4). A broker registration does not store its broker epoch, because the epoch is the log index
//! of the registration's entry.

#[cfg(test)]
pub(crate) mod tests;

use std::fmt;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{
    AsideCause, BrokerEpoch, ChronikVersion, ClusterId, DirectoryId, DiskFault, Durability,
    LeaderEpoch, LogIndex, NodeId, PartitionEpoch, PartitionId, ProducerId, TopicId, TopicName,
    Uuid,
};

use crate::acl::Acl;
use crate::credentials::CredentialRecord;
use crate::intent::{NodeIntent, PlannedMove};
use crate::quorum_recovery::QuorumRecovery;
use crate::quota::{QuotaEntity, QuotaValues};
use crate::trash::Entry;

/// The maximum number of records that a user's request may generate, as in Kafka.
pub const MAX_RECORDS_PER_USER_REQUEST: usize = 10_000;

/// One change of the metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    /// The cluster was created.
    ClusterCreated {
        /// The cluster's id.
        cluster_id: ClusterId,
        /// The durability of topics that do not set one.
        default_durability: Durability,
    },
    /// A feature is finalised at a level.
    FeatureLevelSet {
        /// The feature's name, such as `metadata.version`.
        name: String,
        /// The level; 0 means that the feature is not finalised.
        level: i16,
    },
    /// A broker registered, or amended its current registration.
    BrokerRegistered(BrokerRegistered),
    /// A broker's status changed.
    BrokerChanged {
        /// The broker.
        node: NodeId,
        /// Whether the broker is fenced, so that it can neither lead nor be in an ISR.
        fenced: bool,
        /// Whether the broker is in a controlled shutdown.
        shutting_down: bool,
    },
    /// A broker's disk became full, or has free space again.
    BrokerDiskChanged {
        /// The broker.
        node: NodeId,
        /// Whether the broker rejects appends.
        full: bool,
    },
    /// A broker's disk has a fault, or no longer has one.
    BrokerDiskFaultChanged {
        /// The broker.
        node: NodeId,
        /// The fault, or `None` if it has cleared.
        fault: Option<DiskFault>,
    },
    /// A broker stepped aside because it was slowing down the other brokers, or it returned to normal. A broker that
    /// has stepped aside gives up its leaderships and ISR memberships, except in partitions that need it.
    BrokerAsideChanged {
        /// The broker.
        node: NodeId,
        /// The reason for stepping aside, or `None` if the broker returned to normal.
        cause: Option<AsideCause>,
    },
    /// A new controller became active. From level 21 of `chronik.version`.
    ControllerElected {
        /// A random id for this election.
        id: u32,
        /// The log index of the last controller decision before the election. It is set only in snapshots; in the log,
        /// replay supplies the index.
        after: Option<LogIndex>,
    },
    /// A broker was unregistered permanently.
    BrokerRemoved {
        /// The broker.
        node: NodeId,
    },
    /// The quorum was recovered after the loss of a majority. Needs `chronik.version` 2.
    QuorumRecovered(QuorumRecovery),
    /// A SCRAM credential or a delegation token changed. Needs `chronik.version` 3.
    Credential(CredentialRecord),
    /// A topic was created. It has no partitions yet.
    TopicCreated {
        /// The topic's id.
        id: TopicId,
        /// The topic's name.
        name: TopicName,
    },
    /// A topic was deleted, along with its partitions and its configuration.
    TopicDeleted {
        /// The topic's id.
        id: TopicId,
    },
    /// A topic entered or left the trash, and its configuration with it. From level 28 of `chronik.version`.
    TopicRenamed {
        /// The topic's id.
        id: TopicId,
        /// Its new name.
        name: TopicName,
    },
    /// An entry of the trash was added, changed or removed. From level 28 of `chronik.version`.
    TrashChanged {
        /// The entry's id.
        id: Uuid,
        /// The whole entry; `None` when it was removed.
        entry: Option<Box<Entry>>,
    },
    /// A partition was created.
    PartitionCreated {
        /// The topic's id.
        topic: TopicId,
        /// The partition number, which is always the next unused number of the topic.
        partition: PartitionId,
        /// The partition's replicas, leader and epochs.
        registration: PartitionRegistration,
    },
    /// A partition changed. The record has the whole state, so it does not depend on earlier records.
    PartitionChanged {
        /// The topic's id.
        topic: TopicId,
        /// The partition number.
        partition: PartitionId,
        /// The partition's replicas, leader and epochs.
        registration: PartitionRegistration,
    },
    /// A configuration was set or removed.
    ConfigChanged {
        /// The configured resource.
        resource: ConfigResource,
        /// The configuration's name.
        name: String,
        /// The value; `None` when it was removed.
        value: Option<String>,
    },
    /// An ACL was created or deleted. From level 3 of `chronik.version`.
    AclChanged {
        /// The ACL.
        acl: Acl,
        /// `true` if the ACL was created, `false` if it was deleted.
        exists: bool,
    },
    /// An entity's client quotas changed. From level 3 of `chronik.version`.
    ClientQuotaChanged {
        /// The user, client id or address.
        entity: QuotaEntity,
        /// All of the entity's quotas; empty when the last one was removed.
        values: QuotaValues,
    },
    /// All producer ids below `next` have been allocated.
    ProducerIdsAllocated {
        /// The first unallocated producer id.
        next: ProducerId,
    },
    /// An operator changed a node's intended state. From level 2 of `chronik.version`.
    NodeIntentChanged {
        /// The node.
        node: NodeId,
        /// The node's complete new intended state.
        intent: NodeIntent,
    },
    /// A partition's move is planned, or has ended. From level 2 of `chronik.version`.
    MovePlanned {
        /// The topic's id.
        topic: TopicId,
        /// The partition number.
        partition: PartitionId,
        /// The move; `None` when it is complete or cancelled.
        planned: Option<PlannedMove>,
    },
}

/// A broker's registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerRegistered {
    /// The broker.
    pub node: NodeId,
    /// The id of the broker's data directory.
    pub directory_id: DirectoryId,
    /// A random id that is new at each start of the process, so that a retried registration is recognised.
    pub incarnation_id: Uuid,
    /// The broker epoch to keep, if this record amends an earlier registration of the same process.
    pub amends: Option<BrokerEpoch>,
    /// The broker's advertised listeners.
    pub listeners: Vec<Listener>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The features that the broker supports, by name.
    pub features: Vec<SupportedFeature>,
    /// Whether the broker starts out fenced.
    pub fenced: bool,
}

/// An address of a broker.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Listener {
    /// The listener's name, such as `PLAINTEXT`.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// Kafka's id of the listener's security protocol: PLAINTEXT 0, SSL 1, SASL_PLAINTEXT 2, SASL_SSL 3.
    pub security_protocol: i16,
}

/// A range of feature levels.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SupportedFeature {
    /// The feature's name, such as `metadata.version`.
    pub name: String,
    /// The lowest supported level.
    pub min: i16,
    /// The highest supported level.
    pub max: i16,
}

/// The replicas, leader and epochs of a partition. Version 0 of the encoding ends with `partition_epoch`, version 1
/// ends with `last_leader`, and version 2 adds `reassignment`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionRegistration {
    /// The assigned replicas, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas: they are alive and have all committed records.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas: they had all committed records when they left the ISR, and may be elected when it
    /// is empty (KIP-966).
    pub elr: Vec<NodeId>,
    /// The leader, or `None` while the partition is offline.
    pub leader: Option<NodeId>,
    /// The leader epoch, which increases whenever the leader is set or a replica is removed. A removed replica may be
    /// added again with an empty log, and the new epoch ensures that its earlier fetch progress no longer counts.
    pub leader_epoch: LeaderEpoch,
    /// Increases with every change.
    pub partition_epoch: PartitionEpoch,
    /// The replicas that were added and have not joined the ISR yet. Their logs may be empty.
    pub adding: Vec<NodeId>,
    /// The latest leader epoch that began with an unclean election. Records committed before this epoch may be missing
    /// on the leader but still exist on a follower. The field is cleared once all replicas are in sync again.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The last leader of an offline partition, unless that replica has lost its log.
    pub last_leader: Option<NodeId>,
    /// The ongoing reassignment.
    pub reassignment: Option<Reassignment>,
}

/// The replicas of a partition before and after a reassignment. During the reassignment the partition has both sets,
/// with the target replicas first.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    /// The original replicas, which a cancellation restores.
    pub former: Vec<NodeId>,
    /// The replicas after the reassignment.
    pub target: Vec<NodeId>,
}

/// The resource that a configuration belongs to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigResource {
    /// The default for all brokers.
    ClusterDefault,
    /// One broker.
    Broker(NodeId),
    /// One topic.
    Topic(TopicName),
    /// One group, which need not exist. The name is not empty.
    Group(String),
    /// One client metrics subscription. The name is not empty.
    ClientMetrics(String),
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterDefault => f.write_str("cluster"),
            Self::Broker(node) => write!(f, "broker {node}"),
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::ClientMetrics(name) => write!(f, "client metrics {name}"),
        }
    }
}

/// The number of each kind of record. Numbers are never reused.
mod kind {
    pub(super) const CLUSTER_CREATED: u8 = 1;
    pub(super) const FEATURE_LEVEL_SET: u8 = 2;
    pub(super) const BROKER_REGISTERED: u8 = 3;
    pub(super) const BROKER_CHANGED: u8 = 4;
    pub(super) const BROKER_REMOVED: u8 = 5;
    pub(super) const TOPIC_CREATED: u8 = 6;
    pub(super) const TOPIC_DELETED: u8 = 7;
    pub(super) const PARTITION_CREATED: u8 = 8;
    pub(super) const PARTITION_CHANGED: u8 = 9;
    pub(super) const CONFIG_CHANGED: u8 = 10;
    pub(super) const PRODUCER_IDS_ALLOCATED: u8 = 11;
    pub(super) const BROKER_DISK_CHANGED: u8 = 12;
    pub(super) const NODE_INTENT_CHANGED: u8 = 13;
    pub(super) const MOVE_PLANNED: u8 = 14;
    pub(super) const QUORUM_RECOVERED: u8 = 20;
    pub(super) const ACL_CHANGED: u8 = 30;
    pub(super) const CLIENT_QUOTA_CHANGED: u8 = 45;
    pub(super) const BROKER_DISK_FAULT_CHANGED: u8 = 50;
    pub(super) const BROKER_ASIDE_CHANGED: u8 = 51;
    pub(super) const CONTROLLER_ELECTED: u8 = 52;
    pub(super) const TOPIC_RENAMED: u8 = 53;
    pub(super) const TRASH_CHANGED: u8 = 54;
}

/// The newest version of a record kind that this release can read.
const fn newest_version(kind: u8) -> u8 {
    match kind {
        kind::PARTITION_CREATED | kind::PARTITION_CHANGED => PartitionRegistration::NEWEST,
        _ => 0,
    }
}

impl MetadataRecord {
    /// The lowest level of `chronik.version` at which the record may be written.
    pub(crate) fn level(&self) -> ChronikVersion {
        match self.kind() {
            kind::TOPIC_RENAMED | kind::TRASH_CHANGED => ChronikVersion::SafeDefaults,
            _ => ChronikVersion::Baseline,
        }
    }

    fn kind(&self) -> u8 {
        match self {
            Self::ClusterCreated { .. } => kind::CLUSTER_CREATED,
            Self::FeatureLevelSet { .. } => kind::FEATURE_LEVEL_SET,
            Self::BrokerRegistered(_) => kind::BROKER_REGISTERED,
            Self::BrokerChanged { .. } => kind::BROKER_CHANGED,
            Self::BrokerDiskFaultChanged { .. } => kind::BROKER_DISK_FAULT_CHANGED,
            Self::BrokerAsideChanged { .. } => kind::BROKER_ASIDE_CHANGED,
            Self::ControllerElected { .. } => kind::CONTROLLER_ELECTED,
            Self::BrokerDiskChanged { .. } => kind::BROKER_DISK_CHANGED,
            Self::BrokerRemoved { .. } => kind::BROKER_REMOVED,
            Self::QuorumRecovered(_) => kind::QUORUM_RECOVERED,
            Self::Credential(record) => record.kind(),
            Self::TopicCreated { .. } => kind::TOPIC_CREATED,
            Self::TopicDeleted { .. } => kind::TOPIC_DELETED,
            Self::TopicRenamed { .. } => kind::TOPIC_RENAMED,
            Self::TrashChanged { .. } => kind::TRASH_CHANGED,
            Self::PartitionCreated { .. } => kind::PARTITION_CREATED,
            Self::PartitionChanged { .. } => kind::PARTITION_CHANGED,
            Self::ConfigChanged { .. } => kind::CONFIG_CHANGED,
            Self::AclChanged { .. } => kind::ACL_CHANGED,
            Self::ClientQuotaChanged { .. } => kind::CLIENT_QUOTA_CHANGED,
            Self::ProducerIdsAllocated { .. } => kind::PRODUCER_IDS_ALLOCATED,
            Self::NodeIntentChanged { .. } => kind::NODE_INTENT_CHANGED,
            Self::MovePlanned { .. } => kind::MOVE_PLANNED,
        }
    }

    /// The version in which the record is written.
    fn version(&self) -> u8 {
        match self {
            Self::PartitionCreated { registration, .. }
            | Self::PartitionChanged { registration, .. } => registration.version(),
            _ => 0,
        }
    }

    /// The record's name in log messages.
    #[must_use]
    pub fn name(&self) -> &'static str {
        kind_name(self.kind()).expect("every variant has a kind with a name")
    }

    /// The record's encoded size within an entry, in bytes.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let mut writer = Writer::default();
        self.write(&mut writer);
        writer.bytes.len()
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.u8(self.kind());
        w.u8(self.version());
        w.sized(|w| self.write_body(w));
    }

    fn write_body(&self, w: &mut Writer) {
        match self {
            Self::ClusterCreated {
                cluster_id,
                default_durability,
            } => {
                w.uuid(cluster_id.get());
                w.u8(durability_number(*default_durability));
            }
            Self::FeatureLevelSet { name, level } => {
                w.str(name);
                w.i16(*level);
            }
            Self::BrokerRegistered(broker) => broker.write(w),
            Self::BrokerChanged {
                node,
                fenced,
                shutting_down,
            } => {
                w.node(*node);
                w.bool(*fenced);
                w.bool(*shutting_down);
            }
            Self::BrokerDiskFaultChanged { node, fault } => {
                w.node(*node);
                DiskFault::write(*fault, w);
            }
            Self::BrokerAsideChanged { node, cause } => {
                w.node(*node);
                AsideCause::write(*cause, w);
            }
            Self::BrokerDiskChanged { node, full } => {
                w.node(*node);
                w.bool(*full);
            }
            Self::BrokerRemoved { node } => w.node(*node),
            Self::ControllerElected { id, after } => {
                w.u32(*id);
                w.option(*after, |w, index| w.u64(index.get()));
            }
            Self::QuorumRecovered(recovery) => recovery.write(w),
            Self::Credential(record) => record.write(w),
            Self::TrashChanged { id, entry } => {
                w.uuid(*id);
                w.option(entry.as_deref(), |w, entry| entry.write(w));
            }
            Self::TopicCreated { id, name } | Self::TopicRenamed { id, name } => {
                w.uuid(id.get());
                w.str(name.as_str());
            }
            Self::TopicDeleted { id } => w.uuid(id.get()),
            Self::PartitionCreated {
                topic,
                partition,
                registration,
            }
            | Self::PartitionChanged {
                topic,
                partition,
                registration,
            } => {
                w.uuid(topic.get());
                w.i32(partition.get());
                registration.write(w, registration.version());
            }
            Self::ConfigChanged {
                resource,
                name,
                value,
            } => {
                resource.write(w);
                w.str(name);
                w.option(value.as_deref(), Writer::str);
            }
            Self::AclChanged { acl, exists } => {
                acl.write(w);
                w.bool(*exists);
            }
            Self::ClientQuotaChanged { entity, values } => {
                entity.write(w);
                values.write(w);
            }
            Self::ProducerIdsAllocated { next } => w.i64(next.get()),
            Self::NodeIntentChanged { node, intent } => {
                w.node(*node);
                intent.write(w);
            }
            Self::MovePlanned {
                topic,
                partition,
                planned,
            } => {
                w.uuid(topic.get());
                w.i32(partition.get());
                w.option(planned.as_ref(), |w, planned| planned.write(w));
            }
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let kind = r.u8()?;
        let version = r.u8()?;
        let what = kind_name(kind).ok_or_else(|| unknown_kind(kind))?;
        let newest = newest_version(kind);
        if version > newest {
            return Err(DecodeError::UnsupportedVersion {
                what,
                version,
                newest,
            });
        }
        let mut body = r.sized()?;
        let record = Self::read_body(kind, version, &mut body)?;
        body.end()?;
        Ok(record)
    }

    fn read_body(kind: u8, version: u8, r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match kind {
            kind::CLUSTER_CREATED => Self::ClusterCreated {
                cluster_id: ClusterId::new(r.uuid()?),
                default_durability: durability_from_number(r.u8()?)?,
            },
            kind::FEATURE_LEVEL_SET => Self::FeatureLevelSet {
                name: r.str()?,
                level: r.i16()?,
            },
            kind::BROKER_REGISTERED => Self::BrokerRegistered(BrokerRegistered::read(r)?),
            kind::BROKER_CHANGED => Self::BrokerChanged {
                node: r.node()?,
                fenced: r.bool()?,
                shutting_down: r.bool()?,
            },
            kind::BROKER_DISK_FAULT_CHANGED => Self::BrokerDiskFaultChanged {
                node: r.node()?,
                fault: DiskFault::read(r)?,
            },
            kind::BROKER_ASIDE_CHANGED => Self::BrokerAsideChanged {
                node: r.node()?,
                cause: AsideCause::read(r)?,
            },
            kind::BROKER_DISK_CHANGED => Self::BrokerDiskChanged {
                node: r.node()?,
                full: r.bool()?,
            },
            kind::CONTROLLER_ELECTED => Self::ControllerElected {
                id: r.u32()?,
                after: r.option(|r| r.u64().map(LogIndex::new))?,
            },
            kind::BROKER_REMOVED => Self::BrokerRemoved { node: r.node()? },
            kind::QUORUM_RECOVERED => Self::QuorumRecovered(QuorumRecovery::read(r)?),
            CredentialRecord::FIRST_KIND..=CredentialRecord::LAST_KIND => {
                Self::Credential(CredentialRecord::read(kind, r)?)
            }
            kind::TOPIC_CREATED => Self::TopicCreated {
                id: TopicId::new(r.uuid()?),
                name: read_topic_name(r)?,
            },
            kind::TOPIC_RENAMED => Self::TopicRenamed {
                id: TopicId::new(r.uuid()?),
                name: read_topic_name(r)?,
            },
            kind::TRASH_CHANGED => Self::TrashChanged {
                id: r.uuid()?,
                entry: r.option(Entry::read)?.map(Box::new),
            },
            kind::TOPIC_DELETED => Self::TopicDeleted {
                id: TopicId::new(r.uuid()?),
            },
            kind::PARTITION_CREATED => Self::PartitionCreated {
                topic: TopicId::new(r.uuid()?),
                partition: PartitionId::new(r.i32()?),
                registration: PartitionRegistration::read(r, version)?,
            },
            kind::PARTITION_CHANGED => Self::PartitionChanged {
                topic: TopicId::new(r.uuid()?),
                partition: PartitionId::new(r.i32()?),
                registration: PartitionRegistration::read(r, version)?,
            },
            kind::CONFIG_CHANGED => Self::ConfigChanged {
                resource: ConfigResource::read(r)?,
                name: r.str()?,
                value: r.option(Reader::str)?,
            },
            kind::ACL_CHANGED => Self::AclChanged {
                acl: Acl::read(r)?,
                exists: r.bool()?,
            },
            kind::CLIENT_QUOTA_CHANGED => Self::ClientQuotaChanged {
                entity: QuotaEntity::read(r)?,
                values: QuotaValues::read(r)?,
            },
            kind::PRODUCER_IDS_ALLOCATED => Self::ProducerIdsAllocated {
                next: ProducerId::new(r.i64()?),
            },
            kind::NODE_INTENT_CHANGED => Self::NodeIntentChanged {
                node: r.node()?,
                intent: NodeIntent::read(r)?,
            },
            kind::MOVE_PLANNED => Self::MovePlanned {
                topic: TopicId::new(r.uuid()?),
                partition: PartitionId::new(r.i32()?),
                planned: r.option(PlannedMove::read)?,
            },
            _ => return Err(unknown_kind(kind)),
        })
    }
}

const fn unknown_kind(kind: u8) -> DecodeError {
    DecodeError::UnknownKind {
        what: "metadata record",
        kind,
    }
}

fn kind_name(kind: u8) -> Option<&'static str> {
    Some(match kind {
        kind::CLUSTER_CREATED => "ClusterCreated",
        kind::FEATURE_LEVEL_SET => "FeatureLevelSet",
        kind::BROKER_REGISTERED => "BrokerRegistered",
        kind::BROKER_CHANGED => "BrokerChanged",
        kind::BROKER_DISK_FAULT_CHANGED => "BrokerDiskFaultChanged",
        kind::BROKER_ASIDE_CHANGED => "BrokerAsideChanged",
        kind::CONTROLLER_ELECTED => "ControllerElected",
        kind::BROKER_DISK_CHANGED => "BrokerDiskChanged",
        kind::BROKER_REMOVED => "BrokerRemoved",
        kind::QUORUM_RECOVERED => "QuorumRecovered",
        CredentialRecord::FIRST_KIND..=CredentialRecord::LAST_KIND => {
            CredentialRecord::kind_name(kind)?
        }
        kind::TOPIC_CREATED => "TopicCreated",
        kind::TOPIC_DELETED => "TopicDeleted",
        kind::TOPIC_RENAMED => "TopicRenamed",
        kind::TRASH_CHANGED => "TrashChanged",
        kind::PARTITION_CREATED => "PartitionCreated",
        kind::PARTITION_CHANGED => "PartitionChanged",
        kind::CONFIG_CHANGED => "ConfigChanged",
        kind::ACL_CHANGED => "AclChanged",
        kind::CLIENT_QUOTA_CHANGED => "ClientQuotaChanged",
        kind::PRODUCER_IDS_ALLOCATED => "ProducerIdsAllocated",
        kind::NODE_INTENT_CHANGED => "NodeIntentChanged",
        kind::MOVE_PLANNED => "MovePlanned",
        _ => return None,
    })
}

impl BrokerRegistered {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.node(self.node);
        w.uuid(self.directory_id.get());
        w.uuid(self.incarnation_id);
        w.option(self.amends, |w, broker_epoch| w.u64(broker_epoch.get()));
        w.list(self.listeners.iter(), |w, listener| listener.write(w));
        w.option(self.rack.as_deref(), Writer::str);
        w.list(self.features.iter(), |w, feature| feature.write(w));
        w.bool(self.fenced);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            node: r.node()?,
            directory_id: DirectoryId::new(r.uuid()?),
            incarnation_id: r.uuid()?,
            amends: r.option(|r| Ok(BrokerEpoch::new(r.u64()?)))?,
            listeners: r.list(Listener::read)?,
            rack: r.option(Reader::str)?,
            features: r.list(SupportedFeature::read)?,
            fenced: r.bool()?,
        })
    }
}

impl Listener {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.str(&self.name);
        w.str(&self.host);
        w.u16(self.port);
        w.i16(self.security_protocol);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            name: r.str()?,
            host: r.str()?,
            port: r.u16()?,
            security_protocol: r.i16()?,
        })
    }
}

impl SupportedFeature {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.str(&self.name);
        w.i16(self.min);
        w.i16(self.max);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            name: r.str()?,
            min: r.i16()?,
            max: r.i16()?,
        })
    }
}

impl PartitionRegistration {
    /// The first assigned replica.
    #[must_use]
    pub fn preferred_leader(&self) -> Option<NodeId> {
        self.replicas.first().copied()
    }

    /// The newest version that this release can read.
    const NEWEST: u8 = 2;

    /// Returns the lowest encoding version that can represent this state. Older nodes can then read the record, unless
    /// the state uses a newer field.
    pub(crate) fn version(&self) -> u8 {
        match self.reassignment {
            Some(_) => 2,
            None => 1,
        }
    }

    /// Encodes the state in the given version. Version 1 omits the reassignment.
    pub(crate) fn write(&self, w: &mut Writer, version: u8) {
        for nodes in [&self.replicas, &self.isr, &self.elr] {
            w.list(nodes.iter(), |w, node| w.node(*node));
        }
        w.option(self.leader, Writer::node);
        w.i32(self.leader_epoch.get());
        w.i32(self.partition_epoch.get());
        w.list(self.adding.iter(), |w, node| w.node(*node));
        w.option(self.unclean_epoch, |w, epoch| w.i32(epoch.get()));
        w.option(self.last_leader, Writer::node);
        if version >= 2 {
            w.option(self.reassignment.as_ref(), |w, reassignment| {
                for nodes in [&reassignment.former, &reassignment.target] {
                    w.list(nodes.iter(), |w, node| w.node(*node));
                }
            });
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>, version: u8) -> Result<Self, DecodeError> {
        let mut registration = Self {
            replicas: r.list(Reader::node)?,
            isr: r.list(Reader::node)?,
            elr: r.list(Reader::node)?,
            leader: r.option(Reader::node)?,
            leader_epoch: LeaderEpoch::new(r.i32()?),
            partition_epoch: PartitionEpoch::new(r.i32()?),
            ..Self::default()
        };
        if version >= 1 {
            registration.adding = r.list(Reader::node)?;
            registration.unclean_epoch = r.option(|r| Ok(LeaderEpoch::new(r.i32()?)))?;
            registration.last_leader = r.option(Reader::node)?;
        }
        if version >= 2 {
            registration.reassignment = r.option(|r| {
                Ok(Reassignment {
                    former: r.list(Reader::node)?,
                    target: r.list(Reader::node)?,
                })
            })?;
        }
        Ok(registration)
    }
}

impl ConfigResource {
    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Self::ClusterDefault => w.u8(0),
            Self::Broker(node) => {
                w.u8(1);
                w.node(*node);
            }
            Self::Topic(name) => {
                w.u8(2);
                w.str(name.as_str());
            }
            Self::Group(name) => {
                w.u8(3);
                w.str(name);
            }
            Self::ClientMetrics(name) => {
                w.u8(4);
                w.str(name);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.u8()? {
            0 => Self::ClusterDefault,
            1 => Self::Broker(r.node()?),
            2 => Self::Topic(read_topic_name(r)?),
            3 => Self::Group(r.str()?),
            4 => Self::ClientMetrics(r.str()?),
            _ => {
                return Err(DecodeError::Invalid {
                    what: "config resource",
                });
            }
        })
    }
}

pub(crate) fn read_topic_name(r: &mut Reader<'_>) -> Result<TopicName, DecodeError> {
    TopicName::new(&r.str()?).map_err(|_| DecodeError::Invalid { what: "topic name" })
}

pub(crate) fn durability_number(durability: Durability) -> u8 {
    match durability {
        Durability::QuorumFsync => 0,
        Durability::QuorumMemory => 1,
    }
}

pub(crate) fn durability_from_number(number: u8) -> Result<Durability, DecodeError> {
    match number {
        0 => Ok(Durability::QuorumFsync),
        1 => Ok(Durability::QuorumMemory),
        _ => Err(DecodeError::Invalid { what: "durability" }),
    }
}
