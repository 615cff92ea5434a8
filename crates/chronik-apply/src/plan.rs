//! Computes the changes that make a cluster match the files. A plan is a pure function of the files and the cluster's
//! state.
//!
//! The changes are ordered so that a run can be interrupted safely. Schemas come first, because some can be checked
//! only by registering them. ACLs come last, because they may change the caller's rights, and the other changes were
//! validated with the old rights.

mod access;
mod lock_out;
mod topics;

use std::net::IpAddr;

use chronik_client::{ConfigChange, ConfigTarget, QuotaEntity};
use chronik_types::words::some_of;

use crate::change::{Change, Summary, entity_text};
use crate::items::Key;
use crate::spec::{Listed, Spec};
use crate::state::{Caller, SchemaState, State};

/// What a run would do.
#[derive(Default)]
pub struct Plan {
    pub(crate) changes: Vec<Listed<Change>>,
    /// Why the files cannot be applied.
    pub(crate) problems: Vec<String>,
    /// The effects that need a confirmation.
    pub risks: Vec<String>,
    /// Whether the risks may disappear on a retry, because they are all warnings about nodes that do not respond.
    pub risks_may_pass: bool,
    /// Notes on what is left out, left unchanged or not checked.
    pub notes: Vec<String>,
    /// The topics that retain fewer records after the plan is applied.
    pub shrinking_topics: Vec<String>,
}

impl Plan {
    /// Computes the plan. With `resets_passwords`, a password that could not be compared counts as changed.
    pub(crate) fn new(spec: &Spec, state: &State, caller: &Caller, resets_passwords: bool) -> Self {
        let mut plan = Self {
            notes: [&spec.notes[..], &state.notes].concat(),
            ..Self::default()
        };
        plan.schemas(spec, state);
        plan.topics_and_settings(spec, state);
        plan.quotas(spec, state);
        plan.access(spec, state, caller, resets_passwords);
        plan
    }

    pub fn summaries(&self) -> Vec<Summary> {
        self.changes
            .iter()
            .map(|change| change.value.summary())
            .collect()
    }

    /// The changes and the problems, as lines of text.
    pub(crate) fn lines(self) -> Vec<String> {
        self.summaries()
            .iter()
            .map(ToString::to_string)
            .chain(self.problems)
            .collect()
    }

    pub fn cluster_settings(&self) -> &[ConfigChange] {
        self.settings()
            .find(|(target, _)| **target == ConfigTarget::Cluster)
            .map_or(&[], |(_, changes)| changes)
    }

    pub(crate) fn settings(&self) -> impl Iterator<Item = (&ConfigTarget, &[ConfigChange])> {
        self.changes
            .iter()
            .filter_map(|change| match &change.value {
                Change::AlterSettings {
                    target, changes, ..
                } => Some((target, &changes[..])),
                _ => None,
            })
    }

    fn note_names(&mut self, text: &str, names: Vec<String>) {
        if !names.is_empty() {
            self.notes.push(format!("{text}: {}", some_of(names)));
        }
    }

    fn schemas(&mut self, spec: &Spec, state: &State) {
        let mut unchecked = Vec::new();
        let mut changes_default = false;
        for name in spec.subject_rounds.iter().flatten() {
            let Listed {
                origin,
                value: wanted,
            } = &spec.subjects[name];
            let found = &state.subjects[name];
            let level = wanted
                .compatibility
                .filter(|level| found.compatibility.as_deref() != Some(level));
            if let Some(to) = level {
                changes_default |= name == crate::spec::REGISTRY;
                self.changes.push(origin.with(Change::SetCompatibility {
                    subject: name.clone(),
                    from: found.compatibility.clone(),
                    to,
                }));
            }
            let (Some(definition), Some(verdict)) = (&wanted.definition, &found.schema) else {
                continue;
            };
            let changes_level =
                level.is_some() || (changes_default && found.compatibility.is_none());
            let latest = found.latest.as_ref().map(|latest| latest.version);
            match verdict {
                SchemaState::Registered(version) => {
                    if latest > Some(*version) {
                        self.notes.push(origin.message(format!(
                            "this schema is version {version} of {name}, which has a later version"
                        )));
                    }
                    continue;
                }
                SchemaState::Invalid(cause) => self
                    .problems
                    .push(origin.message(format!("schema {name}: {cause}"))),
                // Ignore the registry's compatibility result, because it was computed under the compatibility level
                // that this run replaces.
                _ if changes_level && latest.is_some() => unchecked.push(name.clone()),
                SchemaState::AwaitsReference => unchecked.push(name.clone()),
                SchemaState::Refused(cause) => self
                    .problems
                    .push(origin.message(format!("schema {name}: {cause}"))),
                SchemaState::Compatible => {}
            }
            self.changes.push(origin.with(Change::RegisterSchema {
                subject: name.clone(),
                definition: state.pin_references(name, definition),
            }));
        }
        self.note_names("schemas that are checked only when they are registered, because their references or levels \
                         change first", unchecked);
    }

    fn quotas(&mut self, spec: &Spec, state: &State) {
        // Addresses are compared in canonical form, because an IPv6 address has several spellings.
        let canonical = |entity: &QuotaEntity| {
            let mut entity = entity.clone();
            if let Some(Some(text)) = entity.get_mut("ip")
                && let Ok(address) = text.parse::<IpAddr>()
            {
                *text = address.to_canonical().to_string();
            }
            entity
        };
        let mut unlisted = std::collections::BTreeMap::new();
        unlisted.extend(state.quotas.iter().map(|found| (canonical(found.0), found)));
        for (
            entity,
            Listed {
                origin,
                value: wanted,
            },
        ) in &spec.quotas
        {
            let key = Key::quota(entity);
            let found = unlisted.remove(&canonical(entity));
            let entity = found.map_or(entity, |(stored, _)| stored).clone();
            let before = found.map(|(_, limits)| limits.clone()).unwrap_or_default();
            let set = wanted
                .keys()
                .filter(|name| before.get(*name) != wanted.get(*name));
            let removed = before
                .keys()
                .filter(|name| !wanted.contains_key(*name) && spec.may_change(&key.named(name)));
            let limits: Vec<_> = set
                .chain(removed)
                .map(|name| (name.clone(), wanted.get(name).copied()))
                .collect();
            if !limits.is_empty() {
                self.changes.push(origin.with(Change::AlterQuota {
                    entity,
                    before,
                    limits,
                }));
            }
        }
        self.note_names(
            "quotas that are not listed, and stay",
            unlisted.keys().map(entity_text).collect(),
        );
    }
}
