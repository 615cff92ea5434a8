//! Formats counts, lists and time spans for human-readable messages.

use std::fmt;
use std::time::Duration;

/// The maximum number of names that a sentence lists.
const NAMES_MAX: usize = 5;

/// Lists the first few names, followed by the number of remaining ones.
pub fn some_of(names: impl IntoIterator<Item = impl fmt::Display>) -> String {
    let mut names = names.into_iter();
    let first: Vec<_> = names
        .by_ref()
        .take(NAMES_MAX)
        .map(|name| name.to_string())
        .collect();
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// A path or name as one word of a shell command, in quotes if it needs them.
pub fn shell_word(word: impl fmt::Display) -> String {
    let word = word.to_string();
    let quoted = shlex::Quoter::new().allow_nul(true).quote(&word);
    quoted.expect("only NUL is an error").into_owned()
}

/// Whether a text matches a pattern in which `*` stands for any text.
pub fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let rest = text
        .strip_prefix(start)
        .and_then(|rest| rest.strip_suffix(end));
    rest.and_then(|rest| {
        middle
            .split('*')
            .try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))
    })
    .is_some()
}

/// Formats a count with its noun, such as `1 move` or `2 moves`.
pub fn counted(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}

/// Formats a time span in human-readable form.
pub fn span(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{} ms", duration.as_millis()),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
