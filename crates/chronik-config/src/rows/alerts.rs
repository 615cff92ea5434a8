//! Alerts and client metrics.

use super::*;

rows! {
    Node ALERTS_URL = "chronik.alerts.url": String = password(),
        "Webhook that gets a POST request when a finding starts and when it ends. Set it on every node.";
    Node ALERTS_HEARTBEAT_URL = "chronik.alerts.heartbeat.url": String = password(),
        "URL that gets a GET request every minute while any node runs, for a service that alerts when they stop. Set \
         it on every node.";
    Node ALERTS_FORMAT = "chronik.alerts.format":
        String = choice("auto|json|slack|ntfy|teams|discord|pagerduty|alertmanager").default("auto"),
        "Format of the requests to chronik.alerts.url; auto recognizes the receiver by the URL, and otherwise sends \
         json.";
    Node ALERTS_CLUSTER_NAME = "chronik.alerts.cluster.name": String = text(),
        "Name of this cluster in alerts. Default: its id.";
    Node FINDINGS_INTERVAL_MS = "chronik.findings.interval.ms": u64 = int(100, 600_000).default("30000"),
        "Interval at which a node checks for findings, in milliseconds. The times in all rules and between heartbeats \
         are multiples of it, so shorten it only for tests.";
    ClientMetrics INTERVAL_MS = "interval.ms": i64 = int(MIN, MAX).default("300000"),
        "Interval at which clients push metrics, in milliseconds, from 100 to 3600000.";
    ClientMetrics MATCH = "match": String = text().reported_as(List),
        "Client selectors, as property=pattern pairs.";
    ClientMetrics METRICS = "metrics": String = text().reported_as(List),
        "Name prefixes of the subscribed metrics; * for all.";
}
