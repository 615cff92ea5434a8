//! The tokens of Protobuf text, for the parts that `protox-parse` does not return as written.

use std::ops::Range;

use crate::Invalid;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// An identifier or a number, with any dots in it.
    Word(&'a str),
    /// The text between the quotes, with its escapes unprocessed.
    String(&'a str),
    Symbol(char),
    End,
}

/// A position in the text of a file.
#[derive(Clone, Copy)]
pub(super) struct Tokens<'a> {
    source: &'a str,
    offset: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(source: &'a str, offset: usize) -> Self {
        Self { source, offset }
    }

    pub(super) fn peek(mut self) -> Result<Token<'a>, Invalid> {
        self.next()
    }

    pub(super) fn next(&mut self) -> Result<Token<'a>, Invalid> {
        Ok(self.next_with_span()?.0)
    }

    /// Consumes `symbol` if it comes next.
    pub(super) fn take(&mut self, symbol: char) -> Result<bool, Invalid> {
        let mut after = *self;
        let is_next = after.next()? == Token::Symbol(symbol);
        if is_next {
            *self = after;
        }
        Ok(is_next)
    }

    pub(super) fn expect(&mut self, symbol: char) -> Result<(), Invalid> {
        if self.take(symbol)? {
            return Ok(());
        }
        Err(self.error(&format!("expected '{symbol}'")))
    }

    pub(super) fn word(&mut self) -> Result<&'a str, Invalid> {
        match self.next()? {
            Token::Word(word) => Ok(word),
            _ => Err(self.error("expected a name, a number or a string")),
        }
    }

    /// Joins adjacent string literals and replaces their escapes.
    pub(super) fn string(&mut self) -> Result<Vec<u8>, Invalid> {
        let mut bytes = Vec::new();
        while let Token::String(text) = self.peek()? {
            self.next()?;
            // Keep a string with an invalid escape as it is, because Karapace stores a value such as `Acme\Shop`
            // without escaping the backslash.
            bytes.extend(unescape(text).unwrap_or_else(|| text.into()));
        }
        Ok(bytes)
    }

    pub(super) fn next_with_span(&mut self) -> Result<(Token<'a>, Range<usize>), Invalid> {
        self.skip_comments()?;
        let rest = self.rest();
        let (token, length) = match rest.chars().next() {
            None => (Token::End, 0),
            Some('"' | '\'') => {
                let end = closing_quote(rest).ok_or_else(|| self.error("unterminated string"))?;
                (Token::String(&rest[1..end]), end + 1)
            }
            Some(first) => match word_length(rest) {
                0 => (Token::Symbol(first), first.len_utf8()),
                length => (Token::Word(&rest[..length]), length),
            },
        };
        self.offset += length;
        Ok((token, self.offset - length..self.offset))
    }

    /// Builds an error that names the current line and column and quotes the surrounding text.
    pub(super) fn error(&self, cause: &str) -> Invalid {
        let before = self.source.get(..self.offset).unwrap_or(self.source);
        let line = before.matches('\n').count() + 1;
        let left = before.rsplit('\n').next().unwrap_or_default();
        let column = left.chars().count();
        let right = self.rest().lines().next().unwrap_or_default();
        let left = left.chars().skip(column.saturating_sub(40));
        let near: String = left.chain(right.chars().take(40)).collect();
        let column = column + 1;
        let near = near.trim();
        Invalid::new(format!(
            "{cause} (line {line}, column {column}, near `{near}`)"
        ))
    }

    fn rest(&self) -> &'a str {
        self.source.get(self.offset..).unwrap_or_default()
    }

    fn skip_comments(&mut self) -> Result<(), Invalid> {
        loop {
            let rest = self.rest().trim_start();
            self.offset = self.source.len() - rest.len();
            if rest.starts_with("//") || rest.starts_with('#') {
                self.offset += rest.find('\n').unwrap_or(rest.len());
            } else if let Some(comment) = rest.strip_prefix("/*") {
                let end = comment.find("*/");
                self.offset += end.ok_or_else(|| self.error("unterminated comment"))? + 4;
            } else {
                return Ok(());
            }
        }
    }
}

fn closing_quote(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut index = 1;
    loop {
        match *bytes.get(index)? {
            b'\n' => return None,
            b'\\' => index += 2,
            byte if byte == bytes[0] => return Some(index),
            _ => index += 1,
        }
    }
}

fn word_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let is_number = matches!(bytes, [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..]);
    let continues = |index: usize| match bytes[index] {
        b'+' | b'-' => is_number && matches!(bytes[index - 1], b'e' | b'E'),
        byte => byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'.',
    };
    (0..bytes.len()).take_while(|&i| continues(i)).count()
}

/// Replaces the escapes of a string literal. Returns `None` if an escape is invalid.
pub(super) fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = text.split_once('\\') {
        bytes.extend(plain.bytes());
        let letter = escape.chars().next().filter(char::is_ascii)?;
        text = &escape[1..];
        match letter {
            '0'..='7' => {
                text = escape;
                bytes.push(u8::try_from(digits(&mut text, 8, 3)?).ok()?);
            }
            'x' | 'X' => bytes.push(u8::try_from(digits(&mut text, 16, 2)?).ok()?),
            'u' | 'U' => {
                let code = digits(&mut text, 16, if letter == 'u' { 4 } else { 8 })?;
                bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
            }
            _ => bytes.push(b"\x07\x08\x0c\n\r\t\x0b?\\'\""["abfnrtv?\\'\"".find(letter)?]),
        }
    }
    bytes.extend(text.bytes());
    Some(bytes)
}

fn digits(text: &mut &str, radix: u32, count_max: usize) -> Option<u32> {
    let candidates = text.chars().take(count_max);
    let (digits, rest) = text.split_at(candidates.take_while(|c| c.is_digit(radix)).count());
    *text = rest;
    u32::from_str_radix(digits, radix).ok()
}
