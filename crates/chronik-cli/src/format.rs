//! `--format`: how `consume` prints a record, and the escapes that options understand.
//!
//! ```text
//! %t topic   %p partition   %o offset   %T timestamp in ms   %D the same as RFC 3339
//! %k key     %v value       %h headers as k=v,k=v            %% a percent sign
//! %s value   %K key size    %V, %S value size                %{NAME} one header
//! ```
//! `\n`, `\r`, `\t`, `\0` and `\\` have their usual meanings. Bytes are printed as they are.

use chronik_client::FetchedRecord;

use crate::time::rfc3339;

/// A parsed format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Format(Vec<Part>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Text(Vec<u8>),
    Field(Field),
    /// The value of the last header of this name.
    Header(String),
}

/// A part of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Field {
    Topic,
    Partition,
    Offset,
    Millis,
    Date,
    Key,
    Value,
    KeySize,
    ValueSize,
    Headers,
}

impl Format {
    /// Builds a format that prints these fields separated by tabs, followed by a line break.
    pub(crate) fn tabbed(fields: &[Field]) -> Self {
        let mut parts = Vec::new();
        for field in fields {
            parts.push(Part::Field(*field));
            parts.push(Part::Text(b"\t".to_vec()));
        }
        parts.pop();
        parts.push(Part::Text(b"\n".to_vec()));
        Self(parts)
    }

    /// Parses the value of `--format`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            if c != '%' {
                plain.push(c);
                continue;
            }
            let part = match chars.next() {
                Some('%') => {
                    plain.push('%');
                    continue;
                }
                Some('{') => {
                    let (name, rest) = chars
                        .as_str()
                        .split_once('}')
                        .ok_or("%{ needs a closing }, as in %{trace-id}")?;
                    chars = rest.chars();
                    Part::Header(name.to_owned())
                }
                Some('t') => Part::Field(Field::Topic),
                Some('p') => Part::Field(Field::Partition),
                Some('o') => Part::Field(Field::Offset),
                Some('T') => Part::Field(Field::Millis),
                Some('D') => Part::Field(Field::Date),
                Some('k') => Part::Field(Field::Key),
                // kcat uses %s and %S, and rpk uses %v and %V.
                Some('v' | 's') => Part::Field(Field::Value),
                Some('K') => Part::Field(Field::KeySize),
                Some('V' | 'S') => Part::Field(Field::ValueSize),
                Some('h') => Part::Field(Field::Headers),
                Some(other) => return Err(format!("unknown placeholder %{other}; see --help")),
                None => return Err("trailing %; use %% for a percent sign".to_owned()),
            };
            parts.push(Part::Text(unescape(&plain)?.into_bytes()));
            plain.clear();
            parts.push(part);
        }
        parts.push(Part::Text(unescape(&plain)?.into_bytes()));
        parts.retain(|part| *part != Part::Text(Vec::new()));
        Ok(Self(parts))
    }

    /// Appends a record to `out`. `null` is the text to print for a null key or value.
    pub(crate) fn print(&self, record: &FetchedRecord, null: &str, out: &mut Vec<u8>) {
        for part in &self.0 {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Field(field) => field.print(record, null, out),
                Part::Header(name) => {
                    let mut headers = record.headers.iter();
                    let header = headers.rfind(|header| header.key == name.as_bytes());
                    let value = header.and_then(|header| header.value.as_deref());
                    out.extend_from_slice(value.unwrap_or(null.as_bytes()));
                }
            }
        }
    }
}

impl Field {
    fn print(self, record: &FetchedRecord, null: &str, out: &mut Vec<u8>) {
        let mut text = |text: String| out.extend_from_slice(text.as_bytes());
        match self {
            Self::Topic => text(record.topic.to_string()),
            Self::Partition => text(record.partition.to_string()),
            Self::Offset => text(record.offset.to_string()),
            Self::Millis => text(record.timestamp.as_millis().to_string()),
            Self::Date => text(rfc3339(record.timestamp.as_millis())),
            Self::KeySize => text(size(record.key.as_deref())),
            Self::ValueSize => text(size(record.value.as_deref())),
            Self::Key => out.extend_from_slice(record.key.as_deref().unwrap_or(null.as_bytes())),
            Self::Value => {
                out.extend_from_slice(record.value.as_deref().unwrap_or(null.as_bytes()));
            }
            Self::Headers => {
                for (index, header) in record.headers.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    out.extend_from_slice(&header.key);
                    out.push(b'=');
                    let value = header.value.as_deref();
                    out.extend_from_slice(value.unwrap_or(null.as_bytes()));
                }
            }
        }
    }
}

/// Formats the length of a key or value. As in Kafka's record format, the size of null is -1.
fn size(bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(|| "-1".to_owned(), |bytes| bytes.len().to_string())
}

/// Replaces backslash escapes such as `
/// ` with the characters that they stand for.
pub(crate) fn unescape(text: &str) -> Result<String, String> {
    let mut plain = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            plain.push(c);
            continue;
        }
        plain.push(match chars.next() {
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('0') => '\0',
            Some('\\') => '\\',
            Some(other) => {
                return Err(format!(
                    "unknown escape \\{other}; use \\\\ for a backslash"
                ));
            }
            None => return Err("trailing \\; use \\\\ for a backslash".to_owned()),
        });
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_protocol::RecordHeader;
    use chronik_types::{Offset, PartitionId, Timestamp};

    use super::*;

    fn print(format: &Format) -> String {
        let record = FetchedRecord {
            topic: "t".into(),
            partition: PartitionId::new(1),
            offset: Offset::new(2),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: Some(Bytes::from_static(b"v")),
            headers: vec![
                RecordHeader {
                    key: Bytes::from_static(b"a"),
                    value: Some(Bytes::from_static(b"b")),
                },
                RecordHeader {
                    key: Bytes::from_static(b"c"),
                    value: None,
                },
            ],
        };
        let mut out = Vec::new();
        format.print(&record, "null", &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn every_field_and_escape_is_printed() {
        let format = Format::parse(r"%t %p %o %T %D %k:%v [%h] 100%%\t\\\n").unwrap();
        let expected = "t 1 2 0 1970-01-01T00:00:00.000Z null:v [a=b,c=null] 100%\t\\\n";
        assert_eq!(print(&format), expected);
        let format = Format::parse(r"%s %K %V %S %{a}/%{c}/%{none}\r").unwrap();
        assert_eq!(print(&format), "v -1 1 1 b/null/null\r");
        assert_eq!(
            print(&Format::tabbed(&[Field::Key, Field::Value])),
            "null\tv\n"
        );
    }

    #[test]
    fn an_invalid_format_is_refused() {
        for text in ["%", "%x", "%{a", "\\x", "a\\", "%v\\"] {
            assert!(Format::parse(text).is_err(), "{text}");
        }
    }
}
