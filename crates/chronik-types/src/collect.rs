//! Collects an iterator into a `BTreeMap` or a `BTreeSet` with little machine code.
//!
//! `collect()` sorts the items first, and the compiler generates that sort, about 8 KB, for every call. `collect()` is
//! faster for many thousands of sorted items, so code that builds such a map still uses it.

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

/// A `BTreeMap` or a `BTreeSet` of `T`. `Extend` is not used, because its second implementation, for references, would
/// make the item type ambiguous.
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
