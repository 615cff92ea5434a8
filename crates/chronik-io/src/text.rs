//! Decodes all text that a user supplies: UTF-8, UTF-16 or UTF-32, with or without a byte order mark.
//!
//! [`decode`], [`decode_secret`] and [`decode_config`] take a whole file, and [`Lines`] takes a stream. Errors never
//! quote the input, which may be a secret. Out of scope: binary input (payloads, key stores, cluster secrets), whose
//! bytes are used unchanged.

mod encoding;
mod lines;

use std::fmt;

use self::encoding::Encoding;
pub use self::lines::Lines;

/// The byte order mark in UTF-8, with which Windows editors begin a file.
pub const BOM: &[u8] = b"\xef\xbb\xbf";

/// The error for input that is invalid in its detected encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotText {
    /// The number of the first invalid line, starting at 1.
    line: u64,
    encoding: &'static str,
}

impl NotText {
    /// The error for invalid bytes that follow the valid text `before`.
    fn after(before: &[u8], encoding: &'static str) -> Self {
        let line = before.split(|byte| *byte == b'\n').count() as u64;
        Self { line, encoding }
    }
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
    if let Some(encoding) = Encoding::marked(bytes) {
        return encoding.decode(&bytes[encoding.width()..]);
    }
    let unmarked = Encoding::guessed(bytes).and_then(|encoding| encoding.decode(bytes).ok());
    if let Some(text) = unmarked.filter(|text| is_mostly_ascii(text) && !text.contains(is_binary)) {
        return Ok(text);
    }
    let bytes = bytes.strip_prefix(BOM).unwrap_or(bytes);
    match str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => Err(NotText::after(&bytes[..error.valid_up_to()], "UTF-8")),
    }
}

/// A password or token: the text of a file without its final line ends.
pub fn decode_secret(bytes: &[u8]) -> Result<String, NotText> {
    let text = decode(bytes)?;
    let secret = text.trim_start_matches('\u{feff}');
    Ok(secret.trim_end_matches(['\r', '\n']).to_owned())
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

/// The text of a configuration file, with line feeds as line ends. Invalid UTF-8 is read as ISO 8859-1,
/// which is the encoding of Java properties.
pub fn decode_config(bytes: &[u8]) -> Result<String, NotText> {
    let text = match decode(bytes) {
        Err(_) if Encoding::marked(bytes).is_none() => {
            let bytes = bytes.strip_prefix(BOM).unwrap_or(bytes);
            bytes.iter().copied().map(char::from).collect()
        }
        decoded => decoded?,
    };
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    match text.find('\0') {
        Some(at) => Err(NotText::after(&text.as_bytes()[..at], "UTF-8")),
        None => Ok(text),
    }
}

/// Whether bytes are mostly ASCII in UTF-16 of either byte order.
pub fn resembles_utf16(bytes: &[u8]) -> bool {
    let pairs = bytes.as_chunks::<2>().0;
    let is_ascii = |pair: &&[u8; 2]| matches!(pair, [0, b' '..=b'~'] | [b' '..=b'~', 0]);
    pairs.len() >= 2 && pairs.iter().filter(is_ascii).count() * 2 > pairs.len()
}

/// Whether a character indicates binary data. The ESC character does not, because log files contain colour codes.
fn is_binary(c: char) -> bool {
    c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\x0c' | '\x1b')
}

/// Whether most characters are ASCII. Most byte pairs are valid UTF-16, so without a byte order mark only ASCII text is
/// evidence of that encoding.
fn is_mostly_ascii(text: &str) -> bool {
    let ascii = text.chars().filter(char::is_ascii).count();
    ascii * 2 > text.chars().count()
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

    /// A text in every encoding, with and without a byte order mark.
    pub(super) fn encoded(text: &str) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for text in [format!("\u{feff}{text}"), text.to_owned()] {
            let units = || text.encode_utf16();
            let chars = || text.chars().map(u32::from);
            all.push(units().flat_map(u16::to_le_bytes).collect());
            all.push(units().flat_map(u16::to_be_bytes).collect());
            all.push(chars().flat_map(u32::to_le_bytes).collect());
            all.push(chars().flat_map(u32::to_be_bytes).collect());
            all.push(text.into_bytes());
        }
        all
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
    fn only_a_configuration_may_be_latin_1() {
        assert_eq!(decode_config(b"a\nb=\xe9").unwrap(), "a\nb=\u{e9}");
        let error = decode_secret(b"a\nb=\xe9").unwrap_err().to_string();
        assert_eq!(error, "line 2 is not UTF-8 text; save the file as UTF-8");
    }

    #[test]
    fn a_secret_keeps_its_spaces_and_a_single_nul_is_not_taken_for_utf_16() {
        assert_eq!(decode_secret(b" a b \n").unwrap(), " a b ");
        let stray = ["a b", "a ", " a", "a\nb"].map(has_stray_white_space);
        assert_eq!(stray, [false, true, true, true]);
        assert_eq!(decode_secret(b"a\0bcde").unwrap(), "a\0bcde");
    }

    #[test]
    fn mixed_or_truncated_encodings_are_rejected_with_the_line_number() {
        let error = |bytes: &[u8]| decode_config(bytes).unwrap_err().to_string();
        assert!(error(b"a=1\nb\0=\0\n\0").starts_with("line 2 is not UTF-8"));
        assert!(error(b"\xff\xfea\0\n\0b").starts_with("line 2 is not UTF-16"));
        assert!(error(b"\xff\xfe\0\xd8a\0").starts_with("line 1 is not UTF-16"));
        // A single line feed byte after UTF-16 text, as a Unix tool would append it, is ignored.
        assert_eq!(decode_config(b"\xff\xfea\0\n").unwrap(), "a");
    }
}
