//! Tests of Protobuf schemas through the crate's interface.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;

use super::descriptor;
use crate::{Format, Import, Schema};

/// The descriptor that `protoc` compiles from [`ORDER`].
const ORDER_DESCRIPTOR: &str = "\
    CgtvcmRlci5wcm90bxIEc2hvcBofZ29vZ2xlL3Byb3RvYnVmL3RpbWVzdGFtcC5wcm90bxoUY29uZmx1ZW50L21ldGEu\
    cHJvdG8izwIKBU9yZGVyEh4KBG1haWwYAiABKAlCChgBgkQFGgNQSUlSBG1haWwSLQoGYnlfc2t1GAEgAygLMhYuc2hv\
    cC5PcmRlci5CeVNrdUVudHJ5UgVieVNrdRIvCgJhdBgDIAEoCzIaLmdvb2dsZS5wcm90b2J1Zi5UaW1lc3RhbXBIAVIC\
    YXSIAQESFAoEY2FyZBgFIAEoCUgAUgRjYXJkEiAKBGtpbmQYBCABKA4yCi5zaG9wLktpbmRIAFIEa2luZBpKCgpCeVNr\
    dUVudHJ5EhAKA2tleRgBIAEoCVIDa2V5EiYKBXZhbHVlGAIgASgLMhAuc2hvcC5PcmRlci5MaW5lUgV2YWx1ZToCOAEa\
    IAoETGluZRIYCgVjZW50cxgBIAMoEkICEABSBWNlbnRzQgkKB3BheW1lbnRCBQoDX2F0SgQICBAJSggICRCAgICAAioj\
    CgRLaW5kEggKBENBU0gQABIRCgRHSUZUEP///////////wFCCgoIY29tLnNob3BiBnByb3RvMw==";
const ORDER: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/timestamp.proto";
    import "confluent/meta.proto";
    option java_package = "com.shop";
    message Order {
      reserved 8, 9 to max;
      string mail = 2 [(confluent.field_meta).tags = "PII", deprecated = true];
      map<string, Line> by_sku = 1;
      optional google.protobuf.Timestamp at = 3;
      oneof payment { string card = 5; Kind kind = 4; }
      message Line { repeated sint64 cents = 1 [packed = false]; }
    }
    enum Kind { CASH = 0; GIFT = -1; }
"#;

/// Returns [`ORDER_DESCRIPTOR`] as `protoc` would compile it if the nested message came before the map.
fn entry_last() -> String {
    let mut file = descriptor::File::decode(&*STANDARD.decode(ORDER_DESCRIPTOR).unwrap()).unwrap();
    file.messages[0].messages.reverse();
    STANDARD.encode(file.encode_to_vec())
}

pub(super) fn with_imports(text: &str, imports: &[(&str, &str)]) -> Schema {
    let imports = imports.iter().map(|(name, text)| Import {
        name: (*name).to_owned(),
        text: (*text).to_owned(),
    });
    Schema::parse(Format::Protobuf, text, &imports.collect::<Vec<_>>()).unwrap()
}

pub(super) fn schema(text: &str) -> Schema {
    with_imports(text, &[])
}

pub(super) fn proto3(declarations: &str) -> String {
    format!("syntax = \"proto3\"; {declarations}")
}

#[track_caller]
fn assert_refused(text: &str, cause: &str) {
    let error = Schema::parse(Format::Protobuf, text, &[]).err().unwrap();
    assert!(error.to_string().contains(cause), "{error}");
}

fn broken_rules(reader: &Schema, writer: &Schema) -> Vec<&'static str> {
    let findings = reader.incompatibilities(writer).unwrap();
    findings.iter().map(|finding| finding.rule).collect()
}

#[test]
fn canonical_text_keeps_names_and_order_as_written() {
    let expected = r#"syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "com.shop";

message Order {
  reserved 8, 9 to max;

  string mail = 2 [
    (confluent.field_meta).tags = "PII",
    deprecated = true
  ];
  map<string, Line> by_sku = 1;
  optional google.protobuf.Timestamp at = 3;

  oneof payment {
    string card = 5;
    Kind kind = 4;
  }

  message Line {
    repeated sint64 cents = 1 [packed = false];
  }
}
enum Kind {
  CASH = 0;
  GIFT = -1;
}
"#;
    assert_eq!(schema(ORDER).canonical(), expected);
    assert_eq!(schema(expected).canonical(), expected);
    let commented = format!("\u{feff}/* é /* */ {}", ORDER.replace('\n', " // \"\r\n"));
    assert_eq!(schema(&commented).canonical(), expected);
}

