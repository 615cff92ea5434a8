//! Reads only the parts of a cluster that the files or an export need, so that the caller needs no rights on other
//! parts.

use std::collections::BTreeMap;

use chronik_client::{ClientError, ConfigEntry, ConfigSource, ConfigTarget};
use chronik_config::{name, topic_config};
use chronik_controller::acl::Acl;
use chronik_controller::registry_topic;
use chronik_protocol::ApiKey;
use chronik_types::{CollectBTree, ErrorCode, PartitionId};

use super::{Cluster, Error, REQUESTS_MAX, concurrently};
use crate::export::Part;
use crate::spec::Spec;
use crate::state::{Overrides, State, TopicState};

/// This batch size keeps a response far below a node's memory budget.
const TOPICS_PER_REQUEST: usize = 250;

impl Cluster<'_> {
    /// Reads the resources that `spec` lists, and tests the passwords of the users that `tries_login` selects.
    pub(super) async fn read_listed(
        &self,
        spec: &Spec,
        tries_login: &dyn Fn(&str) -> bool,
    ) -> Result<State, Error> {
        let mut state = self.empty_state().await?;
        if !spec.topics.is_empty() {
            self.read_topics(&mut state, Some(spec), &|topic, entry| {
                spec.topics[topic].value.inherited.contains(&entry.name)
            })
            .await?;
        }
        if spec.cluster.is_some() {
            self.read_cluster(&mut state).await?;
        }
        self.read_groups(&mut state, spec.groups.keys().cloned().collect())
            .await?;
        if spec.has_principals() {
            self.read_acls(&mut state).await?;
        }
        if spec.logins().next().is_some() {
            state.users = self.client.users().await?;
            self.try_logins(spec, &mut state, tries_login).await?;
        }
        if !spec.quotas.is_empty() {
            state.quotas = self.client.quotas().await?;
        }
        self.read_subjects(spec, &mut state).await?;
        Ok(state)
    }

    pub(super) async fn read_all(&self, parts: &[Part]) -> Result<State, Error> {
        let mut state = self.empty_state().await?;
        for part in parts {
            match part {
                Part::Topics => {
                    self.read_topics(&mut state, None, &|_, entry| needs_export(entry, parts))
                        .await?
                }
                Part::Cluster => self.read_cluster(&mut state).await?,
                Part::Groups => {
                    let groups = if_supported(
                        self.client.configured_groups().await,
                        "the settings of groups",
                        &mut state,
                    )?;
                    self.read_groups(&mut state, groups).await?;
                }
                Part::Users => {
                    self.read_acls(&mut state).await?;
                    state.notes.extend(state.lacks_authorizer.then(|| {
                        "left out: ACLs, because the cluster has no authorizer".to_owned()
                    }));
                    state.users =
                        if_supported(self.client.users().await, "SCRAM users", &mut state)?;
                }
                Part::Quotas => {
                    state.quotas = if_supported(self.client.quotas().await, "quotas", &mut state)?
                }
                Part::Schemas => self.read_all_subjects(&mut state).await?,
            }
        }
        Ok(state)
    }

    async fn empty_state(&self) -> Result<State, Error> {
        let is_chronik = match self.client.version_of(ApiKey::OperateCluster).await {
            Ok(_) => true,
            Err(ClientError::Version { .. }) => false,
            Err(error) => return Err(error.into()),
        };
        Ok(State {
            is_chronik,
            ..State::default()
        })
    }

    /// Reads the topics. With a spec, settings are read only for the topics that it lists. `is_needed` selects which
    /// inherited settings are kept.
    async fn read_topics(
        &self,
        state: &mut State,
        spec: Option<&Spec>,
        is_needed: &dyn Fn(&str, &ConfigEntry) -> bool,
    ) -> Result<(), Error> {
        let listed = |name: &String| spec.and_then(|spec| spec.topics.get(name));
        let mut topics = self.client.all_topics().await?;
        let is_in_doubt = topics.iter().any(|(name, topic)| {
            let wanted = listed(name).and_then(|listed| listed.value.replicas);
            wanted.is_some_and(|count| {
                topic
                    .partitions
                    .values()
                    .any(|partition| usize::try_from(count) != Ok(partition.replicas.len()))
            })
        });
        let mut targets = BTreeMap::new();
        if is_in_doubt || spec.is_none() {
            targets = self.replicas_after_moves(state).await?;
            // Read the topics again, because a reassignment may have finished since the first read.
            topics = self.client.all_topics().await?;
        }
        topics.retain(|name, topic| {
            listed(name).is_some() || !(topic.internal || name == registry_topic::TOPIC)
        });
        let names: Vec<_> = topics
            .keys()
            .filter(|name| spec.is_none() || listed(name).is_some())
            .cloned()
            .collect();
        let described = concurrently(2, names.chunks(TOPICS_PER_REQUEST), async |names| {
            let described = self.client.configs_of_topics(names, None).await?;
            Ok(Vec::from_iter(described.into_iter().zip(names).map(
                |(entries, name)| {
                    let inherited = entries.iter().filter(|entry| {
                        entry.source != ConfigSource::Topic && is_needed(name, entry)
                    });
                    let inherited: Overrides = inherited
                        .map(|entry| (entry.name.clone(), entry.value.clone()))
                        .collect_btree();
                    (overrides(entries, ConfigSource::Topic), inherited)
                },
            )))
        });
        let mut settings: BTreeMap<_, _> = names
            .iter()
            .zip(described.await?.into_iter().flatten())
            .collect_btree();
        for (name, topic) in topics {
            let replicas = topic.partitions.iter().map(|(id, partition)| {
                targets
                    .get(&(name.clone(), *id))
                    .copied()
                    .unwrap_or(partition.replicas.len())
            });
            let (settings, inherited) = settings.remove(&name).unwrap_or_default();
            let found = TopicState {
                replicas: replicas.collect(),
                settings,
                inherited,
            };
            state.topics.insert(name, found);
        }
        Ok(())
    }

    /// Returns the target replica count of each moving partition. The metadata does not show it, because it lists the
    /// old and the new replicas together.
    async fn replicas_after_moves(
        &self,
        state: &mut State,
    ) -> Result<BTreeMap<(String, PartitionId), usize>, Error> {
        let targets = if state.is_chronik {
            self.client
                .describe_operations(true)
                .await
                .map(|operations| {
                    let moves = operations
                        .moves
                        .into_iter()
                        .map(|progress| progress.planned);
                    moves
                        .map(|planned| ((planned.topic, planned.partition), planned.to.len()))
                        .collect_btree()
                })
        } else {
            self.client.replicas_after_reassignments().await
        };
        match targets {
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                state.notes.push("this user may not list reassignments, so a topic that is moving shows too many \
                                  replicas".to_owned());
                Ok(BTreeMap::new())
            }
            targets => if_supported(targets, "reassignments", state),
        }
    }

    async fn read_cluster(&self, state: &mut State) -> Result<(), Error> {
        state.cluster = overrides(
            self.client.describe_configs(&ConfigTarget::Cluster).await?,
            ConfigSource::Cluster,
        );
        Ok(())
    }

    async fn read_groups(&self, state: &mut State, names: Vec<String>) -> Result<(), Error> {
        let groups = concurrently(REQUESTS_MAX, names, async |name| {
            let entries = self
                .client
                .describe_configs(&ConfigTarget::Group(name.clone()))
                .await?;
            Ok((name, overrides(entries, ConfigSource::Group)))
        });
        state.groups.extend(groups.await?);
        Ok(())
    }

    async fn read_acls(&self, state: &mut State) -> Result<(), Error> {
        let bindings = match self.client.acls().await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
                state.lacks_authorizer = true;
                Vec::new()
            }
            bindings => bindings?,
        };
        let acls: Vec<_> = bindings.into_iter().map(Acl::from_binding).collect();
        let unknown = acls.iter().filter(|acl| acl.is_none()).count();
        if unknown > 0 {
            state.notes.push(format!(
                "left out: {unknown} ACLs whose resource type or operation this version does \
                                      not know"
            ));
        }
        state.acls.extend(acls.into_iter().flatten());
        Ok(())
    }
}

