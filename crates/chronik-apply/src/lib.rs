//! Declarative configuration of a cluster from YAML files: `chronik apply`, `diff` and `export`.
//!
//! ```text
//! files ─► Reader ─► Spec ──┐
//!                           ├─► Plan ─► check ─► execute ─► read back
//! cluster ─────────► State ─┤
//!                           └─► Export
//! ```
//! Only `cluster` does I/O. Invariant: what the files do not list is not changed, and no plan can delete a topic, a
//! credential or a schema. Out of scope: locks, so the later of two concurrent runs wins.

mod change;
mod cluster;
mod export;
mod items;
mod json_schema;
mod plan;
mod read;
mod spec;
mod state;
#[cfg(test)]
mod tests;
mod yaml;

pub use change::Summary;
pub use cluster::{Cluster, Error, PasswordCheck, Purpose};
pub use export::{Export, Part};
pub use json_schema::json_schema;
pub use plan::Plan;
pub use read::Reader;
pub use spec::{DevelopmentNode, PasswordSource, Spec};
pub use state::Caller;
