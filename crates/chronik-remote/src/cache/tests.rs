//! Tests which parts are loaded, waited for and displaced.

use chronik_types::{PartitionId, TopicId, Uuid};

use super::*;

const MIB: u64 = 1 << 20;

fn key(partition: i32, offset: i64) -> PartKey {
    let partition_key = (TopicId::new(Uuid::default()), PartitionId::new(partition));
    let since = LeaderEpoch::new(0);
    let offset = Offset::new(offset);
    let stream = Stream {
        partition_key,
        since,
        compactions: Some(0),
    };
    PartKey { stream, offset }
}

fn at(millis: u64) -> Instant {
    Instant::from_nanos(millis * 1_000_000)
}

/// Loads a part of ten offsets and 1 MiB. Returns whether it was admitted.
fn load(cache: &mut Cache<()>, key: PartKey, now: Instant) -> bool {
    let is_admitted = cache.admit(key, key.offset.plus(10), MIB, now);
    if is_admitted {
        cache.on_loaded(key, (), now)
    } else {
        cache.remove(key)
    }
    is_admitted
}

fn demand(cache: &mut Cache<()>, key: PartKey, now: Instant) -> bool {
    assert!(matches!(cache.look_up(key, now), Lookup::Begun(_)));
    assert!(matches!(cache.look_up(key, now), Lookup::Pending(Some(_))));
    load(cache, key, now)
}

#[test]
fn only_a_sequential_reader_has_parts_loaded_ahead() {
    let mut cache = Cache::new(8 * MIB);
    let end = Offset::new(25);
    assert!(demand(&mut cache, key(0, 0), at(0)));
    assert!(matches!(cache.look_up(key(0, 9), at(0)), Lookup::Ready(..)));
    let reads = [false; 3].map(|is_finished| cache.on_read(key(0, 0), is_finished));
    assert_eq!(reads, [false, true, false]);
    for (offset, left) in [(10, 3), (20, 2)] {
        let begun = cache.begin_ahead(key(0, 10), 4, end, at(0));
        assert_eq!(begun, Some((key(0, offset), left)));
        assert_eq!(cache.begin_ahead(key(0, 10), 4, end, at(0)), None);
        assert!(load(&mut cache, key(0, offset), at(0)));
    }
    assert_eq!(cache.begin_ahead(key(0, 10), 4, end, at(0)), None);
    cache.expire(at(30_000));
    assert_eq!(cache.used(), MIB);
    cache.expire(at(600_000));
    assert_eq!((cache.used(), cache.loads), (0, 0));
}

#[test]
fn a_full_pool_displaces_read_ahead_parts_but_not_parts_that_are_being_read() {
    let mut cache = Cache::new(2 * MIB);
    assert!(demand(&mut cache, key(0, 0), at(0)));
    for (offset, fits) in [(10, true), (20, false)] {
        cache.begin_ahead(key(0, offset), 1, Offset::new(99), at(0));
        assert_eq!(load(&mut cache, key(0, offset), at(0)), fits);
    }
    assert!(demand(&mut cache, key(1, 0), at(1)));
    assert!(!demand(&mut cache, key(2, 0), at(2)));
    cache.on_read(key(1, 0), true);
    assert!(demand(&mut cache, key(2, 0), at(3)));
    assert!(matches!(cache.look_up(key(0, 0), at(3)), Lookup::Ready(..)));
    assert!(demand(&mut cache, key(3, 0), at(3_000)));
    assert_eq!(cache.used(), 2 * MIB);
}

#[test]
fn a_failure_is_reported_at_intervals() {
    let mut cache = Cache::<()>::new(MIB);
    cache.look_up(key(0, 0), at(0));
    cache.set_error_at(key(0, 0), Some(at(10)));
    let fails = |millis| matches!(cache.look_up(key(0, 0), at(millis)), Lookup::Failed);
    assert_eq!([9, 10, 11, 510].map(fails), [false, true, false, true]);
}

#[test]
fn a_part_is_kept_for_a_slow_consumer_and_is_not_displaced_by_read_ahead() {
    let mut cache = Cache::new(2 * MIB);
    assert!(demand(&mut cache, key(0, 0), at(0)));
    cache.expire(at(300_000));
    assert!(demand(&mut cache, key(1, 0), at(300_000)));
    cache.begin_ahead(key(1, 10), 1, Offset::new(99), at(300_000));
    assert!(!load(&mut cache, key(1, 10), at(300_000)));
    assert!(matches!(
        cache.look_up(key(0, 0), at(300_001)),
        Lookup::Ready(..)
    ));
}

#[test]
fn a_fetch_waits_for_a_load_only_during_its_first_500_ms() {
    let mut cache = Cache::<()>::new(MIB);
    assert!(matches!(cache.look_up(key(0, 0), at(0)), Lookup::Begun(until) if until == at(500)));
    let waits = |millis| {
        matches!(
            cache.look_up(key(0, 0), at(millis)),
            Lookup::Pending(Some(_))
        )
    };
    assert_eq!([499, 500].map(waits), [true, false]);
}

#[test]
fn loads_that_hang_leave_the_pool_to_other_partitions() {
    let mut cache = Cache::new(64 * MIB);
    for partition in 0..80 {
        let key = key(partition, 0);
        let now = at(if partition < 64 { 0 } else { 1_000 });
        assert!(matches!(cache.look_up(key, now), Lookup::Begun(_)));
        assert!(cache.admit(key, Offset::new(10), MIB, now));
    }
    assert!(demand(&mut cache, key(80, 0), at(2_000)));
    let begun = (10..99)
        .filter(|offset| matches!(cache.look_up(key(0, *offset), at(2_000)), Lookup::Begun(_)));
    assert_eq!(begun.count(), STREAM_LOADS_MAX - 1);
    cache.check_invariants();
}

#[test]
fn hundreds_of_loads_that_hang_one_after_another_leave_memory_for_the_next() {
    let mut cache = Cache::<()>::new(64 * MIB);
    for partition in 0..250 {
        let key = key(partition, 0);
        let now = at(u64::from(partition.unsigned_abs()) * 1_100);
        assert!(matches!(cache.look_up(key, now), Lookup::Begun(_)));
        assert!(
            cache.admit(key, Offset::new(10), cache.part_bytes(now), now),
            "{partition}"
        );
    }
    cache.check_invariants();
}
