//! Reads standard input or files on a dedicated thread, because these reads block.
//!
//! Standard input is converted to UTF-8 if it begins with the byte order mark of UTF-16. Files are passed on unchanged.

use std::io;

use bytes::{Bytes, BytesMut};
use chronik_io::text::Lines;
use tokio::sync::mpsc;

use super::input::{Input, InputLocation, LineFormat};
use super::json_objects::{Found, JsonObjects};
use crate::output::note;

const PIECES_AT_ONCE: usize = 1000;
/// Lines share buffers of this size, because freeing each line on another thread costs more than copying it.
const BUFFER_BYTES: usize = 64 << 10;

/// Starts the reader thread and returns its channel. Each batch holds as many pieces as the thread could read without
/// waiting. The thread ends at the end of its input, at the first error, or when the receiver is dropped.
pub(super) fn start(input: &Input) -> mpsc::Receiver<Vec<Found>> {
    let (sender, pieces) = mpsc::channel(4);
    let started = match input {
        Input::Lines(format) => {
            let objects = matches!(format, LineFormat::Json).then(JsonObjects::default);
            chronik_io::thread::spawn("input", move || read_lines(objects, &sender))
        }
        Input::Files(paths) => {
            let paths = paths.clone();
            chronik_io::thread::spawn("input", move || read_files(paths, &sender))
        }
    };
    started.expect("a command can start its second thread");
    pieces
}

fn read_files(paths: Vec<String>, sender: &mpsc::Sender<Vec<Found>>) {
    for path in paths {
        let piece = std::fs::read(&path)
            .map(Bytes::from)
            .map_err(|error| format!("cannot read: {error}"));
        let pieces = vec![(InputLocation::File(path), piece)];
        if sender.blocking_send(pieces).is_err() {
            return;
        }
    }
}

fn read_lines(mut objects: Option<JsonObjects>, sender: &mpsc::Sender<Vec<Found>>) {
    let unreadable = |number, error: io::Error| -> Found {
        let reason = format!("cannot read standard input: {error}");
        (InputLocation::Line(number), Err(reason))
    };
    let mut lines = match Lines::open(io::stdin().lock()) {
        Ok(lines) => lines,
        Err(error) => return drop(sender.blocking_send(vec![unreadable(1, error)])),
    };
    let mut pieces = Vec::new();
    let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
    for number in 1.. {
        match (lines.next_line(), &mut objects) {
            (Ok(Some(line)), Some(objects)) => objects.push(number, &line, &mut pieces),
            (Ok(Some(line)), None) => {
                if number == 1
                    && let Some(warning) = warning(&line)
                {
                    note(&format!("chronik: warning: {warning}"));
                }
                buffer.extend_from_slice(&line);
                pieces.push((InputLocation::Line(number), Ok(buffer.split().freeze())));
            }
            (Ok(None), objects) => {
                pieces.extend(objects.as_ref().and_then(|open| open.finish(number - 1)));
                break;
            }
            (Err(error), _) => pieces.push(unreadable(number, error)),
        }
        if pieces.last().is_some_and(|(_, piece)| piece.is_err()) {
            break;
        }
        // Sends the pieces once no complete line is buffered, because the next read might wait for the user to type.
        let is_due = pieces.len() >= PIECES_AT_ONCE || !(pieces.is_empty() || lines.has_line());
        if is_due && sender.blocking_send(std::mem::take(&mut pieces)).is_err() {
            return;
        }
    }
    let _ = sender.blocking_send(pieces);
}

/// Returns a warning if the input seems to have a format in which a line is not a record, such as indented JSON. The
/// lines are produced anyway.
fn warning(first_line: &[u8]) -> Option<&'static str> {
    match str::from_utf8(first_line).ok()?.trim() {
        "{" | "[" => Some(
            "the input looks like indented JSON, and each line becomes a record; for one record, pass --file PATH",
        ),
        text if text.contains('\r') && !text.contains('\0') => Some(
            "a carriage return without a line feed does not end a record; if it should, save the input with LF or \
             CRLF line ends",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_in_another_format_gets_a_warning_and_ordinary_lines_get_none() {
        for (line, cause) in [
            (&b" { "[..], "indented JSON"),
            (b"a\rb\r", "carriage return"),
        ] {
            assert!(warning(line).unwrap().contains(cause), "{cause}");
        }
        for line in [&b""[..], b"{}", b"a\r", b"\0\0\0\x2a", b"\xff\r\xff"] {
            assert_eq!(warning(line), None, "{line:?}");
        }
    }
}
