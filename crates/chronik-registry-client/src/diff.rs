//! Pretty-prints schemas and computes the line diff of two schemas.

use chronik_schema::json::Json;

use crate::Definition;

/// A value of at most this many bytes stays on one line.
const INLINE_BYTES_MAX: usize = 72;
/// The maximum indentation depth. Deeper values are printed on one line, so that indentation cannot multiply a schema's
/// size.
const INDENTS_MAX: usize = 16;
/// If more lines than this changed, everything between the common prefix and the common suffix is shown as replaced.
const EDITS_MAX: usize = 1000;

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

/// Returns the diff with all lines of both texts in order. Within a change, the removed lines come first.
pub fn lines<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    let start = common(old.iter(), new.iter());
    let end = common(old[start..].iter().rev(), new[start..].iter().rev());
    let old_end = old.len() - end;
    let new_end = new.len() - end;
    let middle = matches(&old[start..old_end], &new[start..new_end]).unwrap_or_default();
    let pairs = (0..start).map(|index| (index, index));
    let pairs = pairs.chain(middle.into_iter().map(|(x, y)| (start + x, start + y)));
    let mut lines = Vec::new();
    let mut next = (0, 0);
    // The last pair points past the end of both texts, so that trailing changes are emitted too.
    for (x, y) in pairs.chain((0..=end).map(|index| (old_end + index, new_end + index))) {
        lines.extend(old[next.0..x].iter().map(|line| Line::Removed(line)));
        lines.extend(new[next.1..y].iter().map(|line| Line::Added(line)));
        lines.extend(
            old.get(x)
                .zip(new.get(y))
                .map(|(old, new)| Line::Same(old, new)),
        );
        next = (x + 1, y + 1);
    }
    lines
}

/// Counts the equal lines at the start of both sequences. Trailing commas are ignored, because appending a field adds a
/// comma to the previous field without changing it.
fn common<'a>(
    old: impl Iterator<Item = &'a &'a str>,
    new: impl Iterator<Item = &'a &'a str>,
) -> usize {
    let is_same =
        |(old, new): &(&&str, &&str)| old.trim_end_matches(',') == new.trim_end_matches(',');
    old.zip(new).take_while(is_same).count()
}

/// Returns the line indexes of a longest common subsequence, found with Myers' algorithm.
fn matches(old: &[&str], new: &[&str]) -> Option<Vec<(usize, usize)>> {
    // `rounds[edits][removals]` is the furthest index in `old` that a path with that many edits and removals reaches.
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    // Returns the index in `old` after a path's last edit, and the number of removals before that edit.
    let step = |before: Option<&Vec<usize>>, removals: usize| {
        let Some(before) = before else {
            return (0, 0);
        };
        let added = before.get(removals).map(|x| (*x, removals));
        let removed = removals
            .checked_sub(1)
            .map(|fewer| (before[fewer] + 1, fewer));
        added.max(removed).unwrap_or_default()
    };
    let y_of = |x: usize, edits: usize, removals: usize| x + edits - 2 * removals;
    let mut removals = loop {
        let edits = rounds.len();
        if edits > EDITS_MAX {
            return None;
        }
        let reach = |removals| {
            let (x, _) = step(rounds.last(), removals);
            let y = y_of(x, edits, removals);
            x + common(old.iter().skip(x), new.iter().skip(y))
        };
        let round: Vec<_> = (0..=edits).map(reach).collect();
        let is_complete = |removals: &usize| {
            let x = round[*removals];
            x >= old.len() && y_of(x, edits, *removals) >= new.len()
        };
        let complete = (0..=edits).find(is_complete);
        rounds.push(round);
        if let Some(removals) = complete {
            break removals;
        }
    };
    let mut pairs = Vec::new();
    while let Some(round) = rounds.pop() {
        let (start, earlier) = step(rounds.last(), removals);
        let same = (start..round[removals]).rev();
        pairs.extend(same.map(|x| (x, y_of(x, rounds.len(), removals))));
        removals = earlier;
    }
    pairs.reverse();
    Some(pairs)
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
    fn the_difference_of_any_short_texts_is_complete_and_minimal() {
        fn longest(old: &[u8], new: &[u8]) -> usize {
            match (old, new) {
                ([a, old @ ..], [b, new @ ..]) if a == b => 1 + longest(old, new),
                ([_, shorter_old @ ..], [_, shorter_new @ ..]) => {
                    longest(shorter_old, new).max(longest(old, shorter_new))
                }
                _ => 0,
            }
        }
        let words: Vec<_> = (1..64_u8)
            .map(|n| format!("{n:b}")[1..].to_owned())
            .collect();
        let text = |word: &str| word.chars().flat_map(|c| [c, '\n']).collect::<String>();
        for old in &words {
            for new in &words {
                let expected = longest(old.as_bytes(), new.as_bytes());
                assert_eq!(check(&text(old), &text(new)), expected, "{old} {new}");
            }
        }
    }

    #[test]
    fn texts_beyond_the_limit_of_edits_are_replaced_whole() {
        let text = |word: &str| format!("a\n{0}b\n{0}c\n", format!("{word}\n").repeat(EDITS_MAX));
        assert_eq!(check(&text("x"), &text("y")), 2);
    }
}
