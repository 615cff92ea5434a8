//! All ACLs of a cluster, indexed so that a lookup visits only those that apply.
//!
//! A lookup is a few tree and binary searches and allocates nothing. Upholds invariant I14: the controller
//! limits the number of ACLs and the size of their texts.

mod groups;

use core::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use chronik_types::Principal;
use imbl::OrdMap;

use super::host::Network;
use super::{
    Acl, AclFilter, AclOperation, PatternFilter, PatternType, Permission, Resource, ResourceType,
    WILDCARD, WILDCARD_PRINCIPAL, allowing_wildcard,
};

/// A set of ACLs. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acls {
    /// An index by resource name for each resource type and pattern type. No index is empty.
    by_pattern: OrdMap<(ResourceType, PatternType), Index>,
    /// The ACLs that allow WRITE on a topic, by principal.
    topic_writers: Index,
    len: usize,
    text_bytes: usize,
}

/// ACLs by resource name or by principal. A key without ACLs is removed.
type Index = OrdMap<String, Entries>;

/// ACLs sorted by principal, then by network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Entries(Arc<Vec<Arc<Entry>>>);

#[derive(PartialEq, Eq, Debug)]
struct Entry {
    network: Option<Network>,
    acl: Acl,
}

impl Acls {
    /// The limit on the number of ACLs in a cluster.
    pub const COUNT_MAX: usize = 100_000;
    /// The limit on the total bytes of resource names, principals and hosts in all ACLs.
    pub const TEXT_BYTES_MAX: usize = 16 << 20;

    /// The number of ACLs.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no ACL.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The sum of [`Acl::text_bytes`].
    #[must_use]
    pub const fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Every ACL; those of one resource pattern are adjacent.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let patterns = self.by_pattern.values().flat_map(OrdMap::values);
        patterns.flat_map(Entries::iter)
    }

    /// Adds an ACL, and returns whether it is new.
    pub fn insert(&mut self, acl: Acl) -> bool {
        let entry = Arc::new(Entry::new(acl));
        let acl = &entry.acl;
        let kind = (acl.resource_type, acl.pattern_type);
        if !insert(self.by_pattern.entry(kind).or_default(), &acl.name, &entry) {
            return false;
        }
        if allows_topic_write(acl) {
            insert(&mut self.topic_writers, &acl.principal, &entry);
        }
        self.len += 1;
        self.text_bytes += acl.text_bytes();
        true
    }

    /// Removes an ACL, and returns whether it existed.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let entry = Entry::new(acl.clone());
        let kind = (acl.resource_type, acl.pattern_type);
        let Some(index) = self.by_pattern.get_mut(&kind) else {
            return false;
        };
        if !remove(index, &acl.name, &entry) {
            return false;
        }
        if index.is_empty() {
            self.by_pattern.remove(&kind);
        }
        remove(&mut self.topic_writers, &acl.principal, &entry);
        self.len -= 1;
        self.text_bytes -= acl.text_bytes();
        true
    }

    /// The ACLs that a filter selects; those of one resource pattern are adjacent.
    pub fn matching<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        self.candidates(filter).filter(|acl| filter.matches(acl))
    }

    /// A superset of [`Self::matching`], narrowed by the filter's resource name if that is exact.
    pub(crate) fn candidates<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        let name = filter.name.as_deref();
        let name = name.filter(|_| filter.pattern != PatternFilter::Match);
        let patterns = self.by_pattern.values().flat_map(move |index| {
            let all = name.is_none().then(|| index.values());
            let named = name.and_then(|name| index.get(name));
            all.into_iter().flatten().chain(named)
        });
        patterns.flat_map(Entries::iter)
    }

    /// The ACLs whose pattern covers a resource, in this order: those with its exact name, those with a prefix of its
    /// name, and those with the wildcard.
    pub(super) fn covering<'a, 'r>(
        &'a self,
        resource: Resource<'r>,
    ) -> impl Iterator<Item = &'a Entries> + use<'a, 'r> {
        let index = |pattern| self.by_pattern.get(&(resource.resource_type, pattern));
        let literal = index(PatternType::Literal);
        let named = move |name: &str| literal?.get(name);
        let prefixed = index(PatternType::Prefixed).into_iter();
        let prefixes = prefixed.flat_map(move |index| prefixes(index, resource.name));
        let exact = named(resource.name).into_iter();
        exact.chain(prefixes).chain(named(WILDCARD))
    }

    /// The ACLs that allow this client to write to some topic.
    pub(super) fn topic_writes<'a, 'p>(
        &'a self,
        principal: &'p Principal,
        address: IpAddr,
    ) -> impl Iterator<Item = &'a Acl> + use<'a, 'p> {
        let groups = principal.groups().principals().iter().map(String::as_str);
        let names = [principal.as_str(), allowing_wildcard(principal)]
            .into_iter()
            .chain(groups);
        let entries = names.filter_map(|name| self.topic_writers.get(name));
        entries.flat_map(move |entries| entries.of_client(principal, address))
    }
}

