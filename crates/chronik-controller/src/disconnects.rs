//! The requests to close the connections that have logged in with a user's former passwords. They are stored as
//! configurations of the metadata log, so that a node that is cut off closes the connections when it returns:
//!
//! ```text
//! chronik.disconnect.USER = 1;COUNT
//! ```
//! The first field is the format version. A node acts when a value changes.

use std::collections::BTreeMap;

use chronik_types::CollectBTree;

use crate::image::MetadataImage;
use crate::record::MetadataRecord;
use crate::registry_topic::metadata_log;
use crate::request::{AlterConfigOp, ConfigAlteration};

const PREFIX: &str = "chronik.disconnect.";

/// The change that closes a user's outdated connections on all nodes.
#[must_use]
pub fn request(user: &str) -> ConfigAlteration {
    ConfigAlteration {
        resource: metadata_log(),
        ops: vec![(format!("{PREFIX}{user}"), AlterConfigOp::Delete)],
        replace: false,
    }
}

/// The stored value for each user.
#[derive(PartialEq, Eq, Debug)]
pub struct Disconnects(BTreeMap<String, String>);

impl Disconnects {
    /// Reads the values of an image.
    #[must_use]
    pub fn of(image: &MetadataImage) -> Self {
        let configs = image.configs(&metadata_log()).into_iter();
        let values = configs
            .flat_map(|configs| configs.range(PREFIX.to_owned()..))
            .map_while(|(name, value)| {
                Some((name.strip_prefix(PREFIX)?.to_owned(), value.clone()))
            });
        Self(values.collect_btree())
    }

    /// The users for which a request was made after `earlier`.
    pub fn since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a str> {
        let changed = self
            .0
            .iter()
            .filter(|(user, value)| earlier.0.get(*user) != Some(value));
        changed.map(|(user, _)| user.as_str())
    }
}

/// Returns the record for a change built by [`request`], or `None` for any other change.
pub(crate) fn decide(
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> Option<MetadataRecord> {
    let [(name, _)] = &alteration.ops[..] else {
        return None;
    };
    (alteration.resource == metadata_log() && name.starts_with(PREFIX)).then(|| {
        let stored = image.config(&metadata_log(), name);
        let count = stored.and_then(|text| text.strip_prefix("1;")?.parse::<u64>().ok());
        MetadataRecord::ConfigChanged {
            resource: metadata_log(),
            name: name.clone(),
            value: Some(format!("1;{}", count.unwrap_or(0) + 1)),
        }
    })
}