/// Whether an inherited setting must be exported, because the topic would get another value on a cluster with default
/// settings.
fn needs_export(entry: &ConfigEntry, parts: &[Part]) -> bool {
    let is_configured = match entry.source {
        ConfigSource::Cluster => !parts.contains(&Part::Cluster),
        // Kafka reports the values of `log.retention.hours` and similar settings as defaults, even if they are
        // configured.
        ConfigSource::Default => [
            name::RETENTION_MS,
            name::SEGMENT_MS,
            name::SEGMENT_JITTER_MS,
        ]
        .contains(&entry.name.as_str()),
        _ => true,
    };
    let known = topic_config(&entry.name).zip(entry.value.as_deref());
    is_configured
        && known.is_some_and(|(row, value)| value != row.default && row.check(value).is_ok())
}

fn overrides(entries: Vec<ConfigEntry>, source: ConfigSource) -> Overrides {
    entries
        .into_iter()
        .filter(|entry| entry.source == source)
        .map(|entry| (entry.name, entry.value))
        .collect_btree()
}

/// Turns an unsupported request into a note and an empty result. Older Kafka releases lack some APIs, or the API
/// versions needed here.
fn if_supported<T: Default>(
    result: Result<T, ClientError>,
    what: &str,
    state: &mut State,
) -> Result<T, Error> {
    match result {
        Err(ClientError::Version { .. } | ClientError::Encode { .. }) => {
            state
                .notes
                .push(format!("left out: {what}, which this cluster cannot list"));
            Ok(T::default())
        }
        result => Ok(result?),
    }
}
