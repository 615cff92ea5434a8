//! Tests of Protobuf records through the crate's interface.

use super::raw::{self, Raw, WireType};
use crate::protobuf::tests::{proto3, schema, with_imports};
use crate::{Invalid, Schema};

const SCALARS: &str = "message M { int32 a = 1; int64 b = 2; uint32 c = 3; uint64 d = 4;
    sint32 e = 5; sint64 f = 6; fixed32 g = 7; fixed64 h = 8; sfixed32 i = 9; sfixed64 j = 10;
    bool k = 11; float l = 12; double m = 13; string n = 14; bytes o = 15; }";

fn message(fields: &str) -> Schema {
    let declarations = "message N { int32 x = 1; int32 y = 2; } enum E { A = 0; B = 1; }";
    schema(&proto3(&format!("message M {{ {fields} }} {declarations}")))
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits = hex.replace(' ', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[track_caller]
fn assert_both_ways(schema: &Schema, json: &str, hex: &str) {
    assert_eq!(schema.encode(json, None).unwrap(), bytes(hex));
    assert_eq!(schema.decode(&bytes(hex)).unwrap(), json);
}

#[track_caller]
fn assert_reads_as(schema: &Schema, json: &str, shown: &str) {
    let payload = schema.encode(json, None).unwrap();
    assert_eq!(schema.decode(&payload).unwrap(), shown);
    assert_eq!(schema.encode(shown, None).unwrap(), payload);
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Invalid>, cause: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(cause), "{error}");
}

#[test]
fn scalars_keep_every_digit() {
    let json = concat!(
        r#"{"a":-1,"b":-9223372036854775808,"c":4294967295,"d":18446744073709551615,"#,
        r#""e":-2147483648,"f":9223372036854775807,"g":1,"h":2,"i":-3,"j":-4,"k":true,"#,
        r#""l":0.1,"m":1e300,"n":"é\n","o":"/wA="}"#
    );
    let hex = "00 08ffffffffffffffffff01 1080808080808080808001 18ffffffff0f \
        20ffffffffffffffffff01 28ffffffff0f 30feffffffffffffffff01 3d01000000 410200000000000000 \
        4dfdffffff 51fcffffffffffffff 5801 65cdcccc3d 699c7500883ce4377e 7203c3a90a 7a02ff00";
    assert_both_ways(&schema(&proto3(SCALARS)), json, hex);
    let json = r#"{"d":["NaN","Infinity","-Infinity",-0.0]}"#;
    assert_reads_as(&message("repeated double d = 1;"), json, json);
}

#[test]
fn only_fields_without_presence_are_shown_with_their_default() {
    let schema = message(
        "int32 a = 1; string s = 2; E e = 3; repeated N l = 4; map<string, N> m = 5;
         optional int32 o = 6; N n = 7; oneof k { bool b = 8; }",
    );
    assert_both_ways(&schema, r#"{"a":0,"s":"","e":"A","l":[],"m":{}}"#, "00");
    let set = r#"{"a":0,"s":"","e":"A","l":[],"m":{},"o":0,"n":{"x":0,"y":0},"b":false}"#;
    assert_both_ways(&schema, set, "00 3000 3a00 4000");
    assert_eq!(schema.encode(r#"{"a":null,"n":null}"#, None).unwrap(), [0]);
}

#[test]
fn lists_are_read_packed_or_not_and_written_as_declared() {
    let schema = message("repeated E p = 1; repeated sint32 u = 2 [packed = false];");
    let json = r#"{"p":["B",7],"u":[-1,1]}"#;
    assert_both_ways(&schema, json, "00 0a020107 1001 1002");
    let mixed = bytes("00 0801 120101 0807 1002");
    assert_eq!(schema.decode(&mixed).unwrap(), json);
}

#[test]
fn repeated_occurrences_are_merged_and_unknown_fields_are_skipped() {
    let schema = message("int32 a = 1; N n = 2; oneof o { N p = 3; bool q = 4; }");
    let hex = "00 0801 12020801 1a020801 2001 7801 7a0100 7b08017c 0802 12021002 1a021002";
    let json = r#"{"a":2,"n":{"x":1,"y":2},"p":{"x":0,"y":2}}"#;
    assert_eq!(schema.decode(&bytes(hex)).unwrap(), json);
}

#[test]
fn maps_read_alike_from_text_and_from_a_descriptor() {
    let text = message("map<sint64, N> a = 1; map<bool, E> b = 2; map<string, bytes> c = 3;");
    let json = r#"{"a":{"-1":{"x":0,"y":0}},"b":{"false":"B"},"c":{"\"":""}}"#;
    for schema in [schema(&text.serialized().unwrap()), text] {
        assert_both_ways(&schema, json, "00 0a0408011200 120408001001 1a050a01221200");
        let sparse = bytes("00 0a020801 1200 12021001 1a030a0122");
        assert_eq!(schema.decode(&sparse).unwrap(), json);
    }
}

#[test]
fn proto2_has_required_fields_groups_and_extensions() {
    let schema = schema(
        "package p; message M { required int32 id = 1; optional int32 d = 2 [default = 5];
           repeated group Item = 3 { required bool ok = 4; } extensions 9 to max; }
         extend M { optional int32 more = 9; repeated int32 most = 10; }",
    );
    let json = r#"{"id":0,"item":[{"ok":true}],"[p.more]":1}"#;
    assert_both_ways(&schema, json, "00 0800 1b20011c 4801");
    assert_fails(schema.validate(&[0]), "p.M.id: the required field");
    assert_fails(schema.validate(&bytes("00 0800 1b1c")), "p.M.item.ok: the");
    assert_fails(schema.validate(&bytes("00 0800 1b2001")), "has no end");
    let missing = schema.encode(r#"{"id":1,"item":[{}]}"#, None);
    assert_fails(missing, "p.M.item[0].ok: the required field is missing");
}

#[test]
fn indexes_and_names_select_the_message() {
    let schema = schema(&proto3(
        "package p; message A { message X { bool a = 1; } }
         message B { map<bool, bool> m = 1; message X { bool b = 1; } }",
    ));
    let prefix = |name| schema.encode("{}", Some(name));
    assert_eq!(prefix("p.A").unwrap(), [0]);
    assert_eq!(prefix("B").unwrap(), [2, 2]);
    assert_eq!(prefix(".p.B.X").unwrap(), [4, 2, 0]);
    assert_fails(prefix("X"), "named 'X'; choose from: p.A.X, p.B.X");
    assert_fails(prefix("C"), "no message named 'C'");
    assert_eq!(schema.decode(&[2, 0]).unwrap(), "{}");
    assert_eq!(schema.decode(&[4, 0, 0]).unwrap(), r#"{"a":false}"#);
    for counting_the_map_or_not in [[4, 2, 0], [4, 2, 2]] {
        let json = schema.decode(&counting_the_map_or_not).unwrap();
        assert_eq!(json, r#"{"b":false}"#);
    }
    assert_fails(schema.validate(&[2, 4]), "index is 2, but the schema has 2");
    assert_fails(schema.validate(&[4, 0, 2]), "'p.A' has no nested message");
    assert_fails(schema.validate(&[]), "message indexes");
    assert_fails(schema.validate(&[1]), "message indexes");
}

#[test]
fn a_record_without_indexes_is_shown_but_is_not_valid() {
    let schema = message("int32 a = 1;");
    assert_eq!(schema.decode(&[8, 5]).unwrap(), r#"{"a":5}"#);
    assert_fails(schema.validate(&[8, 5]), "indexes are missing");
    assert_fails(schema.decode(b"{}"), "valid Protobuf message indexes");
}

#[test]
fn built_in_types_read_as_plain_values() {
    #[rustfmt::skip]
    let cases = [
        ("protobuf.Timestamp", r#""2024-02-29T13:00:00.000000001+01:00""#, r#""2024-02-29T12:00:00.000000001Z""#),
        ("protobuf.Timestamp", "-0.25", r#""1969-12-31T23:59:59.750Z""#),
        ("protobuf.Timestamp", r#"{"seconds":0}"#, r#""1970-01-01T00:00:00Z""#),
        ("protobuf.Timestamp", r#"{"seconds":1,"nanos":-1}"#, r#"{"seconds":1,"nanos":-1}"#),
        ("protobuf.Duration", r#""-0.5s""#, r#""-0.500s""#),
        ("protobuf.Duration", "90", r#""90s""#),
        ("protobuf.Duration", r#"{"seconds":1,"nanos":-1}"#, r#"{"seconds":1,"nanos":-1}"#),
        ("protobuf.Int64Value", r#""9007199254740993""#, "9007199254740993"),
        ("protobuf.StringValue", r#"{"value":""}"#, r#""""#),
        ("protobuf.Value", "null", "null"),
        ("protobuf.Struct", r#"{"a":[1,"x",null,{},[]],"b":false}"#, r#"{"a":[1.0,"x",null,{},[]],"b":false}"#),
        ("protobuf.Any", r#"{"@type":"t/N","x":1}"#, r#"{"@type":"t/N","x":1,"y":0}"#),
        ("protobuf.Any", r#"{"type_url":"t/google.protobuf.Duration"}"#, r#"{"@type":"t/google.protobuf.Duration","value":"0s"}"#),
        ("protobuf.Any", r#"{"typeUrl":"t/N","value":"/w"}"#, r#"{"type_url":"t/N","value":"/w=="}"#),
        ("type.Date", r#""2024-02-29""#, r#""2024-02-29""#),
        ("type.Date", r#"{"month":2}"#, r#"{"year":0,"month":2,"day":0}"#),
        ("type.TimeOfDay", r#""23:59:01.5""#, r#""23:59:01.500""#),
        ("type.Money", r#"{"currencyCode":"EUR"}"#, r#"{"currency_code":"EUR","units":0,"nanos":0}"#),
    ];
    for (name, given, shown) in cases {
        let [given, shown] = [given, shown].map(|value| format!("{{\"v\":{value}}}"));
        assert_reads_as(&message(&format!("google.{name} v = 1;")), &given, &shown);
    }
}

#[test]
fn decimals_are_exact() {
    let schema = message("confluent.type.Decimal v = 1;");
    assert_both_ways(&schema, r#"{"v":-1.50}"#, "00 0a08 0a02ff6a 1003 1802");
    for digits in ["123456789012345678901234567890123456789012.000000001", "0"] {
        let json = format!("{{\"v\":{digits}}}");
        assert_reads_as(&schema, &json, &json);
    }
    for scale in [i32::MIN, -3, 500, i32::MAX] {
        let json = format!(r#"{{"v":{{"value":"AQ==","precision":1,"scale":{scale}}}}}"#);
        let payload = schema.encode(&json, None).unwrap();
        let shown = schema.decode(&payload).unwrap();
        assert!(shown.len() < 1_000);
        assert_eq!(schema.encode(&shown, None).unwrap(), payload, "{shown}");
    }
}

#[test]
fn a_redefined_built_in_type_keeps_its_json_form_only_with_the_same_fields() {
    let text = proto3("message M { google.protobuf.Timestamp t = 1; }");
    for (fields, json) in [
        (
            "int64 seconds = 1; int32 nanos = 2;",
            r#""1970-01-01T00:00:00Z""#,
        ),
        ("string zone = 1;", r#"{"zone":""}"#),
    ] {
        let import = format!("package google.protobuf; message Timestamp {{ {fields} }}");
        let descriptor = schema(&proto3(&import)).serialized().unwrap();
        let schema = with_imports(&text, &[("google/protobuf/timestamp.proto", &descriptor)]);
        assert_both_ways(&schema, &format!("{{\"t\":{json}}}"), "00 0a00");
    }
}

#[test]
fn an_error_names_the_field_and_the_cause() {
    let schema = message(
        "map<int32, N> by_id = 1; repeated E e = 2; oneof o { string s = 3; float f = 4; }
         google.protobuf.Timestamp t = 5;",
    );
    #[rustfmt::skip]
    let cases = [
        (r#"{"byId":{"1":{"x":2147483648}}}"#, r#"M.by_id["1"].x: expected an integer from -2147483648 to 2147483647, found 2147483648"#),
        (r#"{"by_id":{"1":{"x":1.5}}}"#, "found 1.5"),
        (r#"{"by_id":{"k":{}}}"#, r#"M.by_id["k"]: expected an integer"#),
        (r#"{"by_id":{},"byId":{}}"#, "both its name and its JSON name"),
        (r#"{"e":["A","C"]}"#, r#"M.e[1]: expected a value of E (A, B), found "C""#),
        (r#"{"s":"","f":1}"#, "M.f: 's' is in the same oneof"),
        (r#"{"f":1e39}"#, "the range of a float"),
        (r#"{"t":1700000000000}"#, "M.t: expected a time"),
        (r#"{"t":"2024-01-01T00:00:00.0000000001Z"}"#, "M.t: expected a time"),
        (r#"{"z":1}"#, r#"M: unknown field "z"; the fields are: by_id, e, t, s, f"#),
        ("[]", "M: expected an object, found an array"),
    ];
    for (json, cause) in cases {
        assert_fails(schema.encode(json, None), cause);
    }
    for (hex, cause) in [
        (
            "00 1801",
            "M.s: field 3 has the type string, but the record",
        ),
        ("00 1a01ff", "M.s: the string is not valid UTF-8"),
        ("00 1a05ff", "M.s: a value needs 5 bytes, but 1 are left"),
        ("00 120180", "M.e: a varint is cut off"),
        ("00 00", "M: a field has no valid number"),
        ("00 7c", "M: a group ends that has not begun"),
    ] {
        assert_fails(schema.validate(&bytes(hex)), cause);
    }
}

#[test]
fn nesting_and_output_are_limited() {
    let recursive = message("repeated M m = 1;");
    let nested = |depth| {
        let body = (0..depth).fold(Vec::new(), |inner, _| {
            let mut outer = Vec::new();
            let key = (1, WireType::LengthDelimited);
            raw::put_field(&mut outer, key, Raw::Bytes(&inner));
            outer
        });
        [vec![0], body].concat()
    };
    let json = recursive.decode(&nested(100)).unwrap();
    assert_eq!(json.matches('{').count(), 101);
    assert_fails(recursive.validate(&nested(101)), "more than 100 deep");
    let unknown_groups = [vec![0], vec![0x7b; 100_000]].concat();
    assert_fails(recursive.validate(&unknown_groups), "more than 100 deep");

    let name = "f".repeat(400);
    let fields = (2..100).map(|n| format!("bool {name}{n} = {n};"));
    let wide = message(&format!("repeated M m = 1; {}", fields.collect::<String>()));
    let empty_items = [vec![0], [0x0a, 0].repeat(1_000)].concat();
    wide.validate(&empty_items).unwrap();
    assert_fails(wide.decode(&empty_items), "bytes as JSON");
}

#[test]
fn a_damaged_record_is_refused_or_reads_back_as_the_same_value() {
    let schema = message(
        "map<string, N> a = 1; repeated sint32 b = 2; google.protobuf.Timestamp c = 3;
         confluent.type.Decimal d = 4; google.protobuf.Any e = 5; google.protobuf.Duration f = 6;
         google.type.Date g = 7; oneof o { E h = 8; float i = 9; }",
    );
    let json = r#"{"a":{"k":{"x":1}},"b":[1,-300],"c":1700000000.5,"d":-12.345,
        "e":{"@type":"t/N","y":2},"f":"-1.5s","g":"2024-01-31","i":1.5}"#;
    let payload = schema.encode(json, None).unwrap();
    let mut accepted = 0;
    for bit in 8..payload.len() * 8 {
        let mut damaged = payload.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        if schema.validate(&damaged).is_ok() {
            let shown = schema.decode(&damaged).unwrap();
            assert_reads_as(&schema, &shown, &shown);
            accepted += 1;
        }
    }
    assert!(accepted > 100);
}
