//! Decodes all text that a user supplies: UTF-8, or UTF-16 with a byte order mark. No encoding is guessed, because a
//! wrong guess would change a name or a password.
//!
//! [`decode`], [`decode_secret`] and [`decode_config`] take a whole file, and [`Lines`] takes a stream. Errors never
//! quote the input, which may be a secret. Out of scope: binary input (payloads, key stores, cluster secrets), whose
//! bytes are used unchanged.

mod lines;

use std::fmt;

pub use self::lines::Lines;

/// The byte order mark in UTF-8, with which Windows editors begin a file.
pub const BOM: &[u8] = b"\xef\xbb\xbf";

/// The error for input that is not text in its encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotText {
    /// The number of the first invalid line, starting at 1.
    line: u64,
    encoding: &'static str,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, encoding } = self;
        write!(
            f,
            "line {line} is not {encoding} text; save the file as UTF-8"
        )
    }
}

impl std::error::Error for NotText {}

/// The text of a file without its byte order mark. Line ends are unchanged.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without its mark is valid UTF-8, but full of NUL characters.
    match text.find(|c| c == '\0' || (has_errors && c == char::REPLACEMENT_CHARACTER)) {
        None => Ok(text.into_owned()),
        Some(at) => Err(NotText {
            line: text[..at].split('\n').count() as u64,
            encoding: encoding.name(),
        }),
    }
}

/// A password or token: the text of a file without its final line ends.
pub fn decode_secret(bytes: &[u8]) -> Result<String, NotText> {
    Ok(decode(bytes)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// Whether a secret has leading or trailing white space or a line break, which is easy to overlook. That white space
/// still counts as part of the secret.
pub fn has_stray_white_space(secret: &str) -> bool {
    secret.trim() != secret || secret.contains(['\r', '\n'])
}

/// Whether a secret is a placeholder that a shell, a template engine or the reader of an example should have replaced:
/// `${NAME}` or `{{ name }}` anywhere in it, or a form such as `$NAME`, `$(command)`, `%NAME%` or `<name>` as its whole
/// text.
pub fn is_placeholder(secret: &[u8]) -> bool {
    let text = String::from_utf8_lossy(secret);
    let text = text.trim().trim_matches(['"', '\'']);
    let contains = |open: &str, close: &str| {
        text.split(open).skip(1).any(|rest| {
            let inner = rest.split_once(close).map(|(inner, _)| inner);
            inner.is_some_and(is_expression)
        })
    };
    let enclosed = |open: &str, close: &str| text.strip_prefix(open)?.strip_suffix(close);
    contains("${", "}")
        || contains("{{", "}}")
        || enclosed("$", "").is_some_and(is_variable)
        || enclosed("${", "}")
            .is_some_and(|name| name.starts_with(|c: char| c.is_ascii_alphabetic()))
        || [("%", "%"), ("@", "@"), ("__", "__"), ("#{", "}#")]
            .into_iter()
            .any(|(open, close)| enclosed(open, close).is_some_and(is_variable))
        || enclosed("<%=", "%>").is_some()
        || enclosed("$(", ")").is_some_and(is_expression)
        || enclosed("<", ">").is_some_and(is_expression)
}

/// Whether the text is the name of an environment variable, in upper case or with an underscore.
fn is_variable(text: &str) -> bool {
    let is_name = text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_upper_case = !text.contains(|c: char| c.is_ascii_lowercase());
    is_name && is_expression(text) && (is_upper_case || text.contains('_'))
}

/// Whether the text begins with a name, as the inside of a placeholder does. Random punctuation rarely does.
fn is_expression(text: &str) -> bool {
    let text = text.trim_start_matches([' ', '-', '.']);
    let name = text
        .chars()
        .take_while(|c| c.is_ascii_alphanumeric() || *c == '_');
    !text.starts_with(|c: char| c.is_ascii_digit()) && name.count() >= 2
}

/// The text of a configuration file, with line feeds as line ends.
pub fn decode_config(bytes: &[u8]) -> Result<String, NotText> {
    Ok(decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_told_from_passwords_with_punctuation() {
        for text in [
            "${ADMIN_PASSWORD}",
            "\"${ADMIN_PASSWORD:-x}\"\r\n",
            "prod-${SECRET}-2",
            "{{ .Values.password }}",
            "${{ secrets.KAFKA }}",
            "$ADMIN_PASSWORD",
            "$admin_password",
            "$(cat /run/secret)",
            "%PASSWORD%",
            "${K8S_PASSWORD}",
            "$S3_KEY",
            "{{ k8s_password }}",
            "${X}",
            "__PASSWORD__",
            "@PASSWORD@",
            "#{PASSWORD}#",
            "<%= @password %>",
            "<your password>",
        ] {
            assert!(is_placeholder(text.as_bytes()), "{text}");
        }
        for text in [
            "",
            "$",
            "%",
            "pa$$word",
            "$ecret",
            "x${7}",
            "a{{",
            "$2a$10$abc",
            "<3>",
            "50%off%",
        ] {
            assert!(!is_placeholder(text.as_bytes()), "{text}");
        }
    }

    /// A text in every supported encoding.
    pub(super) fn encoded(text: &str) -> Vec<Vec<u8>> {
        let marked = format!("\u{feff}{text}");
        vec![
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.into_bytes(),
            text.into(),
        ]
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "name=M\u{fc}ller \u{1f600}\r\nb=2\rc=3\r\n";
        for bytes in encoded(text) {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
            assert_eq!(decode_secret(&bytes).unwrap(), text.trim_end());
            let config = decode_config(&bytes).unwrap();
            assert_eq!(config, "name=M\u{fc}ller \u{1f600}\nb=2\nc=3\n");
        }
    }

    #[test]
    fn one_stray_byte_is_refused_instead_of_changing_the_other_lines() {
        let error = decode_config(b"m\xc3\xbcller\n# caf\xe9")
            .unwrap_err()
            .to_string();
        assert_eq!(error, "line 2 is not UTF-8 text; save the file as UTF-8");
    }

    #[test]
    fn a_secret_keeps_its_spaces() {
        assert_eq!(decode_secret(b" a b \n").unwrap(), " a b ");
        let stray = ["a b", "a ", " a", "a\nb"].map(has_stray_white_space);
        assert_eq!(stray, [false, true, true, true]);
    }

    #[test]
    fn mixed_or_truncated_encodings_are_rejected_with_the_line_number() {
        let error = |bytes: &[u8]| decode_config(bytes).unwrap_err().to_string();
        assert!(error(b"a=1\nb\0=\0\n\0").starts_with("line 2 is not UTF-8"));
        assert!(error(b"\xff\xfea\0\n\0b").starts_with("line 2 is not UTF-16"));
        assert!(error(b"\xff\xfe\0\xd8a\0").starts_with("line 1 is not UTF-16"));
        assert!(error(b"a\0=\0b\0").starts_with("line 1 is not UTF-8"));
    }
}
