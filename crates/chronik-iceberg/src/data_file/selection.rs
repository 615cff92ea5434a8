//! Finds the rows of a stored file that have certain values, decoding only the columns that are compared.

use bytes::Bytes;
use parquet::file::reader::FileReader;
use parquet::file::serialized_reader::SerializedFileReader;

use super::Value;
use super::column::Column;
use super::merge::ROWS_PER_READ;
use crate::{Invalid, Primitive};

/// A set of rows of one file.
#[derive(Debug, Default)]
pub struct Selection {
    /// A bit for each row.
    words: Vec<u64>,
}

impl Selection {
    /// Selects the rows in which any of `columns` has a value that `is_wanted` accepts. The columns are given by id,
    /// and must be top-level columns of integers or bytes.
    pub fn of(
        stored: Bytes,
        columns: &[(i32, Primitive)],
        mut is_wanted: impl FnMut(&Value<'_>) -> bool,
    ) -> Result<Self, Invalid> {
        let file = SerializedFileReader::new(stored)?;
        let mut selection = Self::default();
        for (id, kind) in columns {
            let position = file
                .metadata()
                .file_metadata()
                .schema_descr()
                .columns()
                .iter()
                .position(|column| {
                    let info = column.self_type().get_basic_info();
                    info.has_id() && info.id() == *id
                });
            let position = position.ok_or_else(|| Invalid::new("the file lacks a column"))?;
            let mut row = 0;
            for index in 0..file.num_row_groups() {
                let group = file.get_row_group(index)?;
                let rows = usize::try_from(group.metadata().num_rows()).map_err(Invalid::new)?;
                let mut reader = group.get_column_reader(position)?;
                for done in (0..rows).step_by(ROWS_PER_READ) {
                    let mut column = Column::new(*kind);
                    column.read(&mut reader, ROWS_PER_READ.min(rows - done))?;
                    for value in column.rows() {
                        if !selection.contains(row) && is_wanted(&value) {
                            selection.insert(row);
                        }
                        row += 1;
                    }
                }
            }
        }
        Ok(selection)
    }

    /// Returns the values of the selected rows in an integer column. A null is returned as -1.
    pub fn integers(&self, stored: Bytes, column: (i32, Primitive)) -> Result<Vec<i64>, Invalid> {
        let mut values = Vec::new();
        let mut row = 0;
        Self::of(stored, &[column], |value| {
            values.extend(self.contains(row).then(|| match value {
                Value::Int(value) => i64::from(*value),
                Value::Long(value) => *value,
                _ => -1,
            }));
            row += 1;
            false
        })?;
        Ok(values)
    }

    fn insert(&mut self, row: usize) {
        self.words.resize(self.words.len().max(row / 64 + 1), 0);
        self.words[row / 64] |= 1 << (row % 64);
    }

    pub(super) fn contains(&self, row: usize) -> bool {
        self.words
            .get(row / 64)
            .is_some_and(|word| word & (1 << (row % 64)) != 0)
    }

    pub fn count(&self) -> i64 {
        self.words
            .iter()
            .map(|word| i64::from(word.count_ones()))
            .sum()
    }
}
