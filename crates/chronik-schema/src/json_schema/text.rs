//! Prints a schema as the registry stores it, and formats excerpts of it for messages.

use chronik_types::Decimal;

use crate::json::Json;

/// The maximum number of characters of one name or value that a message quotes.
const EXCERPT_CHARS_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Without white space, and with the keys in the order of the input.
    Canonical,
    /// With the keys sorted by their UTF-16 code units, as in Java.
    Sorted,
    /// Like `Sorted`, but equal numbers are also written identically, such as `1` and `1.0`.
    Comparable,
}

pub(super) fn print(json: &Json, style: Style) -> String {
    let mut out = String::new();
    write(&mut out, json, style);
    out
}

fn write(out: &mut String, json: &Json, style: Style) {
    let comma = |index| if index == 0 { "" } else { "," };
    match json {
        Json::Null | Json::Bool(_) => out.push_str(&json.to_string()),
        Json::Number(text) => match (Decimal::parse_json(text), style) {
            (None, _) => out.push_str(text),
            (Some(number), Style::Comparable) => out.push_str(&number.reduced().to_string()),
            (Some(number), _) => out.push_str(&number.to_string()),
        },
        Json::String(text) => write_string(out, text),
        Json::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(comma(index));
                write(out, item, style);
            }
            out.push(']');
        }
        Json::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            if style != Style::Canonical {
                members
                    .sort_by(|(key, _), (other, _)| key.encode_utf16().cmp(other.encode_utf16()));
            }
            out.push('{');
            for (index, (key, value)) in members.into_iter().enumerate() {
                out.push_str(comma(index));
                write_string(out, key);
                out.push(':');
                write(out, value, style);
            }
            out.push('}');
        }
    }
}

/// Writes `text` as a JSON string, as Confluent's server does. serde_json is not used because it writes the hexadecimal
/// digits of an escape in lower case, while Confluent's server uses upper case.
fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ..' ' => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            _ => out.push(c),
        }
    }
    out.push('"');
}

/// The start of `text`, with its control characters escaped.
pub(super) fn excerpt(text: &str) -> String {
    let mut out = String::new();
    for (index, c) in text.chars().enumerate() {
        match c {
            _ if index == EXCERPT_CHARS_MAX => return out + "...",
            _ if c.is_control() => out.extend(c.escape_default()),
            _ => out.push(c),
        }
    }
    out
}

pub(super) fn quote(name: &str) -> String {
    format!("'{}'", excerpt(name))
}

/// Escapes a key for use as a segment of a JSON Pointer.
pub(super) fn segment(key: &str) -> String {
    excerpt(key).replace('~', "~0").replace('/', "~1")
}
