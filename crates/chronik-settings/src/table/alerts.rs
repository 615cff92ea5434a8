//! The rows of the settings table for findings and alerts.

use crate::setting::{Kind, Setting, plain};

/// The setting for the URL that receives the alerts.
pub const URL: &str = "chronik.alerts.url";
/// The setting for the URL that receives the heartbeats.
pub const HEARTBEAT_URL: &str = "chronik.alerts.heartbeat.url";
/// The setting for the format of alerts.
pub const FORMAT: &str = "chronik.alerts.format";
/// The setting for the cluster's name in alerts.
pub const CLUSTER_NAME: &str = "chronik.alerts.cluster.name";
/// The setting for the interval between checks for findings.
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
        "URL that gets a GET request every minute while any node runs, for a service that alerts when they stop. Set \
         it on every node.",
    ),
    plain(
        FORMAT,
        "auto",
        Kind::Choice(&[
            "auto",
            "json",
            "slack",
            "ntfy",
            "teams",
            "discord",
            "pagerduty",
            "alertmanager",
        ]),
        "Format of the requests to chronik.alerts.url; auto recognizes the receiver by the URL, and otherwise \
         sends json.",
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
        "Interval at which a node checks for findings, in milliseconds. The times in all rules and between \
         heartbeats are multiples of it, so shorten it only for tests.",
    ),
];
