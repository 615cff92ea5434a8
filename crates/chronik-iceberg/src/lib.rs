//! Iceberg tables of format version 2, without I/O: schemas, Parquet files, manifests and metadata.
//!
//! ```text
//! metadata/v<N>.metadata.json ─► manifests/*-list.avro ─► manifests/*-{small,full}.avro ─► data/*.parquet
//! ```
//! This crate reads only files that it has written. Decision 0049 explains why the `iceberg` crate is not used.
//! Out of scope: partitions, sort orders, delete files, branches and tags.

mod avro;
mod commit;
pub mod data_file;
pub mod manifest;
mod merge_plan;
mod metadata;
pub mod names;
mod schema;

use std::fmt;

pub use commit::{Change, Commit, Current};
pub use merge_plan::files_to_merge;
pub use metadata::{Format, Metadata, Snapshot};
pub use schema::{Field, Nested, Primitive, Schema, Type};

/// A file is damaged, or is not in the form that this release writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Invalid(String);

impl Invalid {
    pub fn new(cause: impl fmt::Display) -> Self {
        Self(cause.to_string())
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Invalid {}

impl From<parquet::errors::ParquetError> for Invalid {
    fn from(error: parquet::errors::ParquetError) -> Self {
        Self::new(error)
    }
}
