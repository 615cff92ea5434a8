//! Translates a regular expression to the syntax of the `regex` crate. The input is written for Kafka or for a JSON
//! Schema.
//!
//! Only constructs whose meaning differs between the syntaxes are changed. Everything else is passed through, even if
//! it is invalid, so that the `regex` crate reports the error. Out of scope: look-around and backreferences, which need
//! backtracking.

mod json_schema;

use std::fmt::Write as _;

/// The syntax of an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// RE2/J, which consumer subscriptions and ListTransactions use.
    Re2,
    /// `java.util.regex`, which client metrics and principal mapping use. Its classes can be nested and intersected.
    Java,
    /// The patterns of JSON Schema, which validators run as JavaScript or as Java. A construct that exists in only one
    /// of the two languages has that language's meaning.
    JsonSchema,
}

/// Java's names of the POSIX classes, as in `\p{Alnum}`.
const POSIX: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
    "Space", "Upper", "XDigit",
];

/// The kind of the previous item in a character class.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    /// The class has just been opened, so a `]` is literal.
    Opening,
    /// A character that can begin a range.
    Character,
    /// The hyphen of a range.
    Hyphen,
    /// A range or a class, after which a hyphen is literal.
    Set,
}

/// Returns the expression in the syntax of the `regex` crate.
#[must_use]
pub fn translate(pattern: &str, dialect: Dialect) -> String {
    let mut translator = Translator {
        rest: pattern,
        out: String::new(),
        dialect,
        depth: 0,
        is_negated: false,
        last: Last::Set,
    };
    while let Some(c) = translator.next() {
        match c {
            '\\' => translator.escape(),
            c if translator.depth > 0 => translator.in_class(c),
            '[' if dialect == Dialect::JsonSchema && translator.special_class() => {}
            '[' => translator.open_class(),
            '{' if !is_repetition(translator.rest) => translator.literal(c),
            c => translator.out.push(c),
        }
    }
    translator.out
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    dialect: Dialect,
    /// How many classes are open.
    depth: usize,
    /// Whether the last class to be opened begins with `^`.
    is_negated: bool,
    last: Last,
}

impl<'a> Translator<'a> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.take(c.len_utf8());
        Some(c)
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn note_character(&mut self) {
        self.last = match self.last {
            Last::Hyphen => Last::Set,
            _ => Last::Character,
        };
    }

    fn literal(&mut self, c: char) {
        match c {
            // Under the flag `x`, an unescaped space would be ignored.
            ' ' => self.out.push_str(r"\x20"),
            c => regex_syntax::escape_into(c.encode_utf8(&mut [0; 4]), &mut self.out),
        }
        self.note_character();
    }

    fn set(&mut self, text: &str) {
        self.out.push_str(text);
        self.last = Last::Set;
    }

    fn open_class(&mut self) {
        let negation = self.take(usize::from(self.rest.starts_with('^')));
        self.out.extend(["[", negation]);
        self.is_negated = !negation.is_empty();
        self.depth += 1;
        self.last = Last::Opening;
    }

    fn in_class(&mut self, c: char) {
        let is_java = match self.dialect {
            Dialect::Re2 => false,
            Dialect::Java => true,
            Dialect::JsonSchema => self.is_meant_for_java(c),
        };
        match c {
            ']' if self.last != Last::Opening => {
                self.depth -= 1;
                self.set("]");
            }
            '-' if self.last == Last::Character && !self.rest.starts_with(']') => {
                self.out.push('-');
                self.last = Last::Hyphen;
            }
            '[' if self.last != Last::Hyphen => match named_class_length(self.rest) {
                Some(length) => {
                    let name = self.take(length);
                    self.set(&format!("[{name}"));
                }
                None if is_java => self.open_class(),
                None => self.literal(c),
            },
            '&' if is_java && self.rest.starts_with('&') => {
                self.take(1);
                self.set("&&");
            }
            c => self.literal(c),
        }
    }

    /// Translates what follows a backslash.
    fn escape(&mut self) {
        let begins_octal = |rest: &str| rest.starts_with(|c: char| c.is_digit(8));
        let whole = self.rest;
        if self.dialect == Dialect::JsonSchema && self.json_escape() {
            return;
        }
        match self.next() {
            None => self.out.push('\\'),
            Some('Q') => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                quoted.chars().for_each(|c| self.literal(c));
            }
            Some('0') if self.dialect != Dialect::Re2 => self.octal(),
            Some('1'..='3') if self.dialect == Dialect::JsonSchema && self.depth > 0 => {
                self.rest = whole;
                self.octal();
            }
            Some(c @ '0'..='7')
                if self.dialect == Dialect::Re2 && (c == '0' || begins_octal(self.rest)) =>
            {
                self.rest = whole;
                self.octal();
            }
            Some(c @ ('p' | 'P')) => self.property(c == 'P'),
            Some(c @ ('d' | 'D' | 's' | 'S' | 'w' | 'W')) => self.set(&format!(r"\{c}")),
            Some(c) if c.is_ascii_alphanumeric() => {
                let digits = match c {
                    'x' => self.argument(2),
                    'u' => self.argument(4),
                    _ => "",
                };
                let _ = write!(self.out, r"\{c}{digits}");
                self.note_character();
            }
            Some(c) => self.literal(c),
        }
    }

    fn octal(&mut self) {
        if self.dialect == Dialect::JsonSchema && !self.rest.starts_with(|c: char| c.is_digit(8)) {
            return self.literal('\0');
        }
        let digits = self.rest.chars().take(3).take_while(|c| c.is_digit(8));
        let digits = self.take(digits.count());
        match u32::from_str_radix(digits, 8).ok().and_then(char::from_u32) {
            Some(c) => self.literal(c),
            None => self.out.push_str(r"\0"),
        }
    }

    /// Consumes the argument of an escape: a part in braces, including the braces, or else `characters` characters.
    fn argument(&mut self, characters: usize) -> &'a str {
        let end = if self.rest.starts_with('{') {
            self.rest.find('}').map(|at| at + 1)
        } else {
            self.rest.char_indices().nth(characters).map(|(at, _)| at)
        };
        self.take(end.unwrap_or(self.rest.len()))
    }

    fn property(&mut self, is_negated: bool) {
        let name = self.argument(1).trim_matches(['{', '}']);
        let positive = name.trim_start_matches('^');
        let is_negated = is_negated != (positive != name);
        // Java's `\p{IsLatin}` is a script or a category.
        let positive = positive.strip_prefix("Is").unwrap_or(positive);
        let class = match (POSIX.contains(&positive), is_negated) {
            (true, false) => format!("[[:{}:]]", positive.to_lowercase()),
            (true, true) => format!("[[:^{}:]]", positive.to_lowercase()),
            (false, false) => format!(r"\p{{{positive}}}"),
            (false, true) => format!(r"\P{{{positive}}}"),
        };
        self.set(&class);
    }
}

