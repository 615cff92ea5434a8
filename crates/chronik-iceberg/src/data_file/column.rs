//! One leaf column of a row group before it is encoded: its levels and its non-null values.

use bytes::Bytes;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};

use super::Value;
use crate::{Invalid, Primitive};

pub(super) const DECIMAL_BYTES: i32 = 16;
/// The number of entries that are passed to the Parquet library at a time. Batching saves memory, because each value
/// must be converted to the library's byte array type, which is larger than most values.
const LEVELS_PER_WRITE: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Levels {
    /// How many of the optional and repeated fields on the column's path are present.
    pub(super) definition: i16,
    /// The nesting depth of the list or map that gains an item; 0 begins a new row.
    pub(super) repetition: i16,
}

#[derive(PartialEq, Debug)]
pub(super) struct Column {
    kind: Primitive,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    values: Values,
}

#[derive(PartialEq, Debug)]
enum Values {
    Boolean(Vec<bool>),
    Int(Vec<i32>),
    Long(Vec<i64>),
    Double(Vec<f64>),
    Decimal(Arena),
    Bytes(Arena),
}

/// Byte arrays in one allocation.
#[derive(PartialEq, Debug, Default)]
struct Arena {
    bytes: Vec<u8>,
    lengths: Vec<u32>,
}

impl Arena {
    fn push(&mut self, value: &[u8]) -> Option<usize> {
        self.lengths.push(value.len().try_into().ok()?);
        self.bytes.extend_from_slice(value);
        Some(value.len() + size_of::<u32>())
    }

    fn into_arrays<T: From<ByteArray>>(self) -> impl Iterator<Item = T> {
        let mut rest = Bytes::from(self.bytes);
        let array = move |length| ByteArray::from(rest.split_to(length as usize)).into();
        self.lengths.into_iter().map(array)
    }
}

impl Column {
    pub(super) fn new(kind: Primitive) -> Self {
        let values = match kind {
            Primitive::Boolean => Values::Boolean(Vec::new()),
            Primitive::Int | Primitive::Date => Values::Int(Vec::new()),
            Primitive::Long | Primitive::Timestamp | Primitive::TimestampTz => {
                Values::Long(Vec::new())
            }
            Primitive::Double => Values::Double(Vec::new()),
            Primitive::Decimal { .. } => Values::Decimal(Arena::default()),
            Primitive::String | Primitive::Binary => Values::Bytes(Arena::default()),
        };
        Self {
            kind,
            definitions: Vec::new(),
            repetitions: Vec::new(),
            values,
        }
    }

    /// Adds an entry without a value. Returns the memory that it takes.
    pub(super) fn push_levels(&mut self, levels: Levels) -> usize {
        self.definitions.push(levels.definition);
        self.repetitions.push(levels.repetition);
        size_of::<Levels>()
    }

    /// Adds an entry with a value, and returns the memory that it takes. Returns `None` for a value of the wrong type.
    pub(super) fn push(&mut self, levels: Levels, value: &Value<'_>) -> Option<usize> {
        fn push<T: Copy>(values: &mut Vec<T>, value: &T) -> usize {
            values.push(*value);
            size_of::<T>()
        }
        let bytes = match (&mut self.values, value) {
            (Values::Boolean(values), Value::Boolean(value)) => push(values, value),
            (Values::Int(values), Value::Int(value)) => push(values, value),
            (Values::Long(values), Value::Long(value)) => push(values, value),
            (Values::Double(values), Value::Double(value)) => push(values, value),
            (Values::Decimal(values), Value::Decimal(value)) => {
                values.push(&value.to_be_bytes())?
            }
            (Values::Bytes(values), Value::Bytes(value)) => values.push(value)?,
            _ => return None,
        };
        Some(bytes + self.push_levels(levels))
    }

    pub(super) fn len(&self) -> usize {
        self.definitions.len()
    }

    pub(super) fn levels(&self) -> impl Iterator<Item = Levels> {
        let both = self.definitions.iter().zip(&self.repetitions);
        both.map(|(definition, repetition)| Levels {
            definition: *definition,
            repetition: *repetition,
        })
    }

