//! JSON as Avro's Java library reads and writes it: with comments, and with Java's numbers.

use std::fmt::{LowerExp, Write};

use crate::Invalid;
use crate::json::Json;

pub(super) fn parse(text: &str) -> Result<Json, Invalid> {
    let mut json = Json::parse(&blank_comments(text))?;
    respell_numbers(&mut json);
    Ok(json)
}

/// Replaces comments with spaces, so that an error keeps its line and column.
fn blank_comments(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut in_string = false;
    let mut is_escaped = false;
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let comment_end = match rest.as_bytes() {
            _ if in_string => None,
            [b'/', b'/', ..] => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
            [b'/', b'*', ..] => match rest[2..].find("*/") {
                Some(position) => Some(position + 4),
                // An unterminated comment is left for the parser to report.
                None => return out + rest,
            },
            _ => None,
        };
        let (taken, after) = rest.split_at(comment_end.unwrap_or_else(|| c.len_utf8()));
        match comment_end {
            Some(_) => out.extend(taken.bytes().map(|b| if b == b'\n' { '\n' } else { ' ' })),
            None => out.push(c),
        }
        in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        rest = after;
    }
    out
}

fn respell_numbers(json: &mut Json) {
    match json {
        Json::Number(text) if !is_integer(text) => {
            *json = floating(text.parse::<f64>().unwrap_or(f64::NAN));
        }
        Json::Number(text) if text == "-0" => *text = "0".to_owned(),
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.values_mut().for_each(respell_numbers),
        _ => {}
    }
}

/// Whether a JSON number is written without a fraction and an exponent.
pub(super) fn is_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
}

/// Java's `toString` of a float or double. NaN and the infinities are strings.
pub(super) fn floating<T: LowerExp + std::fmt::Display>(value: T) -> Json {
    let scientific = format!("{value:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        return Json::String(scientific.replace("inf", "Infinity"));
    };
    let with_point = |digits: &str| {
        if digits.contains('.') {
            digits.to_owned()
        } else {
            format!("{digits}.0")
        }
    };
    Json::Number(match exponent.parse() {
        Ok(-3..=6) => with_point(&value.to_string()),
        // For the smallest double, Java writes 4.9E-324 instead of 5E-324, because it prints at least two digits and
        // picks the closest two.
        Ok(-324) => format!("{}E-324", digits.replace('5', "4.9")),
        _ => format!("{}E{exponent}", with_point(digits)),
    })
}

pub(super) fn write(out: &mut String, json: &Json) {
    let comma = |index| if index == 0 { "" } else { "," };
    match json {
        Json::String(text) => write_string(out, text),
        Json::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(comma(index));
                write(out, item);
            }
            out.push(']');
        }
        Json::Object(members) => {
            out.push('{');
            for (index, (key, value)) in members.iter().enumerate() {
                out.push_str(comma(index));
                write_string(out, key);
                out.push(':');
                write(out, value);
            }
            out.push('}');
        }
        Json::Null | Json::Bool(_) | Json::Number(_) => _ = write!(out, "{json}"),
    }
}

/// Writes a JSON string. Unlike serde_json, this escapes with upper-case hexadecimal digits, which matters because a
/// schema's GUID depends on its exact text.
pub(super) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            '\0'..='\u{1f}' => _ = write!(out, "\\u{:04X}", u32::from(c)),
            _ => out.push(c),
        }
    }
    out.push('"');
}

/// The beginning of a value, for an error message.
pub(super) fn excerpt(json: &Json) -> String {
    let mut text = json.to_string();
    if let Some((end, _)) = text.char_indices().nth(60) {
        text.replace_range(end.., "...");
    }
    text
}
