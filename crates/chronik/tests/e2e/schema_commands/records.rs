//! Records that `produce` encodes and `consume` decodes.

use std::process::Command;

use super::{ID, RegistryNode, order};
use crate::filesystem::has_program;
use crate::node::{BINARY, Node, Reserved};

const TOTAL: &str =
    r#"{"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":24,"scale":2}}"#;
const FIRST: &str = r#"{"id":9007199254740992,"total":1.50}"#;
const SECOND: &str = r#"{"id":9007199254740993,"total":12345678901234567890.01}"#;

/// Starts a node whose topic `t` has two records, each with an Avro key and an Avro value.
fn with_orders() -> RegistryNode {
    let site = RegistryNode::start();
    site.feed("schema register t-value -", &order(&[ID, TOTAL]));
    site.feed("schema register t-key -", "\"string\"");
    let lines = format!("\u{feff}a={FIRST}\r\n\r\n7={SECOND}\r\n");
    site.feed("produce t --encode --key-subject t-key -K = -p 0", &lines);
    site
}

#[test]
fn values_stay_exact_in_output_filters_and_copies() {
    let site = with_orders();
    let consume = |options: &str| site.ok(&format!("consume t --decode {options}"));
    assert_eq!(
        consume("-o 0 -p 0 --show-key"),
        format!("\"a\"\t{FIRST}\n\"7\"\t{SECOND}\n")
    );
    for options in [
        "--from-beginning --filter id=9007199254740993",
        "--last 1 --filter total>12345678901234567890",
        "--from-beginning --search 567890.01",
        "--group g --commit --from-beginning -e --filter $key=7",
    ] {
        assert_eq!(consume(options), format!("{SECOND}\n"), "{options}");
    }
    let csv = consume("--last 1 --csv --columns id,total");
    assert!(
        csv.contains(",7,9007199254740993,12345678901234567890.01,"),
        "{csv}"
    );

    let bytes = |topic: &str| {
        site.ok(&format!("consume {topic} --from-beginning --json"))
            .replace(topic, "t")
    };
    let lines = consume("--from-beginning --json");
    assert!(lines.contains(&format!(r#""value_schema_id":1,"value_decoded":{SECOND}"#)));
    assert!(!bytes("t").contains("decoded"));
    site.feed("produce copied --json", &lines);
    site.feed("produce reencoded --json --value-subject t-value", &lines);
    assert_eq!(
        [bytes("copied"), bytes("reencoded")],
        [bytes("t"), bytes("t")]
    );
    let named = format!(
        "consume t --from-beginning --json --registry-url {}",
        site.url()
    );
    assert_eq!(site.ok(&named), lines);
    assert_eq!(site.ok(&format!("{named} --no-decode")), bytes("t"));

    site.write(
        "app.properties",
        &format!("schema.registry.url={}", site.url()),
    );
    let with_file = "consume t --from-beginning --json --command-config app.properties";
    assert_eq!(site.ok(with_file), bytes("t"));
    assert_eq!(site.ok(&format!("{with_file} --decode")), lines);

    let wrong = format!("{FIRST}\n{}\n", r#"{"id":"x","total":1}"#);
    let ended = site.fails("produce t --encode", &wrong, 1, "line 2: value: ");
    assert!(ended.error.contains("id") && ended.error.contains("1 record acknowledged"));
    site.fails("produce other --encode", FIRST, 1, "other-value");
}

#[test]
fn a_pipe_gets_the_bytes_of_the_records_that_a_terminal_shows() {
    let site = with_orders();
    let second = site.ok("consume t -p 0 -o 1");
    assert!(second.starts_with('\0'));
    for selection in [
        "--filter id=9007199254740993",
        "--filter not\tid=9007199254740992",
        "--search 567890.01",
    ] {
        assert_eq!(
            site.ok(&format!("consume t --from-beginning {selection}")),
            second,
            "{selection}"
        );
    }
    let csv = site.ok("consume t --last 1 --csv --columns id");
    assert!(csv.contains(",9007199254740993"), "{csv}");
}

#[test]
fn an_undecodable_record_is_printed_as_bytes_with_the_reason() {
    let site = with_orders();
    let lines = r#"{"value_base64":"AAAAAGMC"} {"value_base64":"AAAAAAH/"} {"value":"plain"} {}"#;
    site.feed("produce t --json -p 0", lines);
    let ended = site.run("consume t -p 0 -o 2 --decode", "");
    assert_eq!(
        ended.out,
        "00 00 00 00 63 02\n00 00 00 00 01 ff\nplain\nnull\n"
    );
    for reason in [
        "offset 2 of t-0",
        "has no schema 99",
        "do not match schema 1",
    ] {
        assert!(ended.error.contains(reason), "{}", ended.error);
    }
    // This port accepts connections and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = format!("http://{},{}", silent.local_addr().unwrap(), site.url());
    let line = format!("consume t -p 0 -o 0 -n 1 --registry-url {urls}");
    assert_eq!(site.ok(&line), format!("{FIRST}\n"));

    let closed = Reserved::new().unwrap();
    let line = format!(
        "consume t -p 0 -o 0 -n 2 --json --registry-url http://{}",
        closed.address
    );
    let ended = site.run(&line, "");
    assert_eq!(
        ended.out.matches(r#""value_error":"cannot reach"#).count(),
        2
    );
    assert_eq!((ended.code, ended.error.lines().count()), (0, 1));
}

#[test]
fn protobuf_with_a_reference_and_json_schema_are_encoded_and_decoded() {
    let site = RegistryNode::start();
    site.write(
        "id.proto",
        "syntax = \"proto3\";\r\nmessage Id { int64 n = 1; }\r\n",
    );
    let text = r#"syntax = "proto3"; import "id.proto"; message A {} message B { Id id = 1; }"#;
    site.write("b.proto", text);
    site.write("c.json", r#"{"type":"object","required":["n"]}"#);
    site.ok("schema register :.eu:id id.proto");
    site.ok("schema register :.eu:p-value b.proto --reference id.proto=id");
    site.ok("schema register j-value c.json");
    let protobuf = "{\"id\":{\"n\":-9007199254740993}}\n";
    let json = "{\"n\":1.10}\n";
    site.feed("produce p --encode --value-message B", protobuf);
    site.feed("produce j --encode --value-version 1", json);
    assert_eq!(site.ok("consume p --last 1 --decode"), protobuf);
    assert_eq!(site.ok("consume j --last 1 --decode"), json);
    site.fails("produce j --encode", "{}", 1, "required");
}

#[test]
fn a_terminal_gets_decoded_records_and_a_pipe_gets_the_bytes() {
    if !has_program("a terminal", "script") {
        return;
    }
    let on_terminal = |node: &Node, options: &str| {
        let line = format!("'{BINARY}' consume t -b {} {options}", node.kafka);
        let output = Command::new("script")
            .args(["-qec", &line, "/dev/null"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout)
            .trim_end()
            .to_owned()
    };
    let site = with_orders();
    assert_eq!(on_terminal(&site.node, "--last 1"), SECOND);
    assert!(on_terminal(&site.node, "--last 1 --no-decode").starts_with('\0'));
    assert!(site.ok("consume t --last 1").starts_with('\0'));

    let without_registry = Node::start(&site.dir.path().join("other"));
    // The key looks like schema-framed data but may be a 64-bit integer, so the command prints no note about it. The
    // command must still print the note for the next record, whose value is schema-framed.
    without_registry.run(
        "produce t -p 0 --json",
        r#"{"key": "\u0000\u0000\u0000\u0000\u0001\u0000\u0000\u0001", "value": "text"}"#,
    );
    assert_eq!(on_terminal(&without_registry, "--last 1"), "text");
    without_registry.run(
        "produce t -p 0 --json",
        r#"{"value": "\u0000\u0000\u0000\u0000\u0001framed"}"#,
    );
    let shown = on_terminal(&without_registry, "--last 2");
    assert!(
        shown.contains("are printed as bytes") && shown.ends_with("framed"),
        "{shown}"
    );
}
