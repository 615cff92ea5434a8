//! JSON that keeps the order of its keys and the text of its numbers.
//!
//! serde_json does the parsing. It has Cargo features that preserve key order and number text, but they stay off
//! because they would affect every other use of serde_json in the binary. Instead, this module takes the text of each
//! number directly from the input.

use std::fmt::{self, Write};

use indexmap::IndexMap;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess};

use crate::Invalid;

/// How deep serde_json lets arrays and objects be nested.
pub const NESTING_MAX: usize = 127;

/// A JSON value, nested at most [`NESTING_MAX`] levels deep. `Display` writes it without spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// A repeated key keeps its first position and its last value.
    Object(IndexMap<String, Json>),
}

impl Json {
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        Ok(Self::parse_with_loss(text)?.0)
    }

    /// Like `parse`, but also returns a description of the lost data if a key is repeated.
    pub fn parse_with_loss(text: &str) -> Result<(Self, Option<String>), Invalid> {
        let mut loss = None;
        let mut parser = serde_json::Deserializer::from_str(text);
        let json = Reader(&mut Numbers(text), &mut loss).deserialize(&mut parser);
        json.and_then(|json| parser.end().map(|()| (json, loss)))
            .map_err(|cause| {
                let too_deep = format!("nested too deeply (the limit is {NESTING_MAX} levels)");
                let cause = cause
                    .to_string()
                    .replace("recursion limit exceeded", &too_deep);
                Invalid::new(format!("invalid JSON: {cause}"))
            })
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Object(members) => members.get(key),
            _ => None,
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }
}

/// Writes `text` as a JSON string.
pub fn write_string(out: &mut impl Write, text: &str) -> fmt::Result {
    out.write_str(&serde_json::to_string(text).map_err(|_| fmt::Error)?)
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => write_string(f, text),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(index))?;
                }
                f.write_char(']')
            }
            Self::Object(members) => {
                f.write_char('{')?;
                for (index, (key, value)) in members.iter().enumerate() {
                    f.write_str(comma(index))?;
                    write_string(f, key)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Finds the original text of each number. Holds the rest of the input, after the last number that the parser has
/// reported.
struct Numbers<'a>(&'a str);

impl Numbers<'_> {
    fn next(&mut self) -> Json {
        let mut in_string = false;
        let mut is_escaped = false;
        let start = self.0.find(|c: char| {
            in_string ^= c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            !in_string && matches!(c, '-' | '0'..='9')
        });
        let (_, rest) = self.0.split_at(start.unwrap_or(self.0.len()));
        let end = rest.find(|c| !matches!(c, '-' | '+' | '.' | 'e' | 'E' | '0'..='9'));
        let (number, rest) = rest.split_at(end.unwrap_or(rest.len()));
        self.0 = rest;
        Json::Number(number.to_owned())
    }
}

/// Builds a `Json` value from the parser's output. The second field receives a message if a key is repeated.
struct Reader<'a, 'b>(&'a mut Numbers<'b>, &'a mut Option<String>);

impl<'de> DeserializeSeed<'de> for Reader<'_, '_> {
    type Value = Json;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Json, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> de::Visitor<'de> for Reader<'_, '_> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Bool(value))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Json, E> {
        Ok(self.0.next())
    }

    fn visit_u64<E>(self, _: u64) -> Result<Json, E> {
        Ok(self.0.next())
    }

    fn visit_f64<E>(self, _: f64) -> Result<Json, E> {
        Ok(self.0.next())
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::String(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(Reader(self.0, self.1))? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        let mut members = IndexMap::new();
        while let Some(key) = map.next_key()? {
            let value = map.next_value_seed(Reader(self.0, self.1))?;
            if let (index, Some(_)) = members.insert_full(key, value) {
                *self.1 = members
                    .get_index(index)
                    .map(|(key, _): (&String, _)| format!("it has the key {key:.100} twice"));
            }
        }
        Ok(Json::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_order_and_numbers_their_text() {
        let text =
            r#"{"z1\"2\\":1.50,"a":[true,"3",-0,1E+2,123456789012345678901234567890],"m":null}"#;
        let spaced = text.replace(',', " ,\n");
        assert_eq!(Json::parse(&spaced).unwrap().to_string(), text);
    }

    #[test]
    fn trailing_text_and_deep_nesting_are_refused() {
        assert!(Json::parse("1 2").is_err());
        let nested = |depth| Json::parse(&("[".repeat(depth) + &"]".repeat(depth)));
        assert!(nested(NESTING_MAX).is_ok());
        for depth in [NESTING_MAX + 1, 100_000] {
            let refusal = nested(depth).unwrap_err().to_string();
            assert!(refusal.contains("the limit is 127 levels"), "{refusal}");
        }
    }
}
