//! The options of `chronik consume` that read a record's content: `--filter`, `--search`, decoding, and CSV. `chronik
//! topic copy` selects records in the same way.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stdout};
use std::sync::{Arc, Once};

use chronik_client::FetchedRecord;
use chronik_io::Clock;
use chronik_records::{
    Columns, Decoded, Decodings, Encoding, Encodings, Filter, Record, Search, SearchIn,
};
use chronik_registry_client::Decoder;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgMatches, Command};
use tokio::sync::OnceCell;

use super::search_progress::SearchProgress;
use crate::args::{args_of, parsed, with_help};
use crate::connection::Target;
use crate::output::{note, printable};
use crate::{Failure, Outcome};

/// The maximum number of distinct reasons that are reported for records that could not be decoded.
const REASONS_MAX: usize = 100;

#[derive(clap::Args)]
pub(super) struct DecodeOptions {
    /// Print keys and values that have a schema id as JSON; this is the default on a terminal, with --csv, and if
    /// --registry-url, its variable or a profile names a registry
    #[arg(long, conflicts_with = "no_decode")]
    pub(super) decode: bool,
    /// Print CSV for a spreadsheet, in which formulas stay text
    #[arg(long, conflicts_with_all = ["json", "format", "fields"])]
    pub(super) csv: bool,
    /// Fields that --csv adds as columns, such as status,customer.id
    #[arg(long, value_name = "FIELDS", requires = "csv", value_parser = Columns::parse)]
    pub(super) columns: Option<Columns>,
}

pub(super) fn with_options(command: Command) -> Command {
    let contents = with_help::<Contents>(&[
        "Print only records whose fields match, such as 'status = \"PAID\" and total > 100'; --count and --last count \
         the matches, and a group also commits the other records",
        "Print only records with this text in their key, value or headers, in any case",
        "Print only records with this key; all partitions are searched",
        "Print, filter and search the bytes, even on a terminal or if a registry is named",
        "Decode keys for filters and output, except for --json; auto detects integers and UUIDs [default: auto for \
         filters and --csv, otherwise the bytes]",
        "Decode values in the same way; auto is text or hex",
    ]);
    command
        .args(contents)
        .mut_arg("key", |key| {
            key.conflicts_with_all(["group", "share_group"])
        })
        .args(args_of::<DecodeOptions>())
}

/// The options that select records by their contents, which several commands share. Each command has its own help.
#[derive(clap::Args)]
pub(crate) struct Contents {
    #[arg(long, value_name = "FILTER")]
    #[arg(value_parser = |text: &str| Filter::parse(text, Clock::real().wall().as_millis()))]
    pub(crate) filter: Option<Filter>,
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub(crate) search: Option<String>,
    #[arg(long, value_name = "TEXT")]
    pub(crate) key: Option<String>,
    /// Filter and search the bytes, even if they have a schema id
    #[arg(long)]
    pub(crate) no_decode: bool,
    /// How filters read keys [default: auto]
    #[arg(long, value_name = "FORMAT", value_parser = encoding())]
    pub(crate) key_format: Option<Encoding>,
    /// How filters read values [default: auto]
    #[arg(long, value_name = "FORMAT", value_parser = encoding())]
    pub(crate) value_format: Option<Encoding>,
}

impl Contents {
    pub(crate) const fn selects(&self) -> bool {
        self.filter.is_some() || self.search.is_some() || self.key.is_some()
    }
}

fn encoding() -> impl TypedValueParser<Value = Encoding> {
    PossibleValuesParser::new(Encoding::NAMED.map(|(name, _)| name)).map(|given| {
        let named = Encoding::NAMED.into_iter().find(|(name, _)| *name == given);
        named.map(|(_, encoding)| encoding).unwrap_or_default()
    })
}

/// Which records are printed, and how they are decoded.
pub(crate) struct Selection {
    filter: Filter,
    search: Search,
    /// The value of `--key`.
    wanted_key: Option<String>,
    /// `None` if all records are printed.
    progress: Option<SearchProgress>,
    key: Option<Encoding>,
    value: Option<Encoding>,
    decoder: Option<Arc<LazyDecoder>>,
    has_read: bool,
    /// Whether the output shows the records decoded with their schemas. Filters and searches always use the decoded
    /// form.
    prints_decoded: bool,
    /// The reasons for decoding failures that have already been reported.
    reasons: BTreeSet<String>,
}

