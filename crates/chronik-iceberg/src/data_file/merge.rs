//! Copies the rows of a stored file, column by column, without building them.
//!
//! Columns are only added, so a stored column has the levels that it has in the current schema. One that the file
//! lacks is null wherever its nearest stored ancestor is present. A stored column of that ancestor says where.

use std::collections::BTreeMap;

use bytes::Bytes;
use parquet::file::reader::{FileReader, RowGroupReader};
use parquet::file::serialized_reader::SerializedFileReader;

use super::FileWriter;
use super::column::{Column, Levels};
use super::layout::Layout;
use crate::Invalid;

const ROWS_PER_READ: usize = 1024;

/// Where the entries of a column come from.
enum Source {
    /// The file's column at this position.
    Stored(usize),
    /// The table's column at the position `leaf`, down to the levels of the common ancestor.
    Relative { leaf: usize, ancestor: Levels },
}

impl FileWriter {
    /// Adds the rows of a file that has this schema or an earlier one of the table.
    pub fn copy(&mut self, stored: Bytes) -> Result<(), Invalid> {
        let file = SerializedFileReader::new(stored)?;
        let columns = file.metadata().file_metadata().schema_descr().columns();
        let ids = columns.iter().map(|column| {
            let info = column.self_type().get_basic_info();
            info.has_id().then(|| info.id())
        });
        let sources = sources(&self.layout, &ids.zip(0..).collect())?;
        for index in 0..file.num_row_groups() {
            let group = file.get_row_group(index)?;
            // Two nearly full row groups would double the memory.
            if group.metadata().total_byte_size() >= super::ROW_GROUP_BYTES as i64 / 4 {
                self.flush()?;
            }
            self.copy_group(&*group, &sources)?;
            self.flush_if_full()?;
        }
        Ok(())
    }

    fn copy_group(&mut self, from: &dyn RowGroupReader, sources: &[Source]) -> Result<(), Invalid> {
        let rows = usize::try_from(from.metadata().num_rows()).map_err(Invalid::new)?;
        let group = &mut self.group;
        let before: Vec<_> = group.columns.iter().map(Column::len).collect();
        for (column, source) in group.columns.iter_mut().zip(sources) {
            if let Source::Stored(position) = source {
                let mut reader = from.get_column_reader(*position)?;
                for start in (0..rows).step_by(ROWS_PER_READ) {
                    group.bytes += column.read(&mut reader, ROWS_PER_READ.min(rows - start))?;
                }
            }
        }
        for (position, source) in sources.iter().enumerate() {
            let Source::Relative { leaf, ancestor } = *source else {
                continue;
            };
            let [column, relative] = (group.columns.get_disjoint_mut([position, leaf]))
                .expect("a relative is another column");
            let levels = relative.levels().skip(before[leaf]);
            for levels in levels.filter(|levels| levels.repetition <= ancestor.repetition) {
                group.bytes += column.push_levels(Levels {
                    definition: levels.definition.min(ancestor.definition),
                    ..levels
                });
            }
        }
        Ok(())
    }
}

/// `stored` has the position of each column of the file by its id.
fn sources(layout: &Layout, stored: &BTreeMap<Option<i32>, usize>) -> Result<Vec<Source>, Invalid> {
    let position = |leaf: usize| stored.get(&Some(layout.leaves[leaf].id)).copied();
    let all = 0..layout.leaves.len();
    if all.clone().filter_map(position).count() != stored.len() {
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
