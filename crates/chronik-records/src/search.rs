//! Text search in records. It matches every form in which the console displays a record.
//!
//! The search text and the record are compared both literally and in a normal form. Normalising converts the text to
//! lower case, decodes JSON escapes, removes white space next to JSON punctuation, and collapses other white space to
//! one space. Decoded integers and UUIDs are searched as text. A search text that consists of pairs of hex digits is
//! also compared with the raw bytes. Out of scope: Unicode normalisation, and regular expressions.

use std::cmp::Reverse;

use memchr::memmem::Finder;
use serde::Deserialize;

use crate::{Decoded, Encoding, Record};

const ANCHORS_MAX: usize = 4;

/// The parts of a record that are searched.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub enum SearchIn {
    /// Key, value and headers.
    #[default]
    All,
    /// The key.
    Key,
    /// The value.
    Value,
    /// The headers, each as `name=value`, `name: value` and `name value`.
    Headers,
}

/// A text to find in records.
#[derive(Clone, Debug)]
pub struct Search {
    within: SearchIn,
    /// The search text with its ASCII letters in lower case.
    literal: Finder<'static>,
    /// The longest ASCII words of the search text. A record that lacks one of these words can match only if it contains
    /// a Unicode escape.
    anchors: Vec<Finder<'static>>,
    unicode_escape: Finder<'static>,
    /// The normal forms of the search text. There can be two, because a backslash may either start an escape or be
    /// literal.
    normal_forms: Vec<Finder<'static>>,
    hex: Option<Finder<'static>>,
    /// Whether the hex digits in the search text are separated by spaces. Such a text is unlikely to be a number or a
    /// word, so it is also compared with the raw bytes of parts that are not displayed as hex.
    is_hex_spaced: bool,
    /// The separators to try between a header's name and its value.
    separators: Vec<&'static str>,
    lowercase: Vec<u8>,
    normal: String,
}

impl Search {
    /// Creates a search for `text`. An empty text matches every record.
    pub fn new(text: &str, within: SearchIn) -> Self {
        let finder = |bytes: &[u8]| Finder::new(bytes).into_owned();
        let lowercase = text.to_ascii_lowercase();
        let words = lowercase.split(|c: char| !c.is_ascii_alphanumeric());
        let mut anchors: Vec<_> = words.filter(|_| !text.contains('\\')).collect();
        anchors.sort_by_key(|word| Reverse(word.len()));
        anchors.truncate(ANCHORS_MAX);
        // A search text with JSON punctuation is trimmed, because a line that is copied from indented JSON begins and
        // ends with white space.
        let trimmed = if text.contains(is_punctuation) {
            text.trim()
        } else {
            text
        };
        let mut forms = [true, false]
            .map(|has_escapes| {
                let mut form = String::new();
                normalize(trimmed, has_escapes, &mut form);
                form
            })
            .to_vec();
        forms.dedup();
        let separators = ["=", ": ", " "].into_iter();
        let separators =
            separators.filter(|between| *between == "=" || text.contains([':', ' ', '\t', '\n']));
        Self {
            within,
            literal: finder(lowercase.as_bytes()),
            anchors: anchors.iter().map(|word| finder(word.as_bytes())).collect(),
            unicode_escape: finder(b"\\u"),
            normal_forms: forms.iter().map(|form| finder(form.as_bytes())).collect(),
            hex: hex_bytes(text).map(|bytes| finder(&bytes)),
            is_hex_spaced: text.split_whitespace().nth(1).is_some(),
            separators: separators.collect(),
            lowercase: Vec::new(),
            normal: String::new(),
        }
    }

    /// Whether any searched part of the record contains the text.
    pub fn matches(&mut self, record: &Record<'_>) -> bool {
        let within = self.within;
        let is_searched = |part| within == SearchIn::All || within == part;
        self.literal.needle().is_empty()
            || (is_searched(SearchIn::Key) && self.finds_in_part(record.key, record.decoded_key()))
            || (is_searched(SearchIn::Value)
                && self.finds_in_part(record.value, record.decoded_value()))
            || (is_searched(SearchIn::Headers)
                && record
                    .headers
                    .iter()
                    .any(|header| self.finds_in_header(&header.key, header.value.as_deref())))
    }

