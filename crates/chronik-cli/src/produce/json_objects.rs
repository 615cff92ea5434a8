//! Splits the input of `produce --json` into JSON objects. Objects may be written one per line, indented over several
//! lines, or as the elements of an array.
//!
//! An object on one line is passed on unchanged. In an indented object, the white space between tokens is removed, so
//! that it produces the same record as its one-line form. An object that was cut off is reported when the next object
//! starts.

use chronik_io::text::BOM;
use serde::de::IgnoredAny;

use super::input::{InputLocation, Piece};

/// The maximum size of an object. It is above the largest request that a broker accepts by default.
const OBJECT_MIB_MAX: usize = 128;
const NO_OBJECT: &str = r#"with --json, each record is an object such as {"value": "text"}; without --json, each line is a value"#;
const INCOMPLETE: &str =
    "the JSON object is incomplete: a closing quote, bracket or brace is missing";

/// A piece of input and its location, or the error that ends the input there.
pub(super) type Found = (InputLocation, Result<Piece, String>);

/// The parser's state between two lines.
#[derive(Default)]
pub(super) struct JsonObjects {
    /// The lines read so far of the unfinished object.
    text: Vec<u8>,
    first_line: u64,
    /// The nesting depth of braces and brackets in the unfinished object; 0 between objects.
    depth: usize,
    /// The last byte outside of strings that is not white space.
    previous: u8,
    is_in_array: bool,
}

impl JsonObjects {
    /// Adds the objects that end on this line to `found`. If the line has an error, only that error is added.
    pub(super) fn push(&mut self, number: u64, line: &[u8], found: &mut Vec<Found>) {
        let count = found.len();
        // Strip a byte order mark from every line, not only the first, because concatenated files can have one in the
        // middle.
        let line = line.strip_prefix(BOM).unwrap_or(line);
        if let Err((location, reason)) = self.scan(number, line, found) {
            found.truncate(count);
            found.push((location, Err(reason)));
        }
    }

    /// Returns an error if the input ends inside an object or an array.
    pub(super) fn finish(&self, last_line: u64) -> Option<Found> {
        if self.depth > 0 {
            return Some((
                InputLocation::Line(self.first_line),
                Err(INCOMPLETE.to_owned()),
            ));
        }
        let reason = "the JSON array is incomplete: its closing bracket is missing";
        self.is_in_array
            .then(|| (InputLocation::Line(last_line), Err(reason.to_owned())))
    }

    fn scan(
        &mut self,
        number: u64,
        line: &[u8],
        found: &mut Vec<Found>,
    ) -> Result<(), (InputLocation, String)> {
        let here = |reason: &str| (InputLocation::Line(number), reason.to_owned());
        let incomplete = |first_line| (InputLocation::Line(first_line), INCOMPLETE.to_owned());
        if line.contains(&0) || str::from_utf8(line).is_err() {
            return Err(here(
                "this is not UTF-8 text; save the input as UTF-8, and put binary data into value_base64",
            ));
        }
        let mut start = 0;
        let mut at = 0;
        while let Some(&byte) = line.get(at) {
            match (self.depth, byte) {
                (_, b' ' | b'\t' | b'\r') => {
                    at += 1;
                    continue;
                }
                (0, b'{') => (self.depth, self.first_line, start) = (1, number, at),
                (0, b'[') if !self.is_in_array => self.is_in_array = true,
                (0, b']') if self.is_in_array => self.is_in_array = false,
                (0, b',') if self.is_in_array => {}
                (0, _) => return Err(here(NO_OBJECT)),
                (_, b'"') => at = string_end(line, at).ok_or_else(|| incomplete(number))?,
                (1, b'{') if self.previous != b':' => return Err(incomplete(self.first_line)),
                (_, b'{') if !b":,[".contains(&self.previous) => {
                    return Err(incomplete(self.first_line));
                }
                (_, b'{' | b'[') => self.depth += 1,
                (1, b'}' | b']') => {
                    self.depth = 0;
                    found.push(self.close(number, &line[start..=at])?);
                }
                (_, b'}' | b']') => self.depth -= 1,
                _ => {}
            }
            self.previous = byte;
            at += 1;
        }
        if self.depth > 0 {
            self.text.extend_from_slice(&line[start..]);
            self.text.push(b'\n');
        }
        if self.text.len() > OBJECT_MIB_MAX << 20 {
            let reason = format!("the JSON object is larger than {OBJECT_MIB_MAX} MiB");
            return Err((InputLocation::Line(self.first_line), reason));
        }
        Ok(())
    }

