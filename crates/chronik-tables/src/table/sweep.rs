//! Deletes old versions, and the files that the newest version does not reference.
//!
//! Invariant: a file is deleted only if the newest version does not reference it, and the version number in its name is
//! at most that of the newest version. Every later version derives from the newest version, so it cannot reference a
//! deleted file. Files whose names do not follow Chronik's pattern are kept. Nothing is deleted if a manifest cannot be
//! read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_iceberg::{Metadata, names};
use chronik_io::sync::Mutex;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Table, failed};
use crate::Error;

const REQUESTS_AT_ONCE: usize = 8;

impl Table {
    /// Sweeps the table, and returns the number of deleted objects. `newest` must come from [`Table::load`].
    pub(crate) async fn sweep(&self, newest: &Metadata) -> Result<usize, Error> {
        let version = newest.version();
        let versions = self.versions().await?;
        // Stop if `newest` is no longer the newest version. It may be an old version that was deleted and then
        // recreated by a paused writer, so its list of referenced files cannot be trusted.
        if versions.iter().max() != Some(&version) {
            return Err(Error::Conflict);
        }
        self.repair_hint(version).await?;
        let referenced = Arc::new(self.referenced(newest).await?);
        let old = versions.into_iter();
        let old = old.filter(|old| old + super::VERSIONS_KEPT <= version);
        let mut keys: Vec<_> = old.map(names::metadata).collect();
        for folder in [names::MANIFESTS, names::DATA] {
            keys.extend(self.orphans(folder, version, &referenced).await?);
        }
        let count = keys.len();
        let delete = async |key: String| {
            let key = self.key(&key);
            let deleted = self.objects.delete(&key).await;
            deleted.map_err(failed("delete", &key))
        };
        let deletions = stream::iter(keys.into_iter().map(delete));
        deletions
            .buffer_unordered(REQUESTS_AT_ONCE)
            .try_collect::<()>()
            .await?;
        for folder in [names::METADATA, names::MANIFESTS, names::DATA] {
            let folder = self.key(folder);
            let cleaned = self.objects.clean(&folder, false).await;
            cleaned.map_err(failed("clean", &folder))?;
        }
        Ok(count)
    }

    /// Fails if the folder shows that versions later than `loaded` have existed, as in a partly copied folder. The
    /// writer must not continue then, because a sweep would delete the files of those versions.
    pub(crate) async fn check_complete(&self, loaded: u64) -> Result<(), Error> {
        let hinted = match self.get(names::HINT).await {
            Ok(hint) => String::from_utf8_lossy(&hint).trim().parse().unwrap_or(0),
            Err(Error::Store(_, error)) if error.kind() == std::io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        let greatest = Arc::new(Mutex::new(hinted));
        for folder in [names::MANIFESTS, names::DATA] {
            let prefix = self.key(folder);
            let found = Arc::clone(&greatest);
            let visit = move |name: &str| {
                // A commit writes its files before its metadata, so files of the next version may belong to an
                // unfinished commit.
                if let Some(version) = names::version_of_file(name)
                    .filter(|version| loaded == 0 || *version > loaded + 1)
                {
                    let mut found = found.lock();
                    *found = version.max(*found);
                }
            };
            self.objects
                .scan(&prefix, Box::new(visit))
                .await
                .map_err(failed("list", &prefix))?;
        }
        let greatest = *greatest.lock();
        if greatest <= loaded {
            return Ok(());
        }
        if self.versions().await?.into_iter().max() > Some(loaded) {
            return Err(Error::Conflict);
        }
        Err(Error::Incomplete(greatest))
    }

    /// The names of the files that any snapshot references.
    async fn referenced(&self, metadata: &Metadata) -> Result<BTreeSet<String>, Error> {
        let name = |path: &str| names::file_name(path).to_owned();
        let snapshots = metadata.snapshots();
        let lists = snapshots
            .iter()
            .map(|snapshot| name(&snapshot.manifest_list));
        let mut referenced: BTreeSet<_> = lists.collect();

        let lists: Vec<_> = snapshots
            .iter()
            .map(|snapshot| self.manifests(snapshot))
            .collect();
        let mut lists = stream::iter(lists).buffer_unordered(REQUESTS_AT_ONCE);
        let mut manifests = BTreeMap::new();
        while let Some(list) = lists.try_next().await? {
            manifests.extend(list.into_iter().map(|listed| (name(&listed.path), listed)));
        }
        referenced.extend(manifests.keys().cloned());

        let files = manifests
            .values()
            .map(|listed| self.live_files(Some(listed)));
        let files: Vec<_> = files.collect();
        let mut files = stream::iter(files).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some(entries) = files.try_next().await? {
            referenced.extend(entries.iter().map(|entry| name(&entry.path)));
        }
        Ok(referenced)
    }

    async fn orphans(
        &self,
        folder: &'static str,
        version: u64,
        referenced: &Arc<BTreeSet<String>>,
    ) -> Result<Vec<String>, Error> {
        let orphans = Arc::new(Mutex::new(Vec::new()));
        let referenced = Arc::clone(referenced);
        let found = Arc::clone(&orphans);
        let visit = move |name: &str| {
            let is_settled = names::version_of_file(name).is_some_and(|own| own <= version);
            if is_settled && !referenced.contains(name) {
                found.lock().push(format!("{folder}/{name}"));
            }
        };
        let prefix = self.key(folder);
        let scanned = self.objects.scan(&prefix, Box::new(visit)).await;
        scanned.map_err(failed("list", &prefix))?;
        Ok(std::mem::take(&mut *orphans.lock()))
    }
}
