//! Loading a long log.

use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};
use chronik_coordinator::{CoordinatorShard, GroupShard, Now, Settings};
use chronik_types::PartitionId;

const GROUPS: usize = 1_000;
const TOPICS: usize = 10;
const PARTITIONS: usize = 100;

/// Prints the load time. Run it with `--nocapture` to see the time, and with `--release` for a meaningful figure.
#[test]
fn a_million_offsets_are_loaded() {
    let records: Vec<_> = (0..PARTITIONS)
        .flat_map(|p| (0..TOPICS).map(move |t| (p, t)))
        .flat_map(|(p, t)| (0..GROUPS).map(move |g| record(g, t, p)))
        .collect();
    let began = Instant::now();
    let mut shard = GroupShard::new(Settings::default());
    for (key, value) in &records {
        assert_eq!(shard.replay(Some(key), Some(value)), Ok(()));
    }
    shard.loaded(Now::default());
    let took = began.elapsed();
    println!("{} offsets in {took:?}", records.len());
    let facts = shard.facts();
    assert_eq!(facts.offsets, 1_000_000);
    assert_eq!(facts.empty, GROUPS);
    for (group, topic, partition) in [(0, 0, 0), (999, 9, 99), (500, 5, 50)] {
        let committed = shard.committed(
            &format!("group-{group}"),
            &format!("topic-{topic}"),
            PartitionId::new(partition),
        );
        assert_eq!(committed.unwrap().offset.get(), i64::from(partition));
    }
}

#[test]
fn a_group_record_with_a_leader_and_no_members_loads_as_an_empty_group() {
    let key = Bytes::from_static(b"\0\x02\0\x01g");
    // Version 0: protocol type, generation 1, protocol, leader, no members.
    let value = Bytes::from_static(b"\0\0\0\x08consumer\0\0\0\x01\0\x05range\0\x01m\0\0\0\0");
    let mut shard = GroupShard::new(Settings::default());
    assert_eq!(shard.replay(Some(&key), Some(&value)), Ok(()));
    shard.loaded(Now::default());
    shard.check_invariants();
    assert_eq!(shard.facts().empty, 1);
}

/// Encodes an offset commit record. The test replays these in the worst order, in which consecutive records belong to
/// different groups.
fn record(group: usize, topic: usize, partition: usize) -> (Bytes, Bytes) {
    let mut key = BytesMut::new();
    key.put_i16(1);
    for text in [format!("group-{group}"), format!("topic-{topic}")] {
        key.put_u16(u16::try_from(text.len()).unwrap());
        key.put_slice(text.as_bytes());
    }
    key.put_i32(i32::try_from(partition).unwrap());
    let mut value = BytesMut::new();
    value.put_i16(3);
    value.put_i64(i64::try_from(partition).unwrap());
    value.put_i32(0);
    value.put_u16(0);
    value.put_i64(0);
    (key.freeze(), value.freeze())
}
