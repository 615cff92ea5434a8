//! Plans the changes that an import makes in the target, and finds the conflicts that prevent the import.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chronik_registry_client::{
    Config, Definition, Deleted, Format, Registry, Version, context_of, qualify,
};
use chronik_types::words::shell_word;

use super::snapshot::{Key, Snapshot};
use super::{IMPORT, READ_WRITE, counted, describe};
use crate::connection::registry::explain;
use crate::{Outcome, failure};

/// The subject under which an id is registered briefly, so that the target never assigns that id to another schema.
const PLACEHOLDER: &str = "_chronik-import-placeholder";
const CONFLICTS_SHOWN_MAX: usize = 10;

/// The steps of an import, which run in the order of the fields.
#[derive(Default)]
pub(super) struct Plan {
    /// The scopes (the registry, contexts or subjects) to switch to IMPORT mode, each with its current mode, if it has
    /// one.
    pub(super) opened: BTreeMap<String, Option<String>>,
    /// The placeholder subjects that a killed run has left behind.
    pub(super) leftovers: Vec<String>,
    /// The placeholder versions, each of which is registered and then deleted.
    pub(super) placeholders: Vec<Version>,
    pub(super) versions: Vec<Version>,
    pub(super) deletions: Vec<Key>,
    pub(super) configs: BTreeMap<String, Config>,
    /// The mode to set after the import, for each scope in `opened` and each scope whose mode differs from the
    /// target's. None of these modes is IMPORT.
    pub(super) modes: BTreeMap<String, Option<String>>,
    pub(super) changed_modes: usize,
    /// The number of source versions that the target already has.
    pub(super) present: usize,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    pub(super) fn new(mut source: Snapshot, target: &Snapshot) -> Self {
        let mut plan = Self::default();
        let scopes = source.scopes();
        plan.reserve_ids(&source, target);
        for key in order(&source) {
            let version = source
                .versions
                .remove(&key)
                .expect("the order has each key once");
            let existing = target.versions.get(&key);
            if version.deleted == Some(true) && existing.is_none_or(|own| own.deleted != Some(true))
            {
                plan.deletions.push(key);
            }
            if version.deleted != Some(true)
                && existing.is_some_and(|own| own.deleted == Some(true))
            {
                let number = version.version;
                let name = describe(&version.subject);
                plan.warnings.push(format!(
                    "warning: version {number} of {name} stays soft-deleted in the target"
                ));
            }
            match existing {
                Some(_) => plan.present += 1,
                None => plan.versions.push(version),
            }
        }
        // Delete in the reverse of the import order, because a referenced version can be deleted only after the
        // versions that refer to it.
        plan.deletions.reverse();
        plan.configs = source.configs;
        plan.configs.retain(|scope, config| {
            let own = target.configs.get(scope);
            config
                .iter()
                .any(|(name, value)| own.and_then(|own| own.get(name)) != Some(value))
        });
        plan.open_scopes(target);
        for scope in scopes {
            plan.choose_mode(&scope, source.modes.get(&scope), target.modes.get(&scope));
        }
        plan
    }

