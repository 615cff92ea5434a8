//! Finds the ACLs of a client's groups among those of one resource pattern.

use core::net::IpAddr;
use std::sync::Arc;

use chronik_types::Groups;

use super::{Entry, of_address};
use crate::acl::{Acl, Permission};

/// The ACLs in `entries` that apply to a client's groups and address. The entries and the groups are both sorted, and
/// each step skips ahead in both lists. So the shorter list bounds the number of binary searches.
pub(super) fn matching<'a, 'g>(
    mut entries: &'a [Arc<Entry>],
    groups: &'g Groups,
    address: IpAddr,
) -> impl Iterator<Item = &'a Acl> + use<'a, 'g> {
    let is_unknown = *groups == Groups::Unknown;
    let mut wanted = groups.principals();
    let by_group = std::iter::from_fn(move || {
        loop {
            let lowest = if is_unknown {
                Groups::PREFIX
            } else {
                wanted.first()?
            };
            entries =
                &entries[entries.partition_point(|entry| entry.acl.principal.as_str() < lowest)..];
            let group = Some(&entries.first()?.acl.principal)
                .filter(|principal| principal.starts_with(Groups::PREFIX))?;
            let own = entries
                .split_off(..entries.partition_point(|entry| entry.acl.principal == *group))?;
            wanted = &wanted[wanted.partition_point(|name| name < group)..];
            if is_unknown || wanted.first() == Some(group) {
                return Some(own);
            }
        }
    });
    by_group
        .flat_map(move |own| of_address(own, address))
        .filter(move |acl| !is_unknown || acl.permission == Permission::Deny)
}
