//! Tests that pass records through the converter into a Parquet file, and read them back with the Parquet library's row
//! reader.

mod meaning;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chronik_iceberg::Metadata;
use chronik_iceberg::data_file::FileWriter;
use chronik_io::task::BoxFuture;
use chronik_registry_client::{Request, Response, Transport};
use chronik_schema::wire::frame;
use chronik_types::{Offset, PartitionId, Timestamp};
use parquet::file::reader::FileReader;
use parquet::file::serialized_reader::SerializedFileReader;
use parquet::record::Field;
use serde_json::json;

use super::*;

/// A mock registry. The Nth schema has the id N, and the last one is the latest version of `t-value`.
struct Schemas {
    all: Vec<(Format, String)>,
    is_down: AtomicBool,
}

impl Transport for Schemas {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        let path = request.path.split('?').next().unwrap();
        if path.starts_with("/schemas/ids/") && path.ends_with("/versions") {
            // Only the first schema is one for keys.
            let subject = if path == "/schemas/ids/1/versions" {
                "t-key"
            } else {
                "t-value"
            };
            let body = json!([{"subject": subject, "version": 1}])
                .to_string()
                .into();
            return Box::pin(async move { Ok(Response { status: 200, body }) });
        }
        let id = match path.strip_prefix("/schemas/ids/") {
            Some(id) => id.parse().unwrap(),
            None => self.all.len(),
        };
        let (status, body) = match self.all.get(id - 1) {
            _ if self.is_down.load(Relaxed) => (503, json!({})),
            Some((format, text)) => (
                200,
                json!({"subject": "t-value", "version": id, "id": id, "schemaType": format.name(), "schema": text}),
            ),
            None => (
                404,
                json!({"error_code": 40403, "message": "Schema not found"}),
            ),
        };
        let body = body.to_string().into();
        Box::pin(async move { Ok(Response { status, body }) })
    }
}

struct Topic {
    schemas: Arc<Schemas>,
    metadata: Metadata,
}

impl Topic {
    fn new(schemas: &[(Format, &str)]) -> Self {
        let all = schemas
            .iter()
            .map(|(format, text)| (*format, (*text).to_owned()));
        Self {
            schemas: Arc::new(Schemas {
                all: all.collect(),
                is_down: AtomicBool::new(false),
            }),
            metadata: Metadata::new("s3://lake/t", [0; 16], rows::first_schema()),
        }
    }

    fn encode(&self, id: usize, json: &str) -> Vec<u8> {
        let (format, text) = &self.schemas.all[id - 1];
        let schema = Schema::parse(*format, text, &[]).unwrap();
        frame(id as i32, &schema.encode(json, None).unwrap())
    }

    /// Runs one round with one record. Returns the non-null columns from `kafka_key` on.
    async fn write(&mut self, key: Option<Vec<u8>>, value: Vec<u8>) -> Result<String, Error> {
        self.write_record(key, Some(value)).await
    }

    async fn write_record(
        &mut self,
        key: Option<Vec<u8>>,
        value: Option<Vec<u8>>,
    ) -> Result<String, Error> {
        let record = FetchedRecord {
            topic: "t".into(),
            partition: PartitionId::new(0),
            offset: Offset::ZERO,
            timestamp: Timestamp::from_millis(0),
            key: key.map(Into::into),
            value: value.map(Into::into),
            headers: Vec::new(),
        };
        let registry = Registry::new(self.schemas.clone());
        let mut converter = Converter::new(Some(&registry), "t", Columns::of(&self.metadata)?);
        let row = converter.row(&record).await?;
        let mut file = FileWriter::new(converter.columns.schema())?;
        file.push(&row)?;
        converter.columns.store(&mut self.metadata);
        self.metadata = Metadata::decode(&self.metadata.encode(), 0)?;
        let reader = SerializedFileReader::new(file.finish()?.bytes).unwrap();
        let row = reader.get_row_iter(None).unwrap().next().unwrap().unwrap();
        let columns = row.get_column_iter().skip(4);
        let columns = columns.filter(|(_, value)| **value != Field::Null);
        let columns: Vec<_> = columns
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        Ok(columns.join(" "))
    }

    async fn write_json(&mut self, id: usize, json: &str) -> String {
        self.write(None, self.encode(id, json)).await.unwrap()
    }
}

