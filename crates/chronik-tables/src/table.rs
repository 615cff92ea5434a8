//! A table in its store: reading the newest version, and committing the next.
//!
//! Upholds invariant I21: a version is created only if it does not exist yet, and only after all its files. A failed
//! commit deletes nothing, because it may still take effect. Every commit begins with [`Table::load`] instead of a
//! cached version. A cached version may be so old that a sweep has deleted its successor. Creating that successor again
//! would then succeed, but the result would not be part of the table.

mod erased;
mod sweep;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use chronik_iceberg::manifest::{self, Entry, Listed};
use chronik_iceberg::{Change, Commit, Current, Invalid, Metadata, Snapshot, names};
use chronik_io::Rng;
use chronik_io::store::{ObjectStore, Store, StoreUrl};
use futures_util::future::try_join_all;

use crate::{Error, rows};

/// The number of newest versions that a sweep keeps, for readers that have just read the version hint.
const VERSIONS_KEPT: u64 = if cfg!(test) { 2 } else { 20 };
/// The maximum number of attempts to write the version hint. If each attempt finds a newer version, another writer is
/// active and will write the hint.
const HINT_ATTEMPTS: usize = 3;

pub(crate) struct Table {
    objects: Arc<dyn ObjectStore>,
    /// The topic's name, which is the table's folder in the store.
    name: String,
    location: String,
    rng: Rng,
}

impl Table {
    pub(crate) fn new(store: &Store, name: &str, rng: Rng) -> Self {
        let root = match &store.url {
            // The path is not percent-encoded, because Iceberg's readers do not decode it.
            StoreUrl::Directory(path) => format!("file://{}", path.display()),
            StoreUrl::Bucket(_) => store
                .objects
                .url_for_readers()
                .unwrap_or_else(|| store.url.to_string()),
        };
        Self {
            objects: Arc::clone(&store.objects),
            name: name.to_owned(),
            location: format!("{root}/{name}"),
            rng,
        }
    }

