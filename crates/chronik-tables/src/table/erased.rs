//! Lists of the offsets of erased rows, so that a rebuilt table can leave those records out. The lists are stored
//! outside the table's folder:
//!
//! ```text
//! chronik=erased/TOPIC/TABLE_UUID-ERASURE_ID-RANDOM.json
//! ```
//! File names from release 0.6.0 have no erasure id. The topic setting `chronik.table.erasures` holds the names of
//! earlier folders with lists for the topic, and the id of the topic's last erasure.
//!
//! Invariant: a list contains no record keys, and is stored before its rows are erased. Out of scope: removing a list
//! once no backup has its records.

use chronik_controller::table::TableSettings;
use chronik_iceberg::{Invalid, Metadata};
use chronik_types::{PartitionId, TopicId, Uuid};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::{Table, failed};
use crate::Error;
use crate::progress::Progress;
use crate::rows::Identity;

/// The folder of the lists. It cannot clash with a table's folder, because `=` is not allowed in topic names.
const FOLDER: &str = "chronik=erased";
const VERSION: u8 = 1;
const ROWS_PER_LIST: usize = 20_000;
const READS_MAX: usize = 16;

#[derive(Serialize, Deserialize)]
struct List {
    version: u8,
    topic_id: String,
    rows: Vec<Identity>,
}

fn decode(bytes: &[u8]) -> Result<List, Invalid> {
    match serde_json::from_slice::<List>(bytes).map_err(Invalid::new)? {
        list if list.version == VERSION => Ok(list),
        _ => Err(Invalid::new("a newer release has written it")),
    }
}

impl Table {
    pub(crate) async fn list_as_erased(
        &self,
        of: &Metadata,
        topic_id: TopicId,
        erasure: Uuid,
        rows: &[Identity],
    ) -> Result<(), Error> {
        for rows in rows.chunks(ROWS_PER_LIST) {
            let list = List {
                version: VERSION,
                topic_id: topic_id.to_string(),
                rows: rows.to_vec(),
            };
            let bytes = serde_json::to_vec(&list).expect("numbers are valid JSON");
            let key = format!(
                "{FOLDER}/{}/{}-{erasure}-{:016x}.json",
                self.name,
                of.table_uuid,
                self.rng.next_u64()
            );
            self.objects
                .put(&key, vec![bytes.into()])
                .await
                .map_err(failed("write", &key))?;
        }
        Ok(())
    }

    /// Returns the erased records at or after the table's positions, sorted.
    pub(crate) async fn erased_ahead(
        &self,
        of: &Metadata,
        settings: &TableSettings,
        progress: &Progress,
    ) -> Result<Vec<Identity>, Error> {
        let mut folders = settings.erasures.0.clone();
        folders.entry(self.name.clone()).or_default();
        let mut keys = Vec::new();
        for (topic, last_erasure) in folders {
            let folder = format!("{FOLDER}/{topic}");
            let mut names = self
                .objects
                .list(&folder)
                .await
                .map_err(failed("list", &folder))?;
            let is_missing =
                last_erasure.is_some_and(|id| !names.iter().any(|name| name.contains(&id)));
            if is_missing && of.snapshots().is_empty() {
                return Err(Error::ErasuresMissing(folder));
            }
            // Skip the lists that this table wrote, because it has already passed those records. The exception is a
            // takeover (another topic continues the table), which can read the same records again.
            names.retain(|name| {
                name.ends_with(".json")
                    && (settings.takeover.is_some() || !name.starts_with(&of.table_uuid))
            });
            keys.extend(names.iter().map(|name| format!("{folder}/{name}")));
        }
        let is_ahead = |[partition, offset, _]: &Identity| {
            let position = progress.positions.get(&PartitionId::new(*partition as i32));
            position.is_none_or(|position| position.offset.get() <= *offset)
        };
        let mut rows = Vec::new();
        for keys in keys.chunks(READS_MAX) {
            for list in try_join_all(keys.iter().map(|key| self.read_list(key.clone()))).await? {
                // A restored topic has a new id, so apply all lists to it, regardless of their topic id. A new record
                // at an erased offset is still kept, because its timestamp differs.
                if settings.is_imported || list.topic_id == settings.topic_id.to_string() {
                    rows.extend(list.rows.into_iter().filter(is_ahead));
                }
            }
        }
        rows.sort_unstable();
        Ok(rows)
    }

    async fn read_list(&self, key: String) -> Result<List, Error> {
        let bytes = self
            .objects
            .get(&key, 0..u64::MAX)
            .await
            .map_err(failed("read", &key))?;
        decode(&bytes).map_err(|cause| Error::Unreadable(key, cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_list_of_version_1_is_read() {
        let stored = r#"{"version":1,"topic_id":"a","rows":[[0,7,-1]]}"#;
        assert_eq!(decode(stored.as_bytes()).unwrap().rows, [[0, 7, -1]]);
        assert!(decode(stored.replace(":1,", ":2,").as_bytes()).is_err());
    }
}
