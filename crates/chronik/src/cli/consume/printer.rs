//! Prints and counts the records of `chronik consume`.

use std::future::ready;

use chronik_client::{ClientError, FetchedRecord, Fetcher};
use clap::ArgMatches;

use super::super::format::{Field, Format};
use super::super::output::Output;
use super::super::record_json::Printed;
use super::super::{Failure, Outcome};

pub(super) struct Printer {
    /// `None` prints JSON.
    format: Option<Format>,
    null: String,
    out: Output,
    /// `--count`
    limit: Option<u64>,
    pub(super) printed: u64,
}

impl Printer {
    pub(super) fn new(args: &ArgMatches, limit: Option<u64>) -> Self {
        let shown = [
            ("show-timestamp", Field::Date),
            ("show-topic", Field::Topic),
            ("show-partition", Field::Partition),
            ("show-offset", Field::Offset),
            ("show-key", Field::Key),
            ("show-headers", Field::Headers),
        ];
        let fields = shown.iter().filter(|(name, _)| args.get_flag(name));
        let mut fields: Vec<_> = fields.map(|(_, field)| *field).collect();
        fields.push(Field::Value);
        let format = args.get_one::<Format>("format").cloned();
        let format = format.unwrap_or_else(|| Format::tabbed(&fields));
        let null: &String = args.get_one("null-value").expect("clap has a default");
        Self {
            format: Some(format).filter(|_| !args.get_flag("json")),
            null: null.clone(),
            out: Output::with_clean_up(),
            limit,
            printed: 0,
        }
    }

    /// Whether `--count` records have been printed.
    pub(super) fn is_done(&self) -> bool {
        self.limit.is_some_and(|limit| self.printed >= limit)
    }

    pub(super) fn print(&mut self, record: &FetchedRecord) -> Outcome {
        self.printed += 1;
        let Some(format) = &self.format else {
            return self.out.json(&Printed(record));
        };
        let mut line = Vec::new();
        format.print(record, &self.null, &mut line);
        self.out.bytes(&line)
    }

    pub(super) fn flush(&mut self) -> Outcome {
        self.out.flush()
    }

    /// The fetcher's next record. Flushes the output before it waits.
    pub(super) async fn next(
        &mut self,
        fetcher: &mut Fetcher,
    ) -> Result<Result<Option<FetchedRecord>, ClientError>, Failure> {
        tokio::select! {
            biased;
            next = fetcher.next() => Ok(next),
            () = ready(()) => {
                self.flush()?;
                Ok(fetcher.next().await)
            }
        }
    }
}
