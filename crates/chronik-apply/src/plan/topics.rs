//! Plans topics, and the settings of topics, groups and the cluster.

use chronik_client::{ConfigChange, ConfigTarget, NewTopic};
use chronik_config::name::CLEANUP_POLICY;
use chronik_config::{BROKER_CONFIGS, broker_effect, list, topic_config};
use chronik_controller::{table, topic_import};
use chronik_deletions::{affects_topics, short_retentions};
use chronik_settings::broker::MIN_ISR;
use chronik_settings::{Scope, Setting, nearest, without_effect};

use super::Plan;
use crate::change::Change;
use crate::items::Key;
use crate::spec::{Listed, Origin, Settings, Spec, Topic};
use crate::state::{Overrides, State, TopicState, is_operational};

impl Plan {
    /// Plans the changes to topics and settings. Topic overrides are set before the cluster default changes, and are
    /// removed only after it has changed. This order ensures that a topic never has an unintended retention, even
    /// briefly.
    pub(super) fn topics_and_settings(&mut self, spec: &Spec, state: &State) {
        let of_cluster = spec
            .cluster
            .as_ref()
            .map(|wanted| self.differences(Scope::Broker, &wanted.value, &state.cluster, state));
        let of_cluster = permitted(spec, &ConfigTarget::Cluster, of_cluster.unwrap_or_default());
        let changes_retention = affects_topics(&ConfigTarget::Cluster, &of_cluster);
        let awaits_default = |change: &ConfigChange| {
            let synonym = topic_config(change.name()).and_then(|row| row.broker_synonym);
            // Switching `cleanup.policy` to `delete` is also deferred until the cluster default has changed, because
            // the default retention then begins to apply to the topic.
            match change {
                ConfigChange::Set(name, value) => {
                    name == CLEANUP_POLICY && value.contains("delete") && changes_retention
                }
                ConfigChange::Delete(name) if name == CLEANUP_POLICY => changes_retention,
                ConfigChange::Delete(_) => {
                    of_cluster.iter().any(|other| Some(other.name()) == synonym)
                }
            }
        };
        let mut deferred = Vec::new();
        let mut created = Vec::new();
        let mut partitions = Vec::new();
        let mut replicas = Vec::new();
        for (
            name,
            wanted @ Listed {
                origin,
                value: topic,
            },
        ) in &spec.topics
        {
            let minimum = topic
                .settings
                .get(MIN_ISR)
                .and_then(|setting| setting.value.parse().ok());
            if topic.replicas.is_some() && minimum > topic.replicas {
                self.notes.push(origin.message(format!(
                    "topic {name} has fewer replicas than its {MIN_ISR}"
                )));
            }
            let Some(found) = state.topics.get(name) else {
                if spec.may_change(&Key::topic(name)) {
                    created.push(origin.with(self.new_topic(name, wanted, state)));
                }
                continue;
            };
            if found.settings.contains_key(topic_import::SOURCE) {
                self.notes.push(origin.message(format!(
                    "left out: topic {name}, which is being migrated or restored"
                )));
                continue;
            }
            let changes = self.topic_settings(spec, name, state, &of_cluster);
            let (later, now) = changes.into_iter().partition(awaits_default);
            let alter = |changes| {
                alteration(
                    origin,
                    ConfigTarget::Topic(name.clone()),
                    &found.settings,
                    changes,
                )
            };
            self.changes.extend(alter(now));
            deferred.extend(alter(later));
            partitions.extend(self.partitions(name, wanted, found));
            replicas.extend(self.replicas(name, wanted, found, state));
        }
        if let Some(wanted) = &spec.cluster {
            self.changes.extend(alteration(
                &wanted.origin,
                ConfigTarget::Cluster,
                &state.cluster,
                of_cluster,
            ));
        }
        self.changes.extend(
            [deferred, created, partitions, replicas]
                .into_iter()
                .flatten(),
        );
        for (name, wanted) in &spec.groups {
            let found = state.groups.get(name).cloned().unwrap_or_default();
            let changes = self.differences(Scope::Group, &wanted.value, &found, state);
            let changes = permitted(spec, &ConfigTarget::Group(name.clone()), changes);
            self.changes.extend(alteration(
                &wanted.origin,
                ConfigTarget::Group(name.clone()),
                &found,
                changes,
            ));
        }
        let unlisted = state
            .topics
            .keys()
            .filter(|name| !spec.topics.contains_key(*name));
        self.note_names(
            "topics that are not listed, and stay",
            unlisted.cloned().collect(),
        );
    }