    /// Plans placeholders that reserve each context's highest source id in the target. Existing records may still carry
    /// ids of versions that the source has removed or hides, so the target must not assign those ids to new schemas.
    fn reserve_ids(&mut self, source: &Snapshot, target: &Snapshot) {
        let mut highest = target.highest_ids.clone();
        for version in source.versions.values() {
            let known = highest
                .entry(context_of(&version.subject).to_owned())
                .or_default();
            *known = version.id.max(*known);
        }
        for (context, id) in &source.highest_ids {
            let subject = format!("{context}{PLACEHOLDER}");
            if target.versions.contains_key(&(subject.clone(), 1)) {
                self.leftovers.push(subject.clone());
            }
            if Some(id) > highest.get(context) {
                let text = format!(r#"{{"type":"fixed","name":"Placeholder{id}","size":1}}"#);
                self.placeholders.push(Version {
                    subject,
                    version: 1,
                    id: *id,
                    guid: None,
                    deleted: None,
                    definition: Definition::new(Format::Avro, text),
                });
            }
        }
    }

    /// Chooses the scopes to switch to IMPORT mode. A subject's whole context is switched, so that no producer can
    /// register a schema under an id that the import needs.
    fn open_scopes(&mut self, target: &Snapshot) {
        let subjects = self.versions.iter().chain(&self.placeholders);
        let subjects = subjects
            .map(|version| &version.subject)
            .chain(&self.leftovers);
        let subjects = subjects.chain(self.deletions.iter().map(|(subject, _)| subject));
        for scope in subjects.chain(self.configs.keys()) {
            let context = context_of(scope);
            self.opened
                .insert(context.to_owned(), target.modes.get(context).cloned());
            if let Some(own) = target.modes.get(scope) {
                self.opened.insert(scope.clone(), Some(own.clone()));
            }
        }
    }

    /// Chooses a scope's final mode: the source's mode, or else the target's.
    fn choose_mode(&mut self, scope: &str, source: Option<&String>, target: Option<&String>) {
        let is_lasting = |mode: &&String| *mode != IMPORT;
        let mode = source
            .filter(is_lasting)
            .or_else(|| target.filter(is_lasting));
        let mode = mode
            .cloned()
            .or_else(|| scope.is_empty().then(|| READ_WRITE.to_owned()));
        let name = describe(scope);
        if source.is_some_and(|mode| mode == IMPORT) {
            self.warnings.push(format!(
                "warning: the source has the mode IMPORT for {name}, which is not copied"
            ));
        }
        if let Some(mode) = mode
            .as_ref()
            .filter(|mode| *mode != READ_WRITE && scope == context_of(scope))
        {
            let argument = if scope.is_empty() {
                String::new()
            } else {
                format!(" {}", shell_word(&name))
            };
            self.warnings.push(format!(
                "warning: {name} has the mode {mode} and refuses new schemas; `chronik schema mode{argument} --set \
                 {READ_WRITE}` ends it"
            ));
        }
        let is_changed = mode.as_ref() != target;
        self.changed_modes += usize::from(is_changed);
        if is_changed || self.opened.contains_key(scope) {
            self.modes.insert(scope.to_owned(), mode);
        }
    }
}

/// Returns the order in which to import the versions. Each version comes after the versions that it refers to. Subject
/// to that, each context's highest id comes first, so that after an interruption the target cannot assign an id that
/// the import still needs.
fn order(source: &Snapshot) -> Vec<Key> {
    let mut roots: Vec<_> = source.versions.iter().collect();
    roots.sort_by_key(|(_, version)| Reverse(version.id));
    let mut contexts = BTreeSet::new();
    let (highest, others): (Vec<_>, Vec<_>) = roots
        .into_iter()
        .partition(|((subject, _), _)| contexts.insert(context_of(subject)));
    let mut order = Vec::new();
    let mut seen = BTreeSet::new();
    for root in highest.into_iter().chain(others.into_iter().rev()) {
        let mut stack = vec![(root, false)];
        while let Some(((key, version), is_expanded)) = stack.pop() {
            if is_expanded {
                order.push(key.clone());
            } else if seen.insert(key) {
                stack.push(((key, version), true));
                let targets = version
                    .definition
                    .references
                    .iter()
                    .filter_map(|reference| {
                        let key = (
                            qualify(&reference.subject, &version.subject),
                            reference.version,
                        );
                        source.versions.get_key_value(&key)
                    });
                stack.extend(targets.map(|target| (target, false)));
            }
        }
    }
    order
}

/// Fails if the target already uses one of the source's version numbers with another id, or one of the source's ids for
/// another schema.
pub(super) async fn check_conflicts(
    source: &Snapshot,
    target: &Snapshot,
    registry: &Registry,
) -> Outcome {
    let holders = target
        .versions
        .values()
        .map(|own| ((context_of(&own.subject), own.id), own));
    let holders = BTreeMap::from_iter(holders);
    let mut conflicts = Vec::new();
    for (key, version) in &source.versions {
        let id = version.id;
        let name = format!("version {} of {}", key.1, describe(&key.0));
        if let Some(own) = target.versions.get(key).filter(|own| own.id != id) {
            conflicts.push(format!(
                "{name} has the id {id} in the source, but {} in the target",
                own.id
            ));
        } else if let Some(holder) = holders.get(&(context_of(&key.0), id))
            && !has_content(registry, holder, &version.definition).await?
        {
            conflicts.push(format!(
                "{name} has the id {id}, which the target uses for another schema in {}",
                describe(&holder.subject)
            ));
        }
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    let count = counted(conflicts.len(), "conflict");
    conflicts.truncate(CONFLICTS_SHOWN_MAX);
    Err(failure(format!(
        "nothing was changed, because of {count}; delete the target's subjects with --permanent, or import into an \
         empty registry:\n  {}",
        conflicts.join("\n  ")
    )))
}

/// Whether `holder`, a version in the target, has the same schema as `definition`. If the texts differ, the schema is
/// looked up in the target registry, because different registries format the same schema differently.
async fn has_content(
    registry: &Registry,
    holder: &Version,
    definition: &Definition,
) -> Result<bool, crate::Failure> {
    let own = &holder.definition;
    if (&own.schema, own.type_name(), &own.references)
        == (
            &definition.schema,
            definition.type_name(),
            &definition.references,
        )
    {
        return Ok(true);
    }
    match registry
        .lookup(&holder.subject, definition, false, Deleted::Included)
        .await
    {
        Ok(found) if found.as_ref().is_some_and(|found| found.id == holder.id) => Ok(true),
        // The lookup found the schema under another id, or not at all. It still counts as the same schema if the
        // version that was found has the same text and references as `holder`.
        Ok(found) => Ok(found.is_some_and(|found| {
            (&found.definition.schema, &found.definition.references)
                == (&own.schema, &own.references)
        })),
        Err(error) if error.status() == Some(422) => Ok(false),
        Err(error) => Err(explain(error)),
    }
}

#[cfg(test)]
mod tests {
    use chronik_registry_client::Reference;

    use super::*;

    /// Each row is a subject, the id of its only version, a subject that it refers to, and whether it is deleted.
    fn snapshot(rows: &[(&str, i32, &str, bool)], modes: &[(&str, &str)]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (subject, id, target, is_deleted) in rows {
            let mut definition = Definition::default();
            definition.references.push(Reference {
                name: String::new(),
                subject: (*target).to_owned(),
                version: 1,
            });
            let version = Version {
                subject: (*subject).to_owned(),
                version: 1,
                id: *id,
                guid: None,
                deleted: Some(*is_deleted),
                definition,
            };
            snapshot
                .versions
                .insert((version.subject.clone(), 1), version);
        }
        snapshot.modes.extend(
            modes
                .iter()
                .map(|(scope, mode)| ((*scope).to_owned(), (*mode).to_owned())),
        );
        snapshot
    }

    #[test]
    fn the_highest_id_and_its_references_come_first_and_referrers_are_deleted_first() {
        let rows = [
            ("a", 1, "", false),
            ("b", 2, "", true),
            ("c", 9, "b", true),
            ("d", 3, "d", false),
        ];
        let plan = Plan::new(snapshot(&rows, &[]), &Snapshot::default());
        let ids: Vec<_> = plan.versions.iter().map(|version| version.id).collect();
        assert_eq!(ids, [2, 9, 1, 3]);
        assert_eq!(plan.deletions, [("c".to_owned(), 1), ("b".to_owned(), 1)]);
    }

    #[test]
    fn the_import_mode_left_by_a_killed_run_ends_even_if_nothing_is_left_to_copy() {
        let rows = [("a", 1, "", false), (":.eu:a", 1, "", false)];
        let source = snapshot(&rows, &[("", IMPORT), ("a", "READONLY")]);
        let plan = Plan::new(source, &snapshot(&rows, &[("", IMPORT), (":.eu:", IMPORT)]));
        assert!(plan.opened.is_empty());
        let modes: Vec<_> = plan
            .modes
            .iter()
            .map(|(scope, mode)| (&**scope, mode.as_deref()))
            .collect();
        assert_eq!(
            modes,
            [
                ("", Some(READ_WRITE)),
                (":.eu:", None),
                ("a", Some("READONLY"))
            ]
        );
    }
}