impl Selection {
    pub(crate) fn new(args: &ArgMatches) -> Self {
        let contents: Contents = parsed(args);
        Self {
            progress: contents.selects().then(SearchProgress::new),
            filter: contents.filter.unwrap_or_default(),
            search: Search::new(&contents.search.unwrap_or_default(), SearchIn::All),
            wanted_key: contents.key,
            key: contents.key_format,
            value: contents.value_format,
            decoder: None,
            has_read: false,
            prints_decoded: false,
            reasons: BTreeSet::new(),
        }
    }

    /// Finds the registry, if records are to be decoded.
    pub(super) async fn connect(&mut self, args: &ArgMatches, target: Target) -> Outcome {
        let options: DecodeOptions = parsed(args);
        let is_default =
            target.registry.is_named_for_commands() && !parsed::<Contents>(args).no_decode;
        let connected = if is_default || options.decode {
            Some(Ok(Decoder::new(
                target.registry.connect_beside(&target).await?,
            )))
        } else {
            None
        };
        let may_decode = !parsed::<Contents>(args).no_decode;
        self.prints_decoded =
            connected.is_some() || (may_decode && (stdout().is_terminal() || options.csv));
        if self.prints_decoded {
            self.decoder = Some(LazyDecoder::new(target, connected));
        } else {
            self.decode_for_matching(args, target);
        }
        Ok(())
    }

    /// Finds the registry, and decodes every record for the output.
    pub(crate) async fn decode_all(&mut self, target: Target) -> Outcome {
        let decoder = Decoder::new(target.registry.connect_beside(&target).await?);
        self.decoder = Some(LazyDecoder::new(target, Some(Ok(decoder))));
        self.prints_decoded = true;
        Ok(())
    }

    /// Lets filters and searches read the records decoded with their schemas, unless `--no-decode` is given.
    pub(crate) fn decode_for_matching(&mut self, args: &ArgMatches, target: Target) {
        let contents: Contents = parsed(args);
        if !contents.no_decode && (contents.filter.is_some() || contents.search.is_some()) {
            self.decoder = Some(LazyDecoder::new(target, None));
        }
    }

    /// Whether every record matches.
    pub(crate) fn selects_all(&self) -> bool {
        self.progress.is_none()
    }

    pub(super) fn has_decoder(&self) -> bool {
        self.decoder.is_some()
    }

    /// Returns the record together with its decoded key and value. It waits only if a schema is not cached.
    pub(crate) fn decode(
        &self,
        record: FetchedRecord,
    ) -> impl Future<Output = (FetchedRecord, Decodings)> + Send + use<> {
        let decoder = self.decoder.clone();
        let encodings = self.encodings();
        async move {
            let decodings = match decoder {
                Some(decoder) => decoder.decode(&view(&record, encodings)).await,
                None => Decodings::default(),
            };
            (record, decodings)
        }
    }

    pub(crate) fn matches(&mut self, record: &FetchedRecord, decodings: &Decodings) -> bool {
        self.has_read = true;
        self.report_undecoded(&self.decoded(record, decodings));
        let is_match = self.is_match(record, decodings);
        if let Some(progress) = &mut self.progress {
            progress.count(is_match);
        }
        is_match
    }

    /// Like [`Self::matches`], but the record is not counted.
    pub(crate) fn is_match(&mut self, record: &FetchedRecord, decodings: &Decodings) -> bool {
        let record = self.decoded(record, decodings);
        self.wanted_key
            .as_ref()
            .is_none_or(|key| record.key == Some(key.as_bytes()))
            && self.filter.matches(&record)
            && self.search.matches(&record)
    }

    /// Returns why a filter or search sees only the bytes of a record with a schema id, if its schema was not found.
    pub(crate) fn missing_schema(
        &self,
        record: &FetchedRecord,
        decodings: &Decodings,
    ) -> Option<String> {
        if let Some(Err(failure)) = self.decoder.as_ref()?.connected.get() {
            return Decoder::has_schema_id(&view(record, self.encodings()))
                .then(|| failure.message.clone());
        }
        let mut parts = decodings.key.iter().chain(&decodings.value);
        parts.find(|part| part.format.is_none())?.json.clone().err()
    }

    fn decoded<'a>(&self, record: &'a FetchedRecord, decodings: &'a Decodings) -> Record<'a> {
        Record {
            decodings: Some(decodings),
            ..view(record, self.encodings())
        }
    }

    /// Warns of a key or value that could not be decoded, because a filter would otherwise skip the record silently.
    fn report_undecoded(&mut self, record: &Record<'_>) {
        for (part, decoding) in [
            ("key", record.key_decoding()),
            ("value", record.value_decoding()),
        ] {
            if let Some(Err(reason)) = decoding.map(|decoding| &decoding.json)
                && self.reasons.len() < REASONS_MAX
                && self.reasons.insert(reason.clone())
            {
                let Record {
                    topic,
                    partition,
                    offset,
                    ..
                } = record;
                note(&format!(
                    "chronik: warning: the {part} at offset {offset} of {topic}-{partition}, and any like it, is not \
                     decoded: {}",
                    printable(reason)
                ));
            }
        }
    }

