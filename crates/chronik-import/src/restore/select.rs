//! Resolves the operator's selection to topics of a backup.

use std::collections::BTreeSet;

use chronik_controller::backup;
use chronik_controller::registry_topic::is_true;
use chronik_remote::{Backup, CatalogTopic};
use chronik_types::CollectBTree;
use chronik_types::words::some_of;

use super::TargetState;
use crate::observer::Observer;
use crate::selection::Selection;

/// Why a selection could not be resolved.
pub(super) enum SelectionError {
    /// Several topics have the requested name.
    Ambiguous(Vec<CatalogTopic>),
    Failed(String),
}

pub(super) fn has_opted_out(topic: &CatalogTopic) -> bool {
    topic
        .setting(backup::ENABLED)
        .is_some_and(|value| !is_true(value))
}

pub(super) fn is_named(topic: &CatalogTopic, name: &str) -> bool {
    topic.name == name || topic.id.to_string() == name
}

/// Returns the selected topics. `state` returns how far a topic has been restored at the target.
pub(super) fn topics(
    backup: &Backup,
    selection: &Selection,
    state: impl Fn(&CatalogTopic) -> TargetState,
    observer: &dyn Observer,
) -> Result<Vec<CatalogTopic>, SelectionError> {
    let is_included = |topic: &&CatalogTopic| !selection.is_excluded(&topic.name);
    for finding in selection.findings(backup.catalog.topics.iter().map(|topic| &topic.name)) {
        observer.warning(&finding.to_string());
    }
    let mut chosen = Vec::new();
    if selection.names.is_none() {
        let included = backup.catalog.topics.iter().filter(is_included);
        chosen = all(included.collect(), backup, &state, observer);
    }
    for name in selection.names.iter().flatten() {
        let topic = named(backup, name, &state, observer)?;
        if has_opted_out(topic) {
            observer.warning(&format!(
                "{name} has {}=false, so its backup is old or absent",
                backup::ENABLED
            ));
        }
        chosen.extend(Some(topic).filter(is_included));
    }
    chosen.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(twice) = chosen.windows(2).find(|pair| pair[0].name == pair[1].name) {
        let name = &twice[0].name;
        return Err(SelectionError::Failed(format!(
            "{name} is selected twice; restore one at a time, with --as"
        )));
    }
    if chosen.is_empty() {
        Err(SelectionError::Failed(
            "no topic is selected: this backup has none, or all are excluded. --from and --cluster choose the backup \
             of another cluster".to_owned(),
        ))
    } else {
        Ok(chosen.into_iter().cloned().collect())
    }
}

/// Returns the topics that exist and are backed up, plus any topics that an earlier run has begun to restore.
fn all<'a>(
    topics: Vec<&'a CatalogTopic>,
    backup: &Backup,
    state: impl Fn(&CatalogTopic) -> TargetState,
    observer: &dyn Observer,
) -> Vec<&'a CatalogTopic> {
    let (mut chosen, rest): (Vec<_>, Vec<_>) = topics.into_iter().partition(|topic| {
        state(topic) != TargetState::Absent && !topic.is_expired(backup.horizon)
    });
    let taken: BTreeSet<_> = chosen
        .iter()
        .map(|topic| topic.name.as_str())
        .collect_btree();
    let mut opted_out = Vec::new();
    let mut deleted = Vec::new();
    for topic in rest
        .into_iter()
        .filter(|topic| !topic.is_expired(backup.horizon))
    {
        if topic.deleted.is_some() || taken.contains(&*topic.name) {
            deleted.push(topic);
        } else if has_opted_out(topic) {
            opted_out.push(&topic.name);
        } else {
            chosen.push(topic);
        }
    }
    if !opted_out.is_empty() {
        let setting = backup::ENABLED;
        let names = some_of(opted_out);
        observer.warning(&format!(
            "not restored, because of {setting}=false: {names}"
        ));
    }
    if !deleted.is_empty() {
        let names = some_of(
            deleted
                .iter()
                .map(|topic| format!("{} (id {})", topic.name, topic.id)),
        );
        observer.warning(&format!(
            "not restored, because they were deleted within the restore window, or an earlier restore has taken \
             their name: {names}. `chronik backup list` shows all, and an id restores one"
        ));
    }
    chosen
}

/// Resolves a topic id or name. A name selects the topic that the target is already restoring. Otherwise it selects the
/// topic that existed at the time of `--at`, or else the only topic of that name in the restore window.
fn named<'a>(
    backup: &'a Backup,
    name: &str,
    state: impl Fn(&CatalogTopic) -> TargetState,
    observer: &dyn Observer,
) -> Result<&'a CatalogTopic, SelectionError> {
    let topics = &backup.catalog.topics;
    let named: Vec<_> = topics
        .iter()
        .filter(|topic| is_named(topic, name))
        .collect();
    if let Some(begun) = named
        .iter()
        .find(|topic| state(topic) != TargetState::Absent)
    {
        return Ok(begun);
    }
    let (expired, within): (Vec<_>, Vec<_>) = named
        .into_iter()
        .partition(|topic| topic.is_expired(backup.horizon));
    let existing = within.iter().find(|topic| topic.deleted.is_none());
    match (&within[..], existing.filter(|_| backup.at.is_some())) {
        // An expired topic is still returned, so that `check_window` can explain why it cannot be restored.
        ([], _) => expired
            .into_iter()
            .max_by_key(|topic| topic.deleted)
            .ok_or_else(|| {
                let restorable = topics
                    .iter()
                    .filter(|topic| !topic.is_expired(backup.horizon));
                let names = some_of(restorable.map(|topic| &topic.name));
                SelectionError::Failed(format!("the backup has no topic {name}; it has: {names}"))
            }),
        ([only], _) => Ok(only),
        (_, Some(existing)) => {
            let ids = some_of(
                within
                    .iter()
                    .filter(|topic| topic.deleted.is_some())
                    .map(|topic| topic.id),
            );
            observer.warning(&format!(
                "the backup also has an earlier topic {name}, which was deleted or lost; its id selects it: {ids}"
            ));
            Ok(existing)
        }
        (_, None) => Err(SelectionError::Ambiguous(
            within.into_iter().cloned().collect(),
        )),
    }
}
