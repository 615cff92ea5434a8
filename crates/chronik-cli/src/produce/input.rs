//! Converts pieces of input to records. A piece is a line of text, a JSON object or a whole file.

use std::fmt;

use bytes::Bytes;

use super::super::record_json::{self, InputRecord};
use super::encoding::Encoding;
use super::json_objects::without_position;

/// Where records come from.
pub(super) enum Input {
    /// Lines of standard input.
    Lines(LineFormat),
    /// Files, each of which becomes one record.
    Files(Vec<String>),
}

/// The format of an input line.
pub(super) enum LineFormat {
    /// A value, or a key and a value.
    Text {
        /// The separator between the key and the value.
        separator: Option<String>,
        /// The value that stands for null.
        null: Option<String>,
    },
    /// A JSON object.
    Json,
}

/// The input for one record: a line without its line ending, a JSON object, or a file.
pub(super) type Piece = Bytes;

/// The location of a piece in the input, for error messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum InputLocation {
    /// A line of standard input, numbered from 1.
    Line(u64),
    /// A file.
    File(String),
}

impl fmt::Display for InputLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {number}"),
            Self::File(path) => f.write_str(path),
        }
    }
}

impl Input {
    /// Like [`Input::record`], but encodes the key and the value if they have a subject. A blank line is skipped if
    /// values are encoded, because it has no JSON.
    pub(super) fn encoded_record(
        &self,
        piece: &Piece,
        now: i64,
        encoding: &Encoding,
    ) -> Result<Option<InputRecord>, String> {
        let encoders = encoding.encoders();
        match self {
            _ if encoders.key.or(encoders.value).is_none() => self.record(piece, now),
            Self::Lines(LineFormat::Json) => record_json::read_with(piece, now, encoders)
                .map(Some)
                .map_err(|error| without_position(&error).to_owned()),
            Self::Lines(_) if encoders.value.is_some() && piece.trim_ascii().is_empty() => Ok(None),
            _ => self
                .record(piece, now)?
                .map(|given| encoding.apply(given))
                .transpose(),
        }
    }

    /// Converts a piece to a record. Returns `None` for a blank line if a key is expected.
    pub(super) fn record(&self, piece: &Piece, now: i64) -> Result<Option<InputRecord>, String> {
        let value = |bytes: &[u8]| InputRecord {
            value: Some(piece.slice_ref(bytes)),
            ..InputRecord::default()
        };
        match self {
            Self::Files(_) => Ok(Some(value(piece))),
            Self::Lines(LineFormat::Json) => record_json::read(piece, now)
                .map(Some)
                .map_err(|error| without_position(&error).to_owned()),
            Self::Lines(LineFormat::Text { separator, null }) => {
                let (key, rest) = match separator {
                    None => (None, &piece[..]),
                    Some(separator) => match split(piece, separator.as_bytes()) {
                        Some((key, rest)) => (Some(piece.slice_ref(key)), rest),
                        None if piece.trim_ascii().is_empty() => return Ok(None),
                        None => return Err(format!("missing key separator {separator:?}")),
                    },
                };
                let is_null = null.as_ref().is_some_and(|null| null.as_bytes() == rest);
                let mut given = value(rest);
                given.key = key;
                given.value = given.value.filter(|_| !is_null);
                Ok(Some(given))
            }
        }
    }
}

/// Splits the bytes at the first separator.
fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    if separator.is_empty() {
        return None;
    }
    let at = bytes
        .windows(separator.len())
        .position(|window| window == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(separator: Option<&str>, null: Option<&str>) -> Input {
        Input::Lines(LineFormat::Text {
            separator: separator.map(Into::into),
            null: null.map(Into::into),
        })
    }

    fn read(input: &Input, line: &str) -> (Option<String>, Option<String>) {
        let given = input.record(&line.to_owned().into(), 0).unwrap().unwrap();
        let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        (given.key.map(text), given.value.map(text))
    }

    #[test]
    fn the_first_separator_ends_the_key() {
        let input = text(Some("::"), None);
        assert_eq!(
            read(&input, "k::v::w"),
            (Some("k".into()), Some("v::w".into()))
        );
        assert_eq!(
            read(&input, "::"),
            (Some(String::new()), Some(String::new()))
        );
        let error = input.record(&"k:v".into(), 0).unwrap_err();
        assert_eq!(error, "missing key separator \"::\"");
    }

    #[test]
    fn without_a_separator_the_whole_line_is_the_value() {
        assert_eq!(read(&text(None, None), "k:v"), (None, Some("k:v".into())));
        assert_eq!(read(&text(None, None), ""), (None, Some(String::new())));
    }

    #[test]
    fn the_null_text_is_null_only_as_a_whole_value() {
        let input = text(Some(":"), Some("NULL"));
        assert_eq!(read(&input, "k:NULL"), (Some("k".into()), None));
        assert_eq!(
            read(&input, "NULL:NULLS"),
            (Some("NULL".into()), Some("NULLS".into()))
        );
    }
}
