//! Every setting of a node in one table: Kafka's name, flag, default, kind and meaning.
//!
//! The command line, the environment, the TOML file, `chronik config reference` and DescribeConfigs are all derived
//! from [`SETTINGS`]; nothing else names a setting. Out of scope: reading the environment or files (the binary does
//! that), and topic settings (see the controller's `topic_config`).

mod access;
pub mod advertised;
pub mod authorization;
pub mod broker;
mod connection_limits;
mod console;
mod endpoint;
mod entry_points;
pub mod features;
mod first_admin;
mod group_settings;
mod groups;
pub mod in_force;
pub mod internal_topics;
pub mod loggers;
mod names;
mod node_config;
pub mod oidc;
mod placeholders;
mod protections;
pub mod quotas;
mod reader;
#[cfg(test)]
mod reference;
mod restrictions;
pub mod safest;
mod session_timing;
mod setting;
mod shared_security;
mod spelling;
pub mod startup_topics;
mod table;
#[cfg(test)]
mod testing;
mod tls;
pub mod topic;
mod transactions;
mod unenforced;
mod voters;
mod weaknesses;

pub use access::{HttpClient, HttpLogin};
pub use connection_limits::{ConnectionLimits, SharedLimits};
pub use console::ExternalRegistry;
pub use endpoint::{Endpoint, InvalidEndpoint, parse_endpoints};
pub use entry_points::EntryPoint;
pub use first_admin::MissingAdmin;
pub use group_settings::GroupSettingsLookup;
pub use groups::GroupProtocolConfig;
pub use names::{RENAMED, Scope, nearest, without_effect};
pub use node_config::listeners::parse_protocol_map;
pub use node_config::{GroupConfig, NodeConfig, sasl};
pub use restrictions::{check_dynamic_restriction, check_unknown_restriction};
pub use session_timing::SessionTiming;
pub use setting::{InvalidSetting, Kind, Setting, Source};
pub use shared_security::SharedSetting;
pub use spelling::{plain_value, quota_value, without_unit};
pub use table::alerts;
pub use table::{SETTINGS, broker_setting_effect, is_kept_by_cluster};
pub use tls::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, REGISTRY_LISTENER};
pub use transactions::TransactionConfig;
pub use voters::{ANY_NODE, Voter};
pub use weaknesses::Weakness;
