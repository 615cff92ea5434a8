//! Client telemetry: a subscription, pushes and their errors, and the metrics in the console's API.

use bytes::Bytes;
use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_testkit::http;
use chronik_types::{ErrorCode, Uuid};
use m::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use serde_json::{Value, json};

use crate::node::{Node, data_dir};

/// `MetricsData` with one gauge, named `up`, whose value is 7.
const PAYLOAD: &[u8] = b"\x0a\x15\x12\x13\x12\x11\x0a\x02up\x2a\x0b\x0a\x09\x31\x07\0\0\0\0\0\0\0";

/// Sets the subscription `all`. Its push interval is so long that it never elapses during a test.
pub(crate) async fn set_subscription(connection: &Connection, metrics: &str) {
    let configs = [("metrics", metrics), ("interval.ms", "3600000")];
    let configs = configs.map(|(name, value)| AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    });
    let request = m::IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 16,
            resource_name: "all".into(),
            configs: configs.into(),
        }],
        validate_only: false,
    };
    let response = connection.send(&request, 1).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0);
}

/// How many of the two telemetry APIs the node advertises.
async fn advertised(connection: &Connection) -> usize {
    let request = m::ApiVersionsRequest::default();
    let apis = connection.call(&request, 0).await.unwrap().api_keys;
    apis.iter()
        .filter(|api| (71..=72).contains(&api.api_key))
        .count()
}

async fn subscribe(connection: &Connection, id: Uuid) -> m::GetTelemetrySubscriptionsResponse {
    let request = m::GetTelemetrySubscriptionsRequest {
        client_instance_id: id,
    };
    connection.send(&request, 0).await.unwrap()
}

async fn push(connection: &Connection, request: &m::PushTelemetryRequest) -> &'static str {
    let response = connection.send(request, 0).await.unwrap();
    ErrorCode::from_code(response.error_code).map_or("unknown", ErrorCode::name)
}

#[track_caller]
fn get(node: &Node, path: &str, status: u16) -> Value {
    let response = http::get(&node.http, &format!("/api/v1/client-metrics{path}")).unwrap();
    assert_eq!(response.status(), Some(status), "{}", response.text);
    serde_json::from_str(response.body()).unwrap()
}

#[tokio::test]
async fn a_subscribed_client_pushes_metrics_that_the_console_shows() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let first = subscribe(&connection, Uuid::ZERO).await;
    let id = first.client_instance_id;
    assert!(!id.is_zero() && first.requested_metrics.is_empty());
    let list = get(&node, "", 200);
    assert_eq!(
        json!([list["items"], list["subscriptions"]]),
        json!([[], 0])
    );

    assert_eq!(advertised(&connection).await, 0);
    set_subscription(&connection, "a,*").await;
    assert_eq!(advertised(&connection).await, 2);
    let second = subscribe(&connection, id).await;
    assert_eq!(
        second.requested_metrics,
        ["*".into()] as [chronik_protocol::Str; 1]
    );
    assert_eq!(second.push_interval_ms, 3_600_000);
    let throttled = ErrorCode::ThrottlingQuotaExceeded;
    assert_eq!(
        subscribe(&connection, id).await.error_code,
        throttled.code()
    );
    let mut request = m::PushTelemetryRequest {
        client_instance_id: id,
        subscription_id: second.subscription_id,
        metrics: Bytes::from_static(PAYLOAD),
        ..Default::default()
    };
    assert_eq!(push(&connection, &request).await, "NONE");
    assert_eq!(push(&connection, &request).await, throttled.name());

    let item = &get(&node, "", 200)["items"][0];
    assert_eq!(item["instance_id"], id.to_string());
    assert_eq!(item["principal"], "User:ANONYMOUS");
    let path = |id: Uuid| format!("/instance?name={id}&node={}", item["node"]);
    let expected = json!([{ "name": "up", "kind": "gauge", "labels": {}, "value": 7 }]);
    assert_eq!(get(&node, &path(id), 200)["items"], expected);
    get(&node, &path(Uuid::from_bytes([1; 16])), 404);

    set_subscription(&connection, "b").await;
    assert_eq!(push(&connection, &request).await, "UNKNOWN_SUBSCRIPTION_ID");
    request.subscription_id = subscribe(&connection, id).await.subscription_id;
    request.terminating = true;
    request.compression_type = 1;
    let unsupported = push(&connection, &request).await;
    assert_eq!(unsupported, "UNSUPPORTED_COMPRESSION_TYPE");
    request.compression_type = 0;
    request.metrics = vec![0; second.telemetry_max_bytes as usize + 1].into();
    assert_eq!(push(&connection, &request).await, "TELEMETRY_TOO_LARGE");
    request.metrics = Bytes::from_static(b"\xff");
    assert_eq!(push(&connection, &request).await, "NONE");
    assert_eq!(push(&connection, &request).await, "INVALID_REQUEST");
    let closed = get(&node, &path(id), 200);
    assert!(closed["error"].is_string() && closed["instance"]["terminated"] == true);
}
