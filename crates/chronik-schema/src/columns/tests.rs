//! The column types of each format.

use super::*;
use crate::Format;

fn show(column: &ColumnType) -> String {
    match column {
        ColumnType::Record(fields) => {
            let fields = fields
                .iter()
                .map(|field| format!("{}:{}", field.name, show(&field.kind)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(" "))
        }
        ColumnType::List(of) => format!("[{}]", show(of)),
        ColumnType::Map(of) => format!("<{}>", show(of)),
        ColumnType::Branch(_, of) => format!("{}?", show(of)),
        ColumnType::Decimal { scale } => format!("Decimal{scale}"),
        ColumnType::Timestamp {
            is_utc,
            fraction_digits,
        } => format!(
            "{}{}",
            if *is_utc { "Utc" } else { "Local" },
            fraction_digits.map_or_else(String::new, |digits| digits.to_string())
        ),
        ColumnType::Date { .. } => "Date".to_owned(),
        other => format!("{other:?}"),
    }
}

fn shown(format: Format, text: &str, payload: &[u8]) -> String {
    let schema = Schema::parse(format, text, &[]).unwrap();
    show(
        &schema
            .column_type(schema.message_of(payload).unwrap())
            .unwrap(),
    )
}

#[test]
fn avro_columns_are_typed_except_for_unions_and_recursion() {
    let text = r#"{"type":"record","name":"R","fields":[
        {"name":"n","type":["null","int"]},
        {"name":"either","type":["int","string"]},
        {"name":"next","type":["null","R"]},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
        {"name":"huge","type":{"type":"bytes","logicalType":"decimal","precision":39}},
        {"name":"at","type":{"type":"long","logicalType":"timestamp-nanos"}},
        {"name":"seen","type":{"type":"long","connect.name":"io.debezium.time.MicroTimestamp"}},
        {"name":"tags","type":{"type":"map","values":{"type":"array","items":"float"}}},
        {"name":"empty","type":{"type":"record","name":"E","fields":[]}}]}"#;
    assert_eq!(
        shown(Format::Avro, text, b""),
        "{n:Long? either:Json next:Json? price:Decimal2 huge:Symbol at:Utc9 seen:Local6 tags:<[Double]> empty:Json}"
    );
}

#[test]
fn protobuf_has_the_columns_of_the_payloads_message() {
    let text = r#"syntax = "proto3";
        import "google/protobuf/timestamp.proto";
        import "google/protobuf/wrappers.proto";
        import "google/protobuf/struct.proto";
        message First { bytes b = 1; }
        message Second {
          uint64 big = 1;
          google.protobuf.Timestamp at = 2;
          google.protobuf.Int32Value maybe = 3;
          google.protobuf.Struct any = 4;
          map<int32, First> by_id = 5;
          repeated Second children = 6;
          oneof paid { string card = 7; bool cash = 8; }
        }"#;
    assert_eq!(shown(Format::Protobuf, text, b"\0"), "{b:Bytes}");
    assert_eq!(
        shown(Format::Protobuf, text, b"\x02\x02"),
        "{big:Decimal0 at:Utc maybe:Long any:Json by_id:<{b:Bytes}> children:[Json] card:Text cash:Boolean}"
    );
}

#[test]
fn json_schema_joins_its_parts_and_ignores_null() {
    let text = r##"{"allOf":[{"$ref":"#/definitions/base"}],"type":"object","properties":{
        "at":{"type":["string","null"],"format":"date-time"},
        "day":{"oneOf":[{"type":"null"},{"type":"integer","title":"io.debezium.time.Date"}]},
        "either":{"type":["string","integer"]},
        "free":{"type":"object"},
        "number":{"anyOf":[{"type":"integer"},{"type":"number"}]},
        "self":{"type":"array","items":{"$ref":"#"}},
        "size":{"enum":["s","m",null]}},
        "definitions":{"base":{"properties":{"id":{"type":"integer","minimum":1}}}}}"##;
    assert_eq!(
        shown(Format::Json, text, b""),
        "{at:Utc day:Date either:Json free:Json number:Double self:[Json] size:Text id:Long}"
    );
}

#[test]
fn a_schema_that_doubles_with_each_level_has_a_bounded_tree() {
    let mut text = r#""int""#.to_owned();
    for level in 0..20 {
        let again = if level == 0 {
            "int".to_owned()
        } else {
            format!("R{}", level - 1)
        };
        let again = (0..3).map(|n| format!(r#",{{"name":"f{n}","type":"{again}"}}"#));
        let again: String = again.collect();
        text = format!(
            r#"{{"type":"record","name":"R{level}","fields":[{{"name":"a","type":{text}}}{again}]}}"#
        );
    }
    let columns = shown(Format::Avro, &text, b"").matches(':').count();
    assert!((TYPES_MAX..TYPES_MAX + 100).contains(&columns), "{columns}");
}

#[test]
fn the_scalars_of_a_message_count_each_time_that_it_is_used() {
    let message = |name: &str, of: &str, count: usize| {
        let fields = (1..=count).map(|number| format!("{of} f{number} = {number};"));
        format!("message {name} {{ {} }}", fields.collect::<String>())
    };
    let messages = [
        ("Root", "Mid", 50),
        ("Mid", "Leaf", 50),
        ("Leaf", "int32", 500),
    ];
    let messages = messages.map(|(name, of, count)| message(name, of, count));
    let text = format!(r#"syntax = "proto3"; {}"#, messages.concat());
    let columns = shown(Format::Protobuf, &text, b"\0").matches(':').count();
    assert!(columns < TYPES_MAX + 1_000, "{columns}");
}