    /// Adds the next `rows` rows of a stored column. Returns the memory that they take.
    pub(super) fn read(&mut self, from: &mut ColumnReader, rows: usize) -> Result<usize, Invalid> {
        fn extend<T>(values: &mut Vec<T>, read: Vec<T>) -> usize {
            let bytes = size_of_val(&*read);
            values.extend(read);
            bytes
        }
        let before = self.definitions.len();
        let levels = (&mut self.definitions, &mut self.repetitions);
        let bytes = match (&mut self.values, from) {
            (Values::Boolean(values), ColumnReader::BoolColumnReader(from)) => {
                extend(values, read(from, rows, levels)?)
            }
            (Values::Int(values), ColumnReader::Int32ColumnReader(from)) => {
                extend(values, read(from, rows, levels)?)
            }
            (Values::Long(values), ColumnReader::Int64ColumnReader(from)) => {
                extend(values, read(from, rows, levels)?)
            }
            (Values::Double(values), ColumnReader::DoubleColumnReader(from)) => {
                extend(values, read(from, rows, levels)?)
            }
            (Values::Decimal(values), ColumnReader::FixedLenByteArrayColumnReader(from)) => {
                let read = read(from, rows, levels)?;
                read.iter()
                    .filter_map(|array| values.push(array.data()))
                    .sum()
            }
            (Values::Bytes(values), ColumnReader::ByteArrayColumnReader(from)) => {
                let read = read(from, rows, levels)?;
                read.iter()
                    .filter_map(|array| values.push(array.data()))
                    .sum()
            }
            _ => return Err(Invalid::new("a stored column has another type")),
        };
        Ok(bytes + (self.definitions.len() - before) * size_of::<Levels>())
    }

    /// Skips the next `rows` rows of a stored column.
    pub(super) fn skip(&self, from: &mut ColumnReader, rows: usize) -> Result<(), Invalid> {
        Self::new(self.kind).read(from, rows).map(drop)
    }

    /// Returns the value of each row, for a top-level column of integers or bytes.
    pub(super) fn rows(&self) -> impl Iterator<Item = Value<'_>> {
        let values: Vec<_> = match &self.values {
            Values::Long(values) => values.iter().copied().map(Value::Long).collect(),
            Values::Bytes(arena) => {
                let mut rest = &arena.bytes[..];
                let arrays = arena
                    .lengths
                    .iter()
                    .filter_map(|length| rest.split_off(..*length as usize));
                arrays.map(|bytes| Value::Bytes(bytes.into())).collect()
            }
            Values::Int(values) => values.iter().copied().map(Value::Int).collect(),
            Values::Boolean(_) | Values::Double(_) | Values::Decimal(_) => Vec::new(),
        };
        let has_nulls = values.len() < self.len();
        let mut values = values.into_iter();
        self.definitions.iter().map(move |level| {
            if has_nulls && *level == 0 {
                Value::Null
            } else {
                values.next().unwrap_or(Value::Null)
            }
        })
    }

    pub(super) fn encode(self, to: &mut ColumnWriter<'_>) -> Result<(), Invalid> {
        let levels = (&*self.definitions, &*self.repetitions);
        match (self.values, to) {
            (Values::Boolean(values), ColumnWriter::BoolColumnWriter(to)) => {
                write(to, values.into_iter(), levels)
            }
            (Values::Int(values), ColumnWriter::Int32ColumnWriter(to)) => {
                write(to, values.into_iter(), levels)
            }
            (Values::Long(values), ColumnWriter::Int64ColumnWriter(to)) => {
                write(to, values.into_iter(), levels)
            }
            (Values::Double(values), ColumnWriter::DoubleColumnWriter(to)) => {
                write(to, values.into_iter(), levels)
            }
            (Values::Decimal(values), ColumnWriter::FixedLenByteArrayColumnWriter(to)) => {
                write(to, values.into_arrays(), levels)
            }
            (Values::Bytes(values), ColumnWriter::ByteArrayColumnWriter(to)) => {
                write(to, values.into_arrays(), levels)
            }
            _ => unreachable!("the column and its writer come from one schema"),
        }
    }
}

fn read<T: DataType>(
    from: &mut ColumnReaderImpl<T>,
    rows: usize,
    (definitions, repetitions): (&mut Vec<i16>, &mut Vec<i16>),
) -> Result<Vec<T::T>, Invalid> {
    let mut values = Vec::new();
    let before = definitions.len();
    let (read_rows, _, levels) =
        from.read_records(rows, Some(definitions), Some(repetitions), &mut values)?;
    // Parquet omits levels that can only be 0, so they are filled in here.
    definitions.resize(before + levels, 0);
    repetitions.resize(before + levels, 0);
    if read_rows == rows {
        Ok(values)
    } else {
        Err(Invalid::new("a stored column lacks rows"))
    }
}

fn write<T: DataType>(
    to: &mut ColumnWriterImpl<'_, T>,
    mut values: impl Iterator<Item = T::T>,
    (definitions, repetitions): (&[i16], &[i16]),
) -> Result<(), Invalid> {
    let present = to.get_descriptor().max_def_level();
    let mut start = 0;
    let mut batch = Vec::new();
    while start < definitions.len() {
        // Each write must begin at a row boundary.
        let mut ends = start + LEVELS_PER_WRITE..repetitions.len();
        let end = ends
            .find(|end| repetitions[*end] == 0)
            .unwrap_or(repetitions.len());
        let definitions = &definitions[start..end];
        let count = definitions
            .iter()
            .filter(|level| **level == present)
            .count();
        batch.clear();
        batch.extend(values.by_ref().take(count));
        to.write_batch(&batch, Some(definitions), Some(&repetitions[start..end]))?;
        start = end;
    }
    Ok(())
}
