//! Collects an iterator into a `BTreeMap` or a `BTreeSet` with little machine code.
//!
//! The standard `collect()` sorts the items first, and the compiler generates about 8 KB of sorting code for every call
//! site. Inserting the items one by one avoids that code. For many thousands of sorted items, use `collect()`, which is
//! faster.

use std::collections::{BTreeMap, BTreeSet};

/// Adds [`collect_btree`](Self::collect_btree) to every iterator.
pub trait CollectBTree: Iterator + Sized {
    /// Like `collect()`. Of two entries with the same key, the later value is kept.
    fn collect_btree<B: BTree<Self::Item>>(self) -> B {
        let mut tree = B::default();
        for item in self {
            tree.add(item);
        }
        tree
    }
}

impl<I: Iterator> CollectBTree for I {}

/// A `BTreeMap` or a `BTreeSet` that accepts items of type `T`. The standard `Extend` trait cannot serve this purpose,
/// because these collections implement it for both values and references, which would make the item type ambiguous.
pub trait BTree<T>: Default {
    /// Inserts the item.
    fn add(&mut self, item: T);
}

impl<K: Ord, V> BTree<(K, V)> for BTreeMap<K, V> {
    fn add(&mut self, (key, value): (K, V)) {
        self.insert(key, value);
    }
}

impl<T: Ord> BTree<T> for BTreeSet<T> {
    fn add(&mut self, item: T) {
        self.insert(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_equals_that_of_collect_also_with_a_repeated_key() {
        let items = [(2, 'a'), (1, 'b'), (2, 'c')];
        let map: BTreeMap<_, _> = items.into_iter().collect_btree();
        assert_eq!(map, BTreeMap::from_iter(items));
        let set: BTreeSet<_> = items.into_iter().map(|(key, _)| key).collect_btree();
        assert_eq!(set, [1, 2].into());
    }
}