#[test]
fn normalization_qualifies_and_sorts_but_keeps_the_order_of_messages() {
    let text = "syntax = 'proto2'; package p;
        message Z { reserved 'b', '_a'; reserved 7, 5; optional A a = 2; optional float f = 1
          [json_name = 'F', default = 1.50]; }
        message A {}";
    let expected = r#"package p;

message Z {
  reserved 5;
  reserved 7;
  reserved "_a";
  reserved "b";

  optional float f = 1 [
    default = 1.5,
    json_name = "F"
  ];
  optional .p.A a = 2;
}
message A {}
"#;
    assert_eq!(schema(text).normalized(), expected);
    assert_eq!(schema(expected).normalized(), expected);
}

#[test]
fn the_parts_of_a_declared_option_are_merged() {
    let field = |options| proto3(&format!("message M {{ string a = 1 [{options}]; }}"));
    let parts = "(confluent.field_meta).tags = 'a', (.confluent.field_meta).doc = 'd',
        (confluent.field_meta).tags = 'b'";
    let whole = "(confluent.field_meta) = { tags: ['a', 'b'] doc: 'd' }";
    let [parts, whole] = [parts, whole].map(|options| schema(&field(options)));
    assert_ne!(parts.canonical(), whole.canonical());
    assert_eq!(parts.normalized(), whole.normalized());
}

