//! Records as CSV (RFC 4180), for spreadsheets.
//!
//! Invariant: no cell is a formula. Text that a spreadsheet would evaluate gets a leading apostrophe, and control
//! characters are escaped. Unlike a line of JSON, a row therefore does not preserve a record's bytes.

use chronik_types::Decimal;

use crate::field::content;
use crate::time::rfc3339;
use crate::{Columns, Decoded, Encoding, Record};

/// The characters that start a formula. Spreadsheets in East Asian locales also accept the full-width forms.
const FORMULA_STARTS: [char; 8] = [
    '=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}',
];

/// The header line.
pub fn header(columns: &Columns) -> String {
    let before = ["topic", "partition", "offset", "timestamp", "key"];
    line(&[&before[..], &columns.names(), &["value", "headers"]].concat())
}

/// The CSV line for a record. Null is an empty cell, and each record header is one line within the headers cell.
pub fn row(record: &Record<'_>, columns: &Columns) -> String {
    let text = |part: Option<Decoded<'_>>| match part {
        Some(Decoded::Json(json)) => content(json).unwrap_or_default().into_owned(),
        Some(part) => part.text().into_owned(),
        None => String::new(),
    };
    let headers = record.headers.iter().map(|header| {
        let value = header
            .value
            .as_deref()
            .map(|bytes| Encoding::Auto.decode(bytes));
        format!("{}={}", String::from_utf8_lossy(&header.key), text(value))
    });
    let mut cells = vec![
        record.topic.to_owned(),
        record.partition.to_string(),
        record.offset.to_string(),
        rfc3339(record.timestamp_ms),
        text(record.decoded_key()),
    ];
    cells.extend(
        columns
            .cells(record, usize::MAX)
            .into_iter()
            .map(Option::unwrap_or_default),
    );
    cells.push(text(record.decoded_value()));
    cells.push(headers.collect::<Vec<_>>().join("\n"));
    line(&cells.iter().map(String::as_str).collect::<Vec<_>>())
}

fn line(cells: &[&str]) -> String {
    let cells: Vec<_> = cells.iter().map(|text| cell(text)).collect();
    cells.join(",") + "\r\n"
}

fn cell(text: &str) -> String {
    if text.is_empty() || Decimal::parse_json(text).is_some() {
        return text.to_owned();
    }
    let mut cell = String::with_capacity(text.len() + 8);
    cell.push('"');
    if text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(FORMULA_STARTS) {
        cell.push('\'');
    }
    // A spreadsheet that splits cells at semicolons or tabs ignores the quotes around this cell, and starts a new cell
    // after each such separator. A formula that follows a semicolon, a tab or a line break is therefore escaped too.
    let mut is_after_separator = false;
    for c in text.chars() {
        if is_after_separator && FORMULA_STARTS.contains(&c) {
            cell.push('\'');
        }
        is_after_separator = matches!(c, ';' | '\t' | '\r' | '\n')
            || (is_after_separator && (c == '"' || c.is_whitespace()));
        match c {
            '"' => cell += "\"\"",
            '\t' | '\r' | '\n' => cell.push(c),
            c if c.is_control() => cell += &format!("\\u{:04x}", u32::from(c)),
            c => cell.push(c),
        }
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use chronik_protocol::RecordHeader;

    use super::*;

    #[test]
    fn a_formula_stays_text_and_a_number_stays_a_number() {
        for text in [
            "=1+1",
            "+1",
            "-1+2",
            "@SUM(A1)",
            " =1",
            "\t1",
            "\r1",
            "\u{ff1d}1",
        ] {
            assert_eq!(cell(text), format!("\"'{text}\""));
        }
        assert_eq!(cell("x;=1; \"@a\n-b;c-d"), "\"x;'=1; \"\"'@a\n'-b;c-d\"");
        assert_eq!(cell("-12.5"), "-12.5");
        assert_eq!(cell("a\",=1\n\x1b"), "\"a\"\",=1\n\\u001b\"");
    }

    #[test]
    fn a_row_has_the_decoded_key_and_the_chosen_fields() {
        let headers = [RecordHeader {
            key: "=h".into(),
            value: Some("v".into()),
        }];
        let record = Record {
            topic: "t",
            key: Some(&[0, 0, 0, 7]),
            headers: &headers,
            ..Record::with_value(r#"{"@a":"=b"}"#)
        };
        let columns = Columns::parse("@a, gone").unwrap();
        assert_eq!(
            header(&columns).replace('"', ""),
            "topic,partition,offset,timestamp,key,'@a,gone,value,headers\r\n"
        );
        assert_eq!(
            row(&record, &columns).trim_end(),
            r#""t",0,0,"1970-01-01T00:00:00.000Z",7,"'=b",,"{""@a"":""=b""}","'=h=v""#
        );
    }
}
