//! The options of `chronik consume` that read a record's content: `--filter`, `--search`, the encodings, and CSV.

use chronik_client::FetchedRecord;
use chronik_io::Clock;
use chronik_records::{Columns, Decoded, Encoding, Encodings, Filter, Record, Search, SearchIn};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches};

use crate::output::{note, printable};

pub(super) fn options() -> [Arg; 6] {
    let option = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(value).help(help)
    };
    let encoding = |name, help| {
        let names = PossibleValuesParser::new(Encoding::NAMED.map(|(name, _)| name));
        option(name, "FORMAT", help).value_parser(names.map(|given| {
            let named = Encoding::NAMED.into_iter().find(|(name, _)| *name == given);
            named.map(|(_, encoding)| encoding).unwrap_or_default()
        }))
    };
    [
        option(
            "filter",
            "FILTER",
            "Print only records whose fields match, such as 'status = \"PAID\" and total > 100'; --count and --last count the matches, and a group also commits the other records",
        )
        .value_parser(|text: &str| Filter::parse(text, Clock::real().wall().as_millis())),
        option(
            "search",
            "TEXT",
            "Print only records with this text in their key, value or headers, in any case",
        )
        .allow_hyphen_values(true),
        encoding(
            "key-format",
            "Decode keys for filters and output, except for --json; auto detects integers and UUIDs [default: auto for filters and --csv, otherwise the bytes]",
        ),
        encoding("value-format", "Decode values in the same way; auto is text or hex"),
        Arg::new("csv")
            .long("csv")
            .action(ArgAction::SetTrue)
            .conflicts_with_all(["json", "format", "fields"])
            .help("Print CSV for a spreadsheet, in which formulas stay text"),
        option(
            "columns",
            "FIELDS",
            "Fields that --csv adds as columns, such as status,customer.id",
        )
        .requires("csv")
        .value_parser(Columns::parse),
    ]
}

/// Which records are printed, and how they are decoded.
pub(super) struct Selection {
    filter: Filter,
    search: Search,
    key: Option<Encoding>,
    value: Option<Encoding>,
    has_read: bool,
}

impl Selection {
    pub(super) fn new(args: &ArgMatches) -> Self {
        let search = args.get_one::<String>("search").map_or("", String::as_str);
        Self {
            filter: args.get_one("filter").cloned().unwrap_or_default(),
            search: Search::new(search, SearchIn::All),
            key: args.get_one("key-format").copied(),
            value: args.get_one("value-format").copied(),
            has_read: false,
        }
    }

    pub(super) fn matches(&mut self, record: &FetchedRecord) -> bool {
        let record = self.view(record);
        self.has_read = true;
        self.filter.matches(&record) && self.search.matches(&record)
    }

    pub(super) fn view<'a>(&self, record: &'a FetchedRecord) -> Record<'a> {
        Record {
            topic: &record.topic,
            partition: record.partition.get(),
            offset: record.offset.get(),
            timestamp_ms: record.timestamp.as_millis(),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &record.headers,
            uncommitted: None,
            decodings: None,
            encodings: Encodings {
                key: self.key.unwrap_or_default(),
                value: self.value.unwrap_or_default(),
            },
        }
    }

    /// The record with the text of the parts that have an encoding; `None` if no part has one.
    pub(super) fn decode(&self, record: &FetchedRecord) -> Option<FetchedRecord> {
        self.key.or(self.value)?;
        let (view, mut decoded) = (self.view(record), record.clone());
        let text = |part: Decoded<'_>| part.text().into_owned().into();
        if self.key.is_some() {
            decoded.key = view.decoded_key().map(text);
        }
        if self.value.is_some() {
            decoded.value = view.decoded_value().map(text);
        }
        Some(decoded)
    }

    /// A misspelt field matches nothing, which would look like a correct result.
    pub(super) fn note_missing_fields(&self) {
        let missing = self.filter.missing_fields().join(", ");
        if self.has_read && !missing.is_empty() {
            note(&format!(
                "note: no record that was read has the field {}",
                printable(&missing)
            ));
        }
    }
}
