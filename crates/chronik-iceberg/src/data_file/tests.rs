//! Tests of the file writer, which check the levels with the Parquet library's own row reader.

use parquet::file::reader::FileReader;
use parquet::file::serialized_reader::SerializedFileReader;

use super::Value::{Long, Null};
use super::*;
use crate::{Field, Nested, Primitive, Type};

fn list(element_id: i32, element: impl Into<Type>) -> Nested {
    Nested::List {
        element_id,
        element: Box::new(element.into()),
        element_required: false,
    }
}

/// If `is_later` is set, each struct has additional fields.
fn schema(is_later: bool) -> Schema {
    let mut item = vec![Field::optional(4, "counts", list(5, Primitive::Long))];
    let mut added = Vec::new();
    if is_later {
        item.push(Field::optional(
            20,
            "price",
            Primitive::Decimal { scale: 2 },
        ));
        let fields = vec![Field::optional(22, "tags", list(23, Primitive::String))];
        added.push(Field::optional(21, "more", Nested::Struct { fields }));
    }
    let map = Nested::Map {
        key_id: 7,
        key: Box::new(Primitive::String.into()),
        value_id: 8,
        value: Box::new(Primitive::Boolean.into()),
        value_required: false,
    };
    let fields = [
        Field::required(1, "id", Primitive::Long),
        Field::optional(2, "items", list(3, Nested::Struct { fields: item })),
        Field::optional(6, "flags", map),
        Field::optional(9, "day", Primitive::Date),
    ];
    Schema {
        id: 0,
        fields: fields.into_iter().chain(added).collect(),
    }
}

fn text(text: &str) -> Value<'_> {
    Value::Bytes(text.as_bytes().into())
}

fn early_rows() -> Vec<Vec<Value<'static>>> {
    let item = |counts| Value::Struct(vec![counts]);
    let items = vec![
        item(Value::List(vec![Long(1), Null, Long(2)])),
        Null,
        item(Null),
        item(Value::List(Vec::new())),
    ];
    let flags = vec![[text("a"), Value::Boolean(true)], [text("b"), Null]];
    vec![
        vec![Long(7), Value::List(items), Value::Map(flags)],
        vec![Long(-3)],
        vec![Long(5), Value::List(Vec::new()), Value::Map(Vec::new())],
    ]
}