impl FromIterator<Acl> for Acls {
    fn from_iter<I: IntoIterator<Item = Acl>>(acls: I) -> Self {
        let mut set = Self::default();
        for acl in acls {
            set.insert(acl);
        }
        set
    }
}

impl Entries {
    fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.iter().map(|entry| &entry.acl)
    }

    /// The ACLs whose principal and host match a client.
    pub(super) fn of_client<'a, 'p>(
        &'a self,
        principal: &'p Principal,
        address: IpAddr,
    ) -> impl Iterator<Item = &'a Acl> + use<'a, 'p> {
        let of = |name: &str| equal_range(&self.0, |entry| entry.acl.principal.as_str(), name);
        let only_denying = if principal.is_oidc() {
            of(WILDCARD_PRINCIPAL)
        } else {
            &[]
        };
        let entries = [of(principal.as_str()), of(allowing_wildcard(principal))].into_iter();
        entries
            .flat_map(move |entries| of_address(entries, address))
            .chain(
                of_address(only_denying, address).filter(|acl| acl.permission == Permission::Deny),
            )
            .chain(groups::matching(&self.0, principal.groups(), address))
    }

    fn position(&self, entry: &Entry) -> Result<usize, usize> {
        self.0.binary_search_by(|held| held.key().cmp(&entry.key()))
    }
}

impl Entry {
    fn new(acl: Acl) -> Self {
        let network = Network::parse(&acl.host);
        Self { network, acl }
    }

    fn key(&self) -> (&str, Option<Network>, &Acl) {
        (&self.acl.principal, self.network, &self.acl)
    }
}

fn allows_topic_write(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic
        && acl.permission == Permission::Allow
        && matches!(acl.operation, AclOperation::Write | AclOperation::All)
}

fn insert(index: &mut Index, key: &str, entry: &Arc<Entry>) -> bool {
    let entries = index.entry(key.to_owned()).or_default();
    let Err(at) = entries.position(entry) else {
        return false;
    };
    Arc::make_mut(&mut entries.0).insert(at, Arc::clone(entry));
    true
}

fn remove(index: &mut Index, key: &str, entry: &Entry) -> bool {
    let Some(entries) = index.get_mut(key) else {
        return false;
    };
    let Ok(at) = entries.position(entry) else {
        return false;
    };
    Arc::make_mut(&mut entries.0).remove(at);
    if entries.0.is_empty() {
        index.remove(key);
    }
    true
}

/// The entries of `index` whose key is a prefix of `name`, the longest prefix first. Each step of the search continues
/// with a shorter prefix of `name`.
fn prefixes<'a, 'n>(
    index: &'a Index,
    name: &'n str,
) -> impl Iterator<Item = &'a Entries> + use<'a, 'n> {
    let mut upper = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let mut below = index.range::<_, str>((Bound::Unbounded, upper));
            let (key, entries) = below.next_back()?;
            let pairs = key.chars().zip(name.chars());
            let common = pairs.take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8());
            let common = &name[..common.sum()];
            if common.len() == key.len() {
                upper = Bound::Excluded(common);
                return Some(entries);
            }
            // Any prefix of the name that is longer than `common` would sort after this key, so the search can skip to
            // `common`.
            upper = Bound::Included(common);
        }
    })
}

/// Selects from one principal's entries the ACLs whose network contains the address, with one search per prefix length.
fn of_address(entries: &[Arc<Entry>], address: IpAddr) -> impl Iterator<Item = &Acl> {
    let prefix_len = |entry: &Arc<Entry>| entry.network.map(|network| network.prefix_len);
    let mut rest = &entries[entries.partition_point(|entry| entry.network.is_none())..];
    let found = std::iter::from_fn(move || {
        let len = prefix_len(rest.first()?)?;
        let (same_len, longer) =
            rest.split_at(rest.partition_point(|e| prefix_len(e) == Some(len)));
        rest = longer;
        let network = Some(Network::around(address, len));
        Some(equal_range(same_len, |entry| &entry.network, &network))
    });
    found.flatten().map(|entry| &entry.acl)
}

/// The entries with this key, in a slice that is sorted by it.
fn equal_range<'a, K: Ord + ?Sized>(
    entries: &'a [Arc<Entry>],
    key: impl Fn(&Entry) -> &K,
    wanted: &K,
) -> &'a [Arc<Entry>] {
    let rest = &entries[entries.partition_point(|entry| key(entry) < wanted)..];
    &rest[..rest.partition_point(|entry| key(entry) == wanted)]
}