fn avro(fields: serde_json::Value) -> String {
    let fields = fields.as_array().unwrap().iter();
    let fields: Vec<_> = fields
        .map(|field| json!({"name": field[0], "type": field[1]}))
        .collect();
    json!({"type": "record", "name": "R", "fields": fields}).to_string()
}

#[tokio::test]
async fn a_field_keeps_its_column_until_its_type_changes_and_finds_it_again() {
    let item = |more: &str| {
        let fields = format!(r#"[{{"name":"sku","type":"string"}}{more}]"#);
        let fields: serde_json::Value = serde_json::from_str(&fields).unwrap();
        json!({"type": "array", "items": {"type": "record", "name": "I", "fields": fields}})
    };
    let schemas = [
        avro(json!([["price", "int"], ["items", item("")]])),
        avro(json!([
            ["price", "string"],
            ["items", item(r#",{"name":"n","type":"long"}"#)]
        ])),
        avro(json!([
            ["price", ["int", "string"]],
            ["price_string", "boolean"]
        ])),
        avro(json!([["price", ["null", "long"]]])),
    ];
    let mut topic = Topic::new(&schemas.each_ref().map(|text| (Format::Avro, &**text)));
    for (id, json, expected) in [
        (
            1,
            r#"{"price":1,"items":[{"sku":"a"}]}"#,
            r#"price=1 items=[{sku: "a"}]"#,
        ),
        (
            2,
            r#"{"price":"2","items":[{"sku":"b","n":5}]}"#,
            r#"items=[{sku: "b", n: 5}] price_string="2""#,
        ),
        (
            3,
            r#"{"price":"3","price_string":true}"#,
            r#"price_json=""3"" price_string_2=true"#,
        ),
        (4, r#"{"price":4}"#, "price=4"),
        (
            2,
            r#"{"price":"5","items":[]}"#,
            r#"items=[] price_string="5""#,
        ),
    ] {
        assert_eq!(topic.write_json(id, json).await, expected);
    }
    assert_eq!(topic.metadata.schema().id, 3);
}

#[tokio::test]
async fn avro_values_keep_their_meaning() {
    let logical =
        |kind, name| json!({"type": kind, "logicalType": name, "precision": 9, "scale": 2});
    let text = avro(json!([
        ["price", logical("bytes", "decimal")],
        ["at", logical("long", "timestamp-nanos")],
        ["day", logical("int", "date")],
        ["seen", {"type": "long", "connect.name": "io.debezium.time.Timestamp"}],
        ["ratio", "float"],
        ["tags", ["null", {"type": "map", "values": "bytes"}]],
    ]));
    let mut topic = Topic::new(&[(Format::Avro, &text), (Format::Avro, r#""string""#)]);
    let json = r#"{"price":-12.5,"at":1000001000,"day":1,"seen":-1000,"ratio":"NaN","tags":{"map":{"map":"AQ=="}}}"#;
    assert_eq!(
        topic.write_json(1, json).await,
        r#"price=-12.50 at=1970-01-01 00:00:01.000001 +00:00 day=1970-01-02 seen=1969-12-31 23:59:59.000000 +00:00 ratio=NaN tags={"map" -> [1]}"#
    );
    let distant = topic
        .write_json(1, &json.replace(r#""day":1"#, r#""day":2147483647"#))
        .await;
    let reason = r#"kafka_error="value: day is not a date in the years 1 to 9999" price=-12.50"#;
    assert!(
        distant.starts_with("kafka_value_bytes=[0, 0, 0, 0, 1,") && distant.contains(reason),
        "{distant}"
    );
    let text = topic.encode(2, r#""x""#);
    assert_eq!(
        topic.write(Some(text.clone()), text).await.unwrap(),
        r#"kafka_key=""x"" value="x""#
    );
}

#[tokio::test]
async fn json_without_an_id_uses_the_latest_schema_and_clashing_names_get_a_suffix() {
    let names = ["Id", "id", "_file", "kafka_offset", "a.b", ""];
    let properties = names.map(|name| (name.to_owned(), json!({"type": "integer"})));
    let text = json!({"properties": serde_json::Map::from_iter(properties)}).to_string();
    let mut topic = Topic::new(&[(Format::Json, &text)]);
    for (value, expected) in [
        (
            r#"{"Id":1,"id":2.0,"_file":3,"kafka_offset":4,"a.b":5,"":6}"#,
            "_=6 Id=1 _file_2=3 a_b=5 id_2=2 kafka_offset_2=4",
        ),
        (
            r#"{"id":"x","Id":1}"#,
            r#"kafka_value="{"id":"x","Id":1}" kafka_error="value: id is not an integer of 64 bits" Id=1"#,
        ),
        (
            r#"{"z":1}"#,
            r#"kafka_value="{"z":1}" kafka_error="value: it has the field z, which its schema does not declare""#,
        ),
    ] {
        assert_eq!(topic.write(None, value.into()).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn an_unknown_schema_id_makes_a_bad_row_but_a_registry_outage_does_not() {
    let mut topic = Topic::new(&[(Format::Avro, r#""long""#)]);
    let plain_key = Some(vec![0, 0, 0, 0, 9, 1, 2, 3]);
    assert_eq!(
        topic.write(plain_key, frame(7, b"")).await.unwrap(),
        r#"kafka_key_bytes=[0, 0, 0, 0, 9, 1, 2, 3] kafka_value_bytes=[0, 0, 0, 0, 7] kafka_error="value: the registry has no schema 7""#
    );
    let cut = topic.write(None, frame(1, b"\xff")).await.unwrap();
    assert!(cut.contains("the bytes do not match schema 1"), "{cut}");
    assert_eq!(
        topic.write(None, b"text".into()).await.unwrap(),
        r#"kafka_value="text""#
    );
    topic.schemas.is_down.store(true, Relaxed);
    let delayed = topic.write(None, frame(1, b"\x02")).await;
    assert!(matches!(delayed, Err(Error::Registry(_))), "{delayed:?}");
}

#[tokio::test]
async fn only_the_widest_parts_of_a_change_event_lack_columns() {
    for (width, fits) in [(500, true), (columns::COLUMNS_MAX / 2, false)] {
        let fields: Vec<_> = (0..width)
            .map(|n| json!({"name": format!("f{n}"), "type": "int", "default": 1}))
            .collect();
        let value = json!({"type": "record", "name": "V", "fields": fields});
        let source = json!({
            "type": "record",
            "name": "S",
            "fields": [{"name": "db", "type": "int"}, {"name": "lsn", "type": "int"}]
        });
        let text = avro(json!([
            ["before", ["null", value]],
            ["after", "V"],
            ["source", source],
            ["op", "string"]
        ]));
        let mut topic = Topic::new(&[(Format::Avro, &text)]);
        let row = topic
            .write_json(
                1,
                r#"{"before":null,"after":{},"source":{"db":1,"lsn":2},"op":"c"}"#,
            )
            .await;
        assert!(row.ends_with(r#"source={db: 1, lsn: 2} op="c""#));
        assert_eq!(
            row.contains("for which the table has no more columns"),
            !fits
        );
    }
}

#[tokio::test]
async fn a_key_that_may_be_a_plain_integer_keeps_its_bytes() {
    let mut topic = Topic::new(&[(Format::Avro, r#""string""#); 2]);
    let row = topic.write(Some(frame(2, b"\x04ab")), b"v".into()).await;
    assert_eq!(
        row.unwrap(),
        r#"kafka_key_bytes=[0, 0, 0, 0, 2, 4, 97, 98] kafka_value="v""#
    );
    let row = topic.write(Some(frame(1, b"\x04ab")), b"v".into()).await;
    assert_eq!(
        row.unwrap(),
        r#"kafka_key=""ab"" kafka_key_bytes=[0, 0, 0, 0, 1, 4, 97, 98] kafka_value="v""#
    );
}

#[tokio::test]
async fn a_small_record_that_would_fill_the_memory_is_a_bad_row() {
    let properties = (0..800).map(|n| (format!("f{n}"), json!({"type": "integer"})));
    let wide = json!({"properties": serde_json::Map::from_iter(properties)});
    let text = json!({"properties": {"a": {"items": wide}, "s": {"type": "string"}}}).to_string();
    let mut topic = Topic::new(&[(Format::Json, &text)]);
    for (value, ending) in [
        (
            json!({"a": vec![(); 12_000]}),
            r#"a takes the record beyond 1000000 values""#,
        ),
        (
            json!({"a": vec![0; 500_001]}),
            r#"it has more than 500000 values""#,
        ),
        (
            json!({"s": format!("\"{}end", ",".repeat(500_001))}),
            r#",end""#,
        ),
    ] {
        let row = topic.write(None, value.to_string().into()).await.unwrap();
        assert!(row.ends_with(ending), "{}", &row[row.len() - 100..]);
    }
}
