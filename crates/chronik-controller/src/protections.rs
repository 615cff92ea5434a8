//! The protections that a cluster requires of every node, such as ACLs and TLS (I26). They are stored as
//! configurations of the metadata log, which no client can read:
//!
//! ```text
//! chronik.protections         = 1;NAME,...    what the cluster requires
//! chronik.protections.NODE_ID = 1;NAME,...    what this node had when it last started
//! ```
//! The first field is the format version. A new cluster requires the protections of its first node, and later each one
//! that all nodes have. Only an admin removes one. Out of scope: which settings provide a protection
//! (`chronik-settings`).

use std::collections::BTreeSet;
use std::fmt;

use chronik_types::NodeId;

use crate::image::MetadataImage;
use crate::record::MetadataRecord;
use crate::registry_topic::metadata_log;
use crate::request::{AlterConfigOp, ConfigAlteration};

const CLUSTER: &str = "chronik.protections";
const NODE_PREFIX: &str = "chronik.protections.";

/// One protection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Protection {
    /// Requests are checked against the ACLs.
    Acls,
    /// Every client listener authenticates its clients.
    Logins,
    /// A client listener requires certificates.
    ClientCertificates,
    /// The groups of OAuth tokens are read, so that their DENY ACLs apply.
    GroupsClaim,
    /// Every client listener has TLS.
    ClientTls,
    /// Connections between nodes require TLS.
    InternalTls,
    /// The HTTP listener and the schema registry have TLS.
    HttpTls,
    /// An admin implies ACLs, a key store must be used, and HTTP accepts no password without TLS from other machines.
    /// A cluster that was formed before release 0.8.0 lacks this, because it would lock out existing clients.
    SecureDefaults,
}

impl Protection {
    /// The protections that an admin can disable.
    pub const OPTIONAL: [Self; 7] = [
        Self::Acls,
        Self::Logins,
        Self::ClientCertificates,
        Self::GroupsClaim,
        Self::ClientTls,
        Self::InternalTls,
        Self::HttpTls,
    ];

    /// The name in commands and in stored data.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Acls => "acls",
            Self::Logins => "logins",
            Self::ClientCertificates => "client-certificates",
            Self::GroupsClaim => "groups-claim",
            Self::ClientTls => "client-tls",
            Self::InternalTls => "internal-tls",
            Self::HttpTls => "http-tls",
            Self::SecureDefaults => "secure-defaults",
        }
    }

    /// Finds a protection by its name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        let mut all = Self::OPTIONAL.into_iter().chain([Self::SecureDefaults]);
        all.find(|protection| protection.name() == name)
    }
}

/// A set of protections. Its `Display` is the stored form.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Protections(pub BTreeSet<Protection>);

impl Protections {
    /// Reads the stored form. Unknown names are skipped: a later release gates them by a feature level.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let names = text.strip_prefix("1;").unwrap_or_default().split(',');
        names.filter_map(Protection::by_name).collect()
    }

    /// Whether the set has this protection.
    #[must_use]
    pub fn has(&self, protection: Protection) -> bool {
        self.0.contains(&protection)
    }

    /// The names of the protections that an admin can disable.
    pub fn optional_names(&self) -> impl Iterator<Item = &'static str> {
        let present = Protection::OPTIONAL.into_iter().filter(|p| self.has(*p));
        present.map(Protection::name)
    }

    /// The change with which a node reports that it has these protections.
    #[must_use]
    pub fn report_of(&self, node: NodeId) -> ConfigAlteration {
        alteration(node_key(node), AlterConfigOp::Set(Some(self.to_string())))
    }

    /// The change after which the cluster no longer requires these protections.
    #[must_use]
    pub fn removal(&self) -> ConfigAlteration {
        let op = AlterConfigOp::Subtract(Some(self.to_string()));
        alteration(CLUSTER.to_owned(), op)
    }
}

impl FromIterator<Protection> for Protections {
    fn from_iter<I: IntoIterator<Item = Protection>>(protections: I) -> Self {
        let mut set = BTreeSet::new();
        set.extend(protections);
        Self(set)
    }
}

impl fmt::Display for Protections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(|protection| protection.name()).collect();
        write!(f, "1;{}", names.join(","))
    }
}

impl MetadataImage {
    /// The protections that the cluster requires of every node.
    #[must_use]
    pub fn protections(&self) -> Protections {
        self.protections_at(CLUSTER)
    }

    /// The protections that a node has reported, without those that were disabled since.
    #[must_use]
    pub fn protections_of(&self, node: NodeId) -> Protections {
        self.protections_at(&node_key(node))
    }

    fn protections_at(&self, key: &str) -> Protections {
        Protections::parse(self.config(&metadata_log(), key).unwrap_or_default())
    }
}

fn node_key(node: NodeId) -> String {
    format!("{NODE_PREFIX}{node}")
}

fn alteration(name: String, op: AlterConfigOp) -> ConfigAlteration {
    ConfigAlteration {
        resource: metadata_log(),
        ops: vec![(name, op)],
        replace: false,
    }
}

/// Returns the records for a report or a removal, or `None` for any other change.
pub(crate) fn decide(
    image: &MetadataImage,
    alteration: &ConfigAlteration,
) -> Option<Vec<MetadataRecord>> {
    let nodes = || image.brokers().map(|broker| broker.node);
    let values = match &alteration.ops[..] {
        _ if alteration.resource != metadata_log() => return None,
        [(name, AlterConfigOp::Set(Some(text)))] => {
            let node = NodeId::new(name.strip_prefix(NODE_PREFIX)?.parse().ok()?);
            let reported = Protections::parse(text);
            // The node's previous report counts too. Otherwise a node could drop a protection that became common when
            // the last node without it was removed.
            let mut candidates = image.protections_of(node);
            candidates.0.extend(&reported.0);
            let others: Vec<_> = nodes()
                .filter(|other| *other != node)
                .map(|other| image.protections_of(other))
                .collect();
            let is_common = |p: &Protection| others.iter().all(|other| other.has(*p));
            let mut required = image.protections();
            required
                .0
                .extend(candidates.0.into_iter().filter(is_common));
            // Only the first node decides this. The only node of an older cluster must not add it later.
            if nodes().next().is_some() && !image.protections().has(Protection::SecureDefaults) {
                required.0.remove(&Protection::SecureDefaults);
            }
            vec![(name.clone(), reported), (CLUSTER.to_owned(), required)]
        }
        // The reports lose the protection too, so that it is required again only after all nodes have restarted with
        // it.
        [(name, AlterConfigOp::Subtract(Some(text)))] if name == CLUSTER => {
            let removed = Protections::parse(text);
            let keys = nodes().map(node_key).chain([CLUSTER.to_owned()]);
            let without = |key: String| {
                let left = &image.protections_at(&key).0 - &removed.0;
                (key, Protections(left))
            };
            keys.map(without).collect()
        }
        _ => return None,
    };
    let changed = values
        .into_iter()
        .filter(|(key, value)| image.protections_at(key) != *value);
    let record = |(name, value): (String, Protections)| MetadataRecord::ConfigChanged {
        resource: metadata_log(),
        name,
        value: Some(value.to_string()),
    };
    Some(changed.map(record).collect())
}
