//! One page of an export, in the formats of `chronik consume`.

use chronik_records::json_line::Printed;
use chronik_records::{Record, csv};
use serde::Deserialize;

use super::scanner::Scanner;
use super::transactions::Transaction;
use super::{Scan, content};
use crate::api::{Call, Outcome, bodies, respond};
use crate::error::ApiError;

/// The size limit of a page. Chosen fields can repeat parts of a record, so a CSV line can be much larger than its
/// record.
const TEXT_BYTES_MAX: usize = 64 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Export {
    scan: Scan,
    format: Format,
    /// Whether the records of aborted and open transactions are exported too.
    #[serde(default)]
    uncommitted: bool,
}

#[derive(Deserialize, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Format {
    Json,
    Csv,
}

pub(in crate::api) async fn export(call: &Call) -> Outcome {
    let Export {
        mut scan,
        format,
        uncommitted,
    } = call.body()?;
    let mut scanner = Scanner::for_whole_records(call, &mut scan).await?;
    let mut records = scanner.run(!uncommitted).await?;
    let match_count = records.len();
    records.retain(|found| uncommitted || found.is_committed());
    let mut text = String::new();
    for found in &records {
        let Some(record) = found.record() else {
            continue;
        };
        let state = found.transaction.filter(|_| !found.is_committed());
        let record = Record {
            uncommitted: state.map(Transaction::name),
            decodings: found.decodings(),
            ..content::view(record, scanner.encodings)
        };
        text += &match format {
            Format::Json => {
                serde_json::to_string(&Printed(record)).expect("a record has only string keys")
                    + "\n"
            }
            Format::Csv => csv::row(&record, &scanner.columns),
        };
        if text.len() > TEXT_BYTES_MAX {
            let text = "these records are too large for an export; choose fewer columns, or use `chronik consume`";
            return Err(ApiError::invalid(text));
        }
        tokio::task::consume_budget().await;
    }
    respond(bodies::Export {
        coverage: scanner.coverage(),
        count: records.len(),
        skipped: match_count - records.len(),
        header: (format == Format::Csv).then(|| csv::header(&scanner.columns)),
        text,
    })
}
