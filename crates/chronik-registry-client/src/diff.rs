//! Pretty-prints schemas and computes the line diff of two schemas.

use chronik_schema::json::Json;
use similar::{Algorithm, DiffTag, capture_diff_slices_by_key};

use crate::Definition;

/// A value of at most this many bytes stays on one line.
const INLINE_BYTES_MAX: usize = 72;
/// The maximum indentation depth. Deeper values are printed on one line, so that indentation cannot multiply a schema's
/// size.
const INDENTS_MAX: usize = 16;

/// A row of a side-by-side view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line<'a> {
    /// A line that is in both texts, in its old and its new form. The two may differ in a trailing comma.
    Same(&'a str, &'a str),
    /// A line that is only in the old text.
    Removed(&'a str),
    /// A line that is only in the new text.
    Added(&'a str),
}

/// Indents an Avro schema or a JSON Schema without changing its keys and numbers. Other text is returned unchanged.
pub fn pretty(definition: &Definition) -> String {
    let text = definition.schema.trim_start_matches('\u{feff}');
    let Ok(json) = Json::parse(text) else {
        return text.trim_end().replace("\r\n", "\n");
    };
    let mut out = String::new();
    write(&json, 0, false, &mut out);
    out
}

fn write(json: &Json, depth: usize, is_inline: bool, out: &mut String) {
    let (brackets, members): (_, Vec<_>) = match json {
        Json::Array(items) => (['[', ']'], items.iter().map(|item| (None, item)).collect()),
        Json::Object(members) => (
            ['{', '}'],
            members
                .iter()
                .map(|(key, value)| (Some(key), value))
                .collect(),
        ),
        scalar => return out.push_str(&scalar.to_string()),
    };
    let is_inline = is_inline
        || members.is_empty()
        || depth >= INDENTS_MAX
        || (depth > 0 && bytes_left(json, INLINE_BYTES_MAX).is_some());
    let line_break = |depth| format!("\n{}", "  ".repeat(depth));
    out.push(brackets[0]);
    for (index, (key, value)) in members.into_iter().enumerate() {
        if index > 0 {
            out.push_str(if is_inline { ", " } else { "," });
        }
        if !is_inline {
            out.push_str(&line_break(depth + 1));
        }
        if let Some(key) = key {
            out.push_str(&format!("{}: ", Json::String(key.clone())));
        }
        write(value, depth + 1, is_inline, out);
    }
    if !is_inline {
        out.push_str(&line_break(depth));
    }
    out.push(brackets[1]);
}

/// Subtracts the size of the value, printed on one line, from the budget `bytes` and returns the remainder. Returns
/// `None` if the value is too long. Also returns `None` if it contains an object, as a list of fields does, because
/// each field gets its own line.
fn bytes_left(json: &Json, bytes: usize) -> Option<usize> {
    let is_object = |json: &Json| matches!(json, Json::Object(_));
    let bytes = bytes.checked_sub(4)?;
    match json {
        Json::Null | Json::Bool(_) => Some(bytes),
        Json::Number(text) | Json::String(text) => bytes.checked_sub(text.len()),
        Json::Array(items) => items.iter().try_fold(bytes, |left, item| {
            bytes_left(item, left).filter(|_| !is_object(item))
        }),
        Json::Object(members) => members.iter().try_fold(bytes, |left, (key, value)| {
            let left = bytes_left(value, left.checked_sub(key.len())?);
            left.filter(|_| !is_object(value))
        }),
    }
}

/// Returns the diff with all lines of both texts in order. Within a change, the removed lines come first. Trailing
/// commas are ignored, because appending a field adds a comma to the previous field without changing it.
pub fn lines<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    let without_comma = |line: &&'a str| line.trim_end_matches(',');
    let mut lines = Vec::new();
    for change in capture_diff_slices_by_key(Algorithm::Myers, &old, &new, without_comma) {
        let old = old[change.old_range()].iter();
        let new = new[change.new_range()].iter();
        if change.tag() == DiffTag::Equal {
            lines.extend(old.zip(new).map(|(old, new)| Line::Same(old, new)));
        } else {
            lines.extend(old.map(|line| Line::Removed(line)));
            lines.extend(new.map(|line| Line::Added(line)));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use chronik_schema::Format;

    use super::*;

    fn record(fields: &str) -> String {
        let text = format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#);
        pretty(&Definition::new(Format::Avro, text))
    }

    #[test]
    fn an_appended_field_is_one_added_line() {
        let id = r#"{"name":"id","type":"long"}"#;
        let new = record(&format!(
            r#"{id},{{"name":"n","type":["null","int"],"x":1.50}}"#
        ));
        let old = record(id);
        let mut changes = lines(&old, &new);
        changes.retain(|line| !matches!(line, Line::Same(..)));
        assert_eq!(
            changes,
            [Line::Added(
                r#"    {"name": "n", "type": ["null", "int"], "x": 1.50}"#
            )]
        );
    }

    /// Checks that the diff reproduces both texts, and returns the number of unchanged lines.
    fn check(old: &str, new: &str) -> usize {
        let mut before = String::new();
        let mut after = String::new();
        let mut same = 0;
        for line in lines(old, new) {
            match line {
                Line::Same(old, new) => {
                    assert_eq!(old, new);
                    before = before + old + "\n";
                    after = after + new + "\n";
                    same += 1;
                }
                Line::Removed(line) => before = before + line + "\n",
                Line::Added(line) => after = after + line + "\n",
            }
        }
        assert_eq!((&*before, &*after), (old, new));
        same
    }

    #[test]
    fn the_difference_of_long_texts_is_complete() {
        let text = |word: &str| format!("a\n{0}b\n{0}c\n", format!("{word}\n").repeat(20_000));
        assert!(check(&text("x"), &text("y")) >= 2);
    }
}
