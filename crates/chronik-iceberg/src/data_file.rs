//! Writes rows as a Parquet file in memory.
//!
//! Invariant: every field in the file carries its Iceberg field id. Apart from the encoded file, the writer keeps only
//! one row group in memory, and no reference to its input.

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

/// A longer string is truncated when it is used as a lower or upper bound.
const BOUND_BYTES_MAX: usize = 32;
/// The memory that the Parquet library keeps for each column of an encoded row group until the file is finished.
const CHUNK_METADATA_BYTES: usize = 600;
/// The in-memory size at which a row group is encoded.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// Manifests hold statistics for at most this many columns, as with Iceberg's own writers.
const STATISTICS_COLUMNS_MAX: usize = 100;

/// The value of a column, or of a nested part of a column.
#[derive(Clone, PartialEq, Debug)]
pub enum Value<'a> {
    Null,
    Boolean(bool),
    /// An int or a date.
    Int(i32),
    /// A long or a timestamp.
    Long(i64),
    Double(f64),
    /// The unscaled value of a decimal.
    Decimal(i128),
    /// Binary data, or a string, which must be UTF-8.
    Bytes(Cow<'a, [u8]>),
    /// The fields in schema order. Omitted trailing fields are null.
    Struct(Vec<Value<'a>>),
    List(Vec<Value<'a>>),
    /// Keys and values.
    Map(Vec<[Value<'a>; 2]>),
}

/// The buffer capacity that is reserved once a file has a full row group. Reserving it at once saves memory: glibc
/// allocates a block of this size with its own `mmap`, so unused pages cost nothing. A buffer that grew by doubling
/// would leave its old blocks in the heap.
const LARGE_FILE_BYTES: usize = 48 << 20;

/// A whole Parquet file.
#[derive(Clone, Debug)]
pub struct DataFile {
    pub bytes: Bytes,
    pub statistics: Statistics,
}

/// Builds a file from rows. The writer must be dropped after an error.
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

    /// The size of the encoded row groups plus that of the rows not yet encoded. This is usually more than the size of
    /// the finished file.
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
        if self.group.bytes >= ROW_GROUP_BYTES {
            let bytes = self.file.inner_mut();
            bytes.reserve(LARGE_FILE_BYTES.saturating_sub(bytes.len()));
            self.flush()
        } else {
            Ok(())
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
        fields
            .iter()
            .zip(values)
            .try_for_each(|(node, value)| self.add(node, value, repetition))
    }

    /// Adds `value` to the leaf columns under `node`. `repetition` is the repetition level of the first entry that is
    /// added to each column.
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

/// Collects the null counts of top-level columns, and the bounds of string columns and of columns that Parquet stores
/// as integers.
fn statistics(layout: &Layout, groups: &[RowGroupMetaData]) -> Statistics {
    let mut all = Statistics {
        rows: groups.iter().map(RowGroupMetaData::num_rows).sum(),
        ..Statistics::default()
    };
    let top_level = layout
        .fields
        .iter()
        .filter(|node| matches!(node.shape, Shape::Leaf));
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
            // Omit the bounds if the upper bound is too long. This happens when the Parquet library cannot truncate it,
            // because no shorter string is greater.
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
