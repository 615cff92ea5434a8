//! Regular expressions: what one can cost, and how the linear-time engine runs it.
//!
//! That engine has no look-around and no backreferences. Look-aheads right after a leading `^`, which
//! generators write for e-mail addresses and passwords, become patterns of their own.

use std::cell::Cell;

use jsonschema::{Draft, PatternCache, PatternOptions, ValidationOptions, Validator};
use serde_json::json;

/// The compiled size of one pattern, which is the engine's default.
const COMPILED_BYTES_MAX: usize = 10 << 20;

/// The compiled size of all patterns of a schema, which each get an equal share.
const TOTAL_BYTES_MAX: usize = 128 << 20;

/// The longest pattern that is compiled.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The most look-aheads that are taken from the start of a pattern.
const LOOK_AHEADS_MAX: usize = 16;

/// The most character classes in the case-insensitive patterns of a schema. The engine folds the case
/// of each character in a class, before any limit on its size applies.
const FOLDED_CLASSES_MAX: usize = 128;

/// The most different patterns that are compiled for a schema.
pub(super) const PATTERNS_MAX: usize = 2000;

/// Why a pattern does not compile.
pub(super) const UNSUPPORTED: &str = "is too large, or has syntax that the linear-time engine lacks, such as a backreference or look-around";

/// What the brackets and quantifiers of a pattern tell.
pub(super) struct Outline {
    /// A bound on the states that the engine visits for each byte.
    pub(super) states: usize,
    /// Where each outermost group ends.
    group_ends: Vec<usize>,
    has_outer_alternatives: bool,
}

/// Fails for brackets that no dialect accepts.
pub(super) fn outline(pattern: &str) -> Result<Outline, &'static str> {
    let (mut group_ends, mut has_outer_alternatives) = (Vec::new(), false);
    // The states of the enclosing groups, of the open group, and of its last element.
    let (mut outer, mut states, mut last) = (Vec::new(), 0_usize, 0_usize);
    let (mut rest, mut choices) = (pattern, 0);
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        let mut element = 1;
        match c {
            '\\' => rest = skip_escape(rest)?,
            '[' => rest = skip_class(rest)?,
            '(' => {
                outer.push(std::mem::take(&mut states));
                element = 0;
            }
            ')' => {
                element = states;
                states = outer.pop().ok_or("has a ')' without a '('")?;
                group_ends.extend(outer.is_empty().then_some(pattern.len() - rest.len()));
            }
            '{' => {
                let length = rest.find(|c| !matches!(c, '0'..='9' | ','));
                let (counts, after) = rest.split_at(length.unwrap_or(rest.len()));
                let counts = counts.split(',').filter_map(|count| count.parse().ok());
                element = last.saturating_mul(counts.max().unwrap_or(1));
                rest = after;
            }
            '|' => has_outer_alternatives |= outer.is_empty(),
            _ => {}
        }
        choices += usize::from(matches!(c, '{' | '|' | '*' | '+' | '?'));
        (states, last) = (states.saturating_add(element), element);
    }
    if !outer.is_empty() {
        return Err("has a '(' without a ')'");
    }
    // An anchored pattern with one quantifier, such as a limit on the length, has one path.
    if pattern.starts_with('^') && choices <= 1 {
        states = states.min(pattern.len());
    }
    Ok(Outline {
        states,
        group_ends,
        has_outer_alternatives,
    })
}

fn skip_escape(text: &str) -> Result<&str, &'static str> {
    // Java quotes everything between these two.
    if let Some(quoted) = text.strip_prefix('Q') {
        return Ok(quoted.split_once("\\E").map_or("", |(_, rest)| rest));
    }
    let mut chars = text.chars();
    chars.next().ok_or("ends with a backslash")?;
    Ok(chars.as_str())
}

fn skip_class(text: &str) -> Result<&str, &'static str> {
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or("has a '[' without a ']'")? {
            '\\' => _ = chars.next(),
            ']' => return Ok(chars.as_str()),
            _ => {}
        }
    }
}

/// Patterns, each with whether it must match, that together mean the same as `pattern`.
pub(super) fn split(pattern: &str) -> Vec<(String, bool)> {
    let outline = outline(pattern).ok();
    let outline =
        outline.filter(|outline| pattern.starts_with('^') && !outline.has_outer_alternatives);
    let (mut parts, mut start) = (Vec::new(), 1);
    let ends = outline.map_or_else(Vec::new, |outline| outline.group_ends);
    for end in ends.into_iter().take(LOOK_AHEADS_MAX) {
        let group = &pattern[start..end - 1];
        match (group.strip_prefix("(?="), group.strip_prefix("(?!")) {
            _ if pattern[end..].starts_with(['*', '+', '?', '{']) => break,
            (Some(body), _) => parts.push((format!("^(?:{body})"), true)),
            (_, Some(body)) => parts.push((format!("^(?:{body})"), false)),
            (None, None) => break,
        }
        start = end;
    }
    match start {
        1 => parts.push((pattern.to_owned(), true)),
        _ => parts.push((format!("^{}", &pattern[start..]), true)),
    }
    parts
}

/// Compiles the patterns of one schema, each once.
pub(super) struct Engine {
    cache: PatternCache,
    compiled_bytes_max: usize,
    folded_classes_left: Cell<usize>,
}

impl Engine {
    pub(super) fn new(pattern_count: usize) -> Self {
        Self {
            cache: PatternCache::new(),
            folded_classes_left: Cell::new(FOLDED_CLASSES_MAX),
            compiled_bytes_max: COMPILED_BYTES_MAX.min(TOTAL_BYTES_MAX / pattern_count.max(1)),
        }
    }

    /// Options with this engine, and without any way to retrieve a schema.
    pub(super) fn options(&self) -> ValidationOptions<'static> {
        let patterns = PatternOptions::regex().size_limit(self.compiled_bytes_max);
        jsonschema::options()
            .with_draft(Draft::Draft202012)
            .offline()
            .with_pattern_options(patterns.dfa_size_limit(self.compiled_bytes_max.min(1 << 20)))
            .with_pattern_cache(self.cache.clone())
    }

    /// A validator of strings, unless the pattern is too large or needs backtracking.
    pub(super) fn compile(&self, pattern: &str) -> Option<Validator> {
        let schema = (pattern.len() <= TEXT_BYTES_MAX).then(|| json!({"pattern": pattern}))?;
        let left = self
            .folded_classes_left
            .get()
            .checked_sub(folded_classes(pattern))?;
        self.folded_classes_left.set(left);
        self.options().build(&schema).ok()
    }
}

/// A bound on the classes that a flag such as `(?i)` applies to.
fn folded_classes(pattern: &str) -> usize {
    let mut groups = pattern.split("(?").skip(1);
    if !groups.any(|group| {
        group
            .chars()
            .take_while(char::is_ascii_alphabetic)
            .any(|flag| flag == 'i')
    }) {
        return 0;
    }
    let starts = ["[", "\\p", "\\P", "\\D", "\\S", "\\W"];
    starts
        .into_iter()
        .map(|start| pattern.matches(start).count())
        .sum()
}
