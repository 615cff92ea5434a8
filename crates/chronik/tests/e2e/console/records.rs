//! Tests filters, exports and copies of records, and checks that the console and the commands give the same results.

use chronik_client::{Client, ProducerRecord, TransactionOptions, TransactionalProducer};
use chronik_types::PartitionId;
use serde_json::{Value, json};

use super::{Browser, column};
use crate::node::{Node, data_dir};

const ORDERS: &str = r#"{"key_base64":"AAAAKg==","value":"{\"status\":\"PAID\",\"name\":\"M\\u00fcller\",\"total\":120}","timestamp":"-3m"}
{"key":"b","value":{"status":"OPEN","name":"=1+1","total":300},"timestamp":"-2m"}
{"key":"c","value_base64":"/wAB","headers":[{"key":"h","value_base64":"/g=="},{"key":"h"}],"timestamp":"-1m"}
{"key":"d"}
"#;

fn start(dir: &tempfile::TempDir) -> (Node, Browser) {
    let flags = "--dev --create-topic orders --create-topic other --set transaction.state.log.num.partitions=1";
    let node = Node::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    let browser = Browser::new(&node, &[]);
    (node, browser)
}

#[test]
fn the_console_and_consume_find_and_export_the_same_records() {
    let dir = data_dir();
    let (node, browser) = start(&dir);
    node.run("produce orders --json", ORDERS);
    let consume = |args: &[&str]| {
        let (code, text) = node.command(&[&["consume", "orders"], args].concat());
        assert_eq!(code, Some(0), "{text}");
        text
    };
    for (option, text, offset) in [
        ("search", r#""status": "PAID""#, 0),
        ("search", "Müller", 0),
        ("search", "42", 0),
        ("search", "ff 00 01", 2),
        ("filter", r#"status = "PAID" and total > 100"#, 0),
        ("filter", "not $key = 42 and total exists", 1),
        ("filter", "$value = null", 3),
    ] {
        let scan = browser.ok("POST /topics/orders/scan", json!({ option: text }));
        assert_eq!(
            column(&scan["records"], "offset"),
            json!([offset]),
            "{text}"
        );
        for start in ["--from-beginning", "--last=1"] {
            let printed = consume(&[start, &format!("--{option}"), text, "--format=%o"]);
            assert_eq!(printed, offset.to_string(), "{text}");
        }
    }
    assert_eq!(
        consume(&["-o0", "-n1", "--key-format=auto", "--format=%k"]),
        "42"
    );
    assert!(consume(&["-o0", "--filter=totl=1"]).contains("has the field totl"));
    let (_, error) = browser.call("POST /topics/orders/scan", &json!({ "filter": "a = b" }));
    let (code, text) = node.command(&["consume", "orders", "--filter", "a = b"]);
    assert_eq!((code, &error["error"]), (Some(2), &json!("INVALID_FILTER")));
    assert!(text.contains(error["message"].as_str().unwrap()), "{text}");

    let earlier = json!({ "filter": r#"$timestamp > "-1m""#, "now_ms": 60_000 });
    let scan = browser.ok("POST /topics/orders/scan", earlier);
    assert_eq!(column(&scan["records"], "offset"), json!([3, 2, 1, 0]));

    let export = |format| {
        let request = json!({ "scan": { "columns": "name" }, "format": format });
        let page = browser.ok("POST /topics/orders/export", request);
        format!(
            "{}{}",
            page["header"].as_str().unwrap_or(""),
            page["text"].as_str().unwrap()
        )
    };
    let lines = export("json");
    let csv = export("csv");
    assert_eq!(csv, consume(&["-o0", "--csv", "--columns=name"]));
    assert!(
        csv.contains(r#","'=1+1","#) && csv.contains(r#",42,"Müller","#),
        "{csv}"
    );
    assert_eq!(lines, consume(&["-o0", "--json"]));
    node.run("produce other --json", &lines);
    assert_eq!(
        node.run("consume other -o0 --json", ""),
        lines.replace("orders", "other")
    );
}

#[test]
fn the_console_takes_values_with_units() {
    let dir = data_dir();
    let (_node, browser) = start(&dir);
    browser.ok(
        "POST /topics",
        json!({ "name": "units", "configs": { "retention.ms": "7d" } }),
    );
    browser.ok(
        "PATCH /topics/units",
        json!({ "configs": { "retention.bytes": "1.5 GiB" } }),
    );
    let values = column(&browser.get("/topics/units/configs")["items"], "value");
    assert_eq!([&values[0], &values[1]], ["1610612736", "604800000"]);
    let limits = json!({ "producer_byte_rate": "10MB", "request_percentage": 50 });
    browser.ok(
        "PUT /quotas",
        json!({ "entity": { "user": "a" }, "limits": limits }),
    );
    assert_eq!(
        browser.get("/quotas")["items"][0]["limits"],
        json!({ "producer_byte_rate": 1e7, "request_percentage": 50.0 })
    );
}

#[test]
fn a_copy_keeps_the_bytes_ends_in_its_own_topic_and_lists_what_failed() {
    let dir = data_dir();
    let (node, browser) = start(&dir);
    node.run("produce orders --json", ORDERS);
    let lines = node.run("consume orders -o0 --json", "");
    let copy = |target: &str, range: &Value, limit: usize| {
        let scan = json!({ "ranges": [range], "limit": limit });
        let request = json!({ "scan": scan, "target": target, "keep_timestamps": true });
        browser.call("POST /topics/orders/copy", &request)
    };
    let all = json!({ "partition": 0, "start": 0, "end": 4 });
    assert_eq!(copy("other", &all, 9).1["sent"], 4);
    assert_eq!(
        node.run("consume other -o0 --json", ""),
        lines.replace("orders", "other")
    );

    assert_eq!(copy("orders", &json!({ "partition": 0 }), 9).0, 400);
    assert_eq!(copy("missing", &all, 9).0, 404);
    let mut rest = all;
    for is_last in [false, true] {
        let (_, page) = copy("orders", &rest, 2);
        assert_eq!(
            (&page["sent"], &page["complete"]),
            (&json!(2), &json!(is_last)),
            "{page}"
        );
        rest["start"] = page["partitions"][0]["remaining"]["start"].clone();
    }
    assert_eq!(
        node.run("consume orders -o4 --key-format=auto -f %k", ""),
        "42bcd"
    );
    let retry = json!([{ "partition": 0, "end": 3, "offsets": [1] }]);
    let scan = json!({ "ranges": [{ "partition": 0, "end": 4 }] });
    let request = json!({ "scan": scan, "target": "other", "retry": retry });
    browser.ok("POST /topics/orders/copy", request);
    assert_eq!(node.run("consume other -o4 -f %k", ""), "bd");

    browser.ok(
        "POST /topics",
        json!({ "name": "small", "configs": { "max.message.bytes": "500" } }),
    );
    // One record fits `max.message.bytes` only with compression, and another does not fit at all.
    let noise: Vec<_> = (1..400_u64)
        .map(|n| (n.pow(5) % 9973).to_string())
        .collect();
    let values = format!("a\n{}\n{}\nb\n", noise.concat(), "x".repeat(5000));
    node.run("produce orders", &values);
    let (_, page) = copy("small", &json!({ "partition": 0, "end": 12 }), 99);
    assert_eq!(
        (&page["sent"], column(&page["failed"], "offset")),
        (&json!(11), json!([9])),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn aborted_and_open_records_are_marked_and_not_copied() {
    let dir = data_dir();
    let (node, browser) = start(&dir);
    let client = Client::connect(std::slice::from_ref(&node.kafka))
        .await
        .unwrap();
    let init = |id| TransactionalProducer::init(client.clone(), id, TransactionOptions::default());
    let mut quick = init("quick").await.unwrap();
    let mut slow = init("slow").await.unwrap();
    let write = async |producer: &mut TransactionalProducer, value: &'static str| {
        let record = ProducerRecord {
            timestamp: chronik_io::Clock::real().wall(),
            value: Some(value.into()),
            ..ProducerRecord::default()
        };
        let delivery = producer.send("orders", PartitionId::new(0), record).await;
        delivery.unwrap().await.unwrap();
    };
    // The second pair of transactions is above the last stable offset.
    for is_held in [false, true] {
        write(&mut quick, "committed").await;
        quick.commit().await.unwrap();
        write(&mut quick, "aborted").await;
        quick.abort().await.unwrap();
        if !is_held {
            write(&mut slow, "open").await;
        }
    }
    // Writing this record also waits for the previous transaction's marker, because the coordinator admits the record
    // only after it has written that marker.
    write(&mut quick, "open").await;
    node.run("produce orders", "plain\n");
    let states = json!([
        "committed",
        "aborted",
        "open",
        "committed",
        "aborted",
        "open",
        null
    ]);
    for direction in ["forward", "backward"] {
        let mut scan = browser.ok(
            "POST /topics/orders/scan",
            json!({ "direction": direction }),
        );
        let records = scan["records"].as_array_mut().unwrap();
        records.sort_by_key(|record| record["offset"].as_i64());
        assert_eq!(column(&scan["records"], "transaction"), states, "{scan}");
    }
    let scan = json!({ "ranges": [{ "partition": 0, "end": 99 }] });
    let page = browser.ok(
        "POST /topics/orders/copy",
        json!({ "scan": scan, "target": "other" }),
    );
    assert_eq!(page["skipped"], 4, "{page}");
    for (uncommitted, count) in [(false, 3), (true, 7)] {
        let request = json!({ "scan": {}, "format": "json", "uncommitted": uncommitted });
        let page = browser.ok("POST /topics/orders/export", request);
        let text = page["text"].as_str().unwrap();
        assert_eq!(text.lines().count(), count, "{text}");
        assert_eq!(text.contains(r#""transaction":"aborted""#), uncommitted);
    }
    assert_eq!(
        node.run("consume other -o0", ""),
        "committed\ncommitted\nplain\n"
    );
}

#[test]
fn a_copy_loses_only_the_refused_record_and_a_scan_stays_with_its_topic() {
    let dir = data_dir();
    let (node, browser) = start(&dir);
    node.run("topic create mixed --partitions 1", "");
    node.run(
        "topic create compacted --partitions 1 -c cleanup.policy=compact",
        "",
    );
    let line = |number| match number {
        1_700 => "{\"value\":1}\n".to_owned(),
        _ => format!("{{\"key\":\"{number}\",\"value\":1}}\n"),
    };
    node.run(
        "produce mixed --json",
        &(0..3_000).map(line).collect::<String>(),
    );
    let scan = json!({ "ranges": [{ "partition": 0, "start": 0, "end": 3_000 }], "window": 3_000 });
    let copied = browser.ok(
        "POST /topics/mixed/copy",
        json!({ "scan": scan, "target": "compacted" }),
    );
    assert_eq!(
        [&copied["sent"], &copied["failed"][0]["offset"]],
        [2_999, 1_700]
    );

    node.run("topic delete mixed --yes", "");
    node.run("produce mixed", "new\n");
    let refusal = browser.error(
        "POST /topics/mixed/scan",
        json!({ "topic_id": copied["topic_id"] }),
    );
    assert_eq!(refusal, "409 TOPIC_REPLACED");
}
