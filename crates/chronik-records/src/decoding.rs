//! The result of decoding a key or value with its schema.

use crate::Decoded;

/// The result for a key or value that has a schema id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decoding {
    /// The schema id, which is a number or a GUID.
    pub schema_id: String,
    /// `AVRO`, `PROTOBUF` or `JSON`, if the schema was found.
    pub format: Option<&'static str>,
    /// The decoded data as one line of JSON, or the reason why the bytes cannot be decoded.
    pub json: Result<String, String>,
}

/// The decoding results for a record. A part is `None` if it is null or has no schema id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Decodings {
    /// The result for the key.
    pub key: Option<Decoding>,
    /// The result for the value.
    pub value: Option<Decoding>,
}

impl Decoding {
    pub(crate) fn decoded<'a>(&'a self, bytes: &'a [u8]) -> Decoded<'a> {
        self.json
            .as_deref()
            .map_or(Decoded::Hex(bytes), Decoded::Json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_line::{Encoders, Printed, read, read_with};
    use crate::{Columns, Encoding, Filter, Record, Search, SearchIn, csv};

    const ORDER: &str = r#"{"id":9007199254740993,"total":12345678901234567890.10,"name":"Zoë"}"#;

    fn decodings(value: Result<&str, &str>) -> Decodings {
        let decoding = |json: Result<&str, &str>| Decoding {
            schema_id: "7".to_owned(),
            format: Some("AVRO"),
            json: json.map(str::to_owned).map_err(str::to_owned),
        };
        Decodings {
            key: Some(decoding(Ok("\"k1\""))),
            value: Some(decoding(value)),
        }
    }

    fn record(decodings: &Decodings) -> Record<'_> {
        Record {
            key: Some(b"\0\0\0\0\x07\x04k1"),
            value: Some(b"\0\0\0\0\x07\xff"),
            decodings: Some(decodings),
            ..Record::default()
        }
    }

    #[test]
    fn filters_search_and_columns_see_the_exact_decoded_values() {
        let decodings = decodings(Ok(ORDER));
        let mut record = record(&decodings);
        let holds = |text| Filter::parse(text, 0).unwrap().matches(&record);
        assert!(holds(r#"id = 9007199254740993 and $key = "k1""#));
        assert!(holds("total > 12345678901234567890.09"));
        assert!(!holds("id = 9007199254740992"));
        assert!(Search::new("ZOË", SearchIn::Value).matches(&record));
        let row = csv::row(&record, &Columns::parse("id,total").unwrap());
        assert!(row.contains(r#","k1",9007199254740993,12345678901234567890.10,"#));

        record.encodings.value = Encoding::Hex;
        assert_eq!(record.decoded_value().unwrap().name(), "hex");
    }

    #[test]
    fn a_line_has_the_json_or_the_reason_beside_the_bytes_and_reads_back_to_the_bytes() {
        for (json, expected) in [
            (
                Ok(ORDER),
                format!(r#""value_schema_id":7,"value_decoded":{ORDER}"#),
            ),
            (
                Err("cut"),
                r#""value_schema_id":7,"value_error":"cut""#.to_owned(),
            ),
        ] {
            let decodings = decodings(json);
            let record = record(&decodings);
            let line = serde_json::to_string(&Printed(record)).unwrap();
            assert!(line.contains(&expected), "{line}");
            let given = read(line.as_bytes(), 0).unwrap();
            assert_eq!(given.key.as_deref(), record.key);
            assert_eq!(given.value.as_deref(), record.value);
        }
    }

    #[test]
    fn an_encoder_gets_the_json_of_its_part() {
        let objects = |json: &str| {
            if json.starts_with('{') || json == "null" {
                Ok(format!("<{json}>").into_bytes())
            } else {
                Err("expected an object".to_owned())
            }
        };
        let encoders = Encoders {
            key: None,
            value: Some(&objects),
        };
        let given = |line: &str| read_with(line.as_bytes(), 0, encoders);
        for (line, expected) in [
            (r#"{"value":{"a":1.10}}"#, Some(r#"<{"a":1.10}>"#)),
            (r#"{"value":"{\"a\":1}"}"#, Some(r#"<{"a":1}>"#)),
            (
                r#"{"value_base64":"AA==","value_decoded":{}}"#,
                Some("<{}>"),
            ),
            (r#"{"value":"x","value_decoded":null}"#, Some("<null>")),
            (r#"{"value":null}"#, None),
        ] {
            let value = given(line).unwrap().value;
            assert_eq!(value.as_deref(), expected.map(str::as_bytes), "{line}");
        }
        for (line, reason) in [
            (r#"{"value":"x"}"#, "value: expected an object"),
            (r#"{"value_base64":"AA=="}"#, "no JSON"),
            (r#"{"value":"x","value_error":"cut"}"#, "cut"),
            (r#"{"key_decoded":1}"#, "key_decoded needs a subject"),
        ] {
            assert!(given(line).unwrap_err().contains(reason), "{line}");
        }
        let line = r#"{"value":{},"headers":{"__value_schema_id":"x","__key_schema_id":"y"}}"#;
        let headers = given(line).unwrap().headers;
        assert_eq!(headers.len(), 1);
        assert_eq!(headers[0].key, "__key_schema_id");
    }
}
