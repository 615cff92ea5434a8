//! Snapshots of the image on disk.
//!
//! ```text
//! file: "CHRKSNAP", version u16, length u64, CRC-32C of the content u32, content
//! content: meta (last log id, membership), image
//! ```
//! A snapshot is written to a temporary file, which is synced and renamed, and then the directory is synced. Only
//! then are older snapshots removed. Unfinished files are removed at startup.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::Env;
use chronik_io::fs::{OpenMode, read_up_to, remove_obsolete};
use chronik_types::codec::{DecodeError, Reader, Writer};

use crate::error::{RaftStartError, is_transient};
use crate::log::{crc32c, io_error};
use crate::types::SnapshotMeta;
use crate::wire::{read_snapshot_meta, term_of, write_snapshot_meta};

const MAGIC: &[u8; 8] = b"CHRKSNAP";
const VERSION: u16 = 0;
const HEADER_LEN: usize = 8 + 2 + 8 + 4;
const SUFFIX: &str = ".snapshot";
const UNFINISHED: &str = ".unfinished";
/// How long a snapshot waits for disk space before the next attempt.
const RETRY: Duration = Duration::from_secs(5);

/// The directory of snapshot files.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotStore {
    env: Env,
    dir: PathBuf,
}

/// The form in which Raft passes a snapshot: the encoded image.
pub(crate) type SnapshotBytes = Bytes;

impl SnapshotStore {
    /// Finds the newest snapshot in `dir`.
    pub(crate) async fn open(
        env: Env,
        dir: PathBuf,
    ) -> Result<(Self, Option<(SnapshotMeta, SnapshotBytes)>), RaftStartError> {
        let store = Self { env, dir };
        let mut newest = None;
        for entry in store
            .env
            .disk
            .list(&store.dir)
            .map_err(io_error("list", &store.dir))?
        {
            let path = store.dir.join(&entry.name);
            if entry.name.ends_with(UNFINISHED) {
                remove_obsolete(&*store.env.disk, &path).map_err(io_error("remove", &path))?;
            } else if entry.name.ends_with(SUFFIX) {
                // Names sort by index: the last one is the newest.
                newest = Some(path);
            }
        }
        let snapshot = match newest {
            Some(path) => {
                let content = store.read(&path)?;
                let mut r = Reader::new(&content);
                let unreadable = |error| RaftStartError::Unreadable {
                    path: path.clone(),
                    error,
                };
                let meta = read_snapshot_meta(&mut r).map_err(unreadable)?;
                let image = r.rest();
                let at = content.len() - image.len();
                Some((meta, content.slice(at..)))
            }
            None => None,
        };
        Ok((store, snapshot))
    }

    fn read(&self, path: &Path) -> Result<Bytes, RaftStartError> {
        let file = self
            .env
            .disk
            .open(path, OpenMode::Read)
            .map_err(io_error("open", path))?;
        let len = file.len().map_err(io_error("read", path))?;
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let bytes = read_up_to(file.as_ref(), 0, len).map_err(io_error("read", path))?;
        let damaged = |why: &str| RaftStartError::Damaged {
            path: path.to_owned(),
            offset: 0,
            why: why.to_owned(),
        };
        let header = bytes
            .get(..HEADER_LEN)
            .ok_or_else(|| damaged("the snapshot has no header"))?;
        let mut r = Reader::new(header);
        let unreadable = |error| RaftStartError::Unreadable {
            path: path.to_owned(),
            error,
        };
        let magic = r.take(MAGIC.len()).map_err(unreadable)?;
        if magic != MAGIC {
            return Err(damaged("it is not a snapshot"));
        }
        let version = r.u16().map_err(unreadable)?;
        if version > VERSION {
            return Err(unreadable(DecodeError::UnsupportedVersion {
                what: "a snapshot of the metadata",
                version: u8::try_from(version).unwrap_or(u8::MAX),
                newest: 0,
            }));
        }
        let len = usize::try_from(r.u64().map_err(unreadable)?).unwrap_or(usize::MAX);
        let crc = r.u32().map_err(unreadable)?;
        let content = bytes.slice(HEADER_LEN..);
        if content.len() != len || crc32c(&content) != crc {
            return Err(damaged("snapshot checksum mismatch"));
        }
        Ok(content)
    }

    /// Makes a snapshot durable and removes older ones. Waits while the disk is full, because
    /// openraft stops at any error.
    pub(crate) async fn save(
        &self,
        meta: &SnapshotMeta,
        image: &SnapshotBytes,
    ) -> std::io::Result<()> {
        let mut w = Writer::default();
        write_snapshot_meta(&mut w, meta);
        let meta_bytes = Bytes::from(w.bytes);
        let mut content = meta_bytes.to_vec();
        content.extend_from_slice(image);
        let mut header = Writer::default();
        header.bytes.extend_from_slice(MAGIC);
        header.u16(VERSION);
        header.u64(content.len() as u64);
        header.u32(crc32c(&content));
        let (index, term) = meta
            .last_log_id
            .map_or((0, 0), |id| (id.index, term_of(&id)));
        let name = format!("{index:020}-{term:010}{SUFFIX}");
        let path = self.dir.join(&name);
        let unfinished = self.dir.join(format!("{name}{UNFINISHED}"));
        let disk = &self.env.disk;
        let bufs = [Bytes::from(header.bytes), Bytes::from(content)];
        while let Err(error) = self.write(&unfinished, &path, &bufs).await {
            if !is_transient(&error) {
                return Err(error);
            }
            // Remove the partial file. An error is ignored: either the file does not exist, or the next attempt
            // overwrites it, or the next start removes it.
            let _ = disk.remove_file(&unfinished);
            tracing::warn!(
                event = "metadata_snapshot_deferred",
                %error,
                "cannot write a metadata snapshot; retrying later"
            );
            let clock = &self.env.clock;
            clock.sleep_until(clock.now() + RETRY).await;
        }
        disk.sync_dir(&self.dir).await?;
        let entries = match disk.list(&self.dir) {
            // If the directory cannot be listed right now, skip the cleanup. The next snapshot removes the older ones.
            Err(error) if is_transient(&error) => Vec::new(),
            listed => listed?,
        };
        for entry in entries {
            if entry.name.ends_with(SUFFIX) && entry.name < name {
                remove_obsolete(&**disk, &self.dir.join(entry.name))?;
            }
        }
        Ok(())
    }

    async fn write(&self, unfinished: &Path, path: &Path, bufs: &[Bytes]) -> std::io::Result<()> {
        let file = self.env.disk.open(unfinished, OpenMode::CreateOrOpen)?;
        file.set_len(0)?;
        file.commit(bufs.to_vec(), 0).await?;
        self.env.disk.rename(unfinished, path)
    }
}
