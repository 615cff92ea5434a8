//! Style rules for hand-written Rust and its comments that rustfmt and clippy do not check.

use super::code::code_only;
use super::{Finding, SourceFile};

const COLUMNS_MAX: usize = 120;
/// Closure parameter names that do not describe the parameter.
const VAGUE_PARAMETERS: &[&str] = &["it", "one"];
/// The words that the style guide bans from comments, each with its replacement.
const VAGUE_WORDS: &[(&str, &str)] = &[
    ("whoever", "the leader, the client or the caller"),
    ("somebody", "the leader, the client or the caller"),
    ("nobody", "no node, no client or no caller"),
    ("stranger", "unauthenticated connection"),
    ("upkeep", "maintenance"),
    ("owed", "pending"),
    ("blow", "fault"),
];

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files
        .iter()
        .filter(|file| file.is_rust() && !file.is_generated())
    {
        let code = code_only(&file.text);
        let broken = [
            long_lines(&file.text),
            vague_words(&file.text),
            vague_parameters(&code),
            tuple_lets(&code),
        ];
        findings.extend(broken.into_iter().flatten().map(|(line, what)| Finding {
            path: file.path.clone(),
            line,
            what,
        }));
    }
    findings
}

/// Finds the lines that are too long. Raw strings are exempt, because they hold samples and expected output, and cannot
/// be continued on another line.
fn long_lines(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut is_in_raw_string = false;
    for (number, line) in (1..).zip(text.lines()) {
        let start = line.rfind("r#\"").or_else(|| line.rfind("r##\""));
        if line.chars().count() > COLUMNS_MAX && !is_in_raw_string && start.is_none() {
            found.push((number, format!("longer than {COLUMNS_MAX} columns")));
        }
        let rest = start.map_or(line, |start| &line[start + 3..]);
        is_in_raw_string = (is_in_raw_string || start.is_some()) && !rest.contains("\"#");
    }
    found
}

/// Finds the words of `VAGUE_WORDS` in comments. Words in backticks are exempt, because they name settings, events or
/// code.
fn vague_words(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let comments = (1..)
        .zip(text.lines())
        .filter(|(_, line)| line.trim_start().starts_with("//"));
    for (number, line) in comments {
        let prose = line.split('`').step_by(2);
        for word in prose.flat_map(|part| part.split(|c: char| !c.is_alphabetic())) {
            let singular = word.strip_suffix('s').unwrap_or(word);
            let known = VAGUE_WORDS
                .iter()
                .find(|(vague, _)| singular.eq_ignore_ascii_case(vague));
            found.extend(known.map(|(_, instead)| (number, format!("{word}: write {instead}"))));
        }
    }
    found
}

/// Finds closure parameters with a name from `VAGUE_PARAMETERS`. The search relies on rustfmt, which puts no space
/// inside the bars around a closure's parameters.
fn vague_parameters(code: &str) -> Vec<(usize, String)> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = Vec::new();
    for (number, line) in (1..).zip(code.lines()) {
        let between_bars = line
            .split('|')
            .skip(1)
            .take(line.matches('|').count().saturating_sub(1));
        let parameters = between_bars.filter(|text| text.trim() == *text);
        let names = parameters.flat_map(|text| text.split(|c| !is_name(c)));
        for name in names.filter(|name| VAGUE_PARAMETERS.contains(name)) {
            found.push((
                number,
                format!("name the closure's parameter `{name}` after its subject"),
            ));
        }
    }
    found
}

/// Finds `let (a, b) = (x, y);`.
fn tuple_lets(code: &str) -> Vec<(usize, String)> {
    let is_tuple_let = |statement: &str| {
        let value = after_tuple(statement)?.trim_start().strip_prefix('=')?;
        Some(after_tuple(value.trim_start())?.starts_with(';'))
    };
    code.match_indices("let (")
        .filter(|(at, _)| is_tuple_let(&code[at + "let ".len()..]) == Some(true))
        .map(|(at, _)| {
            (
                code[..at].matches('\n').count() + 1,
                "use one `let` for each value".to_owned(),
            )
        })
        .collect()
}

/// Returns the code after the parentheses with which `code` starts.
fn after_tuple(code: &str) -> Option<&str> {
    let inside = code.strip_prefix('(')?;
    let mut depth = 1;
    let end = inside.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    })?;
    Some(&inside[end + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flagged_lines(lines: &[&str]) -> Vec<usize> {
        let file = SourceFile {
            path: "crates/chronik-log/src/a.rs".to_owned(),
            text: lines.join("\n"),
        };
        check(&[file]).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn a_tuple_of_values_is_found_but_not_a_call_or_a_refutable_pattern() {
        let lines = [
            "let (a, b) = (f(x), y);",
            "let (a, mut b) =\n(x, \")\");",
            "let (a, b) = f(x, y);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "let (a, b) = (x, y).into();",
        ];
        assert_eq!(flagged_lines(&lines), [1, 2]);
    }

    #[test]
    fn a_vague_parameter_is_found_but_not_a_variable_of_that_name() {
        let lines = [
            "a.map(|it| it.b)",
            "a.map(|(id, &one)| id)",
            "a.map(|item| one(item)).any(|x| x)",
            "a || one || b",
        ];
        assert_eq!(flagged_lines(&lines), [1, 2]);
    }

    #[test]
    fn a_long_line_is_found_except_in_a_raw_string() {
        let long = "x".repeat(COLUMNS_MAX + 1);
        let lines = [&long[1..], &long, "r#\"", &long, "\"#;", &long];
        assert_eq!(flagged_lines(&lines), [2, 6]);
    }

    #[test]
    fn a_vague_word_is_found_only_in_the_prose_of_a_comment() {
        let lines = [
            "/// Nobody is the leader of this partition.",
            "// Refuses strangers.",
            "// Logs `stranger_refused` below the allowed rate.",
            "let user = \"nobody\";",
        ];
        assert_eq!(flagged_lines(&lines), [1, 2]);
    }
}