#[test]
fn strings_keep_their_bytes() {
    let text = r#"message M { optional bytes b = 1 [default = "é\xff\0\n" '"\u00e9']; }"#;
    let parsed = schema(text);
    assert!(parsed.canonical().contains(r#""é\377\000\n\"é""#));
    let descriptor = schema(&parsed.serialized().unwrap());
    assert_eq!(descriptor.canonical(), parsed.canonical());
}

#[test]
fn a_descriptor_of_protoc_matches_its_text() {
    let text = schema(ORDER);
    let descriptor = schema(&entry_last());
    assert!(descriptor.canonical().contains("option map_entry = true;"));
    assert!(descriptor.is_equivalent(&text) && text.is_equivalent(&descriptor));
    assert!(schema(descriptor.canonical()).is_equivalent(&text));
    assert!(broken_rules(&descriptor, &text).is_empty());
    assert!(broken_rules(&text, &descriptor).is_empty());
    for (old, new) in [("PII", "X"), ("sint64", "sint32"), ("optional ", "")] {
        assert!(!descriptor.is_equivalent(&schema(&ORDER.replace(old, new))));
    }
}

#[test]
fn custom_options_are_compared_only_if_both_schemas_are_text() {
    let custom = schema(&ORDER.replace("packed = false", "packed = false, (acme.unit) = 1"));
    assert!(schema(&entry_last()).is_equivalent(&custom));
    assert!(!schema(ORDER).is_equivalent(&custom));
}

#[test]
fn a_serialized_schema_reads_back_as_the_same_schema() {
    let proto2 = "package p; message M { extensions 10 to max; required E e = 1 [default = B];
        repeated group G = 2 { optional double d = 1 [default = -inf]; }
        oneof o { group H = 3 {} } enum E { reserved 5 to max; A = 1; B = 2; } }
        extend M { optional M m = 10; }
        service S { rpc R (stream M) returns (M) { option idempotency_level = IDEMPOTENT; } }";
    for text in [ORDER, proto2] {
        let original = schema(text);
        let copy = schema(&original.serialized().unwrap());
        assert_eq!(copy.normalized(), original.normalized());
    }
}

#[test]
fn a_serialized_schema_imports_exactly_what_a_client_can_link() {
    let text = proto3("import 'gone.proto'; message M { google.type.Date d = 1; }");
    let bytes = STANDARD
        .decode(schema(&text).serialized().unwrap())
        .unwrap();
    let file = descriptor::File::decode(bytes.as_slice()).unwrap();
    assert_eq!(file.dependency, ["google/type/date.proto"]);
}

#[test]
fn a_serialized_proto3_enum_begins_with_zero_after_normalization() {
    let normalized = schema(&proto3("enum E { A = 0; B = -1; C = 1; }")).normalized();
    let served = schema(&schema(&normalized).serialized().unwrap());
    assert!(served.canonical().contains("A = 0;\n  B = -1;\n  C = 1;"));
}

#[test]
fn every_built_in_file_links() {
    let files = super::builtin::files();
    let linked = files.map(|(_, file)| schema(&super::print::print(file)));
    assert_eq!(linked.count(), 31);
}

#[test]
fn a_type_name_resolves_to_the_innermost_scope() {
    let text = proto3("package a.b; message T {} message M { message T {} T x = 1; b.T y = 2; }");
    let normalized = schema(&text).normalized();
    assert!(normalized.contains(".a.b.M.T x") && normalized.contains(".a.b.T y"));
}

#[test]
fn each_schema_change_breaks_exactly_the_expected_rules() {
    #[rustfmt::skip]
    let cases: &[(&str, &str, &[&str])] = &[
        ("int32 a = 1;", "uint64 b = 1; string c = 2;", &[]),
        ("int32 a = 1;", "E a = 1;", &[]),
        ("string a = 1;", "repeated bytes a = 1;", &[]),
        ("A a = 1;", "repeated A a = 1;", &[]),
        ("int32 a = 1;", "optional int32 a = 1;", &[]),
        ("map<int32, A> a = 1;", "map<int64, A> b = 1;", &[]),
        ("map<int32, A> a = 1;", "", &[]),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", &[]),
        ("oneof o { A a = 1; A b = 2; }", "oneof p { A a = 1; A b = 2; }", &[]),
        ("fixed32 a = 1;", "float a = 1;", &["FIELD_SCALAR_KIND_CHANGED"]),
        ("map<int32, A> a = 1;", "map<string, A> a = 1;", &["FIELD_SCALAR_KIND_CHANGED"]),
        ("bytes a = 1;", "A a = 1;", &["FIELD_KIND_CHANGED"]),
        ("A a = 1;", "M a = 1;", &["FIELD_NAMED_TYPE_CHANGED"]),
        ("google.type.Date a = 1;", "google.type.Money a = 1;", &["FIELD_NAMED_TYPE_CHANGED"]),
        ("repeated int32 a = 1;", "int32 a = 1;", &["FIELD_NUMERIC_LABEL_CHANGED"]),
        ("message N {}", "", &["MESSAGE_REMOVED"]),
        ("oneof o { A a = 1; A b = 2; }", "oneof o { A a = 1; }", &["ONEOF_FIELD_REMOVED"]),
        ("A a = 1; A b = 2;", "oneof o { A a = 1; A b = 2; }", &["MULTIPLE_FIELDS_MOVED_TO_ONEOF"]),
        ("oneof o { A a = 1; } A b = 2;", "oneof o { A a = 1; A b = 2; }", &["FIELD_MOVED_TO_EXISTING_ONEOF"]),
    ];
    for (writer, reader, expected) in cases {
        let [read, written] = [reader, writer].map(|body| {
            let text = format!("message M {{ {body} }} message A {{}} enum E {{ X = 0; }}");
            schema(&proto3(&text))
        });
        assert_eq!(broken_rules(&read, &written), *expected, "{reader}");
    }
}

#[test]
fn required_fields_and_the_package_cannot_change() {
    let none = schema("message M {}");
    let required = schema("message M { required string a = 1; }");
    assert_eq!(broken_rules(&required, &none), ["REQUIRED_FIELD_ADDED"]);
    assert_eq!(broken_rules(&none, &required), ["REQUIRED_FIELD_REMOVED"]);
    let moved = schema("package p; message M {}");
    assert_eq!(broken_rules(&moved, &none), ["PACKAGE_CHANGED"]);
}

#[test]
fn a_finding_in_a_reference_names_the_field_and_both_types() {
    let [reader, writer] = ["string", "int32"].map(|ty| {
        let money = format!("package m; message Money {{ Money next = 1; {ty} cents = 2; }}");
        let text = proto3("import 'm.proto'; message Order { m.Money price = 1; }");
        with_imports(&text, &[("m.proto", &proto3(&money))])
    });
    assert!(!reader.is_equivalent(&writer));
    let findings = reader.incompatibilities(&writer).unwrap();
    assert_eq!(findings.len(), 1);
    assert_eq!(findings[0].path, "m.Money.cents");
    let expected = "field 2 is 'string cents' in the reader's schema, but 'int32 cents' in the";
    assert!(findings[0].message.starts_with(expected));
}

#[test]
fn a_long_chain_of_messages_is_compared_to_its_end() {
    let chain = (0..2_000).map(|n| format!("message M{n} {{ M{} next = 1; }}", n + 1));
    let chain: String = chain.collect();
    let [reader, writer] = ["string", "int32"].map(|ty| {
        let import = proto3(&format!("{chain} message M2000 {{ {ty} a = 1; }}"));
        with_imports(&proto3("message R { M0 m = 1; }"), &[("c.proto", &import)])
    });
    let rules = broken_rules(&reader, &writer);
    assert_eq!(rules, ["FIELD_SCALAR_KIND_CHANGED"]);
}

#[test]
fn a_refusal_names_its_cause() {
    #[rustfmt::skip]
    let cases = [
        ("message M {\n  int32 a = ;\n}", "line 2, column 13, near `int32 a = ;`"),
        ("import '/etc/a.proto'; message M { A a = 1; }", "'A' of 'M.a' is not defined; the import \"/etc/a.proto\""),
        ("message M { int32 a = 1; oneof o { int32 b = 1; } }", "'a' and 'b' of 'M' both have the number 1"),
        ("message M { int32 a = 1; int32 a = 2; }", "'M.a' is defined twice"),
        ("message M {} enum M { A = 0; }", "'M' is defined twice"),
        ("message M { reserved 5 to 2; }", "not a valid range"),
        ("option a = 'b", "unterminated string"),
        ("/* a", "unterminated comment"),
    ];
    for (text, cause) in cases {
        assert_refused(&proto3(text), cause);
    }
    assert_refused("edition = \"2023\";", "editions are not supported");
    assert_refused(" ", "empty");
    assert_refused("nonsense", "neither Protobuf text nor");
}

#[test]
fn deep_nesting_and_long_names_are_refused() {
    let deep = |open: &str, close: &str| open.repeat(5_000) + &close.repeat(5_000);
    assert_refused(&deep("message M {", "}"), "nest");
    let groups = deep("optional group G = 1 {", "}");
    assert_refused(&format!("message M {{ {groups} }}"), "nest");
    assert_refused(&format!("option (a) = {};", deep("{a", "}")), "nested");
    assert_refused(&format!("option (a) = {{a{}}};", deep("[", "]")), "nested");
    assert_refused(&format!("option (a){} = 1;", deep(".(b)", "")), "nested");
    assert_refused(&format!("package a{};", deep(" . b", "")), "512 bytes");
    let mut bytes = Vec::new();
    for tag in std::iter::repeat_n(3, 2_000).chain([4]) {
        prost::encoding::bytes::encode(tag, &std::mem::take(&mut bytes), &mut bytes);
    }
    assert_refused(&STANDARD.encode(bytes), "recursion limit");
}

#[test]
fn long_comments_and_strings_outside_ascii_need_no_stack() {
    let long = "é".repeat(50_000);
    let parsed = schema(&format!("// {long}\noption a = '{long}';"));
    assert_eq!(parsed.canonical(), format!("\noption a = \"{long}\";\n"));
}

#[test]
fn damaged_input_is_refused_or_gives_text_that_parses_again() {
    let descriptor = STANDARD.decode(ORDER_DESCRIPTOR).unwrap();
    let descriptors = (0..descriptor.len()).map(|index| {
        let mut bytes = descriptor.clone();
        bytes[index] ^= 1 << (index % 8);
        STANDARD.encode(bytes)
    });
    let texts = (0..ORDER.len()).map(|index| [&ORDER[..index], &ORDER[index + 1..]].concat());
    let parse = |text: String| Schema::parse(Format::Protobuf, &text, &[]).ok();
    let mut accepted = 0;
    for parsed in descriptors.chain(texts).filter_map(parse) {
        assert_eq!(schema(parsed.canonical()).canonical(), parsed.canonical());
        accepted += 1;
    }
    assert!(accepted > 100);
}

/// Checks that the nesting limits prevent a stack overflow. The result applies to a running node, because its threads
/// have the same 2 MiB stack as a test thread.
#[test]
fn the_deepest_schema_that_is_accepted_fits_the_stack() {
    let option = format!("option (a) = {}1{};", "{a:".repeat(63), "}".repeat(63));
    let groups = "oneof o { group G = 1 {".repeat(30) + &option + &"}}".repeat(30);
    let messages = "message M {".repeat(30) + &option + &"}".repeat(30);
    for body in [groups, messages] {
        let deep = schema(&format!("message M {{ {body} }}"));
        assert!(schema(&deep.normalized()).is_equivalent(&deep));
        assert!(broken_rules(&schema(&deep.serialized().unwrap()), &deep).is_empty());
        assert_eq!(deep.decode(&[0]).unwrap(), "{}");
    }
}

#[test]
fn tags_are_replaced_and_the_rest_of_the_option_stays() {
    let tagged = |path: &str, is_field, tags: &[&str]| {
        let tags = tags.iter().map(|tag| (*tag).to_owned());
        (path.to_owned(), is_field, tags.collect::<Vec<_>>())
    };
    let original = schema(&proto3(
        "package p; message M { message N { oneof o { string a = 1 [json_name = 'A',
           (confluent.field_meta).tags = 'x', (confluent.field_meta).doc = 'd']; } } }",
    ));
    let before = [
        tagged("M", false, &[]),
        tagged("M.N", false, &[]),
        tagged("M.N.a", true, &["x"]),
    ];
    assert_eq!(original.protobuf_tags(), before);
    assert_eq!(original.with_protobuf_tags(&before), original.canonical());
    let after = [
        tagged("M", false, &["y", "z"]),
        tagged("M.N", false, &[]),
        tagged("M.N.a", true, &[]),
    ];
    let text = original.with_protobuf_tags(&after);
    assert!(text.contains("import \"confluent/meta.proto\";") && text.contains("doc: \"d\""));
    assert_eq!(schema(&text).canonical(), text);
    assert_eq!(schema(&text).protobuf_tags(), after);
}

