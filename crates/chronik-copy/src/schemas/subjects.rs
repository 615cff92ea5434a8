//! Registers the source's schemas, with their references, in the target's subjects.
//!
//! The schema that is registered last becomes a subject's latest version, which some producers then write with. Records
//! come in any order, so a new subject is filled in the source's order, and an existing one never gets an older version
//! than it has.

use std::collections::{BTreeMap, BTreeSet};

use chronik_registry_client::{
    Definition, Deleted, Registry, RegistryError, Version, escape, qualify,
};
use chronik_schema::wire::SchemaId;
use serde::Deserialize;

use crate::CopyError;

const DEPTH_MAX: usize = 64;

/// A schema in the source's registry.
pub(super) struct Original {
    pub(super) subject: String,
    /// `None` if only the subjects of other topics have the schema.
    version: Option<i32>,
    definition: Definition,
}

impl Original {
    /// Finds the schema's subject: that of the topic, or else one that is named after a record type.
    pub(super) async fn find(
        source: &Registry,
        (id, definition): (SchemaId, Definition),
        default_subject: &str,
        topic: &str,
    ) -> Self {
        #[derive(Deserialize)]
        struct Holder {
            subject: String,
            version: i32,
        }
        let own = source
            .lookup(default_subject, &definition, false, Deleted::Included)
            .await;
        let version = own.ok().flatten().map(|own| own.version);
        if let (None, SchemaId::Id(id)) = (version, id) {
            let path = format!(
                "/schemas/ids/{id}/versions?subject={}",
                escape(default_subject)
            );
            let mut holders: Vec<Holder> = source.get(path).await.unwrap_or_default();
            holders.retain(|holder| {
                !holder.subject.ends_with("-key") && !holder.subject.ends_with("-value")
            });
            let prefix = format!("{topic}-");
            if let Some(Holder { subject, version }) = holders
                .into_iter()
                .min_by_key(|holder| !holder.subject.starts_with(&prefix))
            {
                return Self {
                    subject,
                    version: Some(version),
                    definition,
                };
            }
        }
        Self {
            subject: default_subject.to_owned(),
            version,
            definition,
        }
    }

    async fn read(
        source: &Registry,
        subject: &str,
        number: Option<i32>,
    ) -> Result<Self, CopyError> {
        let found = source
            .version(subject, number, Deleted::Included)
            .await
            .map_err(CopyError::SourceRegistry)?;
        Ok(Self {
            subject: subject.to_owned(),
            version: Some(found.version),
            definition: found.definition,
        })
    }
}

pub(super) struct Subjects {
    is_dry_run: bool,
    pub(super) is_forced: bool,
    /// The target's version for each referenced subject and version. `None` if a dry run would register it.
    references: BTreeMap<(String, i32), Option<i32>>,
    /// The subjects that this copy has created, with the source's version up to which each is filled.
    created: BTreeMap<String, i32>,
    /// Each subject and schema text that was registered.
    pub(super) registered: BTreeSet<(String, String)>,
    pub(super) warnings: Vec<String>,
}