    fn finds_in_part(&mut self, bytes: Option<&[u8]>, decoded: Option<Decoded<'_>>) -> bool {
        let Some((bytes, decoded)) = bytes.zip(decoded) else {
            return false;
        };
        let is_hex = matches!(decoded, Decoded::Hex(_));
        let hex = self.hex.as_ref().filter(|_| is_hex || self.is_hex_spaced);
        hex.is_some_and(|hex| hex.find(bytes).is_some())
            || match decoded {
                Decoded::Text(text) => self.finds(&text),
                Decoded::Json(json) => self.finds(json),
                Decoded::Hex(_) => self.finds_literally(bytes),
                // The raw bytes of a number are not searched as text, because the user could not see such a match.
                Decoded::Integer(_) | Decoded::Uuid(_) => self.finds(&decoded.text()),
            }
    }

    fn finds_in_header(&mut self, name: &[u8], value: Option<&[u8]>) -> bool {
        let decoded = value.map(|bytes| Encoding::Auto.decode(bytes));
        let text = decoded.as_ref().map(Decoded::text).unwrap_or_default();
        let name = String::from_utf8_lossy(name);
        (0..self.separators.len())
            .any(|index| self.finds(&[&*name, self.separators[index], &*text].concat()))
            || self.finds_in_part(value, decoded.clone())
    }

    fn finds_literally(&mut self, bytes: &[u8]) -> bool {
        self.lowercase.clear();
        self.lowercase.extend_from_slice(bytes);
        self.lowercase.make_ascii_lowercase();
        self.literal.find(&self.lowercase).is_some()
    }

    pub(crate) fn finds(&mut self, text: &str) -> bool {
        if self.finds_literally(text.as_bytes()) {
            return true;
        }
        let has = |finder: &Finder<'_>| finder.find(&self.lowercase).is_some();
        if !self.anchors.iter().all(has) && !has(&self.unicode_escape) {
            return false;
        }
        normalize(text, true, &mut self.normal);
        let mut forms = self.normal_forms.iter();
        forms.any(|form| form.find(self.normal.as_bytes()).is_some())
    }
}

const fn is_punctuation(c: char) -> bool {
    matches!(c, '{' | '}' | '[' | ']' | ',' | ':' | '"')
}

fn normalize(text: &str, has_escapes: bool, normal: &mut String) {
    normal.clear();
    let mut chars = text.chars();
    let mut is_after_space = false;
    while let Some(mut c) = chars.next() {
        if c == '\\'
            && has_escapes
            && let Some((decoded, rest)) = unescape(chars.as_str())
        {
            c = decoded;
            chars = rest.chars();
        }
        if c.is_whitespace() {
            is_after_space = true;
            continue;
        }
        if is_after_space && !is_punctuation(c) && !normal.ends_with(is_punctuation) {
            normal.push(' ');
        }
        is_after_space = false;
        match c {
            c if c.is_ascii() => normal.push(c.to_ascii_lowercase()),
            // The two lower-case forms of sigma are one letter.
            '\u{3c2}' => normal.push('\u{3c3}'),
            c => normal.extend(c.to_lowercase()),
        }
    }
    if is_after_space && !normal.ends_with(is_punctuation) {
        normal.push(' ');
    }
}

/// Decodes the escape sequence at the start of `text`, which begins after the backslash. Returns the character and the
/// remaining text.
fn unescape(text: &str) -> Option<(char, &str)> {
    let (kind, rest) = text.split_at_checked(1)?;
    let c = match kind {
        "\"" => '"',
        "\\" => '\\',
        "/" => '/',
        "n" | "r" | "t" | "f" => ' ',
        "u" => {
            let (first, rest) = code_unit(rest)?;
            if let Some(c) = char::from_u32(first.into()) {
                return Some((c, rest));
            }
            let (second, rest) = code_unit(rest.strip_prefix("\\u")?)?;
            return Some((char::decode_utf16([first, second]).next()?.ok()?, rest));
        }
        _ => return None,
    };
    Some((c, rest))
}