    /// Completes the open object with its last part.
    fn close(&mut self, number: u64, rest: &[u8]) -> Result<Found, (InputLocation, String)> {
        let mut text = std::mem::take(&mut self.text);
        text.extend_from_slice(rest);
        if self.first_line == number && !text.contains(&b'\r') {
            return Ok((InputLocation::Line(number), Ok(text.into())));
        }
        // Validates before compacting, because removing white space could join two tokens into a valid one.
        if let Err(error) = serde_json::from_slice::<IgnoredAny>(&text) {
            let line = self.first_line + (error.line() as u64).saturating_sub(1);
            let reason = format!("invalid JSON: {}", without_position(&error.to_string()));
            return Err((InputLocation::Line(line), reason));
        }
        Ok((
            InputLocation::Line(self.first_line),
            Ok(compact(&text).into()),
        ))
    }
}

/// Removes the position from a parser's message, because that position is relative to the object and not to the input.
pub(super) fn without_position(message: &str) -> &str {
    match message.rsplit_once(" at line ") {
        Some((cause, position)) if position.contains(" column ") => cause,
        _ => message,
    }
}

/// The index of the quote that ends the string at `start`.
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Removes the white space between the tokens of valid JSON.
fn compact(json: &[u8]) -> Vec<u8> {
    let mut compact = Vec::new();
    let mut at = 0;
    while let Some(byte) = json.get(at) {
        let end = match byte {
            b'"' => string_end(json, at).expect("the JSON is valid"),
            _ => at,
        };
        if !byte.is_ascii_whitespace() {
            compact.extend_from_slice(&json[at..=end]);
        }
        at = end + 1;
    }
    compact
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the objects up to the first error, and that error, each prefixed with its line number.
    fn split(input: &str) -> Vec<String> {
        let mut objects = JsonObjects::default();
        let mut found = Vec::new();
        let mut last = 0;
        for line in input.lines() {
            last += 1;
            objects.push(last, line.as_bytes(), &mut found);
        }
        found.extend(objects.finish(last));
        let fault = found.iter().position(|(_, piece)| piece.is_err());
        found.truncate(fault.map_or(usize::MAX, |at| at + 1));
        let shown = found.into_iter().map(|(location, piece)| {
            let text = piece.map_or_else(|why| why, |text| String::from_utf8(text.into()).unwrap());
            format!("{location}: {text}")
        });
        shown.collect()
    }

    #[test]
    fn a_line_keeps_its_bytes_and_an_indented_object_becomes_one_line() {
        let input = "{\"value\": {\"a\": 1}}\n\n\u{feff}{\n  \"value\": [\n {\"b\": \"} \\\" {\"},\n {}]\n} {}";
        let expected = [
            r#"line 1: {"value": {"a": 1}}"#,
            r#"line 3: {"value":[{"b":"} \" {"},{}]}"#,
            "line 7: {}",
        ];
        assert_eq!(split(input), expected);
        assert_eq!(split("{\r \"key\": 1\r}\r"), [r#"line 1: {"key":1}"#]);
    }

    #[test]
    fn the_objects_of_an_array_are_records() {
        assert_eq!(split("[{},\n{\n}]\n[]"), ["line 1: {}", "line 2: {}"]);
    }

    #[test]
    fn an_error_names_its_line_and_its_cause() {
        for (input, fault) in [
            (
                "{\"value\":1\n{}\n{}",
                "line 1: the JSON object is incomplete",
            ),
            ("{\"key\":1,\n{}", "line 1: the JSON object is incomplete"),
            (
                "{\n\"value\":\"a\n}",
                "line 2: the JSON object is incomplete",
            ),
            ("\n{\n\"value\":", "line 2: the JSON object is incomplete"),
            ("[\n", "line 1: the JSON array is incomplete"),
            (
                "\n{\n\"value\":1 2\n}",
                "line 3: invalid JSON: expected `,` or `}`",
            ),
            ("{} text", "line 1: with --json"),
            ("[1]", "line 1: with --json"),
            ("{\0}\0", "line 1: this is not UTF-8"),
        ] {
            let found = split(input);
            assert!(found.len() == 1 && found[0].starts_with(fault), "{found:?}");
        }
    }
}
