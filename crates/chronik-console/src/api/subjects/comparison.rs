//! Two versions of a subject side by side, and whether the second is compatible with the first.

use chronik_io::task::blocking;
use chronik_registry_client::Definition;
use chronik_registry_client::diff::{self, Line};
use serde_json::{Value, json};

use super::{name, problems, versions};
use crate::api::{Call, Outcome};

/// The number of rows is limited, because each row takes about 2 KB as JSON in memory.
const ROWS_MAX: usize = 10_000;

/// One side of a row: the line number, counted from 1, and the line's text.
type Side<'a> = Option<(usize, &'a str)>;

#[derive(PartialEq, Eq, Debug)]
struct Row<'a> {
    left: Side<'a>,
    right: Side<'a>,
    is_changed: bool,
}

pub(in crate::api) async fn compare(call: &Call) -> Outcome {
    let registry = call.registry()?;
    let name = name(call)?;
    let from = versions::read(call, &registry, "from").await?;
    let to = versions::read(call, &registry, "to").await?;
    let messages = registry
        .check(&name, Some(from.version), &to.definition, false)
        .await;
    let problems = messages.ok().as_deref().map(problems::json);
    Ok(blocking(move || side_by_side(&from.definition, &to.definition, problems.as_ref())).await)
}

fn side_by_side(from: &Definition, to: &Definition, problems: Option<&Value>) -> Value {
    let from = text(from);
    let to = text(to);
    let rows = rows(&diff::lines(&from, &to));
    let side =
        |side: Side<'_>| side.map(|(number, text)| json!({ "number": number, "text": text }));
    let listed = rows.iter().take(ROWS_MAX);
    let listed = listed.map(|row| {
        json!({
            "left": side(row.left),
            "right": side(row.right),
            "changed": row.is_changed
        })
    });
    json!({ "rows": listed.collect::<Value>(), "left_out": rows.len().saturating_sub(ROWS_MAX), "problems": problems })
}

/// The text to compare. It includes the references, because two versions may differ only in their references.
fn text(definition: &Definition) -> String {
    let references = definition.references.iter();
    let references = references.map(|to| {
        format!(
            "\n// reference {}: {}, version {}",
            to.name, to.subject, to.version
        )
    });
    diff::pretty(definition) + &references.collect::<String>()
}

/// Converts diff lines to rows. The added lines of a change are placed next to its removed lines.
fn rows<'a>(lines: &[Line<'a>]) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    // `left` and `right` are the last line numbers of each side. `unpaired` is the first row that still lacks its right
    // side.
    let mut left = 0;
    let mut right = 0;
    let mut unpaired = 0;
    for line in lines {
        let (old, new) = match *line {
            Line::Same(old, new) => (Some(old), Some(new)),
            Line::Removed(old) => (Some(old), None),
            Line::Added(new) => (None, Some(new)),
        };
        left += usize::from(old.is_some());
        right += usize::from(new.is_some());
        let row = Row {
            left: old.map(|text| (left, text)),
            right: new.map(|text| (right, text)),
            is_changed: old.is_none() || new.is_none(),
        };
        match line {
            Line::Added(_) if unpaired < rows.len() => {
                let paired: &mut Row<'_> = &mut rows[unpaired];
                paired.right = row.right;
                unpaired += 1;
            }
            Line::Removed(_) => rows.push(row),
            Line::Added(_) | Line::Same(..) => {
                rows.push(row);
                unpaired = rows.len();
            }
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_line_shares_a_row_with_its_replacement() {
        let rows = rows(&diff::lines("a\nb\nc\nd\ne", "a\nB\nd\ne\nf"));
        let rows: Vec<_> = rows
            .iter()
            .map(|row| (row.left, row.right, row.is_changed))
            .collect();
        assert_eq!(
            rows,
            [
                (Some((1, "a")), Some((1, "a")), false),
                (Some((2, "b")), Some((2, "B")), true),
                (Some((3, "c")), None, true),
                (Some((4, "d")), Some((3, "d")), false),
                (Some((5, "e")), Some((4, "e")), false),
                (None, Some((5, "f")), true),
            ]
        );
    }
}