    fn topic_settings(
        &mut self,
        spec: &Spec,
        name: &str,
        state: &State,
        of_cluster: &[ConfigChange],
    ) -> Vec<ConfigChange> {
        let topic = &spec.topics[name].value;
        let found = &state.topics[name];
        let mut wanted = topic.settings.clone();
        wanted.retain(|name, setting| {
            let synonym = topic_config(name).and_then(|row| row.broker_synonym);
            let default = found.inherited.get(name).and_then(Option::as_deref);
            !default.is_some_and(|default| is_same_value(default, &setting.value))
                || of_cluster
                    .iter()
                    .any(|change| Some(change.name()) == synonym)
        });
        let changes = self.differences(Scope::Topic, &wanted, &found.settings, state);
        let changes = permitted(spec, &ConfigTarget::Topic(name.to_owned()), changes);
        let has_table = found
            .settings
            .get(table::MODE)
            .is_some_and(|mode| mode.as_deref().is_some_and(table::is_on));
        if has_table && changes.contains(&ConfigChange::Delete(table::MODE.to_owned())) {
            self.risks.push(format!(
                "{name} lists no {}, so its table stops and misses the records that expire meanwhile",
                table::MODE
            ));
        }
        changes
    }

    fn new_topic(
        &mut self,
        name: &str,
        Listed {
            origin,
            value: topic,
        }: &Listed<Topic>,
        state: &State,
    ) -> Change {
        let changes = self.differences(Scope::Topic, &topic.settings, &Overrides::new(), state);
        self.notes.extend(
            short_retentions(&changes)
                .iter()
                .map(|warning| origin.message(warning)),
        );
        Change::CreateTopic(NewTopic {
            name: name.to_owned(),
            partitions: topic.partitions,
            replication_factor: topic.replicas,
            configs: topic
                .settings
                .iter()
                .map(|(name, setting)| (name.clone(), setting.value.clone()))
                .collect(),
        })
    }

    fn partitions(
        &mut self,
        topic: &str,
        wanted: &Listed<Topic>,
        found: &TopicState,
    ) -> Option<Listed<Change>> {
        let from = found.replicas.len();
        let to = wanted.value.partitions?;
        let count = usize::try_from(to).ok().filter(|count| *count != from)?;
        if count < from {
            self.problems.push(wanted.origin.message(format!(
                "topic {topic} has {from} partitions, and cannot go down to {to}"
            )));
            return None;
        }
        self.risks.push(format!(
            "with {to} partitions instead of {from}, keys of {topic} move to other partitions, \
                                 which breaks their order"
        ));
        Some(wanted.origin.with(Change::AddPartitions {
            topic: topic.to_owned(),
            from,
            to,
        }))
    }

    fn replicas(
        &mut self,
        topic: &str,
        wanted: &Listed<Topic>,
        found: &TopicState,
        state: &State,
    ) -> Option<Listed<Change>> {
        let to = wanted.value.replicas?;
        let count = usize::from(to.unsigned_abs());
        let from = found
            .replicas
            .iter()
            .copied()
            .filter(|replicas| *replicas != count)
            .max()?;
        if !state.is_chronik {
            let text = format!(
                "topic {topic} has a replication factor of {from}, not {to}; on Kafka, change it with \
                 kafka-reassign-partitions"
            );
            self.problems.push(wanted.origin.message(text));
            return None;
        }
        if count < from {
            self.risks.push(format!(
                "with a replication factor of {to} instead of {from}, {topic} survives fewer \
                                     failures"
            ));
        }
        self.notes.push(format!(
            "the replicas of {topic} move in the background; `chronik cluster moves` shows the \
                                 progress"
        ));
        Some(wanted.origin.with(Change::SetReplicas {
            topic: topic.to_owned(),
            from,
            to,
        }))
    }