/// Whether the text after a brace is `N}`, `N,}` or `N,M}`.
fn is_repetition(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let maximum = rest.strip_prefix(',').unwrap_or(rest);
    rest.len() < text.len() && maximum.trim_start_matches(is_digit).starts_with('}')
}

/// Returns the length of the rest of a named class, such as `:alpha:]`, if `text` starts with one.
fn named_class_length(text: &str) -> Option<usize> {
    let name = text.strip_prefix(':')?;
    let rest = name.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '^');
    let rest = rest
        .strip_prefix(":]")
        .filter(|_| rest.len() < name.len())?;
    Some(text.len() - rest.len())
}

#[cfg(test)]
mod tests {
    use super::Dialect::{Java, Re2};
    use super::*;

    #[test]
    fn constructs_that_differ_between_the_syntaxes_are_rewritten() {
        for (dialect, pattern, expected) in [
            (Re2, r"orders-[\w-.]+", r"orders-[\w\-\.]+"),
            (Re2, "[a-z-_][^-a][a-]", r"[a-z\-_][^\-a][a\-]"),
            (Re2, "[+--][--/]", r"[\+-\-][\--/]"),
            (Re2, "[][a&&b~~]", r"[\]\[a\&\&b\~\~]"),
            (Re2, "[[:alpha:]-_]", r"[[:alpha:]\-_]"),
            (Re2, "a{2,3}b{,3}{x}", r"a{2,3}b\{,3}\{x}"),
            (Re2, r"\<\_\Qa.b\E\.", r"<_a\.b\."),
            (Re2, r"\101\0[\x41-\x{5a}-]", "A\0[\\x41-\\x{5a}\\-]"),
            (Re2, r"\pL\p{^Lu}", r"\p{L}\P{Lu}"),
            (Java, r"[\w-.][a-z&&[^b]-]", r"[\w\-\.][a-z&&[^b]\-]"),
            (
                Java,
                r"\p{Alnum}[\P{XDigit}-]",
                r"[[:alnum:]][[[:^xdigit:]]\-]",
            ),
            (Java, r"\0101[\Q]-\E]\1", r"A[\]\-]\1"),
        ] {
            assert_eq!(translate(pattern, dialect), expected, "{pattern}");
        }
    }

    #[test]
    fn an_expression_that_is_cut_short_stays_invalid() {
        for pattern in [r"a\", "[a", "[a-", "[^", r"\x{4", r"\xé", r"\p", "[[:a"] {
            for dialect in [Re2, Java] {
                let translated = translate(pattern, dialect);
                assert!(regex_syntax::parse(&translated).is_err(), "{pattern}");
            }
        }
    }
}
