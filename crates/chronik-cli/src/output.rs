//! Buffered standard output that ends the command quietly when the reader closes the pipe.
//!
//! Invariants: a closed pipe (`| head`) is not a failure and prints no message; every other write error is reported.
//! Lines and tables never pass a client's control characters to the terminal. Only a terminal gets wrapped lines and
//! colours.

mod table;
mod terminal;

use std::borrow::Cow;
use std::fs::{File, Permissions};
use std::io::{self, BufWriter, ErrorKind, Stdout, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;

use chronik_io::ExitCode;
use chronik_types::NodeId;
use clap::{Arg, ArgMatches};
use serde_json::json;

pub(crate) use self::table::table;
pub(crate) use self::terminal::Terminal;
use super::{Failure, Outcome};
use crate::args::{arg_of, parsed};

/// Standard output.
pub(crate) struct Output {
    writer: BufWriter<Stdout>,
    /// Whether a closed pipe ends the process at once.
    exits_when_closed: bool,
}

impl Output {
    pub(crate) fn new() -> Self {
        Self {
            writer: BufWriter::with_capacity(1 << 16, io::stdout()),
            exits_when_closed: true,
        }
    }

    /// Creates the output for a command that must clean up before it exits: a closed pipe returns a [`Failure`] with
    /// exit code 0 instead of ending the process.
    pub(crate) fn with_clean_up() -> Self {
        Self {
            exits_when_closed: false,
            ..Self::new()
        }
    }

    /// Writes bytes as they are.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        check(self.writer.write_all(bytes), self.exits_when_closed)
    }

    /// Writes one or more lines, fitted to the terminal if there is one. Control characters other than line feeds and
    /// tabs are escaped.
    pub(crate) fn line(&mut self, line: &str) -> Result<(), Failure> {
        self.bytes(for_people(line, Terminal::of_stdout()).as_bytes())
    }

    /// Like [`Self::line`], but for text that the user may copy into a file, and that is therefore never wrapped.
    pub(crate) fn document(&mut self, text: &str) -> Result<(), Failure> {
        self.bytes(for_people(text, None).as_bytes())
    }

    /// Writes a line of JSON.
    pub(crate) fn json(&mut self, value: &impl serde::Serialize) -> Result<(), Failure> {
        self.bytes(json_line(value)?.as_bytes())
    }

    /// Flushes the buffered output.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        check(self.writer.flush(), self.exits_when_closed)
    }
}

/// If standard output is a file, makes it private. Call this before printing a secret, because a shell's redirection
/// usually creates a file that all users can read.
pub(crate) fn make_private() {
    let restrict = || -> io::Result<()> {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if file.metadata()?.is_file() {
            file.set_permissions(Permissions::from_mode(0o600))?;
        }
        Ok(())
    };
    if let Err(error) = restrict() {
        note(&format!(
            "chronik: warning: the output has a secret, and cannot be made private: {error}"
        ));
    }
}

fn for_people(text: &str, terminal: Option<Terminal>) -> String {
    let text = escape(text, &['\n', '\t']);
    terminal.map_or_else(|| text.to_string(), |terminal| terminal.render(&text)) + "\n"
}

/// Serialises a value as one line of JSON, including the line feed.
pub(crate) fn json_line(value: &impl serde::Serialize) -> Result<String, Failure> {
    let mut text = serde_json::to_string(value)
        .map_err(|error| Failure::new(ExitCode::Failure, format!("cannot write JSON: {error}")))?;
    // Below a space, JSON leaves only white space unescaped. Every other unsafe character begins with one of these
    // bytes.
    let mut candidates = memchr::memchr3_iter(0x7f, 0xc2, 0xe2, text.as_bytes());
    if text.contains('\r') || candidates.any(|at| text[at..].starts_with(is_unsafe)) {
        text = escape(&text, &['\n', '\t']).into_owned();
    }
    Ok(text + "\n")
}

#[derive(clap::Args)]
struct JsonFlag {
    /// Print one line of JSON
    #[arg(long)]
    json: bool,
}

/// The flag that [`result`] reads.
pub(crate) fn json_flag() -> Arg {
    arg_of::<JsonFlag>()
}

pub(crate) fn is_json(args: &ArgMatches) -> bool {
    parsed::<JsonFlag>(args).json
}

/// Prints the result of each deletion of a topic or group, and fails if any deletion failed. `Ok(false)` means that the
/// topic or group did not exist.
pub(crate) fn deletions(
    args: &ArgMatches,
    kind: &str,
    results: &[(&String, Result<bool, String>)],
) -> Outcome {
    let mut out = Output::new();
    if is_json(args) {
        let rows = results.iter().map(|(name, result)| {
            json!({ kind: name, "deleted": *result == Ok(true), "error": result.as_ref().err() })
        });
        out.json(&rows.collect::<Vec<_>>())?;
    } else {
        for (name, result) in results {
            match result {
                Ok(true) => out.line(&format!("deleted {kind} {name}"))?,
                Ok(false) => out.line(&format!("{kind} {name} does not exist"))?,
                Err(_) => {}
            }
        }
    }
    out.flush()?;
    let failures = results
        .iter()
        .filter_map(|(_, result)| result.clone().err());
    let failures: Vec<String> = failures.collect();
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(ExitCode::Failure, failures.join("; ")))
    }
}