    fn differences(
        &mut self,
        scope: Scope,
        wanted: &Settings,
        found: &Overrides,
        state: &State,
    ) -> Vec<ConfigChange> {
        let mut changes = Vec::new();
        for (name, Listed { origin, value }) in wanted {
            match found.get(name) {
                Some(Some(present)) if is_same_value(present, value) => {}
                Some(None) => self.notes.push(origin.message(format!(
                    "the cluster hides the value of {name}, so it is not compared"
                ))),
                Some(Some(_)) | None => {
                    if let Some(cause) = (scope == Scope::Broker)
                        .then(|| misplaced(name, state))
                        .flatten()
                    {
                        self.problems
                            .push(origin.message(format!("{name} {cause}")));
                    } else if let Some(cause) =
                        without_effect(scope, name).filter(|_| state.is_chronik)
                    {
                        self.notes
                            .push(origin.message(format!("{name} has no effect: {cause}")));
                    }
                    changes.push(ConfigChange::Set(name.clone(), value.clone()));
                }
            }
        }
        for (name, value) in found
            .iter()
            .filter(|(name, _)| !wanted.contains_key(*name) && !is_operational(name))
        {
            // Keep two kinds of settings although the files omit them. A setting with a hidden value is kept because
            // exports cannot include it. The cluster-wide min.insync.replicas is kept because the cluster refuses to
            // remove it.
            if value.is_none() || (scope == Scope::Broker && name == MIN_ISR) {
                self.notes
                    .push(format!("the cluster keeps {name}, which is not listed"));
            } else {
                changes.push(ConfigChange::Delete(name.clone()));
            }
        }
        changes
    }
}

/// Drops the removals that this run may not make. A run at a node's start removes only the settings that were taken out
/// of the files.
fn permitted(
    spec: &Spec,
    target: &ConfigTarget,
    mut changes: Vec<ConfigChange>,
) -> Vec<ConfigChange> {
    changes.retain(|change| match change {
        ConfigChange::Set(..) => true,
        ConfigChange::Delete(name) => spec.may_change(&Key::settings(target).named(name)),
    });
    changes
}

fn alteration(
    origin: &Origin,
    target: ConfigTarget,
    before: &Overrides,
    changes: Vec<ConfigChange>,
) -> Option<Listed<Change>> {
    (!changes.is_empty()).then(|| {
        origin.with(Change::AlterSettings {
            target,
            before: before.clone(),
            changes,
        })
    })
}

/// Returns why `name` does not belong in the cluster's settings, or `None` if it is acceptable. This is checked here
/// because the broker accepts any name, in case a plugin reads it.
fn misplaced(name: &str, state: &State) -> Option<String> {
    if broker_effect(name).is_some() {
        return None;
    }
    if Setting::by_name(name).is_some() {
        return Some("belongs in the configuration of each node".to_owned());
    }
    let synonym = topic_config(name).and_then(|row| row.broker_synonym);
    match synonym.or_else(|| nearest(name, BROKER_CONFIGS.iter().map(|row| row.name))) {
        Some(near) => Some(format!(
            "is not a setting of the cluster; did you mean {near}?"
        )),
        None => state
            .is_chronik
            .then(|| "is not a setting of the cluster".to_owned()),
    }
}

/// Compares values by meaning, because Kafka reports a value as it has parsed it: `0.50` as `0.5`, `True` as `true`,
/// and a list without spaces.
fn is_same_value(left: &str, right: &str) -> bool {
    let left = left.trim();
    let right = right.trim();
    if let (Ok(left), Ok(right)) = (left.parse::<i128>(), right.parse::<i128>()) {
        return left == right;
    }
    list(left).eq(list(right))
        || left
            .parse::<f64>()
            .is_ok_and(|left| right.parse() == Ok(left))
        || left
            .to_lowercase()
            .parse::<bool>()
            .is_ok_and(|left| right.to_lowercase().parse() == Ok(left))
}
