//! Writes rows as a Parquet file in memory.
//!
//! Keeps: every field has its Iceberg id. Beside the file, it holds one row group and no reference to its input.

mod column;
mod layout;
mod merge;
mod selection;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::statistics::Statistics as ChunkStatistics;
use parquet::file::writer::SerializedFileWriter;

use self::column::{Column, Levels};
use self::layout::{Layout, Node, Shape};
use crate::manifest::Statistics;
use crate::{Invalid, Schema};

pub use self::selection::Selection;

/// A longer string is cut for its bounds.
const BOUND_BYTES_MAX: usize = 32;
/// What the library keeps of each column of an encoded row group, until the file ends.
const CHUNK_METADATA_BYTES: usize = 600;
/// The memory of a row group before it is encoded.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// Manifests have statistics for this many columns, as Iceberg's own writers do.
const STATISTICS_COLUMNS_MAX: usize = 100;

/// The value of a column or of a part of it.
#[derive(Clone, PartialEq, Debug)]
pub enum Value<'a> {
    Null,
    Boolean(bool),
    /// Also a date.
    Int(i32),
    /// Also a timestamp.
    Long(i64),
    Double(f64),
    /// Without its scale.
    Decimal(i128),
    /// Also a string, which must be UTF-8.
    Bytes(Cow<'a, [u8]>),
    /// The fields in their order; those that are left out at the end are null.
    Struct(Vec<Value<'a>>),
    List(Vec<Value<'a>>),
    /// Keys and values.
    Map(Vec<[Value<'a>; 2]>),
}

/// Reserved once a file has a full row group. glibc maps a block of this size by itself, so unused pages cost
/// nothing, while a buffer that doubles would leave its former blocks in the heap.
const LARGE_FILE_BYTES: usize = 48 << 20;

/// A whole Parquet file.
#[derive(Clone, Debug)]
pub struct DataFile {
    pub bytes: Bytes,
    pub statistics: Statistics,
}

/// A file that takes rows. It must be dropped after an error.
pub struct FileWriter {
    layout: Layout,
    group: RowGroup,
    file: SerializedFileWriter<Vec<u8>>,
}

/// The rows that are not encoded yet.
struct RowGroup {
    columns: Vec<Column>,
    bytes: usize,
}

impl FileWriter {
    pub fn new(schema: &Schema) -> Result<Self, Invalid> {
        let (layout, message) = Layout::of(schema)?;
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_statistics_truncate_length(Some(BOUND_BYTES_MAX))
            .set_dictionary_page_size_limit(256 << 10);
        let columns = layout.leaves.iter().map(|leaf| Column::new(leaf.kind));
        Ok(Self {
            group: RowGroup {
                columns: columns.collect(),
                bytes: 0,
            },
            layout,
            file: SerializedFileWriter::new(Vec::new(), message, Arc::new(properties.build()))?,
        })
    }

    /// Adds a row, which has the form of [`Value::Struct`].
    pub fn push(&mut self, row: &[Value<'_>]) -> Result<(), Invalid> {
        self.group.add_fields(&self.layout.fields, row, 0)?;
        self.flush_if_full()
    }

    /// The size of the row groups that are encoded.
    pub fn encoded_bytes(&self) -> usize {
        self.file.bytes_written()
    }

    /// The same with the rows that are not encoded yet, which is usually more than the file will have.
    pub fn held_bytes(&self) -> usize {
        let chunks = self.file.flushed_row_groups().len() * self.layout.leaves.len();
        self.encoded_bytes() + self.group.bytes + chunks * CHUNK_METADATA_BYTES
    }

    pub fn finish(mut self) -> Result<DataFile, Invalid> {
        self.flush()?;
        let statistics = statistics(&self.layout, self.file.flushed_row_groups());
        let mut bytes = self.file.into_inner()?;
        bytes.shrink_to_fit();
        Ok(DataFile {
            bytes: bytes.into(),
            statistics,
        })
    }

    fn flush_if_full(&mut self) -> Result<(), Invalid> {
        match self.group.bytes >= ROW_GROUP_BYTES {
            true => {
                let bytes = self.file.inner_mut();
                bytes.reserve(LARGE_FILE_BYTES.saturating_sub(bytes.len()));
                self.flush()
            }
            false => Ok(()),
        }
    }

    fn flush(&mut self) -> Result<(), Invalid> {
        if std::mem::take(&mut self.group.bytes) == 0 {
            return Ok(());
        }
        let mut group = self.file.next_row_group()?;
        for (column, leaf) in self.group.columns.iter_mut().zip(&self.layout.leaves) {
            let mut chunk = group.next_column()?.expect("the layout has this column");
            std::mem::replace(column, Column::new(leaf.kind)).encode(chunk.untyped())?;
            chunk.close()?;
        }
        group.close()?;
        Ok(())
    }
}

impl RowGroup {
    fn add_fields(
        &mut self,
        fields: &[Node],
        values: &[Value<'_>],
        repetition: i16,
    ) -> Result<(), Invalid> {
        if values.len() > fields.len() {
            return Err(Invalid::new("a row has more values than columns"));
        }
        let values = values.iter().chain(std::iter::repeat(&Value::Null));
        (fields.iter().zip(values)).try_for_each(|(node, value)| self.add(node, value, repetition))
    }

    /// `repetition` is the level of the first entry that the value adds to each of its columns.
    fn add(&mut self, node: &Node, value: &Value<'_>, repetition: i16) -> Result<(), Invalid> {
        let mismatch = || Invalid::new(format!("a value does not fit the column {}", node.id));
        let present = Levels {
            definition: node.definition,
            repetition,
        };
        let of_item = |index| match index {
            0 => repetition,
            _ => node.repetition + 1,
        };
        match (&node.shape, value) {
            (_, Value::Null) if node.required => return Err(mismatch()),
            (_, Value::Null) => self.add_absent(node, node.definition - 1, repetition),
            (Shape::Leaf, value) => {
                let added = self.columns[node.leaves.start].push(present, value);
                self.bytes += added.ok_or_else(mismatch)?;
            }
            (Shape::Struct(fields), Value::Struct(values)) => {
                self.add_fields(fields, values, repetition)?;
            }
            (Shape::Repeated(parts), Value::List(items)) if parts.len() == 1 => {
                for (index, item) in items.iter().enumerate() {
                    self.add(&parts[0], item, of_item(index))?;
                }
                if items.is_empty() {
                    self.add_absent(node, node.definition, repetition);
                }
            }
            (Shape::Repeated(parts), Value::Map(entries)) if parts.len() == 2 => {
                for (index, entry) in entries.iter().enumerate() {
                    self.add_fields(parts, entry, of_item(index))?;
                }
                if entries.is_empty() {
                    self.add_absent(node, node.definition, repetition);
                }
            }
            (Shape::Struct(_) | Shape::Repeated(_), _) => return Err(mismatch()),
        }
        Ok(())
    }

    fn add_absent(&mut self, node: &Node, definition: i16, repetition: i16) {
        for column in &mut self.columns[node.leaves.clone()] {
            self.bytes += column.push_levels(Levels {
                definition,
                repetition,
            });
        }
    }
}

/// Null counts of top-level columns, and bounds of strings and of those that Parquet stores as integers.
fn statistics(layout: &Layout, groups: &[RowGroupMetaData]) -> Statistics {
    let mut all = Statistics {
        rows: groups.iter().map(RowGroupMetaData::num_rows).sum(),
        ..Statistics::default()
    };
    let top_level = (layout.fields.iter()).filter(|node| matches!(node.shape, Shape::Leaf));
    for node in top_level.take(STATISTICS_COLUMNS_MAX) {
        let chunks = groups
            .iter()
            .map(|group| group.column(node.leaves.start).statistics());
        let Some(chunks) = chunks.collect::<Option<Vec<_>>>() else {
            continue;
        };
        let nulls = chunks.iter().map(|chunk| chunk.null_count_opt());
        if let Some(nulls) = nulls.sum::<Option<u64>>() {
            all.nulls.insert(node.id, nulls.cast_signed());
        }
        if layout.leaves[node.leaves.start].kind == crate::Primitive::String {
            let lower = chunks
                .iter()
                .filter_map(|chunk| chunk.min_bytes_opt())
                .min();
            let upper = chunks
                .iter()
                .filter_map(|chunk| chunk.max_bytes_opt())
                .max();
            // The library keeps a whole string that no shorter one exceeds.
            if let Some((lower, upper)) = lower
                .zip(upper)
                .filter(|(_, upper)| upper.len() <= BOUND_BYTES_MAX)
            {
                all.lower_bounds.insert(node.id, lower.to_vec());
                all.upper_bounds.insert(node.id, upper.to_vec());
            }
        }
        let bounds = chunks.iter().flat_map(|chunk| match chunk {
            ChunkStatistics::Int32(of) => {
                [of.min_opt(), of.max_opt()].map(|bound| Some((i64::from(*bound?), 4)))
            }
            ChunkStatistics::Int64(of) => {
                [of.min_opt(), of.max_opt()].map(|bound| Some((*bound?, 8)))
            }
            _ => [None; 2],
        });
        let bounds = bounds.flatten();
        let encode =
            |(bound, bytes): (i64, usize)| (node.id, bound.to_le_bytes()[..bytes].to_vec());
        all.lower_bounds.extend(bounds.clone().min().map(encode));
        all.upper_bounds.extend(bounds.max().map(encode));
    }
    all
}
