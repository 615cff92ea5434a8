//! Selected fields of a record, as the cells of a table.

use crate::Record;
use crate::field::{self, Field};
use crate::syntax::{Cursor, SyntaxError};

const COLUMNS_MAX: usize = 16;

/// A list of fields.
#[derive(Clone, Debug, Default)]
pub struct Columns(Vec<Field>);

impl Columns {
    /// Parses a comma-separated list of fields.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut cursor = Cursor::new(text)?;
        let mut fields = Vec::new();
        while !cursor.skip_spaces().rest().is_empty() {
            if fields.len() == COLUMNS_MAX {
                return Err(cursor.error(format!("at most {COLUMNS_MAX} columns are allowed")));
            }
            fields.push(Field::parse(&mut cursor)?);
            if !cursor.skip_spaces().symbol(",") && !cursor.rest().is_empty() {
                return Err(cursor.expected("a comma"));
            }
        }
        Ok(Self(fields))
    }

    /// The fields as they were written.
    pub fn names(&self) -> Vec<&str> {
        self.0.iter().map(|field| field.name.as_str()).collect()
    }

    /// Returns the text of each field, with commas between multiple values, or `None` if the record lacks the field. A
    /// text longer than `bytes_max` is truncated, and ends with an ellipsis.
    pub fn cells(&self, record: &Record<'_>, bytes_max: usize) -> Vec<Option<String>> {
        let mut cells = vec![None::<String>; self.0.len()];
        field::visit(&self.0, record, &mut |index, value| {
            let value = value.unwrap_or("null");
            match &mut cells[index] {
                Some(cell) if cell.len() > bytes_max => {}
                Some(cell) => cell.extend([", ", value]),
                cell => *cell = Some(value.to_owned()),
            }
        });
        for cell in cells
            .iter_mut()
            .flatten()
            .filter(|cell| cell.len() > bytes_max)
        {
            let end = (0..=bytes_max).rfind(|end| cell.is_char_boundary(*end));
            *cell = format!("{}\u{2026}", &cell[..end.unwrap_or(0)]);
        }
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_hold_exact_text_and_are_cut_between_characters() {
        let record = Record::with_value(
            r#"{"id":9007199254740993,"a,b":"M\u00fcller","none":null,"items":[{"n":1},{"n":2}],"long":"ééééééééé"}"#,
        );
        let columns =
            Columns::parse(r#"id, "a,b",none, gone , items.n, items[1], long, $offset,"#).unwrap();
        assert_eq!(columns.names()[..3], ["id", "\"a,b\"", "none"]);
        let cells = columns.cells(&record, 17);
        let cells: Vec<_> = cells
            .iter()
            .map(|cell| cell.as_deref().unwrap_or("-"))
            .collect();
        assert_eq!(
            cells,
            [
                "9007199254740993",
                "Müller",
                "null",
                "-",
                "1, 2",
                r#"{"n":2}"#,
                "éééééééé…",
                "0"
            ]
        );
    }

    #[test]
    fn a_malformed_or_long_list_is_refused() {
        assert_eq!(Columns::parse("a b").unwrap_err().position, 3);
        assert_eq!(Columns::parse(&"a,".repeat(17)).unwrap_err().position, 33);
    }
}
