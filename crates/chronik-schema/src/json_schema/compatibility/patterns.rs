//! The rules for `patternProperties`. Two patterns count as the same only if their texts are equal.

use super::objects::rest;
use super::{Comparison, PATTERNS_MAX, Policy, STEP_BYTES, Unlisted, accepts_anything};
use crate::Invalid;
use crate::json_schema::model::{Id, Objects};
use crate::json_schema::pattern;
use crate::json_schema::text::{quote, segment};

const MATCH_ALL: [&str; 4] = ["", ".*", "^.*", "^.*$"];

impl<'a> Comparison<'a> {
    pub(super) fn pattern_properties(
        &mut self,
        reader: &'a Objects,
        writer: &'a Objects,
    ) -> Result<(), Invalid> {
        self.budget
            .spend_many(reader.patterns.len() * writer.patterns.len())?;
        let find = |of: &Objects, text| {
            of.patterns
                .iter()
                .find(|entry| entry.0 == text)
                .map(|entry| entry.1)
        };
        for (text, read) in &reader.patterns {
            match find(writer, text.as_str()) {
                Some(written) => _ = self.nested(|| path(text), *read, written)?,
                None => self.added_pattern(text, *read, writer)?,
            }
        }
        for (text, written) in writer
            .patterns
            .iter()
            .filter(|entry| find(reader, &entry.0).is_none())
        {
            let is_covered = match rest(self.reader, reader) {
                // The reader's match-all pattern was compared with all of the writer's patterns above.
                _ if reader
                    .patterns
                    .iter()
                    .any(|entry| MATCH_ALL.contains(&&*entry.0)) =>
                {
                    true
                }
                Unlisted::Allowed => true,
                Unlisted::Forbidden => self.policy == Policy::Lenient,
                Unlisted::Constrained(read) => self.accepts(read, *written)?,
            };
            if !is_covered {
                let message = format!(
                    "only the writer has the pattern {}, and the reader refuses some of those properties; keep that \
                     pattern beside the new ones",
                    quote(text)
                );
                self.broken("PATTERN_PROPERTY_REMOVED", path(text), message);
            }
        }
        Ok(())
    }

    /// Checks a pattern that only the reader has. Its schema must accept every value that the writer allows under a
    /// matching name.
    fn added_pattern(
        &mut self,
        text: &'a str,
        read: Id,
        writer: &'a Objects,
    ) -> Result<(), Invalid> {
        if accepts_anything(self.reader.shape(read)) {
            return Ok(());
        }
        let mut is_covered = match rest(self.writer, writer) {
            Unlisted::Allowed => self.policy == Policy::Lenient,
            Unlisted::Forbidden => true,
            Unlisted::Constrained(written) => self.accepts(read, written)?,
        };
        for (_, written) in writer
            .patterns
            .iter()
            .filter(|entry| !are_disjoint(text, &entry.0))
        {
            is_covered &= self.accepts(read, *written)?;
        }
        for (name, written) in &writer.properties {
            is_covered &= !self.is_match(text, name)? || self.accepts(read, *written)?;
        }
        if !is_covered {
            let message = format!(
                "only the reader has the pattern {}, and it refuses values that the writer allows under such names",
                quote(text)
            );
            self.broken("PATTERN_PROPERTY_ADDED", path(text), message);
        }
        Ok(())
    }

    pub(super) fn is_match(&mut self, text: &'a str, name: &str) -> Result<bool, Invalid> {
        let work = pattern::states_of(text).saturating_mul(name.len());
        self.budget
            .spend_many(1 + work.saturating_add(text.len()) / STEP_BYTES)?;
        if !self.patterns.contains_key(text) {
            if self.patterns.len() == PATTERNS_MAX {
                return Err(Invalid::new(format!(
                    "the schema is too complex: comparing it needs more than {PATTERNS_MAX} patterns of \
                     'patternProperties'"
                )));
            }
            self.patterns.insert(text, self.engine.compile(text));
        }
        let Some(pattern) = &self.patterns[text] else {
            return Err(Invalid::new(format!(
                "the property {} cannot be compared: the pattern {} {}",
                quote(name),
                quote(text),
                pattern::UNSUPPORTED
            )));
        };
        Ok(pattern.is_match(name))
    }
}

/// Whether no name can match both patterns, because they begin with different literal prefixes, as `^x-` and `^y-` do.
fn are_disjoint(one: &str, other: &str) -> bool {
    fn prefix(pattern: &str) -> &str {
        let text = pattern
            .strip_prefix('^')
            .filter(|text| !text.contains('|'))
            .unwrap_or_default();
        let rest = text.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_-".contains(c));
        let optional = usize::from(rest.starts_with(['*', '?', '{']));
        &text[..(text.len() - rest.len()).saturating_sub(optional)]
    }
    prefix(one)
        .bytes()
        .zip(prefix(other).bytes())
        .any(|(left, other)| left != other)
}

fn path(text: &str) -> String {
    format!("/patternProperties/{}", segment(text))
}