/// Prints the whole result of a command that has `--json`.
pub(crate) fn result(args: &ArgMatches, json: &impl serde::Serialize, text: &str) -> Outcome {
    let mut out = Output::new();
    if is_json(args) {
        out.json(json)?
    } else {
        out.line(text)?
    }
    out.flush()
}

/// Like [`result`], but for a text such as a schema or a file of settings, whose lines must stay as they are.
pub(crate) fn document(args: &ArgMatches, json: &impl serde::Serialize, text: &str) -> Outcome {
    let mut out = Output::new();
    if is_json(args) {
        out.json(json)?
    } else {
        out.document(text)?
    }
    out.flush()
}

/// Like [`result`], but adds the warnings: one line each in text, or the key `warnings` in JSON.
pub(crate) fn result_with_warnings(
    args: &ArgMatches,
    result_json: impl serde::Serialize,
    text: &str,
    warnings: &[String],
) -> Outcome {
    let json = crate::json::WithWarnings {
        result: result_json,
        warnings,
    };
    let lines = std::iter::once(text).chain(warnings.iter().map(String::as_str));
    result(args, &json, &lines.collect::<Vec<_>>().join("\n"))
}

/// Writes a line to standard error. Write errors are ignored, because there is nowhere left to report them.
pub(crate) fn note(line: &str) {
    let _ = io::stderr().write_all(for_people(line, Terminal::of_stderr()).as_bytes());
}

/// Escapes untrusted text, such as a name that a client chose, so that it is safe to print within a line.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    escape(text, &[])
}

/// Whether a character is a control character or a bidirectional override.
fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the unsafe characters, except those in `allowed`. It uses JSON's escape syntax, so that escaping a JSON text
/// does not change its meaning.
fn escape<'a>(text: &'a str, allowed: &[char]) -> Cow<'a, str> {
    let is_unsafe = |c: char| is_unsafe(c) && !allowed.contains(&c);
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            c if !is_unsafe(c) => escaped.push(c),
            '\n' | '\r' | '\t' => escaped.extend(c.escape_default()),
            c => escaped += &format!("\\u{:04x}", u32::from(c)),
        }
    }
    Cow::Owned(escaped)
}

fn check(written: io::Result<()>, exits_when_closed: bool) -> Result<(), Failure> {
    match written {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            if exits_when_closed {
                std::process::exit(0)
            } else {
                Err(Failure::new(ExitCode::Success, "standard output is closed"))
            }
        }
        Err(error) => Err(Failure::new(
            ExitCode::Failure,
            format!("cannot write to standard output: {error}"),
        )),
    }
}

/// Formats a byte count in a readable unit, such as `1.5 KiB`.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    // Counts in tenths of a unit, because one decimal is shown.
    let mut tenths = u128::from(bytes) * 10 / 1024;
    let mut unit = 0;
    while tenths >= 10_240 && unit + 1 < UNITS.len() {
        tenths /= 1024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
}

/// Formats node ids as `1,2,3`.
pub(crate) fn node_ids(nodes: impl IntoIterator<Item = NodeId>) -> String {
    let ids: Vec<_> = nodes.into_iter().map(|node| node.to_string()).collect();
    ids.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_line_escapes_exactly_the_unsafe_characters() {
        for c in '\0'..'\u{2100}' {
            let value = format!("é€{c}");
            let line = json_line(&value).ok().unwrap();
            assert_eq!(serde_json::from_str::<String>(&line).unwrap(), value);
            assert_eq!(line.trim_end().contains(c), !is_unsafe(c), "{c:?}");
        }
    }

    #[test]
    fn sizes_are_written_with_one_digit_after_the_point() {
        assert_eq!(size(0), "0 B");
        assert_eq!(size(1023), "1023 B");
        assert_eq!(size(1536), "1.5 KiB");
        assert_eq!(size(1 << 30), "1.0 GiB");
        assert_eq!(size(u64::MAX), "16383.9 PiB");
    }

    #[test]
    fn tables_have_aligned_columns_and_no_spaces_at_the_end() {
        let rows = [
            vec!["a".into(), "1".into()],
            vec!["long".into(), "20".into()],
        ];
        let text = table(&["NAME", "N"], &[1], rows);
        assert_eq!(text, "NAME   N\na      1\nlong  20");
    }
}
