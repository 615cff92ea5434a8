//! Formats client-chosen names and time spans for use in sentences that quote commands in backticks.

use std::time::Duration;

use chronik_types::words::{self, shell_word};

const CHARS_MAX: usize = 255;

/// Truncates a text, and escapes its backticks, control characters and invisible characters.
pub fn plain(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars().take(CHARS_MAX) {
        match character {
            '`' => escaped += "\\u{60}",
            '"' | '\'' | '\\' => escaped.push(character),
            _ => escaped.extend(character.escape_debug()),
        }
    }
    escaped
}

/// Quotes a name as a command argument, or returns a placeholder if the name cannot be pasted safely.
pub fn argument(name: &str) -> String {
    if plain(name) == name && !name.starts_with('-') {
        shell_word(name)
    } else {
        "NAME".to_owned()
    }
}

/// The first characters of a text.
pub fn cut(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}

/// Formats a span of milliseconds in human-readable form.
pub fn span(ms: i64) -> String {
    match ms.saturating_add(3_600_000) / 86_400_000 {
        days @ 3.. => format!("{days} days"),
        _ => words::span(Duration::from_millis(ms.try_into().unwrap_or(0))),
    }
}

/// Formats a record count, such as `1 record` or `2 records`.
pub fn records(count: i64) -> String {
    words::counted(count.try_into().unwrap_or(0), "record")
}

/// The suffix " and N other partitions", which follows the first partition of a list.
pub(crate) fn and_others(count: usize) -> String {
    if count == 0 {
        String::new()
    } else {
        format!(" and {}", words::counted(count, "other partition"))
    }
}
