//! Round-trip tests for every kind of record. The request and response tests reuse the generators defined here.

use chronik_types::{LogIndex, ProducerId};
use proptest::prelude::*;

use super::*;
use crate::{MetadataEntry, QuotaKey, QuotaValue, TopicRef};

pub(crate) fn uuid() -> impl Strategy<Value = Uuid> {
    any::<[u8; 16]>().prop_map(Uuid::from_bytes)
}

pub(crate) fn nodes() -> impl Strategy<Value = Vec<NodeId>> {
    proptest::collection::vec(any::<i32>().prop_map(NodeId::new), 0..5)
}

pub(crate) fn topic_name() -> impl Strategy<Value = TopicName> {
    "[a-zA-Z0-9_-]{1,20}".prop_map(|name| TopicName::new(&name).expect("legal"))
}

pub(crate) fn quota_entity() -> impl Strategy<Value = QuotaEntity> {
    use crate::QuotaName;
    let name =
        |name: Option<String>| name.map_or(QuotaName::Default, |n| QuotaName::Named(n.into()));
    let client = any::<(Option<Option<String>>, Option<Option<String>>)>()
        .prop_filter("has a part", |parts| *parts != (None, None))
        .prop_map(move |(user, client_id)| QuotaEntity::Client {
            user: user.map(name),
            client_id: client_id.map(name),
        });
    let ip = any::<Option<std::net::IpAddr>>().prop_map(QuotaEntity::Ip);
    prop_oneof![client, ip]
}

pub(crate) fn quota_changes() -> impl Strategy<Value = Vec<(QuotaKey, Option<QuotaValue>)>> {
    let key = proptest::sample::select(QuotaKey::ALL.to_vec());
    proptest::collection::vec((key, any::<f64>().prop_map(QuotaValue::new)), 0..6)
}

pub(crate) fn topic_id() -> impl Strategy<Value = TopicId> {
    uuid().prop_map(TopicId::new)
}

pub(crate) fn topic_ref() -> impl Strategy<Value = TopicRef> {
    prop_oneof![
        any::<String>().prop_map(TopicRef::Name),
        topic_id().prop_map(TopicRef::Id),
    ]
}

pub(crate) fn resource() -> impl Strategy<Value = ConfigResource> {
    prop_oneof![
        Just(ConfigResource::ClusterDefault),
        any::<i32>().prop_map(|id| ConfigResource::Broker(NodeId::new(id))),
        topic_name().prop_map(ConfigResource::Topic),
        any::<String>().prop_map(ConfigResource::Group),
        any::<String>().prop_map(ConfigResource::ClientMetrics),
    ]
}

pub(crate) fn registration() -> impl Strategy<Value = PartitionRegistration> {
    (
        nodes(),
        nodes(),
        nodes(),
        any::<Option<i32>>(),
        any::<(i32, i32)>(),
        (nodes(), any::<(Option<i32>, Option<i32>)>(), reassignment()),
    )
        .prop_map(
            |(replicas, isr, elr, leader, epochs, (adding, ends, moves))| PartitionRegistration {
                replicas,
                isr,
                elr,
                leader: leader.map(NodeId::new),
                leader_epoch: LeaderEpoch::new(epochs.0),
                partition_epoch: PartitionEpoch::new(epochs.1),
                adding,
                unclean_epoch: ends.0.map(LeaderEpoch::new),
                last_leader: ends.1.map(NodeId::new),
                reassignment: moves,
            },
        )
}

fn reassignment() -> impl Strategy<Value = Option<Reassignment>> {
    let reassignment = (nodes(), nodes());
    let reassignment = reassignment.prop_map(|(former, target)| Reassignment { former, target });
    proptest::option::of(reassignment)
}

pub(crate) fn listener() -> impl Strategy<Value = Listener> {
    (any::<String>(), any::<String>(), any::<(u16, i16)>()).prop_map(
        |(name, host, (port, security_protocol))| Listener {
            name,
            host,
            port,
            security_protocol,
        },
    )
}

