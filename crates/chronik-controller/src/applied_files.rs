//! Records what the files of `chronik.apply` have declared so far, so that a starting node applies only what has
//! changed in its files (decision 0056).
//!
//! An item is one thing that the files declare, such as a setting, an ACL or a password. Its key and its value are
//! digests. The history of each item's values is stored as a config entry of the metadata log resource, which no client
//! can read:
//!
//! ```text
//! chronik.applied.KEY = 1;VALUE,...;NODE=VALUE,...
//! ```
//! The parts are the format version, the applied values with the current one first, and the last value in each node's
//! files.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::ChronikVersion;
use chronik_types::{CollectBTree, ErrorCode, NodeId};

use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::record::{ConfigResource, MetadataRecord};
use crate::registry_topic::metadata_log;
use crate::request::{AlterConfigOp, ConfigAlteration};

/// The values of items, by item key.
pub type Items = BTreeMap<String, String>;

/// A special value that turns its key into a prefix. It means that the files list every item whose key has this prefix,
/// so any other such item counts as removed.
pub const COMPLETE: &str = "*";
/// The prefix of an item's value if the item is a password or an ALLOW ACL. A starting node never reverts such an item
/// to a former value.
pub const ONCE: &str = "p";

const ABSENT: &str = "-";
const PREFIX: &str = "chronik.applied.";
/// The prefix of a key that marks a node as having recorded all its items. The node id follows it.
const NODE: &str = "node.";
const RESTORED: &str = "restored";
/// The key under which a restored cluster stores the password salt of its backup. The cluster needs that salt because
/// it continues the backup's item histories.
const SALT: &str = "salt";
const VALUES_MAX: usize = 16;
const ITEMS_MAX: usize = 500_000;
const TEXT_BYTES_MAX: usize = 64;
const ITEMS_PER_ALTERATION: usize = 2000;

#[derive(Default)]
struct History<'a> {
    values: Vec<&'a str>,
    of_nodes: BTreeMap<&'a str, &'a str>,
}

impl<'a> History<'a> {
    fn parse(stored: Option<&'a str>) -> Self {
        let (values, of_nodes) = stored
            .and_then(|text| text.strip_prefix("1;")?.split_once(';'))
            .unwrap_or_default();
        Self {
            values: values.split_terminator(',').collect(),
            of_nodes: of_nodes
                .split(',')
                .filter_map(|pair| pair.split_once('='))
                .collect_btree(),
        }
    }

    fn encode(&self) -> String {
        let of_nodes = self
            .of_nodes
            .iter()
            .map(|(node, value)| format!("{node}={value}"));
        format!(
            "1;{};{}",
            self.values.join(","),
            Vec::from_iter(of_nodes).join(",")
        )
    }

    /// Whether `value` in a node's files is a change to apply. A removal, or a return to a former value, is a change
    /// only if this node's files previously had the current value. Otherwise the node's files are merely outdated.
    ///
    /// Values that begin with [`ONCE`], which are passwords and ALLOW ACLs, never return. Rolling back a deployment
    /// would otherwise restore revoked access.
    fn is_change(&self, node: &str, value: &str) -> bool {
        let current = self.values.first().copied().unwrap_or(ABSENT);
        let before = self.of_nodes.get(node).copied();
        let is_new = value != ABSENT && before != Some(value) && !self.values.contains(&value);
        is_new || (value != current && before == Some(current) && !value.starts_with(ONCE))
    }

    /// Adds a value to the history. `node` is empty for `chronik apply`, which applies every value.
    fn record(mut self, node: &'a str, value: &'a str) -> Self {
        if node.is_empty() || self.is_change(node, value) {
            self.values.retain(|former| *former != value);
            self.values.insert(0, value);
            self.values.truncate(VALUES_MAX);
        }
        if !node.is_empty() {
            self.of_nodes.insert(node, value);
        }
        self
    }
}

/// The sender of a RecordAppliedFiles request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Author {
    /// A broker that has applied the changes in its files at startup.
    Node(NodeId),
    /// `chronik apply`.
    Command,
    /// A finished restore. It sends one request for each of its backup's [`AppliedFiles::rounds`], and then one without
    /// items. Brokers with `chronik.apply` wait for that last request.
    Restore,
}

/// A view of the items' histories in a metadata image.
#[derive(Clone, Copy, Debug)]
pub struct AppliedFiles<'a>(pub &'a MetadataImage);

