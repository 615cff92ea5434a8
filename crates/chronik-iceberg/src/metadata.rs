//! One version of a table: its `metadata.json`.
//!
//! Invariant: a version's number is at least its last sequence number, and timestamps never decrease.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Invalid, Schema};

/// The property that holds the version's number. If it differs from the number in the file name, the file was copied or
/// was written by another program.
const VERSION: &str = "chronik.version";
/// The property that holds the version of Chronik's additions to the Iceberg format: names, properties and Avro
/// schemas.
const FORMAT: &str = "chronik.format";

/// Iceberg's partition field ids begin after this id.
const NO_PARTITION_ID: i32 = 999;

/// The value of `chronik.format`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Format {
    #[default]
    V1 = 1,
    /// Has additional `kafka_` columns, which a writer of format 1 would leave null.
    V2 = 2,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Metadata {
    /// The N of `v<N>.metadata.json`; 0 for a table that is not stored yet.
    #[serde(skip)]
    pub(crate) version: u64,
    #[serde(skip)]
    pub format: Format,
    pub table_uuid: String,
    location: String,
    pub(crate) last_updated_ms: i64,
    /// The last schema is the current one.
    schemas: Vec<Schema>,
    pub properties: BTreeMap<String, String>,
    /// The last snapshot is the current one.
    pub(crate) snapshots: Vec<Snapshot>,
}

/// The rows of a table at one point in time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    /// An absolute URL.
    pub manifest_list: String,
    pub summary: BTreeMap<String, String>,
    pub schema_id: i32,
}

impl Snapshot {
    /// Returns a number from the summary, such as `total-records`, or 0 if it is missing.
    pub fn count(&self, name: &str) -> i64 {
        let count = self.summary.get(name).and_then(|text| text.parse().ok());
        count.unwrap_or(0)
    }
}

impl Metadata {
    /// Creates the metadata of a table before its first commit. `location` must not end with `/`.
    pub fn new(location: &str, uuid: [u8; 16], schema: Schema) -> Self {
        let mut table_uuid = format!("{:032x}", u128::from_be_bytes(uuid));
        for position in [8, 13, 18, 23] {
            table_uuid.insert(position, '-');
        }
        Self {
            version: 0,
            format: Format::V1,
            table_uuid,
            location: location.to_owned(),
            last_updated_ms: 0,
            schemas: vec![schema],
            properties: BTreeMap::new(),
            snapshots: Vec::new(),
        }
    }

    /// Reads the file of a version.
    pub fn decode(bytes: &[u8], version: u64) -> Result<Self, Invalid> {
        let mut metadata: Self = serde_json::from_slice(bytes).map_err(Invalid::new)?;
        let format = metadata.properties.remove(FORMAT);
        metadata.format = match format.as_deref() {
            None | Some("1") => Format::V1,
            Some("2") => Format::V2,
            Some(_) => return Err(Invalid::new("a later release has written it; upgrade")),
        };
        let is_ours = format.is_some()
            && metadata.properties.remove(VERSION) == Some(version.to_string())
            && !metadata.schemas.is_empty();
        if is_ours {
            Ok(Self {
                version,
                ..metadata
            })
        } else {
            Err(Invalid::new("another program has written or renamed it"))
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        self.to_json().to_string().into_bytes()
    }

    /// Converts the metadata to JSON, adding the members that Iceberg requires. All of those are derived from the
    /// stored fields.
    pub fn to_json(&self) -> Value {
        let mut file = serde_json::to_value(self).expect("metadata has only text as keys");
        file["properties"][FORMAT] = (self.format as u8).to_string().into();
        file["properties"][VERSION] = self.version.to_string().into();
        let log = self.snapshots.iter().map(|snapshot| {
            json!({"snapshot-id": snapshot.snapshot_id, "timestamp-ms": snapshot.timestamp_ms})
        });
        let current = self.snapshot();
        let derived: [(&str, Value); 12] = [
            ("format-version", 2.into()),
            (
                "last-sequence-number",
                current
                    .map_or(0, |snapshot| snapshot.sequence_number)
                    .into(),
            ),
            ("last-column-id", self.schema().last_column_id().into()),
            ("current-schema-id", self.schema().id.into()),
            ("default-spec-id", 0.into()),
            ("partition-specs", json!([{"spec-id": 0, "fields": []}])),
            ("last-partition-id", NO_PARTITION_ID.into()),
            ("default-sort-order-id", 0.into()),
            ("sort-orders", json!([{"order-id": 0, "fields": []}])),
            (
                "current-snapshot-id",
                current.map_or(-1, |snapshot| snapshot.snapshot_id).into(),
            ),
            ("snapshot-log", log.collect()),
            ("metadata-log", json!([])),
        ];
        for (name, value) in derived {
            file[name] = value;
        }
        file["refs"] = match current {
            Some(snapshot) => {
                json!({"main": {"snapshot-id": snapshot.snapshot_id, "type": "branch"}})
            }
            None => json!({}),
        };
        file
    }

    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The URL that all paths of the table begin with.
    pub fn location(&self) -> &str {
        &self.location
    }

    pub const fn last_updated_ms(&self) -> i64 {
        self.last_updated_ms
    }

    pub fn schema(&self) -> &Schema {
        self.schemas.last().expect("a table has a schema")
    }

    /// The current snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.last()
    }

    /// The snapshots, from the oldest to the current one.
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    pub fn rows(&self) -> i64 {
        self.snapshot()
            .map_or(0, |snapshot| snapshot.count("total-records"))
    }

    /// Makes `schema` the current schema. It must contain all columns of the previous one.
    pub fn add_schema(&mut self, mut schema: Schema) {
        schema.id = self.schema().id + 1;
        self.schemas.push(schema);
    }

    /// Removes the snapshots that were superseded at or before `superseded_ms`, and the schemas that only they used.
    /// Returns the number of removed snapshots. Expiry does not count from a snapshot's creation: in a rarely written
    /// table, an old snapshot would then expire as soon as it was superseded, while queries may still be reading its
    /// files.
    pub fn expire_snapshots(&mut self, superseded_ms: i64) -> usize {
        let successors = self.snapshots.iter().skip(1);
        let expired = successors
            .take_while(|successor| successor.timestamp_ms <= superseded_ms)
            .count();
        self.snapshots.drain(..expired);
        let current = self.schema().id;
        let oldest = self
            .snapshots
            .first()
            .map_or(current, |snapshot| snapshot.schema_id);
        self.schemas
            .retain(|schema| schema.id >= oldest.min(current));
        expired
    }
}
