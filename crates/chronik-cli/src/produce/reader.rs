//! The thread that reads standard input or files, because reading blocks.
//!
//! Standard input is converted to UTF-8 if it is text in another encoding. A file keeps its bytes.

use std::io;

use chronik_io::text::Lines;
use tokio::sync::mpsc;

use super::input::{Input, LineFormat, Place};
use super::json_objects::{Found, JsonObjects};
use crate::output::note;

const PIECES_AT_ONCE: usize = 1000;

/// Starts the thread, which sends as many pieces at once as it has without waiting. It ends with its
/// input, at the first fault, or when the receiver is dropped.
pub(super) fn start(input: &Input) -> mpsc::Receiver<Vec<Found>> {
    let (sender, pieces) = mpsc::channel(4);
    match input {
        Input::Lines(format) => {
            let objects = matches!(format, LineFormat::Json).then(JsonObjects::default);
            std::thread::spawn(move || read_lines(objects, &sender));
        }
        Input::Files(paths) => {
            let paths = paths.clone();
            std::thread::spawn(move || read_files(paths, &sender));
        }
    }
    pieces
}

fn read_files(paths: Vec<String>, sender: &mpsc::Sender<Vec<Found>>) {
    for path in paths {
        let piece = std::fs::read(&path).map_err(|error| format!("cannot read: {error}"));
        let pieces = vec![(Place::File(path), piece)];
        if sender.blocking_send(pieces).is_err() {
            return;
        }
    }
}

fn read_lines(mut objects: Option<JsonObjects>, sender: &mpsc::Sender<Vec<Found>>) {
    let unreadable = |number, error: io::Error| -> Found {
        let reason = format!("cannot read standard input: {error}");
        (Place::Line(number), Err(reason))
    };
    let mut lines = match Lines::open(io::stdin().lock()) {
        Ok(lines) => lines,
        Err(error) => return drop(sender.blocking_send(vec![unreadable(1, error)])),
    };
    if lines.has_unused_mark() && objects.is_none() {
        note(
            "chronik: warning: the input begins like UTF-16, but its first line is not recognised as text; the bytes are produced unchanged",
        );
    }
    let mut pieces = Vec::new();
    for number in 1.. {
        match (lines.next_line(), &mut objects) {
            (Ok(Some(line)), Some(objects)) => objects.push(number, &line, &mut pieces),
            (Ok(Some(line)), None) => {
                if number == 1 && matches!(line.trim_ascii(), b"{" | b"[") {
                    note(
                        "chronik: warning: the input looks like indented JSON, and each line becomes a record; for one record, pass --file PATH",
                    );
                }
                pieces.push((Place::Line(number), Ok(line)));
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
        // The next read might wait for the user to type.
        let is_due = pieces.len() >= PIECES_AT_ONCE || !(pieces.is_empty() || lines.has_line());
        if is_due && sender.blocking_send(std::mem::take(&mut pieces)).is_err() {
            return;
        }
    }
    let _ = sender.blocking_send(pieces);
}
