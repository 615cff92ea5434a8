//! Regular expressions: estimates their cost and runs them on the linear-time engine.
//!
//! The linear-time engine supports neither look-around nor backreferences. However, schema generators write look-aheads
//! right after a leading `^` for e-mail addresses and passwords. To support these, each such look-ahead is split off
//! and run as a separate pattern.

mod alphabet;
mod live_states;

use chronik_regex::{Dialect, translate};
use jsonschema::{Draft, PatternCache, PatternOptions, ValidationOptions};
use regex_automata::meta::{Config, Regex};
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::hir::Hir;
use serde_json::json;

use self::alphabet::Alphabet;
use self::live_states::live_states;

/// The size of the state cache that each thread keeps for a pattern between matches.
const CACHE_BYTES: usize = 32 << 10;

/// The maximum compiled size of one pattern. This is the engine's default.
const COMPILED_BYTES_MAX: usize = 10 << 20;

/// The maximum compiled size of all patterns of a schema. Each pattern gets an equal share.
const TOTAL_BYTES_MAX: usize = 32 << 20;

/// The longest pattern that is compiled.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The maximum number of look-aheads that are split off the start of a pattern.
const LOOK_AHEADS_MAX: usize = 16;

/// The maximum number of character classes in the case-insensitive patterns of a schema. It is needed because the
/// engine case-folds every character of a class before any of its size limits apply.
const FOLDED_CLASSES_MAX: usize = 128;

/// The maximum number of distinct patterns that are compiled for a schema.
pub(super) const PATTERNS_MAX: usize = 2000;

/// The message for a pattern that does not compile.
pub(super) const UNSUPPORTED: &str = "is too large, or has syntax that the linear-time engine lacks, such as a \
                                      backreference or look-around";

/// The structure of a pattern, derived from its brackets and quantifiers.
pub(super) struct Outline {
    /// A bound on the states that the engine visits for each byte.
    pub(super) states: usize,
    /// Where each outermost group ends.
    group_ends: Vec<usize>,
    has_outer_alternatives: bool,
}

/// Scans the structure of a pattern. Fails for unbalanced brackets that no regex dialect accepts.
pub(super) fn outline(pattern: &str) -> Result<Outline, &'static str> {
    let mut group_ends = Vec::new();
    let mut has_outer_alternatives = false;
    // The state counts of the enclosing groups, of the current group, and of the current group's last element.
    let mut outer = Vec::new();
    let mut states = 0_usize;
    let mut last = 0_usize;
    let mut rest = pattern;
    let mut choices = 0;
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
        states = states.saturating_add(element);
        last = element;
    }
    if !outer.is_empty() {
        return Err("has a '(' without a ')'");
    }
    // An anchored pattern with at most one quantifier, such as a length limit, can match in only one way. Its length
    // therefore bounds the states visited per byte, however large the repetition count is.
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
    // Java treats everything between `\Q` and `\E` as literal text.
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

/// Splits the leading look-aheads off `pattern`. Returns patterns that together are equivalent to it, each with a flag
/// for whether it must match or must not match.
fn split(pattern: &str) -> Vec<(String, bool)> {
    let outline = outline(pattern).ok();
    let outline =
        outline.filter(|outline| pattern.starts_with('^') && !outline.has_outer_alternatives);
    let mut parts = Vec::new();
    let mut start = 1;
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

/// A compiled pattern.
pub(super) struct Pattern {
    /// The parts from `split`: each has its regex, its reduced alphabet, and whether it must match.
    parts: Vec<(Regex, Option<Alphabet>, bool)>,
    /// See [`Outline::states`].
    pub(super) states: usize,
}

impl Pattern {
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.parts.iter().all(|(regex, alphabet, must_match)| {
            *must_match
                == match alphabet.as_ref().filter(|_| !text.is_ascii()) {
                    Some(alphabet) => regex.is_match(&alphabet.encode(text)),
                    None => regex.is_match(text),
                }
        })
    }
}