impl<'a> AppliedFiles<'a> {
    fn get(self, key: &str) -> Option<&'a str> {
        self.0.config(&metadata_log(), &format!("{PREFIX}{key}"))
    }

    fn below(self, prefix: &str) -> Vec<(&'a str, &'a str)> {
        let prefix = format!("{PREFIX}{prefix}");
        let later = self
            .0
            .configs(&metadata_log())
            .into_iter()
            .flat_map(|all| all.range(prefix.clone()..));
        later
            .take_while(|(name, _)| name.starts_with(&prefix))
            .map(|(name, value)| (&name[PREFIX.len()..], value.as_str()))
            .collect()
    }

    /// Whether any node has recorded its files.
    #[must_use]
    pub fn exist(self) -> bool {
        !self.below(NODE).is_empty()
    }

    /// Whether a restore has started to record the item histories of its backup, but has not finished.
    #[must_use]
    pub fn are_being_restored(self) -> bool {
        self.get(SALT).is_some() && self.get(RESTORED).is_none()
    }

    /// Whether one of these items has a history.
    #[must_use]
    pub fn has_any(self, items: &Items) -> bool {
        items.keys().any(|key| self.get(key).is_some())
    }

    /// The salt for the digests of passwords.
    #[must_use]
    pub fn salt(self) -> String {
        let restored = History::parse(self.get(SALT))
            .values
            .first()
            .map(|salt| (*salt).to_owned());
        restored
            .or_else(|| Some(self.0.cluster_id()?.to_string()))
            .unwrap_or_default()
    }

    /// Exports the item histories as sets of items, the oldest values first. Another cluster that records the sets in
    /// this order gets the same histories. Each set includes the salt. The last value in each node's files is left out,
    /// because those nodes do not exist in the other cluster.
    #[must_use]
    pub fn rounds(self) -> Vec<Items> {
        let mut rounds = Vec::<Items>::new();
        for (key, stored) in self.below("").into_iter().filter(|(key, _)| *key != SALT) {
            for (age, value) in History::parse(Some(stored)).values.into_iter().enumerate() {
                if age == rounds.len() {
                    rounds.push([(SALT.to_owned(), self.salt())].into());
                }
                rounds[age].insert(key.to_owned(), value.to_owned());
            }
        }
        rounds.reverse();
        rounds
    }

    /// Whether the items come from a backup, and this cluster's nodes have already recorded files with a different
    /// salt.
    fn has_other_salt(self, items: &Items) -> bool {
        self.exist() && items.get(SALT).is_some_and(|salt| *salt != self.salt())
    }

    /// Whether files may have been applied without being recorded: by an older release on `restarted`, a node that
    /// starts with data, or in the cluster that this one was restored from.
    #[must_use]
    pub fn are_unrecorded(self, restarted: Option<NodeId>) -> bool {
        let is_upgrading = !self.0.has_level(ChronikVersion::SafeDefaults);
        let has_no_record = restarted.is_some_and(|node| self.get(&node_key(node)).is_none());
        (is_upgrading && has_no_record) || (self.get(RESTORED).is_some() && !self.exist())
    }

    /// Returns `items` with each [`COMPLETE`] marker expanded: every recorded item that has the marker's prefix but is
    /// missing from the files gets the value `ABSENT`.
    fn with_absent(self, items: &'a Items) -> BTreeMap<&'a str, &'a str> {
        let mut all = BTreeMap::new();
        // A marker's key sorts before the keys that start with it. So `ABSENT` is inserted first, and the items that
        // the files list then overwrite it.
        for (key, value) in items {
            if value == COMPLETE {
                all.extend(self.below(key).into_iter().map(|(key, _)| (key, ABSENT)));
            } else {
                all.insert(key.as_str(), value.as_str());
            }
        }
        all
    }

    /// The keys of the items that a node's files add, change or remove.
    #[must_use]
    pub fn changes(self, node: NodeId, items: &'a Items) -> BTreeSet<String> {
        let node = node.to_string();
        let all = self.with_absent(items).into_iter();
        all.filter(|(key, value)| History::parse(self.get(key)).is_change(&node, value))
            .map(|(key, _)| key.to_owned())
            .collect_btree()
    }

    /// The configuration changes that record the items, in order. The list is empty if nothing is new.
    #[must_use]
    pub fn alterations(self, author: Author, items: &'a Items) -> Vec<ConfigAlteration> {
        let (node, mark) = match author {
            Author::Node(node) => (node.to_string(), Some(node_key(node))),
            Author::Command => (String::new(), None),
            Author::Restore => (String::new(), items.is_empty().then(|| RESTORED.to_owned())),
        };
        let append = |(key, value)| {
            (
                format!("{PREFIX}{key}"),
                AlterConfigOp::Append(Some(format!("{node}={value}"))),
            )
        };
        let mut ops = Vec::from_iter(self.with_absent(items).into_iter().map(append));
        if self.has_other_salt(items) {
            ops.clear();
        }
        ops.extend(mark.map(|key| {
            (
                format!("{PREFIX}{key}"),
                AlterConfigOp::Set(Some("true".to_owned())),
            )
        }));
        ops.retain(|(name, op)| self.after(name, op).is_some());
        let alteration = |ops: &[_]| ConfigAlteration {
            resource: metadata_log(),
            ops: ops.to_vec(),
            replace: false,
        };
        ops.chunks(ITEMS_PER_ALTERATION).map(alteration).collect()
    }

    /// The value that `op` would store, or `None` if it changes nothing. `Append` adds to a history.
    fn after(self, name: &str, op: &AlterConfigOp) -> Option<String> {
        let stored = self.get(name.strip_prefix(PREFIX)?);
        let new = match op {
            AlterConfigOp::Set(value) => value.clone()?,
            AlterConfigOp::Append(pair) => {
                let (node, value) = pair.as_deref()?.split_once('=')?;
                History::parse(stored).record(node, value).encode()
            }
            AlterConfigOp::Delete | AlterConfigOp::Subtract(_) => return None,
        };
        (Some(new.as_str()) != stored).then_some(new)
    }

    /// Returns the metadata records for an alteration. The controller appends to the histories, rather than the sender,
    /// because nodes that start at the same time record the same items and would overwrite each other.
    pub(crate) fn records(self, alteration: &ConfigAlteration) -> ItemResult<Vec<MetadataRecord>> {
        if self
            .0
            .configs(&alteration.resource)
            .is_some_and(|all| all.len() > ITEMS_MAX)
        {
            return Err(ApiError::new(
                ErrorCode::PolicyViolation,
                format!("the cluster has recorded more than {ITEMS_MAX} items of files"),
            ));
        }
        let records = alteration.ops.iter().filter_map(|(name, op)| {
            Some(MetadataRecord::ConfigChanged {
                resource: metadata_log(),
                name: name.clone(),
                value: Some(self.after(name, op)?),
            })
        });
        Ok(records.collect())
    }
}

