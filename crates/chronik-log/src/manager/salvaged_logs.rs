//! The file `salvaged-logs`, in which `chronik log salvage` lists the logs that may have lost their last records. The
//! next start restores those records from the backup, and removes the file.
//!
//! ```text
//! 0                                           the version
//! <topic id> <partition> <log start offset>   one line for each log, with its start before the salvage
//! ```
//! That start writes the file `salvaged-ends`. It has the same lines with each log's end offset, from which the first
//! new record skips the lost offsets.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_types::{Offset, PartitionId, TopicId};

use crate::error::FileError;
use crate::index::open_if_exists;

/// A log, and its start or end offset.
type ListedLog = (TopicId, PartitionId, Offset);

/// The list of salvaged logs in one data directory.
#[derive(Debug)]
pub struct SalvagedLogs {
    root: PathBuf,
    name: &'static str,
}

impl SalvagedLogs {
    /// Returns the list of `data_dir`. The file need not exist.
    #[must_use]
    pub fn of(data_dir: &Path) -> Self {
        Self {
            root: data_dir.to_owned(),
            name: "salvaged-logs",
        }
    }

    /// Returns the list of the same directory that has the logs' end offsets.
    #[must_use]
    pub fn ends(&self) -> Self {
        Self {
            root: self.root.clone(),
            name: "salvaged-ends",
        }
    }

    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.root.join(self.name)
    }

    /// Reads the list. Returns `None` if the file does not exist.
    pub fn read(&self, disk: &dyn Disk) -> Result<Option<Vec<ListedLog>>, FileError> {
        let path = self.path();
        let Some(file) = open_if_exists(disk, &path, OpenMode::Read)? else {
            return Ok(None);
        };
        let bytes = file
            .len()
            .and_then(|len| read_up_to(&*file, 0, usize::try_from(len).unwrap_or(0)));
        let bytes = bytes.map_err(|e| FileError::new("read", &path, e))?;
        Ok(Some(decode(&String::from_utf8_lossy(&bytes))))
    }

    /// Adds logs to the list, and keeps the entries of an earlier salvage.
    pub async fn add(
        &self,
        disk: &dyn Disk,
        logs: impl Iterator<Item = ListedLog>,
    ) -> Result<(), FileError> {
        let mut all = self.read(disk)?.unwrap_or_default();
        all.extend(logs);
        all.sort_unstable();
        all.dedup();
        let lines: Vec<_> = all
            .iter()
            .map(|(topic, partition, start)| format!("{topic} {partition} {start}\n"))
            .collect();
        let path = self.path();
        let failed = |e| FileError::new("write", &path, e);
        let file = disk.open(&path, OpenMode::CreateOrOpen).map_err(failed)?;
        file.commit(vec![format!("0\n{}", lines.concat()).into()], 0)
            .await
            .map_err(failed)?;
        disk.sync_dir(&self.root).await.map_err(failed)
    }

    /// Removes the file durably.
    pub async fn remove(&self, disk: &dyn Disk) -> Result<(), FileError> {
        let path = self.path();
        let failed = |e| FileError::new("remove", &path, e);
        match disk.remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(error)),
            _ => disk.sync_dir(&self.root).await.map_err(failed),
        }
    }
}

fn decode(text: &str) -> Vec<ListedLog> {
    let parse = |line: &str| {
        let (topic, rest) = line.split_once(' ')?;
        let (partition, start) = rest.split_once(' ')?;
        Some((
            TopicId::new(topic.parse().ok()?),
            PartitionId::new(partition.parse().ok()?),
            Offset::new(start.parse().ok()?),
        ))
    };
    text.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    #[test]
    fn a_stored_list_of_version_0_is_read() {
        let log = (
            TopicId::new(Uuid::from_bytes([0x41; 16])),
            PartitionId::new(3),
            Offset::new(7),
        );
        assert_eq!(decode("0\nQUFBQUFBQUFBQUFBQUFBQQ 3 7\n"), [log]);
    }
}
