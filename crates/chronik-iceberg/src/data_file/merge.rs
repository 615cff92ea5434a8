//! Copies the rows of a stored file column by column, without assembling the rows.
//!
//! Columns are only ever added, so a stored column has the same definition and repetition levels as in the current
//! schema. A column that the file lacks is filled with nulls, and those need levels too. They are derived from another
//! stored column under the nearest enclosing struct, list or map that the file has. Out of scope: a bound on the memory
//! of one row with a huge list whose items have gained hundreds of fields.

use std::collections::BTreeMap;

use bytes::Bytes;
use parquet::file::reader::{FileReader, RowGroupReader};
use parquet::file::serialized_reader::SerializedFileReader;

use super::column::{Column, Levels};
use super::layout::Layout;
use super::{FileWriter, ROW_GROUP_BYTES, Selection};
use crate::Invalid;

pub(super) const ROWS_PER_READ: usize = 1024;

/// Where the entries of a column come from.
enum Source {
    /// The file's column at this position.
    Stored(usize),
    /// The file lacks the column, so it is filled with nulls. Their levels are copied from the table's column at
    /// position `leaf`, and capped at `ancestor`, the levels of the nearest field that encloses both columns.
    Relative { leaf: usize, ancestor: Levels },
}

impl FileWriter {
    /// Adds the rows of a file that has the writer's schema, or an earlier schema of the same table.
    pub fn copy(&mut self, stored: Bytes) -> Result<(), Invalid> {
        self.copy_without(stored, &Selection::default())
    }

    /// Like [`Self::copy`], but omits the `removed` rows.
    pub fn copy_without(&mut self, stored: Bytes, removed: &Selection) -> Result<(), Invalid> {
        let file = SerializedFileReader::new(stored)?;
        let columns = file.metadata().file_metadata().schema_descr().columns();
        let ids = columns.iter().map(|column| {
            let info = column.self_type().get_basic_info();
            info.has_id().then(|| info.id())
        });
        let positions = ids.zip(0..).collect();
        let sources = sources(&self.layout, &positions, columns.len())?;
        let mut first = 0;
        for index in 0..file.num_row_groups() {
            let group = file.get_row_group(index)?;
            // Flush the buffered rows before copying a large row group, because holding two nearly full row groups
            // would double the memory use.
            if group.metadata().total_byte_size() >= ROW_GROUP_BYTES as i64 / 4 {
                self.flush()?;
            }
            let rows = usize::try_from(group.metadata().num_rows()).map_err(Invalid::new)?;
            let is_kept: Vec<_> = (first..first + rows)
                .map(|row| !removed.contains(row))
                .collect();
            first += rows;
            self.copy_group(&*group, &sources, &is_kept)?;
        }
        Ok(())
    }

    /// Copies one row group. If the table has many columns that the file lacks, their null entries can take far more
    /// memory than the row group itself. The rows are then copied in several steps.
    fn copy_group(
        &mut self,
        from: &dyn RowGroupReader,
        sources: &[Source],
        is_kept: &[bool],
    ) -> Result<(), Invalid> {
        let group = from.metadata();
        let count = |count| usize::try_from(count).map_err(Invalid::new);
        let entries = group.columns().iter().map(|column| column.num_values());
        let added = (sources.len() - group.num_columns()) * size_of::<Levels>();
        let added = added.saturating_mul(count(entries.max().unwrap_or(0))?);
        let step = is_kept.len().div_ceil(1 + added / ROW_GROUP_BYTES).max(1);
        let mut steps = is_kept.chunks(step);
        let mut readers = BTreeMap::new();
        while let Some(rows) = steps.next() {
            let before: Vec<_> = self.group.columns.iter().map(Column::len).collect();
            for (column, source) in self.group.columns.iter_mut().zip(sources) {
                let Source::Stored(position) = *source else {
                    continue;
                };
                let reader = readers.remove(&position);
                let mut reader = reader.map_or_else(|| from.get_column_reader(position), Ok)?;
                let runs = rows.chunk_by(|kept, next| kept == next);
                for run in runs.flat_map(|run| run.chunks(ROWS_PER_READ)) {
                    if run[0] {
                        self.group.bytes += column.read(&mut reader, run.len())?;
                    } else {
                        column.skip(&mut reader, run.len())?
                    }
                }
                readers.extend((steps.len() > 0).then_some((position, reader)));
            }
            self.fill_added_columns(sources, &before);
            self.flush_if_full()?;
        }
        Ok(())
    }

    /// Fills the columns that the stored file lacks with nulls. `before` holds the number of entries that each column
    /// had before the rows were copied.
    fn fill_added_columns(&mut self, sources: &[Source], before: &[usize]) {
        let group = &mut self.group;
        for (position, source) in sources.iter().enumerate() {
            let Source::Relative { leaf, ancestor } = *source else {
                continue;
            };
            let [column, relative] = group
                .columns
                .get_disjoint_mut([position, leaf])
                .expect("a relative is another column");
            let levels = relative.levels().skip(before[leaf]);
            for levels in levels.filter(|levels| levels.repetition <= ancestor.repetition) {
                group.bytes += column.push_levels(Levels {
                    definition: levels.definition.min(ancestor.definition),
                    ..levels
                });
            }
        }
    }
}

/// Determines the source of each leaf column. `stored` maps the id of each of the file's columns to its position.
fn sources(
    layout: &Layout,
    stored: &BTreeMap<Option<i32>, usize>,
    columns: usize,
) -> Result<Vec<Source>, Invalid> {
    let position = |leaf: usize| stored.get(&Some(layout.leaves[leaf].id)).copied();
    let all = 0..layout.leaves.len();
    if all.clone().filter_map(position).count() != columns {
        return Err(Invalid::new("the file has a column that the table lacks"));
    }
    let source = |leaf| {
        if let Some(position) = position(leaf) {
            return Ok(Source::Stored(position));
        }
        let ancestors = layout.ancestors(leaf).into_iter().rev();
        let ancestors =
            ancestors.map(|node| (node.leaves.clone(), node.definition, node.repetition));
        let mut ancestors = ancestors.chain([(all.clone(), 0, 0)]);
        let relative = ancestors.find_map(|(mut leaves, definition, repetition)| {
            Some(Source::Relative {
                leaf: leaves.find(|other| position(*other).is_some())?,
                ancestor: Levels {
                    definition,
                    repetition,
                },
            })
        });
        relative.ok_or_else(|| Invalid::new("the file has no columns"))
    };
    all.clone().map(source).collect()
}
