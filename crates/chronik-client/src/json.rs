//! The JSON that the command line and the console share. Later releases add keys, and remove none.

#![expect(
    missing_docs,
    reason = "the fields are the keys, which the console's OpenAPI document describes"
)]

use serde::Serialize;

/// The dry run of a cluster operation.
#[derive(Serialize)]
pub struct Plan<'a> {
    pub moves: Vec<Move<'a>>,
    pub bytes: u64,
    pub nodes: Vec<PlannedNode>,
    pub unplaced: Vec<Unplaced<'a>>,
}

#[derive(Serialize)]
pub struct PlannedNode {
    pub(crate) node: i32,
    pub(crate) before: Load,
    pub(crate) after: Load,
    pub(crate) disk_total_bytes: Option<u64>,
    pub(crate) disk_usable_bytes_after: Option<u64>,
}

#[derive(Serialize)]
pub struct Load {
    pub(crate) replicas: u64,
    pub(crate) leaders: u64,
    pub(crate) bytes: u64,
}

#[derive(Serialize)]
pub struct Unplaced<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) reason: &'a str,
}

#[derive(Serialize)]
pub struct Move<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) from: Vec<i32>,
    pub(crate) to: Vec<i32>,
    pub(crate) bytes: u64,
}

#[derive(Serialize)]
pub struct MoveProgress<'a> {
    #[serde(flatten)]
    pub(crate) planned: Move<'a>,
    pub(crate) cause: &'a str,
    pub(crate) started: bool,
    pub(crate) copied_bytes: u64,
    pub(crate) stall: Option<&'a str>,
}

/// A cluster's health.
#[derive(Serialize)]
pub struct Status<'a> {
    pub(crate) cluster_id: &'a str,
    pub(crate) healthy: bool,
    pub(crate) findings: &'a [chronik_findings::Finding],
    pub(crate) metadata: Option<Quorum>,
    pub(crate) feature_level: Option<i16>,
    pub(crate) upgrade_pending: Option<bool>,
    pub(crate) moves: Option<Moves>,
    pub(crate) nodes: Vec<Node<'a>>,
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
    pub(crate) internal_topics: usize,
    pub(crate) internal_partitions: usize,
    pub(crate) open_transactions: Vec<OpenTransaction<'a>>,
    pub(crate) unhealthy_partitions: Vec<UnhealthyPartition<'a>>,
    pub(crate) faulty_links: Vec<FaultyLink<'a>>,
}

#[derive(Serialize)]
pub struct FaultyLink<'a> {
    pub(crate) from: i32,
    pub(crate) to: i32,
    pub(crate) address: &'a str,
    pub(crate) reason: &'a str,
}

#[derive(Serialize)]
pub struct Quorum {
    pub(crate) controller: i32,
    pub(crate) epoch: i32,
    pub(crate) high_watermark: i64,
    pub(crate) voters: Option<usize>,
    pub(crate) failures_tolerated: Option<usize>,
}

#[derive(Serialize)]
pub struct Moves {
    pub(crate) count: usize,
    pub(crate) stalled: usize,
    pub(crate) bytes: u64,
    pub(crate) copied_bytes: u64,
}

#[derive(Serialize)]
pub struct Node<'a> {
    pub(crate) node: i32,
    pub(crate) address: Option<&'a String>,
    pub(crate) rack: Option<&'a String>,
    pub(crate) state: &'static str,
    pub(crate) role: Option<&'static str>,
    pub(crate) directory_id: Option<String>,
    pub(crate) metadata_behind: Option<i64>,
    pub(crate) heard_ms_ago: Option<u64>,
    pub(crate) caught_up_ms_ago: Option<u64>,
    pub(crate) controller_contact_ms_ago: Option<u64>,
    pub(crate) clock_ahead_ms: Option<i64>,
    pub(crate) disk_total_bytes: Option<u64>,
    pub(crate) disk_usable_bytes: Option<u64>,
    pub(crate) version: Option<&'a String>,
    pub(crate) feature_level_max: Option<i16>,
    pub(crate) maintenance: Option<bool>,
    pub(crate) stepped_aside: Option<&'a str>,
    pub(crate) drain: Option<&'static str>,
    pub(crate) replicas: Option<u64>,
    pub(crate) leaders: Option<u64>,
}

#[derive(Serialize)]
pub struct UnhealthyPartition<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) state: String,
    pub(crate) leader: Option<i32>,
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
    pub(crate) eligible_leaders: Vec<i32>,
    pub(crate) min_isr: Option<usize>,
    pub(crate) missing: Vec<MissingReplica<'a>>,
    pub(crate) command: Option<&'a str>,
}

#[derive(Serialize)]
pub struct MissingReplica<'a> {
    pub(crate) node: i32,
    pub(crate) why: &'a str,
}

#[derive(Serialize)]
pub struct OpenTransaction<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) start_offset: i64,
    pub(crate) holds_last_stable_offset: bool,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) last_timestamp_ms: Option<i64>,
    pub(crate) transactional_id: Option<&'a str>,
    pub(crate) started_ms: Option<i64>,
    pub(crate) hanging: bool,
    pub(crate) reason: Option<String>,
}
