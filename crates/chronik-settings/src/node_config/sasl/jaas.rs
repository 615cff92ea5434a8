//! Parses the value of `sasl.jaas.config`: one login module with its options.
//!
//! ```text
//! CLASS required|requisite|sufficient|optional [NAME=VALUE]... ;
//! ```
//! Names and values may be quoted, and Java's comments are skipped. An error never quotes the text,
//! which holds passwords.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// A login module's class and options.
pub(super) struct LoginModule {
    pub(super) class: String,
    pub(super) options: BTreeMap<String, String>,
}

enum Token {
    Text(String),
    Equals,
    Semicolon,
}

pub(super) fn parse(text: &str) -> Result<LoginModule, &'static str> {
    let tokens = tokenize(text)?;
    let [Token::Text(class), Token::Text(flag), rest @ ..] = &tokens[..] else {
        return Err("must begin with a login module's class and a control flag such as `required`");
    };
    if !CONTROL_FLAGS.iter().any(|f| f.eq_ignore_ascii_case(flag)) {
        return Err("the control flag must be required, requisite, sufficient or optional");
    }
    let mut rest = rest;
    let mut options = BTreeMap::new();
    loop {
        match rest {
            [
                Token::Text(name),
                Token::Equals,
                Token::Text(value),
                more @ ..,
            ] => {
                options.insert(name.clone(), value.clone());
                rest = more;
            }
            [Token::Semicolon] => {
                let class = class.clone();
                return Ok(LoginModule { class, options });
            }
            [Token::Semicolon, ..] => return Err("must contain exactly one login module"),
            [] => return Err("must end with a semicolon"),
            _ => return Err("each option must have the form NAME=\"VALUE\""),
        }
    }
}

fn tokenize(text: &str) -> Result<Vec<Token>, &'static str> {
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(first) = chars.next() {
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => tokens.push(Token::Text(quoted(first, &mut chars)?)),
            '/' if chars.next_if_eq(&'/').is_some() => {
                while chars.next_if(|c| *c != '\n').is_some() {}
            }
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.next().ok_or("a comment is not closed")? != '*'
                    || chars.next_if_eq(&'/').is_none()
                {}
            }
            _ if first.is_whitespace() => {}
            _ => {
                let mut word = String::from(first);
                let is_in_word = |c: &char| !c.is_whitespace() && !"=;\"'".contains(*c);
                word.extend(std::iter::from_fn(|| chars.next_if(is_in_word)));
                tokens.push(Token::Text(word));
            }
        }
    }
    Ok(tokens)
}

/// Reads up to the closing quote, with the escapes of Java's `StreamTokenizer`.
fn quoted(quote: char, chars: &mut Peekable<Chars<'_>>) -> Result<String, &'static str> {
    const UNCLOSED: &str = "a quote is not closed";
    let mut text = String::new();
    loop {
        let character = match chars.next().ok_or(UNCLOSED)? {
            closing if closing == quote => return Ok(text),
            '\\' => match chars.next().ok_or(UNCLOSED)? {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                first @ '0'..='7' => octal(first, chars),
                other => other,
            },
            other => other,
        };
        text.push(character);
    }
}

/// Reads an octal escape: up to three digits, with a value of at most 0o377.
fn octal(first: char, chars: &mut Peekable<Chars<'_>>) -> char {
    let more = std::iter::from_fn(|| chars.next_if(|c| c.is_digit(8)));
    let digits = std::iter::once(first).chain(more.take(if first <= '3' { 2 } else { 1 }));
    char::from(digits.fold(0, |value, digit| value * 8 + (digit as u8 - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_may_be_quoted_escaped_and_commented() {
        let text = r#"a.B REQUIRED // comment
            user_a="x y;=\"\\\101" /* user_b="**" **/ "user_c@d" = 'e"' user_f=g-1;"#;
        let module = parse(text).unwrap();
        assert_eq!(module.class, "a.B");
        let options = module.options.iter();
        let options: Vec<_> = options.map(|(k, v)| format!("{k}|{v}")).collect();
        assert_eq!(
            options,
            [r#"user_a|x y;="\A"#, r#"user_c@d|e""#, "user_f|g-1"]
        );
    }

    #[test]
    fn a_broken_entry_is_refused() {
        for (text, cause) in [
            ("", "must begin"),
            ("a.B needed;", "control flag"),
            ("a.B required x=\"y\"", "semicolon"),
            ("a.B required x;", "NAME="),
            ("a.B required x=\"y;", "quote"),
            ("a.B required /* ;", "comment"),
            ("a.B required; c.D required;", "exactly one"),
        ] {
            let error = parse(text).err().unwrap();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
