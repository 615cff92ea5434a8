//! The data points in a client's payload, as rows of name, labels and value.
//!
//! Upholds invariant I14: the number of rows, their labels and their text are limited.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{DecodeError, Message};
use serde_json::{Value, json};

use super::otlp::{AnyValue, KeyValue, List, Metric, NumberDataPoint};
use super::otlp::{ResourceMetrics, ScopeMetrics};

const POINTS_MAX: usize = 2000;
/// The maximum number of labels. It applies separately to a resource and to a data point.
const LABELS_MAX: usize = 16;
/// Longer names and labels are truncated.
const TEXT_BYTES_MAX: usize = 256;
/// No row is added after the names and labels have reached this size.
const TOTAL_BYTES_MAX: usize = 1 << 20;

type Labels = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub(super) struct Points {
    pub(super) items: Vec<Value>,
    pub(super) left_out: usize,
    text_bytes: usize,
}

impl Points {
    pub(super) fn decode(payload: Bytes) -> Result<Self, DecodeError> {
        let mut points = Self::default();
        for resource in List::decode(payload)?.items {
            let resource = ResourceMetrics::decode(resource)?;
            let shared = labels(resource.resource.unwrap_or_default().items)?;
            for scope in resource.scope_metrics {
                for metric in ScopeMetrics::decode(scope)?.metrics {
                    points.add(Metric::decode(metric)?, &shared)?;
                }
            }
        }
        Ok(points)
    }

    fn add(&mut self, metric: Metric, shared: &Labels) -> Result<(), DecodeError> {
        let (kind, points) = match (metric.gauge, metric.sum) {
            (Some(gauge), _) => ("gauge", gauge.items),
            (None, Some(sum)) => ("sum", sum.items),
            // Other metric types are not decoded. Use one empty data point, so that the metric still gets a row,
            // without a value.
            (None, None) => ("other", vec![Bytes::new()]),
        };
        let name = text(&metric.name);
        for point in points {
            if self.items.len() >= POINTS_MAX || self.text_bytes >= TOTAL_BYTES_MAX {
                self.left_out += 1;
                continue;
            }
            let point = NumberDataPoint::decode(point)?;
            let mut all = shared.clone();
            all.extend(labels(point.attributes)?);
            let label_bytes = all.iter().map(|(key, value)| key.len() + value.len());
            self.text_bytes += name.len() + label_bytes.sum::<usize>();
            let value = point
                .as_int
                .map_or_else(|| point.as_double.into(), Value::from);
            let row = json!({ "name": name, "kind": kind, "labels": all, "value": value });
            self.items.push(row);
        }
        Ok(())
    }
}

fn labels(attributes: Vec<Bytes>) -> Result<Labels, DecodeError> {
    let mut labels = Labels::new();
    for attribute in attributes.into_iter().take(LABELS_MAX) {
        let KeyValue { key, value } = KeyValue::decode(attribute)?;
        labels.insert(text(&key), label_value(&value.unwrap_or_default()));
    }
    Ok(labels)
}

fn label_value(value: &AnyValue) -> String {
    match (value.bool_value, value.int_value, value.double_value) {
        (Some(flag), ..) => flag.to_string(),
        (_, Some(integer), _) => integer.to_string(),
        (.., Some(number)) => format!("{number:?}"),
        (None, None, None) => text(&value.string_value),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A length-delimited field.
    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let mut bytes = vec![number << 3 | 2];
        prost::encode_length_delimiter(content.len(), &mut bytes).unwrap();
        [&bytes, content].concat()
    }

    fn attribute(number: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
        field(number, &[field(1, key), field(2, value)].concat())
    }

    fn metric(name: &[u8], kind: u8, point: &[u8]) -> Vec<u8> {
        field(2, &[field(1, name), field(kind, &field(1, point))].concat())
    }

    fn payload(resource: &[u8], metrics: &[u8]) -> Bytes {
        field(1, &[field(1, resource), field(2, metrics)].concat()).into()
    }

    #[test]
    fn gauges_and_sums_have_their_own_labels_and_those_of_their_resource() {
        let double = |value: f64| [&[0x21][..], &value.to_le_bytes()].concat();
        let integer = [&[0x31][..], &7_i64.to_le_bytes()].concat();
        let metrics = [
            metric(b"rate", 5, &double(1.5)),
            metric(
                b"n",
                7,
                &[integer, attribute(7, b"id", &[0x18, 3])].concat(),
            ),
            metric(b"nan\xff", 5, &double(f64::NAN)),
            metric(b"histogram", 9, &[]),
        ];
        let payload = payload(&attribute(1, b"g", &field(1, b"<b>")), &metrics.concat());
        let expected = json!([
            { "name": "rate", "kind": "gauge", "labels": { "g": "<b>" }, "value": 1.5 },
            { "name": "n", "kind": "sum", "labels": { "g": "<b>", "id": "3" }, "value": 7 },
            { "name": "nan\u{fffd}", "kind": "gauge", "labels": { "g": "<b>" }, "value": null },
            { "name": "histogram", "kind": "other", "labels": { "g": "<b>" }, "value": null },
        ]);
        let points = Points::decode(payload.clone()).unwrap();
        assert_eq!(Value::from(points.items), expected);
        assert!((1..payload.len()).all(|end| Points::decode(payload.slice(..end)).is_err()));
    }

    #[test]
    fn rows_and_text_are_limited() {
        let metrics = field(2, &[]).repeat(5000);
        let points = Points::decode(payload(&[], &metrics)).unwrap();
        assert_eq!((points.items.len(), points.left_out), (POINTS_MAX, 3000));
        let long = |letter| attribute(1, &[letter; 999], &field(1, &[letter; 999]));
        let resource: Vec<_> = (b'a'..=b'z').flat_map(long).collect();
        let points = Points::decode(payload(&resource, &metrics)).unwrap();
        let row_bytes = LABELS_MAX * 2 * TEXT_BYTES_MAX;
        assert_eq!(points.items.len(), TOTAL_BYTES_MAX / row_bytes);
    }
}
