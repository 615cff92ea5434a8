//! The buckets of one quota. Their number is bounded, because clients choose their own ids and addresses.
//!
//! The buckets are kept in two generations, young and old. Using a bucket moves it to the young generation. When that
//! generation reaches its size or age limit, it becomes the old generation, and the previous old one is dropped. A
//! bucket in use therefore stays, and an unused one expires. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_settings::quotas::Window;
use chronik_types::Instant;

/// The memory of one generation: about 10,000 buckets with Kafka's default window.
const GENERATION_BYTES_MAX: usize = 5 << 20;
/// The age limit of the young generation. It matches Kafka, which keeps an unused bucket for an hour.
const GENERATION_AGE_MAX: Duration = Duration::from_secs(3600);
/// A bucket's memory without names and samples.
const BUCKET_BYTES: usize = 200;
const SAMPLE_BYTES: usize = 24;

/// The key that identifies a bucket.
pub(super) trait Key: Ord + Clone {
    fn heap_bytes(&self) -> usize;
}

/// The usage of one quota, by client.
pub(super) struct Buckets<K, V> {
    young: BTreeMap<K, Bucket<V>>,
    old: BTreeMap<K, Bucket<V>>,
    young_bytes: usize,
    young_since: Instant,
    window: Window,
}

struct Bucket<V> {
    limit: f64,
    usage: V,
}

impl<K: Key, V: Default> Buckets<K, V> {
    pub(super) fn new(window: Window) -> Self {
        Self {
            young: BTreeMap::new(),
            old: BTreeMap::new(),
            young_bytes: 0,
            young_since: Instant::default(),
            window,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }

    /// Returns the usage of a key. The usage is reset when the limit changes, because usage that the previous limit
    /// allowed could otherwise throttle the client for hours.
    pub(super) fn get(&mut self, now: Instant, key: K, limit: f64) -> &mut V {
        let age_max = GENERATION_AGE_MAX.max(self.window.length());
        if self.young_bytes >= GENERATION_BYTES_MAX || now.since(self.young_since) >= age_max {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
            self.young_since = now;
        }
        let empty = || Bucket {
            limit,
            usage: V::default(),
        };
        let bucket = self.young.entry(key).or_insert_with_key(|key| {
            let samples = self.window.samples as usize + 1;
            self.young_bytes += BUCKET_BYTES + samples * SAMPLE_BYTES + key.heap_bytes();
            self.old.remove(key).unwrap_or_else(empty)
        });
        if bucket.limit.to_bits() != limit.to_bits() {
            *bucket = empty();
        }
        &mut bucket.usage
    }

    /// Returns up to `count` keys with the highest positive `measure`, which takes a bucket's usage and limit.
    pub(super) fn fullest(&self, count: usize, measure: impl Fn(&V, f64) -> f64) -> Vec<(K, f64)> {
        let all = self.young.iter().chain(&self.old);
        let all = all.map(|(key, bucket)| (key, measure(&bucket.usage, bucket.limit)));
        let mut used: Vec<_> = all.filter(|(_, ratio)| *ratio > 0.0).collect();
        used.sort_by(|a, b| b.1.total_cmp(&a.1));
        let fullest = used.into_iter().take(count);
        fullest.map(|(key, ratio)| (key.clone(), ratio)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{WINDOW, at};
    use super::*;

    impl Key for u32 {
        fn heap_bytes(&self) -> usize {
            0
        }
    }

    #[test]
    fn a_flood_of_keys_is_bounded_and_does_not_evict_a_bucket_in_use() {
        let mut buckets = Buckets::<u32, u32>::new(WINDOW);
        for key in 1..=50_000 {
            buckets.get(at(0), key, 1.0);
            *buckets.get(at(0), 0, 1.0) += u32::from(key % 1000 == 0);
            assert!(buckets.len() < 22_000);
        }
        assert_eq!(buckets.fullest(5, |n, _| f64::from(*n)), [(0, 50.0)]);
    }

    #[test]
    fn a_bucket_expires_when_unused_and_restarts_with_a_new_limit() {
        const HOUR: u64 = 3_600_000;
        let mut buckets = Buckets::<u32, u32>::new(WINDOW);
        *buckets.get(at(0), 1, 1.0) = 7;
        *buckets.get(at(0), 2, 1.0) = 7;
        assert_eq!(*buckets.get(at(HOUR), 1, 1.0), 7);
        assert_eq!(*buckets.get(at(2 * HOUR), 1, 1.0), 7);
        assert_eq!(buckets.len(), 1);
        assert_eq!(*buckets.get(at(2 * HOUR), 1, 2.0), 0);
    }
}