fn code_unit(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.split_at_checked(4)?;
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}

/// Parses hex digits such as `ff 00` or `ff00` into bytes.
fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    let words: Vec<_> = text.split_whitespace().collect();
    let mut bytes = Vec::new();
    for word in &words {
        if !word.len().is_multiple_of(2) || (words.len() > 1 && word.len() > 2) {
            return None;
        }
        for pair in word.as_bytes().chunks(2) {
            let digit = |index: usize| char::from(pair[index]).to_digit(16);
            bytes.push((digit(0)? * 16 + digit(1)?) as u8);
        }
    }
    (!bytes.is_empty()).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::RecordHeader;

    use super::*;

    fn finds(text: &str, record: &Record<'_>) -> bool {
        Search::new(text, SearchIn::All).matches(record)
    }

    #[test]
    fn json_is_found_with_any_indentation_escapes_and_case() {
        let compact = r#"{"status":"PAID","name":"M\u00fcller","n":[1,2],"url":"a\/b","path":"C:\\new","face":"\ud83d\ude00","note":"two\nlines \"quoted\""}"#;
        let indented = "{\n  \"status\" : \"PAID\",\n  \"name\" : \"Müller\",\n  \"n\" : [ 1, 2 ],\n  \"url\": \
                        \"a/b\", \"path\": \"C:\\\\new\", \"face\": \"\u{1f600}\", \"note\": \"two\\nlines \
                        \\\"quoted\\\"\"\n}";
        for record in [compact, indented].map(Record::with_value) {
            for text in [
                r#""status": "PAID""#,
                r#""status":"paid""#,
                "  \"status\": \"PAID\",\n  \"name\": \"Müller\",\n",
                "\"n\": [    1,    2  ",
                "Müller",
                "MÜLLER",
                r"M\u00FCller",
                "a/b",
                r"C:\new",
                r"C:\\new",
                "\u{1f600}",
                r#"two lines "quoted""#,
            ] {
                assert!(finds(text, &record), "{text}");
            }
            for text in [
                "Muller",
                "PA ID",
                "twolines",
                r#""status": "OPEN""#,
                "\\u",
                "\\ud83d\\u",
            ] {
                assert_eq!(
                    finds(text, &record),
                    record.value == Some(compact.as_bytes()) && text.starts_with('\\'),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn decoded_keys_and_hex_are_found_as_they_are_shown() {
        let key = 0x4142_i64.to_be_bytes();
        let record = Record {
            key: Some(&key),
            value: Some(b"\xff\0\x01Avro"),
            ..Record::default()
        };
        for text in ["16706", "00 41 42", "ff 00", "FF0001", "avro"] {
            assert!(finds(text, &record), "{text}");
        }
        for text in ["AB", "4142", "00 ff"] {
            assert!(!finds(text, &record), "{text}");
        }
        assert!(!finds("42", &Record::with_value("B")));
        assert!(finds("7b 22", &Record::with_value(r#"{"a":1}"#)));
    }

    #[test]
    fn a_search_covers_the_chosen_parts() {
        let header = |key: &'static str, value: &'static [u8]| RecordHeader {
            key: key.into(),
            value: Some(value.into()),
        };
        let headers = [header("Trace", b"abc"), header("attempt", &[0, 0, 0, 3])];
        let record = Record {
            key: Some(b"\xffKeys"),
            headers: &headers,
            ..Record::with_value("Value")
        };
        let parts = [
            SearchIn::All,
            SearchIn::Key,
            SearchIn::Value,
            SearchIn::Headers,
        ];
        let found = |text| parts.map(|within| Search::new(text, within).matches(&record));
        assert_eq!(found("kEY"), [true, true, false, false]);
        assert_eq!(found("value"), [true, false, true, false]);
        for text in ["trace=AB", "trace: abc", "trace\nabc", "attempt=3"] {
            assert_eq!(found(text), [true, false, false, true], "{text}");
        }
        assert_eq!(found("keysvalue"), [false; 4]);
        assert_eq!(found(""), [true; 4]);
    }
}
