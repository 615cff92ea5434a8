//! Manifests, which list data files, and manifest lists, which list the manifests of a snapshot.
//!
//! The text of both Avro schemas is part of the stored format: a file with a different schema text is rejected.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::avro::{self, Reader, Writer};
use crate::{Invalid, Schema, names};

const ENTRY_SCHEMA: &str = include_str!("manifest/entry.avsc");
const LIST_SCHEMA: &str = include_str!("manifest/list.avsc");
const FORMAT_VERSION: (&str, &str) = ("format-version", "2");
/// The value of `content` for rows, as opposed to deletes.
const DATA: i64 = 0;
const UNPARTITIONED: i64 = 0;
const PARQUET: &str = "PARQUET";

/// A data file below this size counts as small, and is merged with other small files.
pub const SMALL_FILE_BYTES: i64 = 16 << 20;

/// What the snapshot that wrote a manifest did with a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    Existing = 0,
    Added = 1,
    Deleted = 2,
}

/// A data file in a manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub status: Status,
    /// The snapshot that added or deleted the file.
    pub snapshot_id: i64,
    /// The sequence number of the snapshot that added the file. It stays the same in later manifests.
    pub sequence_number: i64,
    /// An absolute URL.
    pub path: String,
    pub bytes: i64,
    pub statistics: Statistics,
}

/// The statistics that let a reader skip a file, keyed by the ids of top-level columns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Statistics {
    pub rows: i64,
    pub nulls: BTreeMap<i32, i64>,
    /// The bounds, in Iceberg's single-value serialization.
    pub lower_bounds: BTreeMap<i32, Vec<u8>>,
    pub upper_bounds: BTreeMap<i32, Vec<u8>>,
}

/// A manifest in a manifest list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// An absolute URL.
    pub path: String,
    pub bytes: i64,
    pub sequence_number: i64,
    pub min_sequence_number: i64,
    pub snapshot_id: i64,
    /// The numbers of added, existing and deleted files.
    pub files: [i32; 3],
    /// The numbers of rows in the added, existing and deleted files.
    pub rows: [i64; 3],
}

impl Entry {
    /// Whether the file is part of a snapshot that has this manifest.
    pub fn is_live(&self) -> bool {
        self.status != Status::Deleted
    }

    fn write(&self, w: &mut Writer) {
        w.long(self.status as i64);
        w.present().long(self.snapshot_id);
        w.present().long(self.sequence_number);
        w.present().long(self.sequence_number);
        w.long(DATA);
        w.bytes(&self.path);
        w.bytes(PARQUET);
        let statistics = &self.statistics;
        w.long(statistics.rows);
        w.long(self.bytes);
        // The value count equals the row count, because a top-level column has one value in each row.
        w.present().array(statistics.nulls.keys(), |w, id| {
            w.long((*id).into());
            w.long(statistics.rows);
        });
        w.present()
            .array(statistics.nulls.iter(), |w, (id, nulls)| {
                w.long((*id).into());
                w.long(*nulls);
            });
        for bounds in [&statistics.lower_bounds, &statistics.upper_bounds] {
            w.present().array(bounds.iter(), |w, (id, bound)| {
                w.long((*id).into());
                w.bytes(bound);
            });
        }
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, Invalid> {
        let status = match r.long()? {
            0 => Status::Existing,
            1 => Status::Added,
            2 => Status::Deleted,
            _ => return Err(avro::foreign()),
        };
        let snapshot_id = r.present()?.long()?;
        let sequence_number = r.present()?.long()?;
        r.present()?.constant(sequence_number)?.constant(DATA)?;
        let path = r.string()?.to_owned();
        if r.string()? != PARQUET {
            return Err(avro::foreign());
        }
        let rows = r.long()?;
        let bytes = r.long()?;
        let count = |r: &mut Reader<'_>| Ok((r.number::<i32>()?, r.long()?));
        let bound = |r: &mut Reader<'_>| Ok((r.number::<i32>()?, r.bytes()?.to_vec()));
        r.present()?.array(count)?;
        let statistics = Statistics {
            rows,
            nulls: BTreeMap::from_iter(r.present()?.array(count)?),
            lower_bounds: BTreeMap::from_iter(r.present()?.array(bound)?),
            upper_bounds: BTreeMap::from_iter(r.present()?.array(bound)?),
        };
        Ok(Self {
            status,
            snapshot_id,
            sequence_number,
            path,
            bytes,
            statistics,
        })
    }
}

impl Statistics {
    /// The lower and upper bounds of a long or timestamp column. Returns `None` if all its values are null.
    pub fn long_bounds(&self, id: i32) -> Option<RangeInclusive<i64>> {
        let [lower, upper] = [&self.lower_bounds, &self.upper_bounds]
            .map(|bounds| Some(i64::from_le_bytes(bounds.get(&id)?[..].try_into().ok()?)));
        Some(lower?..=upper?)
    }
}

impl Listed {
    /// Whether this is the one manifest that lists the table's small files.
    pub fn has_small_files(&self) -> bool {
        self.path.ends_with(names::SMALL_MANIFEST)
    }

