//! Tables without borders. On a terminal that is too narrow, the last columns move below their row.

use comfy_table::{CellAlignment, Table, presets};
use unicode_width::UnicodeWidthStr as _;

use super::printable;
use super::terminal::{Terminal, wrap};

const GAP: usize = 2;
/// The last column is wrapped in its place if at least this width is left for it.
const WRAPPED_WIDTH_MIN: usize = 30;
const DETAILS_INDENT: &str = "    ";

/// Formats a table. The columns in `right` hold numbers and are right-aligned.
pub(crate) fn table(
    header: &[&str],
    right: &[usize],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let escape = |row: Vec<String>| {
        row.iter()
            .map(|cell| printable(cell).into_owned())
            .collect()
    };
    let rows: Vec<Vec<String>> = rows.into_iter().map(escape).collect();
    fit(
        header,
        right,
        &rows,
        Terminal::of_stdout().map_or(usize::MAX, |terminal| terminal.width),
    )
}

fn fit(header: &[&str], right: &[usize], rows: &[Vec<String>], width: usize) -> String {
    let full = draw(header, right, rows.iter().cloned());
    if full.lines().all(|line| line.width() <= width) {
        return full;
    }
    let cell_width = |index: usize| {
        rows.iter()
            .filter_map(|row| Some(row.get(index)?.width()))
            .max()
            .unwrap_or(0)
    };
    let mut titles = Vec::new();
    let mut used = 0;
    for (index, title) in header.iter().enumerate() {
        let column_width = title
            .split(' ')
            .map(str::len)
            .fold(cell_width(index), usize::max);
        if used + column_width > width && index > 0 {
            break;
        }
        titles.push(wrap(title, column_width, 0).join("\n"));
        used += column_width + GAP;
    }
    let shown = titles.len();
    let last_words = rows
        .iter()
        .filter_map(|row| row.get(shown))
        .flat_map(|cell| cell.split(' '));
    let wrapped_width = last_words
        .map(str::width)
        .fold(WRAPPED_WIDTH_MIN, usize::max);
    if shown + 1 == header.len() && used + wrapped_width <= width {
        titles.push(header[shown].to_owned());
        let wrapped = rows.iter().cloned().map(|mut row| {
            if let Some(last) = row.get_mut(shown) {
                *last = wrap(last, width - used, 0).join("\n");
            }
            row
        });
        return draw(&titles, right, wrapped);
    }
    let drawn = draw(
        &titles,
        right,
        rows.iter()
            .map(|row| row.iter().take(shown).cloned().collect()),
    );
    let mut lines: Vec<_> = drawn.split('\n').map(str::to_owned).collect();
    let first_row = lines.len().saturating_sub(rows.len());
    for (line, row) in lines[first_row..].iter_mut().zip(rows) {
        let cells = header
            .iter()
            .zip(row)
            .skip(shown)
            .filter(|(_, cell)| !["", "-"].contains(&cell.as_str()));
        let details: Vec<_> = cells
            .map(|(title, cell)| format!("{}: {cell}", title.to_lowercase()))
            .collect();
        if !details.is_empty() {
            let details = format!("{DETAILS_INDENT}{}", details.join("; "));
            line.extend(
                wrap(&details, width, DETAILS_INDENT.len())
                    .iter()
                    .map(|part| format!("\n{part}")),
            );
        }
    }
    lines.join("\n")
}

fn draw(
    header: &[impl ToString],
    right: &[usize],
    rows: impl Iterator<Item = Vec<String>>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header.iter().map(ToString::to_string));
    for row in rows {
        table.add_row(row);
    }
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, GAP as u16));
        if right.contains(&index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_table_wraps_its_header_then_its_last_column_and_then_moves_columns_below() {
        let header = ["NODE", "METADATA LAG", "ADDRESS", "REASON"];
        let rows = [
            ["1", "0", "kafka-1:9092", "-"],
            [
                "2",
                "12",
                "kafka-2:9092",
                "its disk has been slow for two minutes",
            ],
        ];
        let rows = rows.map(|row| row.map(str::to_owned).to_vec());
        let tables = [80, 68, 60, 20].map(|width| fit(&header, &[0, 1], &rows, width));
        expect![[r#"
            NODE  METADATA LAG  ADDRESS       REASON
               1             0  kafka-1:9092  -
               2            12  kafka-2:9092  its disk has been slow for two minutes

            NODE  METADATA  ADDRESS       REASON
                       LAG
               1         0  kafka-1:9092  -
               2        12  kafka-2:9092  its disk has been slow for two minutes

            NODE  METADATA  ADDRESS       REASON
                       LAG
               1         0  kafka-1:9092  -
               2        12  kafka-2:9092  its disk has been slow for two
                                          minutes

            NODE  METADATA
                       LAG
               1         0
                address:
                kafka-1:9092
               2        12
                address:
                kafka-2:9092;
                reason: its disk
                has been slow
                for two minutes"#]]
        .assert_eq(&tables.join("\n\n"));
    }
}
