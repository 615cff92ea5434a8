//! Checks reserved field names if the setting `validateFields` is on. The metadata property `confluent:reserved` lists
//! names that no top-level field may have, and a new version must not remove a name from that list.

use std::collections::BTreeSet;

use super::candidate::Candidate;
use crate::content::Content;
use crate::outline::top_level_fields;
use crate::state::Version;

const PROPERTY: &str = "confluent:reserved";

pub(super) fn conflicts<'a>(
    new: &'a Candidate,
    latest: Option<&'a Version>,
) -> impl Iterator<Item = String> {
    let reserved: BTreeSet<_> = names(&new.content).collect();
    let mut used = top_level_fields(&new.schema).unwrap_or_default();
    used.retain(|name| reserved.contains(name.as_str()));
    let used = used.into_iter().map(|name| {
        format!(
            "The new schema conflicts with the reserved field {name}: RESERVED_FIELD_USED at {name}: \
             the metadata property {PROPERTY} lists this name, so rename the field"
        )
    });
    let earlier = latest.into_iter().flat_map(|latest| names(&latest.content));
    let removed = earlier.filter(move |name| !reserved.contains(name));
    used.chain(removed.map(|name| {
        format!(
            "The new schema has the reserved field {name} removed: RESERVED_FIELD_REMOVED at {name}: \
             keep this name in the metadata property {PROPERTY}"
        )
    }))
}

fn names(content: &Content) -> impl Iterator<Item = &str> {
    let list = content.property(PROPERTY).unwrap_or_default();
    list.split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
}
