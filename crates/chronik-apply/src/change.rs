//! One step of a plan, and how it is shown.

use std::fmt;
use std::num::NonZeroU32;

use chronik_client::{
    ConfigChange, ConfigTarget, NewTopic, QuotaEntity, QuotaLimits, ScramMechanism, Secret,
};
use chronik_config::broker_config;
use chronik_controller::acl::{Acl, PatternType, ResourceType, WILDCARD};
use chronik_registry_client::Definition;
use serde::Serialize;

use crate::spec::REGISTRY;
use crate::state::{Overrides, with_unit};

#[derive(Debug)]
pub(crate) enum Change {
    SetCompatibility {
        subject: String,
        from: Option<String>,
        to: &'static str,
    },
    RegisterSchema {
        subject: String,
        definition: Definition,
    },
    AlterSettings {
        target: ConfigTarget,
        before: Overrides,
        changes: Vec<ConfigChange>,
    },
    CreateTopic(NewTopic),
    AddPartitions {
        topic: String,
        from: usize,
        to: i32,
    },
    SetReplicas {
        topic: String,
        from: usize,
        to: i16,
    },
    AlterQuota {
        entity: QuotaEntity,
        before: QuotaLimits,
        limits: Vec<(String, Option<f64>)>,
    },
    AddAcl(Acl),
    /// `credentials` lists each mechanism with its iteration count, in the order in which they are written. `password`
    /// is `None` only in a diff.
    SetPassword {
        user: String,
        password: Option<Secret>,
        credentials: Vec<(ScramMechanism, NonZeroU32)>,
        replaces: bool,
    },
    RemoveAcl(Acl),
}

/// A change as one line of a plan, or as JSON.
#[derive(Serialize)]
pub struct Summary {
    action: Action,
    kind: &'static str,
    name: String,
    details: Vec<String>,
}

#[derive(Serialize, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum Action {
    Add,
    Change,
    Remove,
}

impl Change {
    pub(crate) fn summary(&self) -> Summary {
        let summary = |action, kind, name: &str, details| Summary {
            action,
            kind,
            name: name.to_owned(),
            details,
        };
        match self {
            Self::SetCompatibility { subject, from, to } => {
                let kind = if subject == REGISTRY {
                    "registry"
                } else {
                    "schema"
                };
                summary(
                    Action::Change,
                    kind,
                    subject,
                    vec![transition("compatibility", from.as_deref(), Some(to))],
                )
            }
            Self::RegisterSchema {
                subject,
                definition,
            } => summary(
                Action::Add,
                "schema",
                subject,
                vec![format!("a new {} version", definition.type_name())],
            ),
            Self::AlterSettings {
                target,
                before,
                changes,
            } => {
                let details = changes
                    .iter()
                    .map(|change| setting_text(target, before, change))
                    .collect();
                match target {
                    ConfigTarget::Topic(name) => summary(Action::Change, "topic", name, details),
                    ConfigTarget::Group(name) => summary(Action::Change, "group", name, details),
                    _ => summary(Action::Change, "cluster", "", details),
                }
            }
            Self::CreateTopic(topic) => {
                let mut details =
                    Vec::from_iter(topic.partitions.map(|count| format!("partitions {count}")));
                details.extend(
                    topic
                        .replication_factor
                        .map(|count| format!("replicas {count}")),
                );
                details.extend(
                    topic
                        .configs
                        .iter()
                        .map(|(name, value)| format!("{name} {}", with_unit(name, value))),
                );
                summary(Action::Add, "topic", &topic.name, details)
            }
            Self::AddPartitions { topic, from, to } => summary(
                Action::Change,
                "topic",
                topic,
                vec![format!("partitions {from} -> {to}")],
            ),
            Self::SetReplicas { topic, from, to } => summary(
                Action::Change,
                "topic",
                topic,
                vec![format!("replicas {from} -> {to}")],
            ),
            Self::AlterQuota {
                entity,
                before,
                limits,
            } => {
                let details = limits
                    .iter()
                    .map(|(name, limit)| transition(name, before.get(name), limit.as_ref()));
                summary(
                    Action::Change,
                    "quota",
                    &entity_text(entity),
                    details.collect(),
                )
            }
            Self::SetPassword {
                user,
                credentials,
                replaces,
                ..
            } => {
                let details = credentials
                    .iter()
                    .map(|(mechanism, _)| mechanism.name().to_owned());
                summary(
                    if *replaces {
                        Action::Change
                    } else {
                        Action::Add
                    },
                    "password",
                    user,
                    details.collect(),
                )
            }
            Self::AddAcl(acl) => summary(Action::Add, "acl", &acl.principal, vec![rule_text(acl)]),
            Self::RemoveAcl(acl) => {
                summary(Action::Remove, "acl", &acl.principal, vec![rule_text(acl)])
            }
        }
    }
}

impl Summary {
    /// The kind and name of the resource, such as `topic orders`.
    pub(crate) fn resource(&self) -> String {
        format!("{} {}", self.kind, self.name).trim_end().to_owned()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            Action::Add => '+',
            Action::Change => '~',
            Action::Remove => '-',
        };
        let colon = if self.details.is_empty() { "" } else { ": " };
        write!(
            f,
            "{sign} {}{colon}{}",
            self.resource(),
            self.details.join(", ")
        )
    }
}

fn transition<T: fmt::Display>(name: &str, from: Option<T>, to: Option<T>) -> String {
    let [from, to] = [from, to]
        .map(|value| value.map_or_else(|| "(default)".to_owned(), |value| value.to_string()));
    format!("{name} {from} -> {to}")
}

fn setting_text(target: &ConfigTarget, before: &Overrides, change: &ConfigChange) -> String {
    let name = change.name();
    // Treat unknown cluster settings as secret, because brokers also hide their values.
    let is_secret = *target == ConfigTarget::Cluster
        && broker_config(name).is_none_or(|row| row.is_sensitive());
    let shown = |value: &String| {
        if is_secret {
            "(hidden)".to_owned()
        } else {
            with_unit(name, value)
        }
    };
    let to = match change {
        ConfigChange::Set(_, value) => Some(value),
        ConfigChange::Delete(_) => None,
    };
    transition(
        name,
        before.get(name).and_then(Option::as_ref).map(shown),
        to.map(shown),
    )
}

pub(crate) fn entity_text(entity: &QuotaEntity) -> String {
    let parts = entity
        .iter()
        .rev()
        .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("(default)")));
    Vec::from_iter(parts).join(" ")
}

fn rule_text(acl: &Acl) -> String {
    let mut text = format!(
        "{} {} on {}",
        acl.permission, acl.operation, acl.resource_type
    )
    .to_lowercase();
    if acl.pattern_type == PatternType::Prefixed {
        text += " prefix";
    }
    if acl.resource_type != ResourceType::Cluster {
        text += &format!(" {}", acl.name);
    }
    if acl.host != WILDCARD {
        text += &format!(" from {}", acl.host);
    }
    text
}