/// Compiles the patterns of one schema.
pub(super) struct Engine {
    cache: PatternCache,
    compiled_bytes_max: usize,
    folded_classes_left: usize,
    /// The estimated memory of all compiled patterns once they are in use.
    pub(super) bytes: usize,
}

impl Engine {
    pub(super) fn new(pattern_count: usize) -> Self {
        Self {
            cache: PatternCache::new(),
            folded_classes_left: FOLDED_CLASSES_MAX,
            compiled_bytes_max: COMPILED_BYTES_MAX.min(TOTAL_BYTES_MAX / pattern_count.max(1)),
            bytes: 0,
        }
    }

    /// Returns validation options that use this engine and cannot retrieve external schemas.
    pub(super) fn options(&self) -> ValidationOptions<'static> {
        let patterns = PatternOptions::regex().size_limit(self.compiled_bytes_max);
        jsonschema::options()
            .with_draft(Draft::Draft202012)
            .offline()
            .with_pattern_options(patterns.dfa_size_limit(CACHE_BYTES))
            .with_pattern_cache(self.cache.clone())
    }

    /// Returns `None` if the pattern is too large or needs backtracking.
    pub(super) fn compile(&mut self, text: &str) -> Option<Pattern> {
        let texts = split(text);
        let bytes_max = self.compiled_bytes_max / texts.len();
        let mut parts = Vec::new();
        let mut states = 0_usize;
        for (text, must_match) in texts {
            let hir = self.parse(&text)?;
            states = states.saturating_add(live_states(&hir).min(states_of(&text)));
            let alphabet = Alphabet::of(&hir);
            let hir = alphabet
                .as_ref()
                .map_or_else(|| hir.clone(), |alphabet| alphabet.rewrite(&hir));
            self.bytes += alphabet.as_ref().map_or(0, Alphabet::bytes);
            parts.push((self.build(&hir, bytes_max)?, alphabet, must_match));
        }
        Some(Pattern { parts, states })
    }

    /// Translates a pattern of `patternProperties` for the jsonschema crate, which runs these patterns itself.
    pub(super) fn compile_for_names(&mut self, text: &str) -> Option<String> {
        let hir = self.parse(text)?;
        // Use the printed form of the parsed pattern, because it has no nested character classes. The jsonschema crate
        // follows JavaScript's regex rules and would misread a nested class.
        let translated = hir.to_string();
        // The first regex is built only to measure its size, which the jsonschema crate does not report.
        self.build(&hir, self.compiled_bytes_max)?;
        self.options().build(&json!({"pattern": translated})).ok()?;
        Some(translated)
    }

    fn parse(&mut self, text: &str) -> Option<Hir> {
        let folded = (text.len() <= TEXT_BYTES_MAX).then(|| folded_classes(text))?;
        self.folded_classes_left = self.folded_classes_left.checked_sub(folded)?;
        regex_syntax::parse(&translate(text, Dialect::JsonSchema)).ok()
    }

    fn build(&mut self, hir: &Hir, bytes_max: usize) -> Option<Regex> {
        let config = Config::new()
            .utf8_empty(false)
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(bytes_max))
            .hybrid_cache_capacity(CACHE_BYTES)
            .auto_prefilter(false)
            .backtrack(false)
            .onepass(false)
            .dfa(false);
        let regex = Regex::builder()
            .configure(config)
            .build_from_hir(hir)
            .ok()?;
        let bytes = regex.memory_usage();
        self.bytes += 2 * (bytes + bytes.min(CACHE_BYTES));
        Some(regex)
    }
}

/// See [`Outline::states`].
pub(super) fn states_of(text: &str) -> usize {
    outline(text).map_or(text.len(), |outline| outline.states)
}

/// Returns an upper bound on the number of character classes that a flag such as `(?i)` applies to.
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
