//! The rows of all settings, in one file for each subject.
//!
//! A row has the setting's name in each scope, the type in which it is read, its values, and its description. A name
//! in the scope `Node` is the default for the same row's name in the scope `Topic` or `Group`.

use std::time::Duration;

use chronik_types::ChronikVersion::SafeDefaults;

use crate::kafka::reason;
use crate::kind::ConfigType::{Class, List, Short};
use crate::setting::Listing::{Feature, Internal};
use crate::setting::UpdateMode::{PerBroker, PerListener};
use crate::setting::{
    Setting, boolean, choice, double, endpoints, gzip_level, int, list_of, long, password, path,
    replicas, secret, text, voters,
};
use crate::typed::Key;

/// As a bound, the limit of the setting's type.
const MAX: i64 = i64::MAX;
const MIN: i64 = i64::MIN;
const NEVER: &str = "9223372036854775807";
const UNLIMITED: &str = "2147483647";

/// Where a name can be set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Node,
    Topic,
    Group,
    ClientMetrics,
}

/// A setting with its name in each scope.
pub(crate) type Row = (&'static [(Scope, &'static str)], Setting);

macro_rules! rows {
    ($($($($scope:ident)|+ $id:ident = $name:literal),+: $type:ty = $setting:expr, $doc:literal;)*) => {
        pub(super) const ROWS: &[Row] = &[$((&[$($((Scope::$scope, $name)),+),+], $setting.doc($doc))),*];

        pub(super) mod name {
            $($(#[doc = $doc] pub const $id: &str = $name;)+)*
        }

        pub(super) mod key {
            use super::*;
            $($(#[doc = $doc] pub const $id: Key<$type> = Key::new($name, &$setting);)+)*
        }

        #[test]
        fn each_type_holds_the_default_and_the_bounds() {
            $($(key::$id.assert_consistent();)+)*
        }
    };
}

macro_rules! subjects {
    ($($file:ident: $title:literal,)*) => {
        /// The title of each subject, and its rows.
        pub(crate) const SUBJECTS: &[(&str, &[Row])] = &[$(($title, $file::ROWS)),*];

        /// The name of every setting.
        pub mod name {
            $(pub use super::$file::name::*;)*
        }

        /// The typed key of every setting.
        pub mod key {
            $(pub use super::$file::key::*;)*
        }
    };
}

mod alerts;
mod cluster;
mod groups;
mod logins;
mod replication;
mod resources;
mod schemas;
mod stores;
mod tls;
mod topics;
mod transactions;

subjects! {
    cluster: "Node, listeners and cluster membership",
    tls: "TLS",
    logins: "Logins, ACLs and the console",
    replication: "Replication, failover and leader election",
    topics: "Topic defaults, retention and compaction",
    stores: "Backup, tiered storage, tables and imports",
    schemas: "Schema validation",
    groups: "Groups and offsets",
    transactions: "Transactions",
    resources: "Connections, memory, disk and throttles",
    alerts: "Alerts and client metrics",
}
