//! The `--json` outputs that are assembled from several parts. Later releases may add keys, but never remove any.
//!
//! Out of scope: outputs that are a single `json!` literal, because their keys are already in one place.

use chronik_client::json::{MoveProgress, Plan};
use chronik_registry_client::Reference;
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
pub(crate) struct WithWarnings<'a, T> {
    #[serde(flatten)]
    pub(crate) result: T,
    pub(crate) warnings: &'a [String],
}

/// One line of `cluster status --watch`.
#[derive(Serialize)]
pub(crate) struct Watched<'a, T> {
    #[serde(flatten)]
    pub(crate) status: T,
    pub(crate) time: &'a str,
}

/// The output of `cluster status --watch` when the cluster's status could not be read.
#[derive(Serialize)]
pub(crate) struct Unreachable<'a> {
    pub(crate) healthy: bool,
    pub(crate) problems: [&'a str; 1],
}

#[derive(Serialize)]
pub(crate) struct Operation<'a> {
    #[serde(flatten)]
    pub(crate) plan: Plan<'a>,
    pub(crate) operation: &'a str,
    pub(crate) node: Option<i32>,
    pub(crate) dry_run: bool,
    pub(crate) accepted: bool,
    pub(crate) complete: Option<bool>,
    pub(crate) error: Option<&'a String>,
}

#[derive(Serialize)]
pub(crate) struct Moves<'a> {
    pub(crate) moves: Vec<MoveProgress<'a>>,
    pub(crate) bytes: u64,
    pub(crate) copied_bytes: u64,
    pub(crate) draining_nodes: Vec<DrainingNode<'a>>,
    pub(crate) bytes_per_second_max: Option<u64>,
    pub(crate) concurrent_moves_max: u64,
}

#[derive(Serialize)]
pub(crate) struct DrainingNode<'a> {
    pub(crate) node: i32,
    pub(crate) replicas: u64,
    pub(crate) stall: Option<&'a str>,
}

#[derive(Serialize)]
pub(crate) struct Schema<'a> {
    #[serde(flatten)]
    pub(crate) name: SchemaName<'a>,
    #[serde(rename = "type")]
    pub(crate) type_name: &'a str,
    pub(crate) schema: &'a str,
    pub(crate) references: &'a [Reference],
    pub(crate) metadata: Option<&'a Value>,
    pub(crate) rule_set: Option<&'a Value>,
}

#[derive(Serialize)]
pub(crate) struct SchemaName<'a> {
    pub(crate) subject: Option<&'a str>,
    pub(crate) version: Option<i32>,
    pub(crate) id: Option<i32>,
    pub(crate) guid: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct User<'a> {
    pub(crate) user: &'a str,
    pub(crate) credentials: Vec<Credential>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) changed: Option<bool>,
}

#[derive(Serialize)]
pub(crate) struct Credential {
    pub(crate) mechanism: &'static str,
    pub(crate) iterations: i32,
}

#[derive(Serialize)]
pub(crate) struct Group<'a> {
    pub(crate) group: &'a str,
    pub(crate) state: &'a str,
    pub(crate) protocol_type: &'a str,
    #[serde(rename = "type")]
    pub(crate) group_type: &'a str,
    pub(crate) protocol: &'a str,
    pub(crate) coordinator: &'a str,
    #[serde(flatten)]
    pub(crate) sharing: Option<Sharing>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) findings: Option<&'a [chronik_findings::Finding]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) members: Option<Vec<Member<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<Vec<GroupPartition<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) events: Option<Vec<GroupEvent<'a>>>,
}

/// The fields that only a share group has.
#[derive(Serialize)]
pub(crate) struct Sharing {
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) delivery: Delivery,
}

#[derive(Serialize)]
pub(crate) struct Delivery {
    pub(crate) delivered: i64,
    pub(crate) redelivered: i64,
    pub(crate) dead_letters_written: i64,
    pub(crate) dead_letters_dropped: i64,
}

#[derive(Serialize)]
pub(crate) struct Member<'a> {
    pub(crate) id: &'a str,
    pub(crate) instance: Option<&'a str>,
    pub(crate) client_id: &'a str,
    pub(crate) host: &'a str,
}

#[derive(Serialize)]
pub(crate) struct GroupPartition<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: Option<i64>,
    pub(crate) end: Option<i64>,
    pub(crate) lag: Option<i64>,
    pub(crate) lag_ms: Option<i64>,
    pub(crate) lost: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failed_jobs: Option<i64>,
    pub(crate) members: Vec<&'a str>,
}

#[derive(Serialize)]
pub(crate) struct GroupEvent<'a> {
    pub(crate) at_ms: i64,
    pub(crate) generation: i32,
    pub(crate) what: &'a str,
}