pub(crate) fn feature() -> impl Strategy<Value = SupportedFeature> {
    (any::<String>(), any::<(i16, i16)>()).prop_map(|(name, (min, max))| SupportedFeature {
        name,
        min,
        max,
    })
}

fn broker() -> impl Strategy<Value = BrokerRegistered> {
    (
        (any::<i32>(), uuid(), uuid(), any::<Option<u64>>()),
        proptest::collection::vec(listener(), 0..3),
        any::<Option<String>>(),
        proptest::collection::vec(feature(), 0..3),
        any::<bool>(),
    )
        .prop_map(
            |((node, dir, id, amends), listeners, rack, features, fenced)| BrokerRegistered {
                node: NodeId::new(node),
                directory_id: DirectoryId::new(dir),
                incarnation_id: id,
                amends: amends.map(BrokerEpoch::new),
                listeners,
                rack,
                features,
                fenced,
            },
        )
}

fn drain() -> impl Strategy<Value = crate::Drain> {
    use crate::Drain;
    prop_oneof![
        prop::sample::select(vec![Drain::Off, Drain::Draining, Drain::Removing]),
        uuid().prop_map(|id| Drain::Removed(DirectoryId::new(id))),
    ]
}

fn planned_move() -> impl Strategy<Value = PlannedMove> {
    use crate::MoveCause::{Drain, Reassign, Rebalance, ReplicationFactor};
    let cause = prop::sample::select(vec![Drain, Reassign, Rebalance, ReplicationFactor]);
    (nodes(), cause).prop_map(|(target, cause)| PlannedMove { target, cause })
}

fn record() -> impl Strategy<Value = MetadataRecord> {
    let partition = || (uuid().prop_map(TopicId::new), any::<i32>(), registration());
    prop_oneof![
        (uuid(), any::<bool>()).prop_map(|(id, memory)| MetadataRecord::ClusterCreated {
            cluster_id: ClusterId::new(id),
            default_durability: if memory {
                Durability::QuorumMemory
            } else {
                Durability::QuorumFsync
            },
        }),
        any::<(String, i16)>()
            .prop_map(|(name, level)| MetadataRecord::FeatureLevelSet { name, level }),
        broker().prop_map(MetadataRecord::BrokerRegistered),
        (quota_entity(), quota_changes()).prop_map(|(entity, changes)| {
            let mut values = QuotaValues::default();
            for (key, value) in changes {
                values.set(key, value);
            }
            MetadataRecord::ClientQuotaChanged { entity, values }
        }),
        any::<(i32, bool, bool)>().prop_map(|(node, fenced, shutting_down)| {
            MetadataRecord::BrokerChanged {
                node: NodeId::new(node),
                fenced,
                shutting_down,
            }
        }),
        any::<(i32, bool)>().prop_map(|(node, full)| MetadataRecord::BrokerDiskChanged {
            node: NodeId::new(node),
            full,
        }),
        any::<i32>().prop_map(|id| MetadataRecord::BrokerRemoved {
            node: NodeId::new(id)
        }),
        (uuid(), topic_name()).prop_map(|(id, name)| MetadataRecord::TopicCreated {
            id: TopicId::new(id),
            name
        }),
        uuid().prop_map(|id| MetadataRecord::TopicDeleted {
            id: TopicId::new(id)
        }),
        partition().prop_map(
            |(topic, id, registration)| MetadataRecord::PartitionCreated {
                topic,
                partition: PartitionId::new(id),
                registration,
            }
        ),
        partition().prop_map(
            |(topic, id, registration)| MetadataRecord::PartitionChanged {
                topic,
                partition: PartitionId::new(id),
                registration,
            }
        ),
        (resource(), any::<(String, Option<String>)>()).prop_map(|(resource, (name, value))| {
            MetadataRecord::ConfigChanged {
                resource,
                name,
                value,
            }
        }),
        any::<i64>().prop_map(|next| MetadataRecord::ProducerIdsAllocated {
            next: ProducerId::new(next)
        }),
        (any::<(i32, bool, Option<bool>)>(), drain()).prop_map(
            |((node, maintenance, vote), drain)| MetadataRecord::NodeIntentChanged {
                node: NodeId::new(node),
                intent: NodeIntent {
                    maintenance,
                    drain,
                    vote,
                },
            }
        ),
        (crate::acl::tests::acl(), any::<bool>())
            .prop_map(|(acl, exists)| MetadataRecord::AclChanged { acl, exists }),
        (topic_id(), any::<i32>(), prop::option::of(planned_move())).prop_map(
            |(topic, id, planned)| MetadataRecord::MovePlanned {
                topic,
                partition: PartitionId::new(id),
                planned,
            }
        ),
    ]
}