    pub fn live_files(&self) -> i64 {
        i64::from(self.files[0]) + i64::from(self.files[1])
    }

    fn write(&self, w: &mut Writer) {
        w.bytes(&self.path);
        let numbers = [
            self.bytes,
            UNPARTITIONED,
            DATA,
            self.sequence_number,
            self.min_sequence_number,
            self.snapshot_id,
        ];
        let counts = self.files.map(i64::from).into_iter().chain(self.rows);
        for number in numbers.into_iter().chain(counts) {
            w.long(number);
        }
        // The list of partition summaries is empty.
        w.present().long(0);
    }

    fn read(r: &mut Reader<'_>) -> Result<Self, Invalid> {
        let path = r.string()?.to_owned();
        let bytes = r.long()?;
        r.constant(UNPARTITIONED)?.constant(DATA)?;
        let listed = Self {
            path,
            bytes,
            sequence_number: r.long()?,
            min_sequence_number: r.long()?,
            snapshot_id: r.long()?,
            files: [r.number()?, r.number()?, r.number()?],
            rows: [r.long()?, r.long()?, r.long()?],
        };
        r.present()?.constant(0)?;
        Ok(listed)
    }
}

pub(crate) fn encode(schema: &Schema, entries: &[Entry]) -> Bytes {
    let columns = serde_json::to_string(schema).expect("a schema has only text as keys");
    let properties = [
        ("schema", &*columns),
        ("schema-id", &schema.id.to_string()),
        ("partition-spec", "[]"),
        ("partition-spec-id", "0"),
        FORMAT_VERSION,
        ("content", "data"),
    ];
    avro::encode(ENTRY_SCHEMA, &properties, entries, Entry::write)
}

/// The entries of a manifest.
pub fn decode(bytes: &[u8]) -> Result<Vec<Entry>, Invalid> {
    avro::decode(bytes, ENTRY_SCHEMA, Entry::read)
}

pub(crate) fn encode_list(manifests: &[Listed]) -> Bytes {
    avro::encode(LIST_SCHEMA, &[FORMAT_VERSION], manifests, Listed::write)
}

/// The manifests of a manifest list.
pub fn decode_list(bytes: &[u8]) -> Result<Vec<Listed>, Invalid> {
    avro::decode(bytes, LIST_SCHEMA, Listed::read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_round_trips_and_a_truncated_one_is_rejected() {
        let entry = Entry {
            status: Status::Deleted,
            snapshot_id: i64::MAX,
            sequence_number: 300,
            path: "s3://lake/t/data/1.parquet".to_owned(),
            bytes: 1 << 33,
            statistics: Statistics {
                rows: 5,
                nulls: [(1, 0), (70, 5)].into(),
                lower_bounds: [(1, vec![0xff; 4])].into(),
                upper_bounds: BTreeMap::new(),
            },
        };
        let schema = Schema {
            id: 0,
            fields: Vec::new(),
        };
        let entries = [entry.clone(), entry];
        let bytes = encode(&schema, &entries);
        assert_eq!(decode(&bytes).unwrap(), entries);
        assert!(decode_list(&bytes).is_err());
        for end in 0..bytes.len() {
            assert!(decode(&bytes[..end]).is_err(), "{end}");
        }
    }
}
