//! Checks that `docs/log-events.md` lists exactly the events that a node logs, with their levels and fields.
//!
//! Every log line at level info or above has the field `event`, by which people and programs find it. Fields that are
//! formatted into the message are not listed.

use super::code::product_code;
use super::{Finding, SourceFile};
use std::collections::{BTreeMap, BTreeSet};

const PAGE: &str = "docs/log-events.md";

/// Crates that do not run in a node.
const OTHERS: &[&str] = &[
    "chronik-accept",
    "chronik-bench",
    "chronik-client",
    "chronik-sim",
    "chronik-verify",
];
/// The log levels, from lowest to highest. Lines below info need no event name.
const LEVELS: [&str; 5] = ["trace", "debug", "info", "warn", "error"];
const NAMED_FROM: usize = 2;

/// The levels and fields of an event, collected from all places in the code that log it.
#[derive(Default, PartialEq, Eq, Debug)]
struct Event {
    levels: BTreeSet<String>,
    fields: BTreeSet<String>,
}

impl Event {
    /// Returns the start of the event's list item, up to its description.
    fn row(&self, name: &str) -> String {
        let levels: Vec<_> = self.levels.iter().map(String::as_str).collect();
        let fields: Vec<_> = self.fields.iter().map(|f| format!("`{f}`")).collect();
        let facts = format!("{}; {}", levels.join(", "), fields.join(", "));
        format!("- `{name}` ({}):", facts.trim_end_matches("; "))
    }
}

/// One call of a logging macro.
struct Line {
    level: usize,
    name: Option<String>,
    fields: Vec<String>,
    /// The source line number, counted from 1.
    line: usize,
}

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut written: BTreeMap<String, Event> = BTreeMap::new();
    let product = files.iter().filter(|file| {
        let name = file.crate_name().unwrap_or_default();
        let is_product = !name.is_empty() && !OTHERS.contains(&name) && !file.is_test();
        file.is_rust() && is_product && file.text.contains("tracing::")
    });
    for file in product {
        for line in lines(&file.text) {
            let Some(name) = line.name else {
                if line.level >= NAMED_FROM {
                    findings.push(Finding {
                        path: file.path.clone(),
                        line: line.line,
                        what: "a line of the log without its `event`".to_owned(),
                    });
                }
                continue;
            };
            let event = written.entry(name).or_default();
            event.levels.insert(LEVELS[line.level].to_owned());
            event.fields.extend(line.fields);
        }
    }
    if let Some(page) = files.iter().find(|file| file.path == PAGE) {
        findings.extend(compare(&page.text, &written));
    }
    findings
}

fn compare(page: &str, written: &BTreeMap<String, Event>) -> Vec<Finding> {
    let find = |line, what| Finding {
        path: PAGE.to_owned(),
        line,
        what,
    };
    let mut findings = Vec::new();
    let mut documented = BTreeSet::new();
    for (index, line) in page.lines().enumerate() {
        let Some((name, _)) = line.strip_prefix("- `").and_then(|row| row.split_once('`')) else {
            continue;
        };
        documented.insert(name);
        match written.get(name) {
            None => findings.push(find(
                index + 1,
                format!("no line of the log is called {name}"),
            )),
            Some(event) if !line.starts_with(&event.row(name)) => {
                let row = event.row(name);
                findings.push(find(index + 1, format!("the code says: {row}")));
            }
            Some(_) => {}
        }
    }
    let missing = written
        .iter()
        .filter(|(name, _)| !documented.contains(name.as_str()));
    findings.extend(missing.map(|(name, event)| {
        let row = event.row(name);
        find(
            0,
            format!("a row is missing: {row} what it means, and what to do"),
        )
    }));
    findings
}

/// Returns all logging calls in a file's product code.
fn lines(text: &str) -> Vec<Line> {
    // `text` and `code` have the same characters at the same positions, except where `code` is blanked.
    let code: Vec<char> = product_code(text).chars().collect();
    let text: Vec<char> = text.chars().collect();
    let macros = LEVELS.map(|level| format!("tracing::{level}!(").chars().collect::<Vec<_>>());
    let mut found = Vec::new();
    for at in 0..code.len() {
        let level = macros.iter().position(|name| code[at..].starts_with(name));
        if let Some(level) = level {
            let line = 1 + code[..at].iter().filter(|c| **c == '\n').count();
            let begin = at + macros[level].len();
            let (name, fields) = fields(&text[begin..], &code[begin..]);
            found.push(Line {
                level,
                name,
                fields,
                line,
            });
        }
    }
    found
}

/// Parses the arguments of a logging call up to the message. Returns the event's name and the other fields.
fn fields(text: &[char], code: &[char]) -> (Option<String>, Vec<String>) {
    let mut name = None;
    let mut fields = Vec::new();
    let mut depth = 0_usize;
    let mut begin = 0;
    for (at, c) in code.iter().enumerate() {
        match c {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth > 0 => depth -= 1,
            ',' | ')' if depth == 0 => {
                let part: String = text[begin..at].iter().collect();
                let part = part.trim();
                if part.starts_with('"') {
                    break;
                }
                match part.split_once('=') {
                    Some((key, value)) if key.trim() == "event" => {
                        name = Some(value.trim().trim_matches('"').to_owned());
                    }
                    Some((key, _)) => fields.push(key.trim().to_owned()),
                    None if part.is_empty() || part.starts_with("target:") => {}
                    None => fields.push(part.trim_start_matches(['%', '?']).to_owned()),
                }
                begin = at + 1;
                if *c == ')' {
                    break;
                }
            }
            _ => {}
        }
    }
    (name, fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings_for(code: &str, page: &str) -> Vec<String> {
        let file = |path: &str, text: &str| SourceFile {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let files = [
            file("crates/chronik-log/src/a.rs", code),
            file(
                "crates/chronik-sim/src/a.rs",
                "fn f() { tracing::info!(\"x\") }",
            ),
            file(PAGE, page),
        ];
        check(&files).into_iter().map(|found| found.what).collect()
    }

    const CODE: &str = r#"fn f() {
        tracing::warn!(event = "full", %error, log = self.name(1, "a,b"), "no room, {why}", why = 1);
        tracing::error!(
            event = "full",
            available
        );
        tracing::debug!("on, and on");
    }"#;

    #[test]
    fn a_page_with_every_event_is_complete() {
        let row = "- `full` (error, warn; `available`, `error`, `log`): Free some.\n";
        assert_eq!(findings_for(CODE, row), Vec::<String>::new());
    }

    #[test]
    fn missing_obsolete_and_outdated_rows_are_reported_with_the_expected_row() {
        let missing = "a row is missing: - `full` (error, warn; `available`, `error`, `log`):";
        assert!(findings_for(CODE, "")[0].starts_with(missing));
        let found = findings_for(CODE, "- `full` (warn; `log`): x\n- `gone` (info): y\n");
        assert!(found[0].starts_with("the code says: - `full` (error, warn;"));
        assert_eq!(found[1], "no line of the log is called gone");
    }

    #[test]
    fn a_line_at_info_or_above_has_a_name() {
        let found = findings_for("fn f() { tracing::info!(a, \"event = \"); }", "");
        assert_eq!(found, ["a line of the log without its `event`"]);
        let tests = "#[cfg(test)]\nmod tests { fn f() { tracing::info!(\"x\") } }";
        assert_eq!(findings_for(tests, ""), Vec::<String>::new());
    }
}
