//! The response bodies that are assembled from several parts. Later releases add keys and never remove any.
//!
//! Out of scope: responses that are a single `json!` literal, because their keys are already in one place.

use std::ops::Range;

use chronik_client::json::{MoveProgress, Plan, Status};
use serde::Serialize;
use serde_json::Value;

use crate::cluster::Unavailable;

#[derive(Serialize)]
pub(super) struct Cluster<'a> {
    #[serde(flatten)]
    pub(super) status: Status<'a>,
    pub(super) unhealthy_partition_count: usize,
    pub(super) partition_causes: Value,
    pub(super) move_list: Vec<MoveProgress<'a>>,
    pub(super) move_groups: Value,
}

#[derive(Serialize)]
pub(super) struct Operation<'a> {
    #[serde(flatten)]
    pub(super) plan: Plan<'a>,
    pub(super) move_count: usize,
    pub(super) unplaced_count: usize,
    pub(super) refusal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) maintenance: Option<Maintenance>,
}

#[derive(Serialize)]
pub(super) struct Maintenance {
    pub(super) leaderships_moved: usize,
    pub(super) leaderships_kept: usize,
    pub(super) restart_blockers: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct TrafficHistory {
    pub(super) interval_ms: u64,
    pub(super) items: Vec<Interval>,
    pub(super) nodes: Vec<NodeHistory>,
    pub(super) unavailable: Unavailable,
}

#[derive(Serialize)]
pub(super) struct Interval {
    pub(super) produced_bytes: u64,
    pub(super) fetched_bytes: u64,
    pub(super) produced_records: u64,
    pub(super) produce_latency: Vec<u64>,
}

#[derive(Serialize)]
pub(super) struct NodeHistory {
    pub(super) node: i32,
    pub(super) intervals: usize,
}

/// The ranges and amounts that a scan, an export or a copy has read.
#[derive(Serialize)]
pub(super) struct Coverage<'a> {
    pub(super) complete: bool,
    pub(super) partitions: Vec<ScannedPartition<'a>>,
    pub(super) topic_id: &'a str,
    pub(super) partition_count: usize,
    pub(super) read_records: u64,
    pub(super) read_bytes: usize,
    pub(super) window: i64,
    pub(super) now_ms: i64,
    pub(super) missing_fields: Vec<&'a str>,
    pub(super) undecoded: Option<Undecoded<'a>>,
}

#[derive(Serialize)]
pub(super) struct ScannedPartition<'a> {
    pub(super) partition: i32,
    pub(super) log: Option<Range<i64>>,
    pub(super) scanned: Option<Range<i64>>,
    pub(super) remaining: Option<Range<i64>>,
    pub(super) deleted: i64,
    pub(super) open_transaction: bool,
    pub(super) error: Option<&'a str>,
}

#[derive(Serialize)]
pub(super) struct Undecoded<'a> {
    pub(super) count: u64,
    pub(super) reason: &'a str,
}

#[derive(Serialize)]
pub(super) struct Scan<'a> {
    #[serde(flatten)]
    pub(super) coverage: Coverage<'a>,
    pub(super) records: Vec<Record>,
    pub(super) columns: Vec<&'a str>,
}

#[derive(Serialize)]
pub(super) struct Export<'a> {
    #[serde(flatten)]
    pub(super) coverage: Coverage<'a>,
    pub(super) count: usize,
    pub(super) skipped: usize,
    pub(super) header: Option<String>,
    pub(super) text: String,
}

#[derive(Serialize)]
pub(super) struct Copied<'a> {
    #[serde(flatten)]
    pub(super) coverage: Coverage<'a>,
    pub(super) sent: usize,
    pub(super) skipped: usize,
    pub(super) skipped_letters: Vec<SkippedLetters>,
    pub(super) origins: Vec<Origin<'a>>,
    pub(super) failed: Vec<Failed<'a>>,
}

#[derive(Serialize)]
pub(super) struct SkippedLetters {
    pub(super) reason: &'static str,
    pub(super) count: usize,
}

/// A topic to which dead letters return.
#[derive(Serialize)]
pub(super) struct Origin<'a> {
    pub(super) topic: &'a str,
    pub(super) other_groups: &'a [String],
    pub(super) has_unchecked_groups: bool,
}

#[derive(Serialize)]
pub(super) struct Failed<'a> {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) error: &'a str,
    pub(super) maybe_written: bool,
    pub(super) rejected: bool,
}

#[derive(Serialize, Default)]
pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp_ms: i64,
    pub(super) key: Option<Payload>,
    pub(super) value: Option<Payload>,
    pub(super) headers: Vec<Header>,
    pub(super) fields: Vec<Option<String>>,
    pub(super) truncated: bool,
    pub(super) transaction: Option<&'static str>,
}

#[derive(Serialize)]
pub(super) struct Header {
    pub(super) key: Option<Payload>,
    pub(super) value: Option<Payload>,
}

/// A key, a value, or a part of a header.
#[derive(Serialize, Default)]
pub(super) struct Payload {
    pub(super) size: usize,
    pub(super) format: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) decoded: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schema: Option<SchemaLink>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undecoded: Option<String>,
}

#[derive(Serialize)]
pub(super) struct SchemaLink {
    pub(super) id: String,
    #[serde(rename = "type")]
    pub(super) type_name: &'static str,
    pub(super) subject: Option<String>,
    pub(super) version: Option<i32>,
}
