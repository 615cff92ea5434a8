//! The encoding of the metadata image in Raft snapshots.
//!
//! ```text
//! image: version u8, applied option u64, last decision option u64, cluster, features, brokers,
//!        topics with partitions, configs, next producer id, from version 4 a list of records
//! ```
//! - Version 1 uses version 1 of the partition encoding.
//! - Version 2 adds each broker's disk-full flag.
//! - Version 3 uses version 2 of the partition encoding. It is written while any partition needs that encoding.
//! - Version 4 appends a list of metadata records to version 3. They restore the state that was introduced with
//!   `chronik.version` level 2 and above. This version is written only if such state exists.
//!
//! Out of scope: a checksum, which belongs to the snapshot's file and message.

use std::sync::Arc;

use bytes::Bytes;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{BrokerEpoch, ClusterId, LogIndex, ProducerId, TopicId};

use crate::image::delta::MetadataDelta;
use crate::image::{BrokerRegistration, MetadataImage, TopicImage};
use crate::record::{
    BrokerRegistered, ConfigResource, MetadataRecord, PartitionRegistration,
    durability_from_number, durability_number, read_topic_name,
};

/// The newest version that this release can read.
const NEWEST: u8 = 4;

impl MetadataImage {
    /// Encodes the whole image.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        let mut records = self.intent_records();
        records.extend(self.credentials.records().map(MetadataRecord::Credential));
        records.extend(self.client_quotas.iter().map(|(entity, values)| {
            let entity = entity.clone();
            let values = *values;
            MetadataRecord::ClientQuotaChanged { entity, values }
        }));
        let recoveries = self.recoveries().cloned();
        records.extend(recoveries.map(MetadataRecord::QuorumRecovered));
        let acls = self.acls.iter().cloned();
        records.extend(acls.map(|acl| MetadataRecord::AclChanged { acl, exists: true }));
        records.extend(self.disk_faults().map(|(node, fault)| {
            MetadataRecord::BrokerDiskFaultChanged {
                node,
                fault: Some(fault),
            }
        }));
        let aside = self.brokers().filter(|broker| broker.aside.is_some());
        records.extend(aside.map(|broker| MetadataRecord::BrokerAsideChanged {
            node: broker.node,
            cause: broker.aside,
        }));
        records.extend(
            self.marks
                .0
                .iter()
                .map(|mark| MetadataRecord::ControllerElected {
                    id: mark.id,
                    after: Some(mark.after),
                }),
        );
        records.extend(self.trash().map(|entry| MetadataRecord::TrashChanged {
            id: entry.id,
            entry: Some(Box::new(entry.clone())),
        }));
        let version = if records.is_empty() {
            partitions.map(|state| state.version()).max().unwrap_or(1) + 1
        } else {
            4
        };
        let partition_format = partition_version(version);
        w.u8(version);
        w.option(self.applied, |w, index| w.u64(index.get()));
        w.option(self.last_decision, |w, index| w.u64(index.get()));
        w.option(self.cluster, |w, (id, durability)| {
            w.uuid(id.get());
            w.u8(durability_number(durability));
        });
        w.count(self.features.len());
        for (name, level) in &self.features {
            w.str(name);
            w.i16(*level);
        }
        w.count(self.brokers.len());
        for broker in self.brokers.values() {
            write_broker(&mut w, broker);
        }
        w.count(self.topics.len());
        for topic in self.topics.values() {
            w.uuid(topic.id.get());
            w.str(topic.name.as_str());
            w.count(topic.partitions.len());
            for partition in &topic.partitions {
                partition.write(&mut w, partition_format);
            }
        }
        w.count(self.configs.len());
        for (resource, configs) in &self.configs {
            resource.write(&mut w);
            w.list(configs.iter(), |w, (name, value)| {
                w.str(name);
                w.str(value);
            });
        }
        w.i64(self.next_producer_id.get());
        if version >= 4 {
            w.list(records.iter(), |w, record| record.write(w));
        }
        w.bytes.into()
    }

    /// Decodes an image that was encoded by [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let version = r.u8()?;
        if version > NEWEST {
            return Err(DecodeError::UnsupportedVersion {
                what: "a metadata image",
                version,
                newest: NEWEST,
            });
        }
        let mut image = Self {
            applied: r.option(read_index)?,
            last_decision: r.option(read_index)?,
            cluster: r
                .option(|r| Ok((ClusterId::new(r.uuid()?), durability_from_number(r.u8()?)?)))?,
            ..Self::default()
        };
        for (name, level) in r.list(|r| Ok((r.str()?, r.i16()?)))? {
            image.features.insert(name, level);
        }
        for broker in r.list(|r| read_broker(r, version))? {
            image.brokers.insert(broker.node, Arc::new(broker));
        }
        for topic in r.list(|r| read_topic(r, version))? {
            image.index_name(&topic.name, topic.id);
            for (partition, state) in topic.partitions() {
                image.index_partition((topic.id, partition), None, Some(state));
            }
            image.topics.insert(topic.id, topic);
        }
        let configs = r.list(|r| {
            let resource = ConfigResource::read(r)?;
            Ok((resource, r.list(|r| Ok((r.str()?, r.str()?)))?))
        })?;
        for (resource, values) in configs {
            let values = Arc::new(values.into_iter().collect());
            image.configs.insert(resource, values);
        }
        image.next_producer_id = ProducerId::new(r.i64()?);
        if version >= 4 {
            let index = image.applied.unwrap_or_default();
            for record in r.list(MetadataRecord::read)? {
                image.replay(index, &record, &mut MetadataDelta::default());
            }
        }
        r.end()?;
        Ok(image)
    }
}

/// Returns the version of the partition encoding that the given image version uses.
const fn partition_version(version: u8) -> u8 {
    match version {
        0 | 1 => version,
        2 => 1,
        _ => 2,
    }
}

fn read_index(r: &mut Reader<'_>) -> Result<LogIndex, DecodeError> {
    Ok(LogIndex::new(r.u64()?))
}

fn write_broker(w: &mut Writer, broker: &BrokerRegistration) {
    BrokerRegistered {
        node: broker.node,
        directory_id: broker.directory_id,
        incarnation_id: broker.incarnation_id,
        amends: Some(broker.broker_epoch),
        listeners: broker.listeners.clone(),
        rack: broker.rack.clone(),
        features: broker.features.clone(),
        fenced: broker.fenced,
    }
    .write(w);
    w.bool(broker.shutting_down);
    w.bool(broker.disk_full);
}

fn read_broker(r: &mut Reader<'_>, version: u8) -> Result<BrokerRegistration, DecodeError> {
    let broker = BrokerRegistered::read(r)?;
    Ok(BrokerRegistration {
        node: broker.node,
        broker_epoch: broker.amends.unwrap_or(BrokerEpoch::new(0)),
        incarnation_id: broker.incarnation_id,
        directory_id: broker.directory_id,
        listeners: broker.listeners,
        rack: broker.rack,
        features: broker.features,
        fenced: broker.fenced,
        shutting_down: r.bool()?,
        disk_full: version >= 2 && r.bool()?,
        disk_fault: None,
        aside: None,
    })
}

fn read_topic(r: &mut Reader<'_>, version: u8) -> Result<TopicImage, DecodeError> {
    let id = TopicId::new(r.uuid()?);
    let name = read_topic_name(r)?;
    let partition_format = partition_version(version);
    let partitions = r.list(|r| PartitionRegistration::read(r, partition_format))?;
    Ok(TopicImage {
        id,
        name,
        partitions: partitions.into_iter().map(Arc::new).collect(),
    })
}