/// Returns the descriptor of `text` after applying `change` to it.
fn descriptor_of(text: &str, change: impl FnOnce(&mut descriptor::File)) -> String {
    let bytes = STANDARD.decode(schema(text).serialized().unwrap()).unwrap();
    let mut file = descriptor::File::decode(&*bytes).unwrap();
    change(&mut file);
    STANDARD.encode(file.encode_to_vec())
}

#[test]
fn a_descriptor_whose_messages_have_other_indexes_is_another_schema() {
    let nested = "message Placed { optional int64 cents = 1; } message Refunded { optional int64 refunded = 1; }";
    for field in [
        "map<string, string> labels = 1;",
        "optional group Label = 1 {}",
    ] {
        let text = format!("message Order {{ {field} {nested} }}");
        // `protoc` lists the message of a map or a group at the position of its field.
        let compiled = schema(&descriptor_of(&text, |file| {
            file.messages[0].messages.rotate_right(1)
        }));
        assert!(!compiled.is_equivalent(&schema(&text)), "{field}");
        assert!(broken_rules(&compiled, &schema(&text)).is_empty());
        assert!(broken_rules(&schema(&text), &compiled).is_empty());
        for stored in [compiled.canonical(), &compiled.normalized()] {
            let placed = [4, 0, 2, 8, 7];
            assert_eq!(
                schema(stored).decode(&placed).unwrap(),
                r#"{"cents":7}"#,
                "{stored}"
            );
        }
    }
}