    fn encodings(&self) -> Encodings {
        Encodings {
            key: self.key.unwrap_or_default(),
            value: self.value.unwrap_or_default(),
        }
    }

    /// The record as it is printed.
    pub(crate) fn view<'a>(
        &self,
        record: &'a FetchedRecord,
        decodings: &'a Decodings,
    ) -> Record<'a> {
        Record {
            decodings: self.prints_decoded.then_some(decodings),
            ..view(record, self.encodings())
        }
    }

    /// Returns a copy of the record for text output, with its key and value replaced by their decoded text. Only a part
    /// that has an explicit format or a schema id is replaced. Returns `None` if neither part has one.
    pub(super) fn as_text(
        &self,
        record: &FetchedRecord,
        view: &Record<'_>,
    ) -> Option<FetchedRecord> {
        let has_key = self.key.is_some() || view.key_decoding().is_some();
        let has_value = self.value.is_some() || view.value_decoding().is_some();
        let mut decoded = (has_key || has_value).then(|| record.clone())?;
        let text = |part: Decoded<'_>| match part {
            Decoded::Json(json) => printable(json).into_owned().into(),
            part => part.text().into_owned().into(),
        };
        if has_key {
            decoded.key = view.decoded_key().map(text);
        }
        if has_value {
            decoded.value = view.decoded_value().map(text);
        }
        Some(decoded)
    }

    /// Prints a note if nothing has matched, and one that lists the filter's fields that no record had. A misspelt
    /// field matches nothing, and the empty output would otherwise look like a correct result.
    pub(crate) fn finish(&self) {
        if let Some(progress) = &self.progress {
            progress.finish();
        }
        if let Some(missing) = self.missing_fields().filter(|_| self.has_read) {
            note(&format!(
                "note: no record that was read has the field {missing}"
            ));
        }
    }

    /// The filter's fields that no record has had, if there are any.
    pub(crate) fn missing_fields(&self) -> Option<String> {
        let missing = self.filter.missing_fields().join(", ");
        (!missing.is_empty()).then(|| printable(&missing).into_owned())
    }

    /// For a caller that retries a record without its schema: the next record looks for the registry again if that has
    /// failed, and no note says that bytes are read instead.
    pub(crate) fn reconnect_decoder(&mut self) {
        if let Some(decoder) = &mut self.decoder {
            if matches!(decoder.connected.get(), Some(Err(_))) {
                *decoder = LazyDecoder::new(decoder.target.clone(), None);
            }
            decoder.failure_note.call_once(|| {});
        }
    }
}

/// A decoder that, unless already connected, connects to the registry at the first record that may have a schema id.
/// Topics without schemas therefore never wait for the registry.
struct LazyDecoder {
    target: Target,
    connected: OnceCell<Result<Decoder, Failure>>,
    failure_note: Once,
}

impl LazyDecoder {
    fn new(target: Target, connected: Option<Result<Decoder, Failure>>) -> Arc<Self> {
        Arc::new(Self {
            target,
            connected: OnceCell::new_with(connected),
            failure_note: Once::new(),
        })
    }

    async fn decode(&self, record: &Record<'_>) -> Decodings {
        if Decoder::may_have_schema_id(record) {
            self.connected
                .get_or_init(|| Box::pin(self.connect()))
                .await;
        }
        match self.connected.get() {
            Some(Ok(decoder)) => return decoder.decode(record).await,
            Some(Err(failure)) if Decoder::has_schema_id(record) => {
                self.failure_note.call_once(|| {
                    note(&format!(
                        "note: records that appear to have a schema id are printed as bytes, and filters and \
                         searches read those: {}",
                        printable(&failure.message)
                    ));
                })
            }
            Some(Err(_)) | None => {}
        }
        Decodings::default()
    }

    async fn connect(&self) -> Result<Decoder, Failure> {
        Ok(Decoder::new(
            self.target.registry.connect_beside(&self.target).await?,
        ))
    }
}

fn view(record: &FetchedRecord, encodings: Encodings) -> Record<'_> {
    Record {
        topic: &record.topic,
        partition: record.partition.get(),
        offset: record.offset.get(),
        timestamp_ms: record.timestamp.as_millis(),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: &record.headers,
        uncommitted: None,
        encodings,
        decodings: None,
    }
}
