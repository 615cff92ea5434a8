//! Prints and counts the records of `chronik consume`.
//!
//! Another thread writes the output, so that a slow reader delays neither heartbeats nor signals.

use std::future::ready;

use chronik_client::{ClientError, FetchedRecord, Fetcher};
use chronik_io::ExitCode;
use chronik_io::task::BoxFuture;
use chronik_records::json_line::Printed;
use chronik_records::{Columns, Decodings, csv};
use clap::ArgMatches;
use tokio::task::{JoinHandle, spawn_blocking};

use super::super::format::{Field, Format};
use super::super::output::{self, Output, json_line};
use super::super::{Failure, Outcome};
use super::Options;
use super::selection::DecodeOptions;
use super::selection::Selection;
use crate::args::parsed;

/// No further record is fetched while this much output is waiting to be written.
const BUFFER_BYTES: usize = 1 << 16;

enum Style {
    Text(Format),
    Json,
    Csv(Columns),
}

pub(super) struct Printer {
    pub(super) selection: Selection,
    style: Style,
    null: String,
    /// A fetched record that is waiting for its schemas before it can be printed. Every flush finishes printing it
    /// first, because a group member may commit its offset after the flush.
    decoding: Option<BoxFuture<'static, (FetchedRecord, Decodings)>>,
    /// Output that is not being written yet.
    buffer: Vec<u8>,
    /// The write in progress, whose bytes precede `buffer`.
    writing: Option<JoinHandle<Outcome>>,
    /// The value of `--count`.
    limit: Option<u64>,
    pub(super) printed: u64,
}

impl Printer {
    pub(super) fn new(args: &ArgMatches, limit: Option<u64>) -> Self {
        let options: Options = parsed(args);
        let decode: DecodeOptions = parsed(args);
        let shown = [
            (options.show_timestamp, Field::Date),
            (options.show_topic, Field::Topic),
            (options.show_partition, Field::Partition),
            (options.show_offset, Field::Offset),
            (options.show_key, Field::Key),
            (options.show_headers, Field::Headers),
        ];
        let fields = shown.iter().filter(|(is_shown, _)| *is_shown);
        let mut fields: Vec<_> = fields.map(|(_, field)| *field).collect();
        fields.push(Field::Value);
        let format = options.format.clone();
        let format = format.unwrap_or_else(|| Format::tabbed(&fields));
        let null = &options.null_value;
        let columns: Columns = decode.columns.clone().unwrap_or_default();
        let (first_line, style) = match (output::is_json(args), decode.csv) {
            (true, _) => (String::new(), Style::Json),
            (_, true) => (csv::header(&columns), Style::Csv(columns)),
            _ => (String::new(), Style::Text(format)),
        };
        Self {
            selection: Selection::new(args),
            style,
            null: null.clone(),
            buffer: first_line.into_bytes(),
            decoding: None,
            writing: None,
            limit,
            printed: 0,
        }
    }

    /// Whether `--count` records have been printed.
    pub(super) fn is_done(&self) -> bool {
        self.limit.is_some_and(|limit| self.printed >= limit)
    }

    /// The number of records still needed to reach `--count`.
    pub(super) fn remaining(&self) -> Option<u64> {
        self.limit.map(|limit| limit.saturating_sub(self.printed))
    }

    /// Adds a record to the buffer if it matches. If this future is cancelled, the next flush adds the record.
    pub(super) async fn print(&mut self, record: FetchedRecord) -> Outcome {
        if !self.selection.has_decoder() {
            return self.append(&record, &Decodings::default());
        }
        self.decoding = Some(Box::pin(self.selection.decode(record)));
        self.finish_decoding().await
    }

    async fn finish_decoding(&mut self) -> Outcome {
        let Some(decoding) = &mut self.decoding else {
            return Ok(());
        };
        let (record, decodings) = decoding.await;
        self.decoding = None;
        self.append(&record, &decodings)
    }

    fn append(&mut self, record: &FetchedRecord, decodings: &Decodings) -> Outcome {
        if !self.selection.matches(record, decodings) {
            return Ok(());
        }
        self.printed += 1;
        let view = self.selection.view(record, decodings);
        match &self.style {
            Style::Text(format) => {
                let decoded = self.selection.as_text(record, &view);
                format.print(
                    decoded.as_ref().unwrap_or(record),
                    &self.null,
                    &mut self.buffer,
                );
            }
            Style::Json => self.buffer.extend(json_line(&Printed(view))?.as_bytes()),
            Style::Csv(columns) => self.buffer.extend(csv::row(&view, columns).as_bytes()),
        }
        Ok(())
    }

    /// Waits until everything is written. This method and the methods below are cancel-safe.
    pub(super) async fn flush(&mut self) -> Outcome {
        self.finish_decoding().await?;
        self.start_write().await?;
        self.finish_write().await
    }

    /// Returns the fetcher's next record. Flushes the output before waiting for one.
    pub(super) async fn next(
        &mut self,
        fetcher: &mut Fetcher,
    ) -> Result<Result<Option<FetchedRecord>, ClientError>, Failure> {
        if self.decoding.is_some() {
            self.finish_decoding().await?;
            if self.is_done() {
                return Ok(Ok(None));
            }
        }
        if self.buffer.len() >= BUFFER_BYTES {
            self.start_write().await?;
        }
        tokio::select! {
            biased;
            next = fetcher.next() => Ok(next),
            () = ready(()) => {
                self.flush().await?;
                Ok(fetcher.next().await)
            }
        }
    }

    async fn start_write(&mut self) -> Outcome {
        self.finish_write().await?;
        if !self.buffer.is_empty() {
            let bytes = std::mem::take(&mut self.buffer);
            self.writing = Some(spawn_blocking(move || {
                let mut out = Output::with_clean_up();
                out.bytes(&bytes).and_then(|()| out.flush())
            }));
        }
        Ok(())
    }

    async fn finish_write(&mut self) -> Outcome {
        let Some(writing) = &mut self.writing else {
            return Ok(());
        };
        let written = writing.await.unwrap_or_else(|error| {
            let text = format!("cannot write to standard output: {error}");
            Err(Failure::new(ExitCode::Internal, text))
        });
        self.writing = None;
        if written.is_err() {
            // Discards the buffer, because writing it after a failed write would leave a gap in the output.
            self.buffer.clear();
        }
        written
    }
}