#[test]
fn an_editions_descriptor_is_stored_as_equivalent_proto2_or_proto3() {
    let text = proto3("message M { int32 a = 1; repeated int32 b = 2; map<string, M> c = 3; }");
    let edition = |edition, features: &[(usize, [u8; 2])]| {
        descriptor_of(&text, |file| {
            file.syntax = Some("editions".to_owned());
            file.edition = Some(edition);
            for (field, feature) in features {
                file.messages[0].fields[*field].options =
                    Some([&[0xaa, 1, 2], &feature[..]].concat());
            }
        })
    };
    for (features, expected) in [
        (&[][..], proto3("message M { optional int32 a = 1; repeated int32 b = 2; map<string, M> c = 3; }")),
        (&[(0, [8, 2]), (1, [24, 2])], proto3("message M { int32 a = 1; repeated int32 b = 2 [packed = false]; \
            map<string, M> c = 3; }")),
        (&[(0, [8, 3])], "message M { required int32 a = 1; repeated int32 b = 2 [packed = true]; map<string, M> c \
                          = 3; }".to_owned()),
    ] {
        let stored = schema(&edition(1000, features));
        assert!(stored.is_equivalent(&schema(&expected)), "{stored:?}");
    }
    assert_refused(&edition(1002, &[]), "only 2023 and 2024");
}

#[test]
fn a_comment_ends_at_every_kind_of_line_end() {
    let text = "syntax = \"proto3\";\nmessage A {}\n// B follows.\nmessage B {}\n";
    let printed = |text: &str| with_imports(text, &[]).canonical().to_owned();
    for saved in [
        text.replace('\n', "\r"),
        text.replace('\n', "\r") + "\n",
        text.replace('\n', "\r\n"),
        text.replace("B f", "B\rf"),
    ] {
        assert_eq!(printed(&saved), printed(text), "{saved:?}");
    }
}
