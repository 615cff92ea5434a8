//! Translates the regular expression constructs that occur only in JSON Schema patterns.

use crate::{Last, Translator};

const SURROGATE_PAIR: &str = r"\ud800-\udbff][\udc00-\udfff]";
/// The maximum number of bytes to scan when counting brackets, which keeps the translation linear in time.
const LOOK_AHEAD_BYTES: usize = 512;
const HORIZONTAL_SPACE: &str = r"[\t\p{Zs}]";

impl Translator<'_> {
    /// Called after a `[`. Translates JavaScript's `[]` and `[^]`, and the two consecutive classes that match a
    /// surrogate pair. Returns `false` for any other class, including Java's `[^]]`, which the caller then translates.
    pub(crate) fn special_class(&mut self) -> bool {
        let start = self.rest.get(..SURROGATE_PAIR.len()).unwrap_or_default();
        let (length, class) = match self.rest.as_bytes() {
            _ if start.eq_ignore_ascii_case(SURROGATE_PAIR) => {
                (start.len(), r"[\x{10000}-\x{10ffff}]")
            }
            [b']', ..] => (1, r"[^\s\S]"),
            [b'^', b']', ..] => (2, r"[\s\S]"),
            _ => return false,
        };
        if excess_brackets(&self.rest[length..]) > 0 {
            return false;
        }
        self.take(length);
        self.out.push_str(class);
        true
    }

    /// Whether a `[` or `&` within a class starts Java's nested class or class intersection. JavaScript would read both
    /// characters as literals and leave a later `]` unmatched, which the pattern's author is unlikely to intend.
    pub(crate) fn is_meant_for_java(&self, c: char) -> bool {
        match c {
            '[' => excess_brackets(self.rest) > self.depth,
            _ => self.rest.starts_with("&["),
        }
    }

    /// Called after a backslash. Translates an escape that the `regex` crate does not support or interprets
    /// differently, and returns `false` for any other escape.
    pub(crate) fn json_escape(&mut self) -> bool {
        if let Some((c, length)) = self.escaped_character() {
            self.take(length);
            self.literal(c);
            return true;
        }
        let text = match self.rest.as_bytes().first() {
            Some(b'd') => "[0-9]",
            Some(b'D') => "[^0-9]",
            Some(b'w') => "[[:word:]]",
            Some(b'W') => "[[:^word:]]",
            Some(b's') => r"[\t-\r\p{Zs}\u2028\u2029\ufeff]",
            Some(b'S') => r"[^\t-\r\p{Zs}\u2028\u2029\ufeff]",
            Some(b'h') => HORIZONTAL_SPACE,
            Some(b'b') => r"(?-u:\b)",
            Some(b'B') => r"(?-u:\B)",
            Some(b'R') => r"(?:\r\n|[\n-\r\x85\u2028\u2029])",
            Some(b'Z') => r"(?:\n?\z)",
            _ => return false,
        };
        self.take(1);
        self.set(text);
        true
    }

    /// Returns the character that an escape stands for, and the escape's length after the backslash.
    fn escaped_character(&self) -> Option<(char, usize)> {
        let unit = |text: &str| u16::from_str_radix(text.strip_prefix('u')?.get(..4)?, 16).ok();
        match *self.rest.as_bytes() {
            [b'b', ..] if self.depth > 0 => Some(('\x08', 1)),
            [b'e', ..] => Some(('\x1b', 1)),
            [b'c', letter, ..] if letter.is_ascii_alphabetic() => Some(((letter % 32).into(), 2)),
            // A range that ends at `\uffff` is extended up to `char::MAX`. JavaScript reads a character above `\uffff`
            // as two surrogates, and both surrogates are within the range.
            [b'u', ..]
                if unit(self.rest) == Some(0xffff)
                    && self.last == Last::Hyphen
                    && !self.is_negated =>
            {
                Some((char::MAX, 5))
            }
            [b'u', ..] => {
                let first = unit(self.rest).filter(|unit| (0xd800..0xe000).contains(unit))?;
                let second = self.rest[5..].strip_prefix('\\').and_then(unit);
                match char::decode_utf16([first, second.unwrap_or(0)]).next()? {
                    Ok(c) => Some((c, 11)),
                    Err(_) if self.depth == 0 || !self.is_negated => None,
                    // Valid text has no lone surrogate, so in a negated class a surrogate can be replaced by an
                    // adjacent valid character.
                    Err(_) if first == 0xdfff => Some(('\u{e000}', 5)),
                    Err(_) => Some(('\u{d7ff}', 5)),
                }
            }
            _ => None,
        }
    }
}

/// Counts the unescaped `]` in `text` that have no matching `[` before them.
fn excess_brackets(text: &str) -> usize {
    let mut bytes = text.bytes().take(LOOK_AHEAD_BYTES);
    let mut open = 0_usize;
    let mut excess = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'[' => open += 1,
            b']' if open > 0 => open -= 1,
            b']' => excess += 1,
            _ => {}
        }
    }
    excess
}
