//! The constructs that only the patterns of JSON Schema have.

use crate::Translator;

const HORIZONTAL_SPACE: &str = r"[\t\p{Zs}]";

impl Translator<'_> {
    /// After a `[`, reads JavaScript's `[]` and `[^]`. Java's `[^]]` is left to the caller.
    pub(crate) fn empty_class(&mut self) -> bool {
        let (length, class) = match self.rest.as_bytes() {
            [b']', ..] => (1, r"[^\s\S]"),
            [b'^', b']', ..] => (2, r"[\s\S]"),
            _ => return false,
        };
        let after = &self.rest[length..];
        if after
            .find(['[', ']'])
            .is_some_and(|at| after[at..].starts_with(']'))
        {
            return false;
        }
        self.take(length);
        self.out.push_str(class);
        true
    }

    /// After a backslash, reads an escape that the `regex` crate lacks or reads differently.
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

    /// The character of an escape, and the length of that after the backslash.
    fn escaped_character(&self) -> Option<(char, usize)> {
        let unit = |text: &str| u16::from_str_radix(text.strip_prefix('u')?.get(..4)?, 16).ok();
        match *self.rest.as_bytes() {
            [b'b', ..] if self.depth > 0 => Some(('\x08', 1)),
            [b'e', ..] => Some(('\x1b', 1)),
            [b'c', letter, ..] if letter.is_ascii_alphabetic() => Some(((letter % 32).into(), 2)),
            [b'u', ..] => {
                let first = unit(self.rest).filter(|unit| (0xd800..0xe000).contains(unit))?;
                let second = self.rest[5..].strip_prefix('\\').and_then(unit);
                match char::decode_utf16([first, second.unwrap_or(0)]).next()? {
                    Ok(c) => Some((c, 11)),
                    // No text has a lone surrogate. As the end of a range it stands for its neighbour.
                    Err(_) if first == 0xdfff => Some(('\u{e000}', 5)),
                    Err(_) => Some(('\u{d7ff}', 5)),
                }
            }
            _ => None,
        }
    }
}
