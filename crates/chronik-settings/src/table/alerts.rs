//! The rows of findings and alerts.

use crate::setting::{Kind, Setting, plain};

/// Gets the alerts.
pub const URL: &str = "chronik.alerts.url";
/// Gets the heartbeats.
pub const HEARTBEAT_URL: &str = "chronik.alerts.heartbeat.url";
/// The format of alerts.
pub const FORMAT: &str = "chronik.alerts.format";
/// Names the cluster in alerts.
pub const CLUSTER_NAME: &str = "chronik.alerts.cluster.name";
/// The length of a round.
pub const INTERVAL: &str = "chronik.findings.interval.ms";

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        URL,
        "",
        Kind::Password,
        "Webhook that gets a POST request when a finding starts and when it ends. Set it on every node.",
    ),
    plain(
        HEARTBEAT_URL,
        "",
        Kind::Password,
        "URL that gets a GET request every minute while any node runs, for a service that alerts when they stop. Set it on every node.",
    ),
    plain(
        FORMAT,
        "auto",
        Kind::Choice(&["auto", "json", "slack", "ntfy"]),
        "Format of the requests to chronik.alerts.url; auto recognizes Slack and ntfy by the URL, and otherwise sends json.",
    ),
    plain(
        CLUSTER_NAME,
        "",
        Kind::Text,
        "Name of this cluster in alerts. Default: its id.",
    ),
    plain(
        INTERVAL,
        "30000",
        Kind::Int(100, 600_000),
        "Interval at which a node checks for findings, in milliseconds. The times in all rules and between heartbeats are multiples of it, so shorten it only for tests.",
    ),
];
