//! The fields of OpenTelemetry's `MetricsData` that the console shows.
//!
//! Repeated messages are kept as bytes and decoded one at a time, so that a payload of many empty messages cannot
//! expand into a large tree in memory. Text fields are kept as bytes too, because a client may send invalid UTF-8. Out
//! of scope: histograms, summaries, exemplars and timestamps.

use bytes::Bytes;
use prost::Message;

/// A message whose field 1 is a list of encoded messages. It is used to decode `MetricsData`, `Resource`, `Gauge` and
/// `Sum`, which all have this shape.
#[derive(Message)]
pub(super) struct List {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) items: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct ResourceMetrics {
    /// A list of encoded [`KeyValue`] messages.
    #[prost(message, optional, tag = "1")]
    pub(super) resource: Option<List>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) scope_metrics: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct ScopeMetrics {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) metrics: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct Metric {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    /// `gauge` and `sum` are lists of encoded [`NumberDataPoint`] messages.
    #[prost(message, optional, tag = "5")]
    pub(super) gauge: Option<List>,
    #[prost(message, optional, tag = "7")]
    pub(super) sum: Option<List>,
}

#[derive(Message)]
pub(super) struct NumberDataPoint {
    #[prost(double, optional, tag = "4")]
    pub(super) as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = "6")]
    pub(super) as_int: Option<i64>,
    /// Encoded [`KeyValue`] messages.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub(super) attributes: Vec<Bytes>,
}

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(super) value: Option<AnyValue>,
}

#[derive(Message)]
pub(super) struct AnyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) string_value: Bytes,
    #[prost(bool, optional, tag = "2")]
    pub(super) bool_value: Option<bool>,
    #[prost(int64, optional, tag = "3")]
    pub(super) int_value: Option<i64>,
    #[prost(double, optional, tag = "4")]
    pub(super) double_value: Option<f64>,
}