fn file(schema: &Schema, rows: &[Vec<Value<'_>>]) -> DataFile {
    let mut writer = FileWriter::new(schema).unwrap();
    rows.iter().for_each(|row| writer.push(row).unwrap());
    writer.finish().unwrap()
}

fn read(file: &DataFile) -> Vec<String> {
    let reader = SerializedFileReader::new(file.bytes.clone()).unwrap();
    let rows = reader.get_row_iter(None).unwrap();
    rows.map(|row| row.unwrap().to_string()).collect()
}

#[test]
fn nulls_and_empty_collections_keep_their_depth() {
    let file = file(&schema(false), &early_rows());
    assert_eq!(
        read(&file),
        [
            r#"{id: 7, items: [{counts: [1, null, 2]}, null, {counts: null}, {counts: []}], flags: {"a" -> true, "b" -> null}, day: null}"#,
            "{id: -3, items: null, flags: null, day: null}",
            "{id: 5, items: [], flags: {}, day: null}",
        ]
    );
    let expected = Statistics {
        rows: 3,
        nulls: [(1, 0), (9, 3)].into(),
        lower_bounds: [(1, (-3_i64).to_le_bytes().to_vec())].into(),
        upper_bounds: [(1, 7_i64.to_le_bytes().to_vec())].into(),
    };
    assert_eq!(file.statistics, expected);
}

#[test]
fn a_merge_equals_a_file_of_the_same_rows_in_the_later_schema() {
    let early = schema(false);
    let later = schema(true);
    let item = Value::Struct(vec![Null, Value::Decimal(-1999)]);
    let more = Value::Struct(vec![Value::List(vec![text("x"), text("")])]);
    let late_rows = [vec![
        Long(9),
        Value::List(vec![item]),
        Null,
        Value::Int(-1),
        more,
    ]];
    // More rows than fit in one read batch or one write batch.
    let many: Vec<_> = early_rows().into_iter().cycle().take(3_000).collect();
    let mut merged = FileWriter::new(&later).unwrap();
    for (schema, rows) in [(&early, &many[..]), (&later, &late_rows), (&early, &many)] {
        merged.copy(file(schema, rows).bytes).unwrap();
    }
    let merged = merged.finish().unwrap();
    let direct = file(&later, &[&many[..], &late_rows, &many].concat());
    assert!(read(&merged)[3_000].contains("price: -19.99"));
    assert_eq!(merged.bytes, direct.bytes);
    assert_eq!(merged.statistics, direct.statistics);

    let error = FileWriter::new(&early).unwrap().copy(direct.bytes);
    assert!(error.unwrap_err().to_string().contains("the table lacks"));
}

#[test]
fn bounds_span_the_row_groups() {
    let fields = vec![
        Field::optional(1, "n", Primitive::Int),
        Field::optional(2, "blob", Primitive::Binary),
    ];
    let blob = vec![0; ROW_GROUP_BYTES];
    let row = |n| vec![n, Value::Bytes(Cow::Borrowed(&blob))];
    let rows = [Value::Int(4), Null, Value::Int(-2)].map(row);
    let file = file(&Schema { id: 0, fields }, &rows);
    let reader = SerializedFileReader::new(file.bytes).unwrap();
    assert_eq!(reader.num_row_groups(), 3);
    assert_eq!(file.statistics.nulls, [(1, 1), (2, 0)].into());
    assert_eq!(file.statistics.lower_bounds[&1], (-2_i32).to_le_bytes());
    assert_eq!(file.statistics.upper_bounds[&1], 4_i32.to_le_bytes());
}

#[test]
fn a_value_of_another_type_is_refused() {
    for row in [vec![Null], vec![text("7")], vec![Long(1), Long(2)]] {
        assert!(FileWriter::new(&schema(false)).unwrap().push(&row).is_err());
    }
}

#[test]
fn many_added_columns_divide_a_copied_row_group() {
    let schema = |count| Schema {
        id: 0,
        fields: (1..=count)
            .map(|id| Field::optional(id, &format!("c{id}"), Primitive::Long))
            .collect(),
    };
    let rows: Vec<_> = (0..40_000).map(|n| vec![Long(n)]).collect();
    let mut wider = FileWriter::new(&schema(250)).unwrap();
    wider.copy(file(&schema(1), &rows).bytes).unwrap();
    let groups = wider.file.flushed_row_groups();
    assert!(groups[0].num_rows() < 30_000, "{}", groups[0].num_rows());
    let statistics = wider.finish().unwrap().statistics;
    assert_eq!((statistics.nulls[&1], statistics.nulls[&2]), (0, 40_000));
    assert_eq!(statistics.upper_bounds[&1], 39_999_i64.to_le_bytes());
}

#[test]
fn a_copy_leaves_out_the_rows_below_a_bound_and_keeps_null_ones() {
    let mut later = schema(true);
    let mut early = schema(false);
    early.fields[0].required = false;
    later.fields[0].required = false;
    let rows = [early_rows(), vec![vec![Null], vec![Long(4)]]].concat();
    let rows: Vec<_> = rows.into_iter().cycle().take(3_000).collect();
    let mut copy = FileWriter::new(&later).unwrap();
    let stored = file(&early, &rows).bytes;
    let below = Selection::of(stored.clone(), &[(1, Primitive::Long)], |value| {
        matches!(value, Long(..5))
    });
    copy.copy_without(stored, &below.unwrap()).unwrap();
    let is_kept = |row: &Vec<Value<'_>>| !matches!(row[0], Long(..5));
    let kept: Vec<_> = rows.into_iter().filter(is_kept).collect();
    let copy = copy.finish().unwrap();
    assert_eq!(copy.bytes, file(&later, &kept).bytes);
    assert_eq!(
        (copy.statistics.rows, copy.statistics.long_bounds(1)),
        (1_800, Some(5..=7))
    );
}

#[test]
fn strings_have_short_bounds_that_enclose_them_or_none() {
    let schema = Schema {
        id: 0,
        fields: vec![Field::optional(1, "s", Primitive::String)],
    };
    let bounds = |values: [String; 2]| {
        let statistics = file(
            &schema,
            &values.map(|value| vec![Value::Bytes(value.into_bytes().into())]),
        )
        .statistics;
        [statistics.lower_bounds, statistics.upper_bounds]
            .map(|mut of| of.remove(&1).map(|bound| String::from_utf8(bound).unwrap()))
    };
    assert_eq!(
        bounds(["ü".into(), "b".into()]),
        [Some("b".into()), Some("ü".into())]
    );
    assert_eq!(
        bounds(["€".repeat(50), "a".repeat(50)]),
        [Some("a".repeat(32)), Some("€".repeat(9) + "₭")]
    );
    assert_eq!(bounds(["a".into(), "\u{10ffff}".repeat(9)]), [None, None]);
}
