//! Reads the words, strings and symbols of filters and column lists, and reports the position of a syntax error.

use std::fmt;

const TEXT_BYTES_MAX: usize = 8192;

/// A syntax error in a filter or a list of columns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyntaxError {
    /// The position of the character where the error begins, counted from 1.
    pub position: usize,
    /// A description of the error and how to fix it.
    pub message: String,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at character {}: {}", self.position, self.message)
    }
}

impl std::error::Error for SyntaxError {}

/// A position in a text. Cloning it saves the position.
#[derive(Clone)]
pub(crate) struct Cursor<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(text: &'a str) -> Result<Self, SyntaxError> {
        let cursor = Self { text, rest: text };
        if text.len() > TEXT_BYTES_MAX {
            Err(cursor.error(format!("the text is longer than {TEXT_BYTES_MAX} bytes")))
        } else {
            Ok(cursor)
        }
    }

    pub(crate) const fn rest(&self) -> &'a str {
        self.rest
    }

    /// The text between an earlier position and this one.
    pub(crate) fn since(&self, earlier: &Self) -> &'a str {
        &earlier.rest[..earlier.rest.len() - self.rest.len()]
    }

    pub(crate) fn skip_spaces(&mut self) -> &mut Self {
        self.rest = self.rest.trim_start();
        self
    }

    /// Consumes `symbol` if it comes next, and returns whether it did.
    pub(crate) fn symbol(&mut self, symbol: &str) -> bool {
        let rest = self.rest.strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes `keyword`, ignoring case, unless it is only the beginning of a field name or path.
    pub(crate) fn keyword(&mut self, keyword: &str) -> bool {
        let mut after = self.clone();
        let is_next = after.name().eq_ignore_ascii_case(keyword) && !after.rest.starts_with('.');
        if is_next {
            *self = after;
        }
        is_next
    }

    /// Consumes a name, which may be empty.
    pub(crate) fn name(&mut self) -> &'a str {
        self.take_while(|c| c.is_alphanumeric() || "_-@$".contains(c))
    }

    pub(crate) fn take_while(&mut self, is_part: fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !is_part(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    /// Consumes a quoted string if one comes next. Double-quoted strings support JSON escapes, and single-quoted
    /// strings have no escapes.
    pub(crate) fn string(&mut self) -> Result<Option<String>, SyntaxError> {
        let Some(quote) = self.rest.chars().next().filter(|c| "\"'".contains(*c)) else {
            return Ok(None);
        };
        let mut is_escaped = false;
        let end = self.rest.char_indices().skip(1).find(|(_, c)| {
            let is_end = *c == quote && !is_escaped;
            is_escaped = quote == '"' && *c == '\\' && !is_escaped;
            is_end
        });
        let (end, _) =
            end.ok_or_else(|| self.error(format!("this text has no closing {quote}")))?;
        let text = match quote {
            '"' => serde_json::from_str(&self.rest[..=end]).map_err(|_| {
                self.error("this text has an invalid escape or a control character; write a backslash as \\\\")
            })?,
            _ => self.rest[1..end].to_owned(),
        };
        self.rest = &self.rest[end + 1..];
        Ok(Some(text))
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> SyntaxError {
        let before = &self.text[..self.text.len() - self.rest.len()];
        SyntaxError {
            position: before.chars().count() + 1,
            message: message.into(),
        }
    }

    /// Returns an error that names both the expected text and the text that was found.
    pub(crate) fn expected(&self, what: &str) -> SyntaxError {
        let next = self.rest.split_whitespace().next();
        self.error(
            match next.map(|word| word.chars().take(20).collect::<String>()) {
                Some(next) if next.starts_with(['\u{201c}', '\u{201e}', '\u{2018}']) => {
                    format!("expected {what}, but found a typographic quote; use \"")
                }
                Some(next) => format!(
                    "expected {what}, but found `{}`",
                    next.replace(char::is_control, " ")
                ),
                None => format!("expected {what}, but the text ends"),
            },
        )
    }
}
