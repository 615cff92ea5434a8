//! The node: listeners, the APIs, partitions on this node, the controller, start-up and shutdown.
//!
//! This crate is a thin I/O layer around the crates that hold the logic and do no I/O. `node/construct.rs` constructs
//! all components in dependency order, and none of its stages waits for the Raft quorum. Out of scope: flags and
//! environment variables, which the binary handles.

mod api;
mod append;
mod broker;
mod coordinator;
mod diagnostics;
mod health;
mod listener;
mod metadata;
mod net;
mod node;
mod peer;
mod registry;
mod remote;
mod replica;
mod resources;
mod services;
mod share;
mod tables;
mod tasks;
mod telemetry;
#[cfg(test)]
mod testing;

pub use chronik_controller::MetadataImage;
pub use chronik_controller::acl;
pub use chronik_controller::protections::Protections;
pub use chronik_controller::schema_validation::SubjectStrategy;
pub use chronik_log::SalvagedLogs;
pub use chronik_security::audit::AUDIT_LOGGER;
pub use coordinator::registry::interface::{
    PayloadSchema, RecordPart, RegistryAccess, RegistryEnvironment, RegistryRecord,
    RegistryRequest, RegistryResponse, RegistryRight, RegistrySize, RegistryState, Rejection,
    SchemaId, SchemaRegistry, SchemaSource, SchemaUse, SchemaVerdict,
};
pub use diagnostics::EventLog;
pub use listener::forwarded::ConsoleRequest;
pub use listener::http::gateway::{Console, ConsoleUser, Gateway, LoginError};
pub use net::bind::BindError;
pub use node::file_check::check_files;
pub use node::inspector::{Inspector, Replica};
pub use node::protections::{find_protections, stored_protections};
pub use node::{Node, Plugins, StartError, StartupAccess};
pub use replica::partition::ReplicaStatus;
pub use resources::data_dir::{DISK_FORMAT, DataDirError};
pub use tables::{CatalogResponse, NodeAccess, TableEngine, TableViewer};
pub use telemetry::health::{FilesStatus, Health, Stage};
pub use telemetry::log_levels::{LogLevel, LogLevels};
