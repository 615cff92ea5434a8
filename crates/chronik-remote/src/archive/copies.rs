//! The second copies of the objects that every restore depends on: catalogs, indexes and group offsets.
//!
//! A copy is written after its original and deleted before it. Objects of releases before 0.5.0 have none.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Archive, ArchiveError, Cause};
use crate::object::{Folder, Object, Version, seal};

impl Archive {
    /// Makes reads fetch both copies of an object. If one copy is damaged and the other is intact, the damaged copy is
    /// recorded in [`Self::damaged_copies`].
    #[must_use]
    pub fn noting_damaged_copies(mut self) -> Self {
        self.damaged_copies = Some(Arc::default());
        self
    }

    /// The damaged copies that have been recorded so far.
    #[must_use]
    pub fn damaged_copies(&self) -> Vec<ArchiveError> {
        self.damaged_copies
            .as_ref()
            .map(|noted| noted.lock().clone())
            .unwrap_or_default()
    }

    pub(super) fn key_of_copy(&self, folder: Folder, version: Version) -> Option<String> {
        Some(format!(
            "{}/{}/{version}",
            self.cluster,
            folder.of_copies()?
        ))
    }

    /// Stores the second copy of a version.
    pub async fn put_copy<T: Object>(
        &self,
        folder: Folder,
        version: Version,
        object: &T,
    ) -> Result<(), ArchiveError> {
        let key = self
            .key_of_copy(folder, version)
            .expect("this folder has copies");
        self.put_parts(&key, vec![seal(&key, object)]).await
    }

    /// Whether a version and its second copy can be read.
    pub async fn is_intact<T: Object>(
        &self,
        folder: Folder,
        version: Version,
    ) -> Result<bool, ArchiveError> {
        let copy = self.key_of_copy(folder, version);
        for key in [self.key(folder, version)].into_iter().chain(copy) {
            match self.get_object::<T>(&key).await {
                Err(error) if error.is_damage() => return Ok(false),
                read => drop(read?),
            }
        }
        Ok(true)
    }

    /// The versions of which at least one copy is there.
    pub async fn versions_with_copies(
        &self,
        folder: Folder,
    ) -> Result<BTreeSet<Version>, ArchiveError> {
        let Some(copies) = folder.of_copies() else {
            return self.versions(folder).await;
        };
        let (mut versions, copies) =
            futures_util::future::try_join(self.versions(folder), self.list::<Version>(&copies))
                .await?;
        versions.extend(copies);
        Ok(versions)
    }

    pub(super) async fn or_copy<T: Object>(
        &self,
        first: Result<T, ArchiveError>,
        copy: &str,
    ) -> Result<T, ArchiveError> {
        if !first
            .as_ref()
            .map_or_else(ArchiveError::is_damage, |_| self.damaged_copies.is_some())
        {
            return first;
        }
        let (object, damaged) = match (first, self.get_object(copy).await) {
            (Err(damaged), Ok(object))
            | (
                Ok(object),
                Err(
                    damaged @ ArchiveError {
                        cause: Cause::Corrupt(_),
                        ..
                    },
                ),
            ) => (object, damaged),
            (Err(first), Err(second))
                if !second.is_damage()
                    || (first.cause == Cause::Missing && second.cause != Cause::Missing) =>
            {
                return Err(second);
            }
            (first, _) => return first,
        };
        if let Some(noted) = &self.damaged_copies {
            let mut noted = noted.lock();
            if !noted.contains(&damaged) {
                noted.push(damaged);
            }
        }
        Ok(object)
    }
}
