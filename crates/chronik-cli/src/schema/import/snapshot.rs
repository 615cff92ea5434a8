//! A snapshot of a registry's versions and settings, read with requests that all registries support.

use std::collections::{BTreeMap, BTreeSet};

use chronik_io::task::spawn;
use chronik_registry_client::{Config, Deleted, Registry, RegistryError, Version, context_of};

/// The context whose settings apply to all other contexts. Registries do not list it.
const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";
const SCOPES_AT_ONCE: usize = 8;

/// A subject and a version number.
pub(super) type Key = (String, i32);

/// A registry's versions, and its settings by scope. A scope is a subject, a context (`:.name:`), or the empty string
/// for the whole registry.
#[derive(Default)]
pub(super) struct Snapshot {
    /// All versions, including soft-deleted ones. The field `deleted` of each is `Some`.
    pub(super) versions: BTreeMap<Key, Version>,
    /// The scopes that have a configuration of their own.
    pub(super) configs: BTreeMap<String, Config>,
    /// The scopes that have a mode of their own.
    pub(super) modes: BTreeMap<String, String>,
    /// The highest id that each context with versions has assigned, including the ids of versions that no longer exist.
    pub(super) highest_ids: BTreeMap<String, i32>,
}

impl Snapshot {
    /// Reads a snapshot. A registry cannot list its settings, so they are requested separately for each subject, each
    /// context and each of `more_scopes`.
    pub(super) async fn read(
        registry: &Registry,
        more_scopes: &[String],
        on_versions: &dyn Fn(usize),
    ) -> Result<Self, RegistryError> {
        let mut subjects = BTreeSet::from_iter(registry.subjects("", Deleted::Included).await?);
        let mut scopes = BTreeSet::from([String::new(), GLOBAL_CONTEXT.to_owned()]);
        let contexts = supported(registry.contexts().await)?.unwrap_or_default();
        for context in contexts.iter().filter(|name| *name != ".") {
            let prefix = format!(":{context}:");
            subjects.extend(registry.subjects(&prefix, Deleted::Included).await?);
            scopes.insert(prefix);
        }
        scopes.extend(
            subjects
                .iter()
                .map(|subject| context_of(subject).to_owned()),
        );
        scopes.extend(subjects.iter().chain(more_scopes).cloned());
        let mut snapshot = Self::default();
        for batch in Vec::from_iter(scopes).chunks(SCOPES_AT_ONCE) {
            let start = |scope: &String| {
                spawn(Self::of_scope(
                    registry.clone(),
                    scope.clone(),
                    subjects.contains(scope),
                ))
            };
            for reading in batch.iter().map(start).collect::<Vec<_>>() {
                let part = reading.await.expect("the task is never aborted")?;
                snapshot.versions.extend(part.versions);
                snapshot.configs.extend(part.configs);
                snapshot.modes.extend(part.modes);
            }
            on_versions(snapshot.versions.len());
        }
        let versions = snapshot.versions.values();
        for (context, version) in
            BTreeMap::from_iter(versions.map(|version| (context_of(&version.subject), version)))
        {
            let highest = supported(registry.highest_id(version).await)?.flatten();
            snapshot
                .highest_ids
                .extend(highest.map(|id| (context.to_owned(), id)));
        }
        Ok(snapshot)
    }

    async fn of_scope(
        registry: Registry,
        scope: String,
        has_versions: bool,
    ) -> Result<Self, RegistryError> {
        let mut part = Self::default();
        if has_versions {
            part.read_versions(&registry, &scope).await?;
        }
        part.read_settings(&registry, &scope).await?;
        Ok(part)
    }

    /// Removes the modes that subjects only inherit. Karapace reports the registry's mode for a subject that has no
    /// mode of its own. If that mode were imported as the subject's own, later changes of the registry's mode would not
    /// apply to the subject.
    pub(super) fn drop_inherited_modes(&mut self) {
        let mut subjects = self.versions.keys().map(|(subject, _)| subject);
        if subjects.all(|subject| self.modes.contains_key(subject)) {
            let inherited = self.modes.get("").cloned();
            self.modes.retain(|scope, mode| {
                scope.is_empty()
                    || !context_of(scope).is_empty()
                    || Some(&*mode) != inherited.as_ref()
            });
        }
    }

    /// The scopes that have versions or settings.
    pub(super) fn scopes(&self) -> Vec<String> {
        let subjects = self.versions.keys().map(|(subject, _)| subject.as_str());
        let scopes = subjects.flat_map(|subject| [subject, context_of(subject)]);
        let scopes = scopes.chain(
            self.configs
                .keys()
                .chain(self.modes.keys())
                .map(String::as_str),
        );
        BTreeSet::from_iter(scopes)
            .into_iter()
            .map(str::to_owned)
            .collect()
    }

    async fn read_versions(
        &mut self,
        registry: &Registry,
        subject: &str,
    ) -> Result<(), RegistryError> {
        let all = match registry.versions(subject, Deleted::Included).await {
            // Treat "not found" as no versions, because Karapace also lists subjects that have only a configuration.
            Err(error) if error.is_not_found() => Vec::new(),
            all => all?,
        };
        // The live versions are read after the full list, so that a version registered between the two requests does
        // not appear deleted.
        let live = registry.live_versions(subject).await?;
        for number in all {
            let mut version = registry
                .version(subject, Some(number), Deleted::Included)
                .await?;
            version.deleted = Some(live.binary_search(&number).is_err());
            // Skip versions of another subject, which a registry returns if `subject` is an alias.
            if version.subject == subject {
                self.versions.insert((subject.to_owned(), number), version);
            }
        }
        Ok(())
    }

    async fn read_settings(
        &mut self,
        registry: &Registry,
        scope: &str,
    ) -> Result<(), RegistryError> {
        if let Some(config) = supported(registry.own_config(scope).await)?.flatten() {
            self.configs.insert(scope.to_owned(), config);
        }
        if let Some(mode) = supported(registry.own_mode(scope).await)?.flatten() {
            self.modes.insert(scope.to_owned(), mode);
        }
        Ok(())
    }
}

/// Returns `None` instead of an error if the registry does not support the request, as with registries that have no
/// contexts or modes.
fn supported<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(error) if matches!(error.status(), Some(404 | 405 | 422 | 501)) => Ok(None),
        result => result.map(Some),
    }
}
