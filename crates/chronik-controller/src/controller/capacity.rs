//! The limit of partition replicas per broker.

use std::collections::BTreeMap;

use chronik_types::{ErrorCode, NodeId};

use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;

/// The replicas that one request adds to each broker.
pub(super) struct Capacity<'a> {
    image: &'a MetadataImage,
    limit: usize,
    added: BTreeMap<NodeId, usize>,
}

impl<'a> Capacity<'a> {
    pub(super) const fn new(image: &'a MetadataImage, limit: usize) -> Self {
        Self {
            image,
            limit,
            added: BTreeMap::new(),
        }
    }

    /// Adds a replica on each of `nodes`, or none if a broker would then exceed the limit.
    pub(super) fn take<'n>(&mut self, nodes: impl Iterator<Item = &'n NodeId>) -> ItemResult<()> {
        let mut totals = BTreeMap::new();
        for node in nodes {
            let earlier = || self.added.get(node).copied().unwrap_or(0);
            *totals.entry(*node).or_insert_with(earlier) += 1;
        }
        for (node, added) in &totals {
            let mut total = self.image.replica_count(*node) + added;
            let limit = self.limit;
            if total > limit {
                // The trash gives way.
                total -= self.image.trashed_replica_count(*node);
            }
            if total > limit {
                return Err(ApiError::new(
                    ErrorCode::PolicyViolation,
                    format!(
                        "Broker {node} would have {total} partition replicas, above the limit of \
                         {limit} (chronik.partitions.per.node.max)."
                    ),
                ));
            }
        }
        self.added.extend(totals);
        Ok(())
    }
}
