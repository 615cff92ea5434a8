//! Reads subjects from the registry, and compares them with the schemas in the files.

use chronik_registry_client::{Definition, Deleted, Registry, RegistryError, Version};

use super::{CONNECTIONS_MAX, Cluster, Error, concurrently};
use crate::spec::{LATEST, REGISTRY, Spec, Subject};
use crate::state::{SchemaState, State, SubjectState};

impl Cluster<'_> {
    pub(super) fn registry(&self) -> Result<&Registry, Error> {
        let missing = || {
            Error::Refused(vec![
                "the files have schemas, and the cluster has no schema registry; start its nodes \
                                 with --registry"
                    .to_owned(),
            ])
        };
        self.registry.as_ref().ok_or_else(missing)
    }

    pub(super) async fn read_subjects(&self, spec: &Spec, state: &mut State) -> Result<(), Error> {
        for round in &spec.subject_rounds {
            let read = async |name: &String| {
                self.read_subject(name, &spec.subjects[name].value, state)
                    .await
            };
            let subjects = concurrently(CONNECTIONS_MAX, round, read).await?;
            state.subjects.extend(round.iter().cloned().zip(subjects));
        }
        Ok(())
    }

    pub(super) async fn read_all_subjects(&self, state: &mut State) -> Result<(), Error> {
        let Some(registry) = &self.registry else {
            state.notes.push(
                "left out: schemas, because the cluster has no registry; --registry-url names one"
                    .to_owned(),
            );
            return Ok(());
        };
        if !state.lacks_authorizer {
            state.notes.push("a registry with ACLs leaves out the subjects whose topics this user may neither read \
                              nor write".to_owned());
        }
        let versions = registry
            .latest_versions("")
            .await?
            .into_iter()
            .map(|latest| (latest.subject.clone(), Some(latest)));
        let subjects = concurrently(
            CONNECTIONS_MAX,
            versions.chain([(REGISTRY.to_owned(), None)]),
            async |(name, latest)| {
                let compatibility = own_level(registry, &name).await?;
                Ok((
                    name,
                    SubjectState {
                        compatibility,
                        latest,
                        schema: None,
                    },
                ))
            },
        );
        state.subjects.extend(subjects.await?);
        Ok(())
    }

    /// Reads one subject. `state` must already contain the subjects that this one references, if the files list them.
    async fn read_subject(
        &self,
        name: &str,
        wanted: &Subject,
        state: &State,
    ) -> Result<SubjectState, Error> {
        let registry = self.registry()?;
        let compatibility = own_level(registry, name).await?;
        let Some(definition) = &wanted.definition else {
            return Ok(SubjectState {
                compatibility,
                ..SubjectState::default()
            });
        };
        let latest = latest(registry, name).await?;
        let awaits_reference = wanted.references(name).any(|(target, reference)| {
            state.subjects.get(&target).is_some_and(|target| {
                let is_new = !matches!(target.schema, None | Some(SchemaState::Registered(_)));
                is_new
                    && (reference.version == LATEST
                        || target
                            .latest
                            .as_ref()
                            .is_none_or(|latest| latest.version < reference.version))
            })
        });
        let schema = if awaits_reference {
            SchemaState::AwaitsReference
        } else {
            match compare(
                registry,
                name,
                state.pin_references(name, definition),
                latest.is_some(),
            )
            .await
            {
                Err(error) if error.is_not_found() || error.status() == Some(422) => {
                    SchemaState::Invalid(error.to_string())
                }
                compared => compared?,
            }
        };
        Ok(SubjectState {
            compatibility,
            latest,
            schema: Some(schema),
        })
    }
}

async fn compare(
    registry: &Registry,
    name: &str,
    definition: Definition,
    has_versions: bool,
) -> Result<SchemaState, RegistryError> {
    let definition = registry.number_references(name, definition).await?;
    // Check the subject of the version that was found, because a lookup may return a match from another schema context.
    if has_versions
        && let Some(found) = registry
            .lookup(name, &definition, false, Deleted::Hidden)
            .await?
        && found.subject == name
    {
        return Ok(SchemaState::Registered(found.version));
    }
    match registry.check(name, None, &definition, false).await {
        Ok(causes) if causes.is_empty() => Ok(SchemaState::Compatible),
        Ok(causes) => {
            registry.validate(name, &definition).await?;
            Ok(SchemaState::Refused(causes.join("; ")))
        }
        Err(error) if error.is_not_found() && !has_versions => Ok(SchemaState::Compatible),
        Err(error) => Err(error),
    }
}

async fn latest(registry: &Registry, name: &str) -> Result<Option<Version>, RegistryError> {
    match registry.version(name, None, Deleted::Hidden).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

async fn own_level(registry: &Registry, name: &str) -> Result<Option<String>, RegistryError> {
    let config = registry.own_config(name).await?;
    Ok(config.and_then(|config| Some(config.get("compatibilityLevel")?.as_str()?.to_owned())))
}