impl Subjects {
    pub(super) const fn new(is_dry_run: bool, is_forced: bool) -> Self {
        Self {
            is_dry_run,
            is_forced,
            references: BTreeMap::new(),
            created: BTreeMap::new(),
            registered: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    /// Returns the schema's version in the target's `subject`, and registers it if necessary. Returns `None` if a dry
    /// run would register it.
    pub(super) async fn register(
        &mut self,
        registries @ [_, target]: [&Registry; 2],
        original: Original,
        subject: &str,
        depth: usize,
    ) -> Result<Option<Version>, CopyError> {
        let failed = at_target(subject);
        let definition = self.with_references(registries, &original, depth).await?;
        if let Some(definition) = &definition
            && let Some(found) = target
                .lookup(subject, definition, false, Deleted::Hidden)
                .await
                .map_err(&failed)?
        {
            return Ok(Some(found));
        }
        let is_new = self.created.contains_key(subject)
            || target
                .live_versions(subject)
                .await
                .map_err(&failed)?
                .is_empty();
        if is_new {
            self.fill_before(registries, &original, subject, depth)
                .await?;
        } else {
            self.check_existing(registries, (&original, definition.as_ref()), subject)
                .await?;
        }
        let mut found = None;
        if let Some(definition) = definition.filter(|_| !self.is_dry_run) {
            target
                .register(subject, &definition, false)
                .await
                .map_err(&failed)?;
            let registered = target
                .lookup(subject, &definition, false, Deleted::Hidden)
                .await
                .map_err(&failed)?;
            let missing = || {
                failed(RegistryError::Schema(
                    "the registry does not find it afterwards".to_owned(),
                ))
            };
            found = Some(registered.ok_or_else(missing)?);
        }
        self.registered
            .insert((subject.to_owned(), original.definition.schema));
        Ok(found)
    }

    /// Returns the definition with the target's versions of its references, or `None` if a dry run would register one.
    async fn with_references(
        &mut self,
        registries @ [source, _]: [&Registry; 2],
        original: &Original,
        depth: usize,
    ) -> Result<Option<Definition>, CopyError> {
        if depth > DEPTH_MAX {
            let cause = format!(
                "the references of {} are nested more than {DEPTH_MAX} deep",
                original.subject
            );
            return Err(CopyError::SourceRegistry(RegistryError::Schema(cause)));
        }
        let mut definition = original.definition.clone();
        let mut is_complete = true;
        for reference in &mut definition.references {
            let name = qualify(&reference.subject, &original.subject);
            let cache_key = (name.clone(), reference.version);
            if !self.references.contains_key(&cache_key) {
                let referenced = Original::read(
                    source,
                    &name,
                    Some(reference.version).filter(|number| *number != -1),
                )
                .await?;
                let found =
                    Box::pin(self.register(registries, referenced, &name, depth + 1)).await?;
                self.references
                    .insert(cache_key.clone(), found.map(|found| found.version));
            }
            match self.references[&cache_key] {
                Some(version) => reference.version = version,
                None => is_complete = false,
            }
        }
        Ok(is_complete.then_some(definition))
    }

    /// Gives a new subject the source's compatibility level, and the source's versions before this one.
    async fn fill_before(
        &mut self,
        registries @ [source, target]: [&Registry; 2],
        original: &Original,
        subject: &str,
        depth: usize,
    ) -> Result<(), CopyError> {
        if !self.created.contains_key(subject)
            && !self.is_dry_run
            && let (Ok(level), Ok(current)) = (
                source.level(&original.subject).await,
                target.level(subject).await,
            )
            && level != current
            && target.own_config(subject).await == Ok(None)
        {
            // Without the permission for this, the versions may still be compatible enough.
            drop(target.set_level(subject, &level).await);
        }
        let filled = *self.created.entry(subject.to_owned()).or_default();
        let Some(version) = original.version.filter(|version| *version > filled) else {
            return Ok(());
        };
        self.created.insert(subject.to_owned(), version);
        let numbers = source
            .live_versions(&original.subject)
            .await
            .map_err(CopyError::SourceRegistry)?;
        for number in numbers
            .into_iter()
            .filter(|number| (filled + 1..version).contains(number))
        {
            let earlier = Original::read(source, &original.subject, Some(number)).await?;
            Box::pin(self.register(registries, earlier, subject, depth + 1)).await?;
        }
        Ok(())
    }

    /// Checks a schema that would become the latest version of a subject that the target already has.
    async fn check_existing(
        &mut self,
        [source, target]: [&Registry; 2],
        (original, definition): (&Original, Option<&Definition>),
        subject: &str,
    ) -> Result<(), CopyError> {
        let failed = at_target(subject);
        let latest = target
            .version(subject, None, Deleted::Hidden)
            .await
            .map_err(&failed)?;
        let at_source = source
            .lookup(
                &original.subject,
                &latest.definition,
                false,
                Deleted::Included,
            )
            .await;
        match at_source
            .ok()
            .flatten()
            .map(|found| found.version)
            .zip(original.version)
        {
            Some((latest, version)) if latest < version => {}
            Some(_) if !self.is_forced => {
                return Err(CopyError::Unsafe(format!(
                    "its schema is older than the latest version of {subject} at the target, and would take that \
                     place. Pass --force if no producer there writes with the latest version"
                )));
            }
            _ => self.warnings.push(format!(
                "a schema of the source becomes the latest version of {subject} at the target"
            )),
        }
        if let Some(definition) = definition.filter(|_| self.is_dry_run) {
            let reasons = target
                .check(subject, None, definition, false)
                .await
                .map_err(&failed)?;
            if !reasons.is_empty() {
                return Err(failed(RegistryError::Schema(format!(
                    "it is incompatible: {}",
                    reasons.join("; ")
                ))));
            }
        }
        Ok(())
    }
}

fn at_target(subject: &str) -> impl Fn(RegistryError) -> CopyError {
    move |error| CopyError::TargetRegistry(subject.to_owned(), error)
}