fn node_key(node: NodeId) -> String {
    format!("{NODE}{node}")
}

/// Whether a request's item can be stored.
#[must_use]
pub fn is_valid(key: &str, value: &str) -> bool {
    [key, value]
        .iter()
        .all(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()))
}

/// Whether this is the resource that holds the histories. No client may access it.
#[must_use]
pub fn is_store(resource: &ConfigResource) -> bool {
    *resource == metadata_log()
}

pub(crate) fn is_recording(alteration: &ConfigAlteration) -> bool {
    is_store(&alteration.resource)
        && alteration
            .ops
            .iter()
            .all(|(name, _)| name.starts_with(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_decision_is_a_change() {
        // Each step is either `NODE=VALUE`, a node that starts with this value in its files, or `=VALUE`, a run of
        // `chronik apply`. A trailing `!` means that the starting node is expected to apply the value.
        for steps in [
            "1=a! 1=a 2=a 2=b! 1=a 3=a 1=b",
            "1=a! 2=a 1=-! 2=a 2=- 2=a!",
            "1=a! 2=- 1=b! 1=a!",
            "1=pa! 1=pb! 1=pa 1=pc!",
            "1=a! =b 1=a =c 1=b 1=c",
            "1=a! =- 1=-",
            "1=z! =0 =1 =2 =3 =4 =5 =6 =7 =8 =9 =a =b =c =d =e =f 1=z",
        ] {
            let mut stored = String::new();
            for step in steps.split(' ') {
                let (node, value) = step.trim_end_matches('!').split_once('=').unwrap();
                let history = History::parse(Some(&stored));
                assert_eq!(
                    !node.is_empty() && history.is_change(node, value),
                    step.ends_with('!'),
                    "{step} of {steps}"
                );
                stored = history.record(node, value).encode();
            }
        }
    }

    #[test]
    fn a_stored_history_of_version_1_is_read() {
        let history = History::parse(Some("1;b,a;1=b,2=z"));
        assert!(history.is_change("1", "a") && !history.is_change("2", "a"));
        assert_eq!(history.encode(), "1;b,a;1=b,2=z");
    }
}
