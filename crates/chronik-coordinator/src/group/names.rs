//! Interns topic names that groups share, and hashes group ids.

use std::hash::{BuildHasher, DefaultHasher, Hasher};
use std::sync::Arc;

use indexmap::IndexSet;

/// A seeded hasher, so that a map's order is reproducible and clients cannot choose colliding keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seeded(pub(crate) u64);

impl BuildHasher for Seeded {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// Unused names are not dropped until the set has at least this many names. The value is small, because each of a
/// node's shards may retain this many names of deleted topics.
const SWEEP_AT_MIN: usize = 16;

/// Interned topic names. Each is stored once, however many groups commit to the topic.
#[derive(Debug)]
pub(crate) struct Names {
    names: IndexSet<Arc<str>, Seeded>,
    /// Unused names are dropped when the set reaches this size.
    sweep_at: usize,
}

impl Names {
    pub(crate) fn new(hasher: Seeded) -> Self {
        Self {
            names: IndexSet::with_hasher(hasher),
            sweep_at: SWEEP_AT_MIN,
        }
    }

    /// Returns the interned copy of a name.
    pub(crate) fn intern(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.names.get(name) {
            return known.clone();
        }
        if self.names.len() >= self.sweep_at {
            self.names.retain(|name| Arc::strong_count(name) > 1);
            self.sweep_at = (self.names.len() * 2).max(SWEEP_AT_MIN);
        }
        let name: Arc<str> = name.into();
        self.names.insert(name.clone());
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_name_is_dropped() {
        let mut names = Names::new(Seeded(1));
        let kept = names.intern("kept");
        for i in 0..5000 {
            names.intern(&format!("topic-{i}"));
        }
        assert!(names.names.len() <= 1025);
        assert!(Arc::ptr_eq(&kept, &names.intern("kept")));
    }
}
