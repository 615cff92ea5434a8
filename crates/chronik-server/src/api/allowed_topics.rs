//! Caches the topics that a connection was last allowed to use, so that the cost of a repeated request does not depend
//! on the number of ACLs.
//!
//! The cache records the ACLs, principal and user groups for which it was filled, and is ignored if any of them
//! differs. It therefore needs no explicit invalidation. Denials are not cached, because each denial must be audited.

use std::sync::{Arc, Weak};

use chronik_controller::acl::Acls;
use chronik_protocol::ApiKey;
use chronik_types::{Groups, Principal, TopicId};

/// The maximum number of cache entries. If a connection cycles through more topics than this, some of the topics are
/// checked against the ACLs on every request.
const TOPICS_MAX: usize = 64;
/// The maximum number of cache entries for a principal that belongs to user groups. This limit is higher than
/// `TOPICS_MAX`, because an ACL check for such a principal costs one search per group. A full cache takes at most 80
/// KiB.
const TOPICS_WITH_GROUPS_MAX: usize = 4096;

/// A cache entry: an API, its version and a topic. The version is included because AddPartitionsToTxn needs different
/// permissions in different versions. The topic id can stand for the topic name, because an id always maps to the same
/// name.
type Use = (ApiKey, i16, TopicId);

/// A connection's cache of authorized topics. It allocates nothing until a topic is inserted.
#[derive(Debug, Default)]
pub(crate) struct AllowedTopics {
    /// The reference is weak, so that an idle connection does not keep old ACLs in memory.
    acls: Weak<Acls>,
    principal: Option<Principal>,
    /// Sorted, for binary search.
    uses: Vec<Use>,
}

impl AllowedTopics {
    pub(super) fn contains(&self, acls: &Arc<Acls>, principal: &Principal, wanted: Use) -> bool {
        self.belongs_to(acls, principal) && self.uses.binary_search(&wanted).is_ok()
    }

    pub(super) fn insert(&mut self, acls: &Arc<Acls>, principal: &Principal, allowed: Use) {
        if !self.belongs_to(acls, principal) {
            self.acls = Arc::downgrade(acls);
            self.principal = Some(principal.clone());
            self.uses.clear();
        }
        let limit = match principal.groups() {
            Groups::None => TOPICS_MAX,
            Groups::Known(_) | Groups::Unknown => TOPICS_WITH_GROUPS_MAX,
        };
        if let Err(at) = self.uses.binary_search(&allowed) {
            // If the cache is full, evict the last entry. All other entries stay cached, so a client that cycles
            // through many topics still gets cache hits.
            self.uses.truncate(limit - 1);
            self.uses.insert(at.min(limit - 1), allowed);
        }
    }

    fn belongs_to(&self, acls: &Arc<Acls>, principal: &Principal) -> bool {
        let is_same = |own: &Principal| own == principal && own.groups() == principal.groups();
        self.acls.as_ptr() == Arc::as_ptr(acls) && self.principal.as_ref().is_some_and(is_same)
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    fn produce(topic: u8) -> Use {
        (
            ApiKey::Produce,
            9,
            TopicId::new(Uuid::from_bytes([topic; 16])),
        )
    }

    #[test]
    fn an_entry_counts_only_for_its_acls_principal_api_and_topic() {
        let mut acls = Arc::default();
        let alice = Principal::user("alice");
        let mut allowed = AllowedTopics::default();
        allowed.insert(&acls, &alice, produce(1));
        assert!(allowed.contains(&acls, &alice, produce(1)));
        assert!(!allowed.contains(&acls, &alice, produce(2)));
        assert!(!allowed.contains(&acls, &alice, (ApiKey::Fetch, 9, produce(1).2)));
        assert!(!allowed.contains(&acls, &alice, (ApiKey::Produce, 8, produce(1).2)));
        assert!(!allowed.contains(&acls, &Principal::user("bob"), produce(1)));
        // Simulate an ACL change with `Arc::make_mut`, which is how a metadata image changes its ACLs. The change must
        // invalidate the cache even though the `Arc` has only one owner.
        Arc::make_mut(&mut acls);
        assert!(!allowed.contains(&acls, &alice, produce(1)));
        allowed.insert(&acls, &alice, produce(2));
        assert!(!allowed.contains(&acls, &alice, produce(1)));
    }

    #[test]
    fn the_number_of_entries_is_bounded() {
        let acls = Arc::default();
        let alice = Principal::user("alice");
        let mut allowed = AllowedTopics::default();
        (0..=255).for_each(|topic| allowed.insert(&acls, &alice, produce(topic)));
        assert_eq!(allowed.uses.len(), TOPICS_MAX);
    }

    #[test]
    fn a_member_of_groups_is_checked_once_for_each_of_many_topics() {
        let acls = Arc::default();
        let member = Principal::user("a").with_groups(Groups::named(["g"]));
        let mut allowed = AllowedTopics::default();
        (0..=255)
            .rev()
            .for_each(|topic| allowed.insert(&acls, &member, produce(topic)));
        assert!((0..=255).all(|topic| allowed.contains(&acls, &member, produce(topic))));
        (0..10_000).for_each(|version| {
            allowed.insert(&acls, &member, (ApiKey::Fetch, version, produce(0).2))
        });
        assert!(allowed.uses.is_sorted() && allowed.uses.capacity() * size_of::<Use>() <= 80 << 10);
    }
}
