//! Converts the bytes of a key, value or header to the text that is shown, searched and filtered.

use std::borrow::Cow;

use serde::Deserialize;

/// Only this many bytes are checked for control characters.
const SAMPLE_BYTES: usize = 2048;

/// How bytes are decoded. Bytes of the wrong length for an integer or a UUID are shown as text or hex.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    /// Decodes the bytes as text if they look like text. Otherwise, a key or header is shown as an integer if it has 4
    /// or 8 bytes, and as a UUID if it has 16. Anything else is shown as hex.
    #[default]
    Auto,
    /// UTF-8, with U+FFFD for invalid bytes.
    Text,
    /// A signed big-endian integer of 1, 2, 4 or 8 bytes, as Kafka's serializers write it.
    Integer,
    /// A UUID of 16 bytes.
    Uuid,
    /// Hexadecimal, which works for any bytes.
    Hex,
}

/// The encodings of a record's parts. Headers are always [`Encoding::Auto`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Encodings {
    /// The encoding of the key.
    pub key: Encoding,
    /// The encoding of the value.
    pub value: Encoding,
}

/// The decoded form of some bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decoded<'a> {
    /// Text. If it is JSON, filters and columns can access its fields.
    Text(Cow<'a, str>),
    /// The JSON that results from decoding the bytes with a schema.
    Json(&'a str),
    /// An integer.
    Integer(i64),
    /// A UUID.
    Uuid(u128),
    /// Bytes of no known format.
    Hex(&'a [u8]),
}

impl Encoding {
    /// Each encoding with its name.
    pub const NAMED: [(&'static str, Self); 5] = [
        ("auto", Self::Auto),
        ("text", Self::Text),
        ("integer", Self::Integer),
        ("uuid", Self::Uuid),
        ("hex", Self::Hex),
    ];

    /// Decodes a key or a header's value.
    pub fn decode(self, bytes: &[u8]) -> Decoded<'_> {
        let fixed = match (self, bytes.len()) {
            (Self::Auto, 4 | 8 | 16) if text(bytes, 0).is_some() => None,
            (Self::Auto, 4 | 8) => integer(bytes),
            (Self::Auto, 16) => uuid(bytes),
            _ => None,
        };
        fixed.unwrap_or_else(|| self.decode_payload(bytes))
    }

    /// Decodes a record's value. Its length is not used to guess the type, because an Avro or Protobuf message can have
    /// any length.
    pub fn decode_payload(self, bytes: &[u8]) -> Decoded<'_> {
        let chosen = match self {
            Self::Auto => None,
            Self::Text => Some(Decoded::Text(String::from_utf8_lossy(bytes))),
            Self::Integer => integer(bytes),
            Self::Uuid => uuid(bytes),
            Self::Hex => Some(Decoded::Hex(bytes)),
        };
        let controls_max = bytes.len().min(SAMPLE_BYTES) / 8;
        let decoded = chosen.or_else(|| text(bytes, controls_max));
        decoded.unwrap_or(Decoded::Hex(bytes))
    }
}

impl Decoded<'_> {
    /// The name of the encoding that was applied.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Text(_) => "text",
            Self::Json(_) => "json",
            Self::Integer(_) => "integer",
            Self::Uuid(_) => "uuid",
            Self::Hex(_) => "hex",
        }
    }

    /// The human-readable text. Hex has a space between bytes.
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Json(json) => Cow::Borrowed(json),
            Self::Integer(number) => number.to_string().into(),
            Self::Uuid(id) => {
                let mut text = format!("{id:032x}");
                for at in [20, 16, 12, 8] {
                    text.insert(at, '-');
                }
                text.into()
            }
            Self::Hex(bytes) => {
                let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
                let mut text = String::with_capacity(3 * bytes.len());
                for byte in *bytes {
                    text.extend([digit(byte >> 4), digit(byte & 15), ' ']);
                }
                text.pop();
                text.into()
            }
        }
    }
}

fn text(bytes: &[u8], controls_max: usize) -> Option<Decoded<'_>> {
    let text = str::from_utf8(bytes).ok()?;
    let sample = &bytes[..bytes.len().min(SAMPLE_BYTES)];
    let is_control = |byte: &&u8| **byte < b' ' && !byte.is_ascii_whitespace();
    (sample.iter().filter(is_control).count() <= controls_max).then(|| Decoded::Text(text.into()))
}

fn integer(bytes: &[u8]) -> Option<Decoded<'static>> {
    let (first, rest) = bytes.split_first()?;
    matches!(bytes.len(), 1 | 2 | 4 | 8).then(|| {
        let append = |high: i64, byte: &u8| (high << 8) | i64::from(*byte);
        Decoded::Integer(rest.iter().fold(i64::from(first.cast_signed()), append))
    })
}

fn uuid(bytes: &[u8]) -> Option<Decoded<'static>> {
    Some(Decoded::Uuid(u128::from_be_bytes(bytes.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_keys_are_integers_and_uuids_by_their_length() {
        let id = 0x0123_4567_89ab_4def_8123_4567_89ab_cdef_u128.to_be_bytes();
        for (bytes, text) in [
            (&42_i32.to_be_bytes()[..], "42"),
            (&(-2_i32).to_be_bytes(), "-2"),
            (&i64::MIN.to_be_bytes(), "-9223372036854775808"),
            (b"\0abcdefg", "27411251766584935"),
            (&id, "01234567-89ab-4def-8123-456789abcdef"),
            (b"1234", "1234"),
            (b"sixteen letters!", "sixteen letters!"),
            (b"\xff\0", "ff 00"),
            (b"", ""),
        ] {
            assert_eq!(Encoding::Auto.decode(bytes).text(), text);
        }
    }

    #[test]
    fn a_value_is_decoded_only_on_request_and_a_wrong_length_falls_back() {
        let one = 1_i64.to_be_bytes();
        assert_eq!(Encoding::Auto.decode_payload(&one).name(), "hex");
        assert_eq!(Encoding::Integer.decode_payload(&one).text(), "1");
        assert_eq!(Encoding::Integer.decode(b"AB").text(), "16706");
        assert_eq!(Encoding::Uuid.decode(b"abc").text(), "abc");
        assert_eq!(Encoding::Hex.decode(b"abc").text(), "61 62 63");
        assert_eq!(Encoding::Text.decode(b"a\xff").text(), "a\u{fffd}");
    }
}
