//! Tests the API calls, the decoder and the encoder against scripted responses.

use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_io::task::BoxFuture;
use chronik_protocol::RecordHeader;
use chronik_records::Record;
use chronik_schema::wire;
use serde_json::{Value, json};

use crate::*;

/// A transport that selects a response by the prefix of the request's path. Other paths get the error 40403.
struct Script {
    responses: Vec<(&'static str, Value)>,
    is_down: bool,
    paths: Mutex<Vec<String>>,
}

impl Transport for Script {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        let mut responses = self.responses.iter();
        let (status, body) = match responses.find(|(path, _)| request.path.starts_with(path)) {
            Some((_, body)) => (200, body.clone()),
            None => (404, json!({ "error_code": 40403, "message": "missing" })),
        };
        self.paths.lock().push(request.path);
        let body = body.to_string().into_bytes();
        Box::pin(std::future::ready(if self.is_down {
            Err("connection refused".to_owned())
        } else {
            Ok(Response { status, body })
        }))
    }
}

fn scripted(responses: Vec<(&'static str, Value)>, is_down: bool) -> (Registry, Arc<Script>) {
    let paths = Mutex::new(Vec::new());
    let script = Arc::new(Script {
        responses,
        is_down,
        paths,
    });
    (Registry::new(script.clone()), script)
}

/// A registry in which schema 5 of the context `.eu` references another schema.
fn orders() -> (Registry, Arc<Script>) {
    let order = json!({
        "subject": ":.eu:t-value", "version": 2, "id": 5,
        "schema": r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"Id"}]}"#,
        "references": [{ "name": "Id", "subject": "a/id", "version": 1 }],
    });
    let id = json!({
        "subject": ":.eu:a/id", "version": 1, "id": 4, "references": null,
        "schema": r#"{"type":"record","name":"Id","fields":[{"name":"n","type":"long"}]}"#,
    });
    let guid = "/schemas/guids/07070707-0707-0707-0707-070707070707/ids";
    let responses = vec![
        ("/schemas/ids/5?subject=t-value", order.clone()),
        ("/subjects/t-value/versions/latest", order.clone()),
        (guid, json!([{ "context": ".eu", "id": 5 }])),
        (guid.trim_end_matches("/ids"), order),
        ("/subjects/%3A.eu%3Aa%2Fid/versions/1?deleted=true", id),
    ];
    scripted(responses, false)
}

fn record(value: &[u8]) -> Record<'_> {
    Record {
        topic: "t",
        value: Some(value),
        ..Record::default()
    }
}

async fn decoded(decoder: &Decoder, record: Record<'_>) -> Result<String, String> {
    decoder.decode(&record).await.value.unwrap().json
}

#[tokio::test]
async fn an_encoded_value_is_decoded_by_its_id_or_by_a_guid_in_a_header() {
    let (registry, script) = orders();
    let json = r#"{"id":{"n":9007199254740993}}"#;
    let encoder = Encoder::new(&registry, "t-value", None, None)
        .await
        .unwrap();
    let bytes = encoder.encode(json).unwrap();
    assert!(encoder.encode("{}").unwrap_err().contains("version 2 of"));

    let decoder = Decoder::new(registry);
    script.paths.lock().clear();
    for _ in 0..3 {
        assert_eq!(decoded(&decoder, record(&bytes)).await.unwrap(), json);
    }
    assert_eq!(script.paths.lock().len(), 2);
    let cut = decoded(&decoder, record(&bytes[..7])).await.unwrap_err();
    assert!(cut.starts_with("the bytes do not match schema 5"), "{cut}");

    let headers = [RecordHeader {
        key: wire::VALUE_HEADER.into(),
        value: Some([&[1][..], &[7; 16]].concat().into()),
    }];
    let with_header = Record {
        headers: &headers,
        ..record(&bytes[5..])
    };
    assert_eq!(decoded(&decoder, with_header).await.unwrap(), json);
}

#[tokio::test]
async fn keys_that_resemble_ids_cost_few_requests_and_do_not_keep_values_from_being_decoded() {
    let (registry, script) = orders();
    let decoder = Decoder::new(registry);
    for number in 0..1000_i64 {
        let key = (number << 24).to_be_bytes();
        let record = Record {
            key: Some(&key),
            ..record(b"text")
        };
        assert_eq!(decoder.decode(&record).await, Default::default());
    }
    assert!(script.paths.lock().len() < 500);
    assert!(
        decoded(&decoder, record(&wire::frame(5, &[2])))
            .await
            .is_ok()
    );
    let missing = decoded(&decoder, record(&wire::frame(6, &[2]))).await;
    assert!(missing.unwrap_err().contains("has no schema 6"));
}

#[tokio::test]
async fn a_registry_that_is_down_costs_one_request_for_many_records() {
    let (registry, script) = scripted(Vec::new(), true);
    let decoder = Decoder::new(registry);
    for id in 1..20 {
        let reason = decoded(&decoder, record(&wire::frame(id, b""))).await;
        assert!(reason.unwrap_err().contains("connection refused"));
    }
    assert_eq!(script.paths.lock().len(), 1);
}

#[tokio::test]
async fn a_cycle_of_references_ends() {
    let cyclic = json!({
        "subject": "a", "version": 1, "id": 1, "schema": "\"A\"",
        "references": [{ "name": "A", "subject": "a", "version": 1 }],
    });
    let (registry, script) = scripted(vec![("/", cyclic)], false);
    assert!(Encoder::new(&registry, "a", None, None).await.is_err());
    assert_eq!(script.paths.lock().len(), 2);
}

#[tokio::test]
async fn a_list_is_complete_whether_the_registry_has_short_pages_or_none() {
    let names: Vec<_> = (100..250).map(|number| number.to_string()).collect();
    let pages = vec![
        ("/subjects?deleted=false&offset=0", json!(names[..100])),
        ("/subjects?deleted=false&offset=100", json!(names[100..])),
    ];
    for responses in [pages, vec![("/subjects", json!(names))]] {
        let (registry, _) = scripted(responses, false);
        assert_eq!(registry.subjects("", Deleted::Hidden).await.unwrap(), names);
    }
}

#[test]
fn a_wrong_url_is_refused_without_being_quoted() {
    let urls = HttpTransport::parse_urls("http://a:1/, https://b/contexts/.eu");
    assert_eq!(urls.unwrap(), ["http://a:1", "https://b/contexts/.eu"]);
    for urls in ["", "hunter2:8081", "http://u:hunter2@a", "http://a?hunter2"] {
        assert!(
            !HttpTransport::parse_urls(urls)
                .unwrap_err()
                .contains("hunter2")
        );
    }
}