    /// Checks that the store supports conditional writes, by creating one object twice. Fails if the second attempt
    /// succeeds. A sweep deletes any probe object that is left behind.
    pub(crate) async fn probe(&self) -> Result<(), Error> {
        let key = self.key(&names::probe(self.rng.next_u64()));
        let create = || {
            self.objects
                .create(&key, vec![Bytes::from_static(b"probe")])
        };
        let has_created = async || match create().await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            created => created.map(|()| true).map_err(failed("create", &key)),
        };
        // The first result is ignored, because a retry of that request may find the object that its first attempt
        // created.
        has_created().await?;
        let is_unconditional = has_created().await?;
        let deleted = self.objects.delete(&key).await;
        if is_unconditional {
            Err(Error::NoConditionalWrites)
        } else {
            deleted.map_err(failed("delete", &key))
        }
    }

    /// Loads the newest version, or returns an empty version 0 if there is none.
    pub(crate) async fn load(&self) -> Result<Metadata, Error> {
        let Some(version) = self.versions().await?.into_iter().max() else {
            let uuid = *self.rng.uuid().as_bytes();
            return Ok(Metadata::new(&self.location, uuid, rows::first_schema()));
        };
        let decode = |bytes: &[u8]| Metadata::decode(bytes, version);
        let metadata = self.read(&names::metadata(version), decode).await?;
        if metadata.location() == self.location {
            Ok(metadata)
        } else {
            Err(Error::Moved(metadata.location().to_owned()))
        }
    }

    /// The manifests of the current snapshot, and its small files.
    pub(crate) async fn current(&self, metadata: &Metadata) -> Result<Current, Error> {
        let Some(snapshot) = metadata.snapshot() else {
            return Ok(Current::default());
        };
        let manifests = self.manifests(snapshot).await?;
        Ok(Current {
            small_files: self.live_files(Current::small_manifest(&manifests)).await?,
            full: None,
            manifests,
        })
    }

    /// Commits a snapshot on top of `base`. `current` must have been read from `base`.
    pub(crate) async fn commit_change(
        &self,
        base: Metadata,
        mut current: Current,
        change: Change,
        now_ms: i64,
    ) -> Result<Metadata, Error> {
        if change.adds_full_file()
            && current.full.is_none()
            && let Some(open) = Current::open_manifest(&current.manifests)
        {
            current.full = Some((open.clone(), self.live_files(Some(open)).await?));
        }
        let random = self.rng.next_u64();
        self.commit(Commit::with_change(base, current, change, now_ms, random))
            .await
    }

    pub(crate) async fn commit(&self, commit: Commit) -> Result<Metadata, Error> {
        let Commit { files, metadata } = commit;
        try_join_all(files.into_iter().map(|(key, bytes)| self.put(key, bytes))).await?;
        let key = self.key(&names::metadata(metadata.version()));
        match (self.objects.create(&key, vec![metadata.encode().into()])).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(Error::Conflict),
            created => created.map_err(failed("create", &key))?,
        }
        if self.write_hint(metadata.version()).await? == metadata.version() {
            Ok(metadata)
        } else {
            Err(Error::Conflict)
        }
    }

    /// Corrects the version hint, which is wrong if a writer crashed before writing it, or if an old write of the hint
    /// arrived late.
    pub(crate) async fn repair_hint(&self, version: u64) -> Result<(), Error> {
        match self.get(names::HINT).await {
            Ok(hint) if hint == version.to_string() => Ok(()),
            Err(Error::Store(request, error)) if error.kind() != ErrorKind::NotFound => {
                Err(Error::Store(request, error))
            }
            Ok(_) | Err(_) => self.write_hint(version).await.map(drop),
        }
    }

    /// Writes the version hint, and returns the newest version. It lists the versions after each write, so that a
    /// writer that was paused does not leave the hint at an older version.
    async fn write_hint(&self, mut version: u64) -> Result<u64, Error> {
        for _ in 0..HINT_ATTEMPTS {
            let hint = version.to_string().into();
            self.put(names::HINT.to_owned(), hint).await?;
            match self.versions().await?.into_iter().max() {
                Some(newest) if newest > version => version = newest,
                Some(_) | None => break,
            }
        }
        Ok(version)
    }

    pub(crate) async fn data_file(&self, entry: &Entry) -> Result<Bytes, Error> {
        let key = key_of(names::DATA, &entry.path);
        let bytes = self.get(&key).await?;
        if bytes.len() as i64 == entry.bytes {
            Ok(bytes)
        } else {
            Err(Error::Unreadable(
                self.key(&key),
                Invalid::new("its size has changed"),
            ))
        }
    }

    async fn versions(&self) -> Result<Vec<u64>, Error> {
        let folder = self.key(names::METADATA);
        let listed = self.objects.list(&folder).await;
        let names = listed.map_err(failed("list", &folder))?;
        let versions = names.iter().map(|name| names::version_of_metadata(name));
        Ok(versions.flatten().collect())
    }

    async fn manifests(&self, snapshot: &Snapshot) -> Result<Vec<Listed>, Error> {
        let key = key_of(names::MANIFESTS, &snapshot.manifest_list);
        self.read(&key, manifest::decode_list).await
    }

    pub(crate) async fn live_files(&self, manifest: Option<&Listed>) -> Result<Vec<Entry>, Error> {
        let Some(listed) = manifest else {
            return Ok(Vec::new());
        };
        let decode = |bytes: &[u8]| {
            let mut entries = manifest::decode(bytes)?;
            entries.retain(Entry::is_live);
            if entries.len() as i64 == listed.live_files() {
                Ok(entries)
            } else {
                Err(Invalid::new("it differs from its manifest list"))
            }
        };
        let key = key_of(names::MANIFESTS, &listed.path);
        self.read(&key, decode).await
    }

    async fn read<T>(
        &self,
        key: &str,
        decode: impl FnOnce(&[u8]) -> Result<T, Invalid>,
    ) -> Result<T, Error> {
        let bytes = self.get(key).await?;
        decode(&bytes).map_err(|cause| Error::Unreadable(self.key(key), cause))
    }

    async fn get(&self, key: &str) -> Result<Bytes, Error> {
        let key = self.key(key);
        let bytes = self.objects.get(&key, 0..u64::MAX).await;
        bytes.map_err(failed("read", &key))
    }

    async fn put(&self, key: String, bytes: Bytes) -> Result<(), Error> {
        let key = self.key(&key);
        let stored = self.objects.put(&key, vec![bytes]).await;
        stored.map_err(failed("write", &key))
    }

    fn key(&self, below: &str) -> String {
        format!("{}/{below}", self.name)
    }
}

/// Builds the object key from the file name alone, so that a corrupt path cannot point outside the table.
fn key_of(folder: &str, path: &str) -> String {
    format!("{folder}/{}", names::file_name(path))
}

fn failed<'a>(verb: &'a str, key: &'a str) -> impl FnOnce(std::io::Error) -> Error + 'a {
    move |error| Error::Store(format!("{verb} {key}"), error)
}
