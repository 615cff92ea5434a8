//! Writes YAML with one line per setting and per list item, so that it diffs well.

use serde_json::{Map, Value};

/// YAML 1.1 reads these as booleans or null.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

pub(crate) fn to_text(mapping: &Map<String, Value>) -> String {
    let mut lines = Vec::new();
    block(mapping, "", &mut lines);
    lines.join("\n")
}

fn block(mapping: &Map<String, Value>, indent: &str, lines: &mut Vec<String>) {
    for (key, value) in scalars_first(mapping) {
        let head = format!("{indent}{}:", scalar(key));
        match value {
            Value::Object(inner) if !inner.is_empty() => {
                lines.push(head);
                block(inner, &format!("{indent}  "), lines);
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                lines.push(head);
                lines.extend(
                    items
                        .iter()
                        .map(|item| format!("{indent}  - {}", flow(item))),
                );
            }
            Value::String(text) if fits_literal_block(text) => {
                lines.push(head + " |");
                lines.extend(text.lines().map(|line| {
                    if line.is_empty() {
                        String::new()
                    } else {
                        format!("{indent}  {line}")
                    }
                }));
            }
            _ => lines.push(format!("{head} {}", flow(value))),
        }
    }
}

fn flow(value: &Value) -> String {
    match value {
        Value::Object(mapping) => {
            // Write the string values first, so that names come before the numbers and flags that describe them.
            let (names, rest): (Vec<_>, Vec<_>) =
                scalars_first(mapping).partition(|(_, value)| value.is_string());
            let entries = names
                .into_iter()
                .chain(rest)
                .map(|(key, value)| format!("{}: {}", scalar(key), flow(value)));
            format!("{{{}}}", Vec::from_iter(entries).join(", "))
        }
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        Value::String(text) => scalar(text),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn scalars_first(mapping: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    let (nested, scalars): (Vec<_>, Vec<_>) = mapping
        .iter()
        .partition(|(_, value)| value.is_object() || value.is_array());
    scalars.into_iter().chain(nested)
}

fn fits_literal_block(text: &str) -> bool {
    text.strip_suffix('\n') == Some(text.trim())
        && text.len() > 1
        && text.chars().all(|c| c == '\n' || is_printable(c))
}

fn is_printable(c: char) -> bool {
    c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric()
}

/// Formats a string, in quotes unless every YAML reader would parse the unquoted form as the same string.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-/=@".contains(c))
        && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text));
    let is_duration = text
        .strip_suffix(['d', 'h'])
        .is_some_and(|number| number.parse::<u64>().is_ok());
    if is_word || is_duration {
        return text.to_owned();
    }
    if text.chars().all(is_printable) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    let escape = |c| match c {
        '"' | '\\' | '\n' | '\r' | '\t' => c.escape_default().to_string(),
        _ if is_printable(c) => c.to_string(),
        _ => format!("\\U{:08x}", u32::from(c)),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}