proptest! {
    #[test]
    fn entries_read_back_from_their_bytes(
        on: u64,
        records in proptest::collection::vec(record(), 0..6),
    ) {
        let entry = MetadataEntry::decided(LogIndex::new(on), records);
        let bytes = entry.encode().expect("small");
        let lengths: usize = entry.records.iter().map(MetadataRecord::encoded_len).sum();
        prop_assert_eq!(lengths + MetadataEntry::OVERHEAD, bytes.len());
        prop_assert_eq!(MetadataEntry::decode(&bytes), Ok(entry));
    }

    /// I14: decoding arbitrary bytes returns a value or an error.
    #[test]
    fn any_bytes_are_read_or_refused(bytes: Vec<u8>) {
        let _ = MetadataEntry::decode(&bytes);
        let _ = crate::MetadataImage::decode(&bytes);
    }

    #[test]
    fn a_truncated_entry_is_refused(record in record(), cut: prop::sample::Index) {
        let entry = MetadataEntry::decided(LogIndex::new(1), vec![record]);
        let bytes = entry.encode().expect("small");
        prop_assert!(MetadataEntry::decode(&bytes[..cut.index(bytes.len())]).is_err());
    }
}

#[test]
fn unknown_kinds_and_newer_versions_are_refused_by_name() {
    let read = |bytes: &[u8]| {
        MetadataRecord::read(&mut Reader::new(bytes))
            .expect_err("refused")
            .to_string()
    };
    expect_test::expect![[r#"
        metadata record type 99 is unknown to this version of Chronik
        TopicDeleted has version 5, but this version of Chronik supports only up to 0"#]]
    .assert_eq(&[read(&[99, 0]), read(&[7, 5])].join("\n"));
}

/// Writes a partition registration in the format of an earlier version.
fn write_earlier(registration: &PartitionRegistration, version: u8, w: &mut Writer) {
    registration.write(w, version);
    if version == 0 {
        // Version 0 lacks the last six bytes of version 1: the count of added replicas and two absent optional values.
        w.bytes.truncate(w.bytes.len() - 6);
    }
}

#[test]
fn records_and_snapshots_have_a_newer_version_only_while_a_partition_moves() {
    let versions = |reassignment| {
        let id = TopicId::new(Uuid::ZERO);
        let name = TopicName::new("a").expect("legal");
        let partition = MetadataRecord::PartitionCreated {
            topic: id,
            partition: PartitionId::new(0),
            registration: PartitionRegistration {
                reassignment,
                ..PartitionRegistration::default()
            },
        };
        let mut w = Writer::default();
        partition.write(&mut w);
        let mut image = crate::MetadataImage::default();
        image.apply(LogIndex::new(0), &MetadataEntry::barrier());
        let created = vec![MetadataRecord::TopicCreated { id, name }, partition];
        let entry = MetadataEntry::decided(LogIndex::new(0), created);
        image.apply(LogIndex::new(1), &entry);
        let snapshot = image.encode();
        assert_eq!(crate::MetadataImage::decode(&snapshot), Ok(image));
        (w.bytes[1], snapshot[0])
    };
    assert_eq!(versions(None), (1, 2));
    let moving = Reassignment {
        former: vec![NodeId::new(1)],
        target: vec![NodeId::new(2)],
    };
    assert_eq!(versions(Some(moving)), (2, 3));
}

#[test]
fn partitions_of_earlier_versions_are_read_from_logs_and_snapshots() {
    // Snapshots are versioned separately from partition records.
    for (version, snapshot) in [(0, 0), (1, 1), (1, 2)] {
        read_earlier(version, snapshot);
    }
}

fn read_earlier(version: u8, snapshot: u8) {
    let registration = PartitionRegistration {
        replicas: vec![NodeId::new(1), NodeId::new(2)],
        isr: vec![NodeId::new(2)],
        leader: Some(NodeId::new(2)),
        leader_epoch: LeaderEpoch::new(3),
        partition_epoch: PartitionEpoch::new(4),
        ..PartitionRegistration::default()
    };
    let topic = TopicId::new(Uuid::from_bytes([7; 16]));
    for kind in [kind::PARTITION_CREATED, kind::PARTITION_CHANGED] {
        let mut w = Writer::default();
        w.u8(kind);
        w.u8(version);
        w.sized(|w| {
            w.uuid(topic.get());
            w.i32(5);
            write_earlier(&registration, version, w);
        });
        let read = MetadataRecord::read(&mut Reader::new(&w.bytes)).expect("is read");
        let (MetadataRecord::PartitionCreated {
            registration: state,
            ..
        }
        | MetadataRecord::PartitionChanged {
            registration: state,
            ..
        }) = read
        else {
            panic!("another record")
        };
        assert_eq!(state, registration);
    }
    let mut w = Writer::default();
    w.u8(snapshot);
    // Write a snapshot with one topic, and with no applied index, last decision, cluster, features or brokers.
    w.bytes.extend([0; 3]);
    w.bytes.extend([0; 8]);
    w.count(1);
    w.uuid(topic.get());
    w.str("a");
    w.count(1);
    write_earlier(&registration, version, &mut w);
    w.count(0);
    w.i64(1000);
    let image = crate::MetadataImage::decode(&w.bytes).expect("is read");
    let partition = image
        .topic("a")
        .expect("is there")
        .partition(PartitionId::new(0));
    assert_eq!(partition, Some(&registration));
    assert_eq!(image.next_producer_id(), ProducerId::new(1000));
}

#[test]
fn an_image_of_version_1_has_no_disk_full_flag() {
    let registered = MetadataRecord::BrokerRegistered(BrokerRegistered {
        node: NodeId::new(1),
        directory_id: DirectoryId::new(Uuid::ZERO),
        incarnation_id: Uuid::ZERO,
        amends: None,
        listeners: vec![],
        rack: None,
        features: vec![],
        fenced: true,
    });
    let mut image = crate::MetadataImage::default();
    image.apply(LogIndex::new(0), &MetadataEntry::barrier());
    let entry = MetadataEntry::decided(LogIndex::new(0), vec![registered]);
    image.apply(LogIndex::new(1), &entry);
    let mut bytes = image.encode().to_vec();
    bytes[0] = 1;
    // Removes the broker's `disk_full` flag, which is followed by two counts and the next producer id.
    bytes.remove(bytes.len() - 17);
    assert_eq!(crate::MetadataImage::decode(&bytes), Ok(image));
}

#[test]
fn a_list_with_an_oversized_length_allocates_nothing() {
    // A record list of 2^32-1 elements in an entry of 15 bytes.
    let mut bytes = vec![0, 1];
    bytes.extend([0; 8]);
    bytes.extend([0xff; 4]);
    assert_eq!(MetadataEntry::decode(&bytes), Err(DecodeError::Truncated));
}
