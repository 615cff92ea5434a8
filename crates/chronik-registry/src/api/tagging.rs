//! Adds and removes tags: in a registration, or by `POST /subjects/SUBJECT/versions/VERSION/tags`, which
//! registers a changed copy of that version.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use super::candidate::{Candidate, SchemaBody};
use super::versions::version_not_found;
use super::{Call, Outcome};
use crate::content::{Metadata, VERSION_PROPERTY, merge_rule_sets, null_as_default};
use crate::error::{Code, Error};
use crate::parser::invalid;
use crate::route::Selector;
use crate::state::{Filter, Version};
use crate::subject::Subject;
use crate::tags::{self, Entity, Kind, Tagged, Tags};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TagsBody {
    new_version: Option<i32>,
    #[serde(default, deserialize_with = "null_as_default")]
    tags_to_add: Vec<Tagged>,
    #[serde(default, deserialize_with = "null_as_default")]
    tags_to_remove: Vec<Tagged>,
    metadata: Option<Metadata>,
    rule_set: Option<Value>,
    rules_to_merge: Option<Value>,
    #[serde(default, deserialize_with = "null_as_default")]
    rules_to_remove: BTreeSet<String>,
}

impl Call<'_> {
    pub(super) fn tag_version(
        &self,
        subject: &Subject,
        selector: Selector,
    ) -> Result<Outcome, Error> {
        let body: TagsBody = self.request.json()?;
        let Some(Version { content, .. }) = self.select(subject, selector, Filter::Live) else {
            return Err(self.not_found(subject, Filter::Live, version_not_found(selector)));
        };
        let edits_rules = body.rules_to_merge.is_some() || !body.rules_to_remove.is_empty();
        if edits_rules && body.rule_set.is_some() {
            let message = "A request has either ruleSet, or rulesToMerge and rulesToRemove.";
            return Err(Code::InvalidRuleSet.with(message));
        }
        let base = body.rule_set.or_else(|| content.rule_set.clone());
        let layers = base.into_iter().chain(body.rules_to_merge);
        let mut rule_set = layers.reduce(merge_rule_sets);
        let kinds = rule_set.iter_mut().filter_map(Value::as_object_mut);
        let lists = kinds.flat_map(|kinds| kinds.values_mut());
        for rules in lists.filter_map(Value::as_array_mut) {
            let is_removed = |name: &str| body.rules_to_remove.contains(name);
            rules.retain(|rule| !rule["name"].as_str().is_some_and(is_removed));
        }
        let mut metadata = body.metadata.or_else(|| content.metadata.clone());
        if let Some(metadata) = &mut metadata {
            metadata.properties.remove(VERSION_PROPERTY);
        }
        let body = SchemaBody {
            schema: content.text.clone(),
            schema_type: Some(content.schema_type.clone()),
            references: content.references.clone(),
            metadata,
            rule_set,
            id: None,
            version: body.new_version.or(Some(-1)),
            schema_tags_to_add: body.tags_to_add,
            schema_tags_to_remove: body.tags_to_remove,
            propagate_schema_tags: false,
        };
        self.register(subject, body)
    }

    /// Copies the tags of the latest version if `propagateSchemaTags` is set, then adds and removes the tags that the
    /// body lists.
    pub(super) fn apply_tags(
        &self,
        subject: &Subject,
        mut candidate: Candidate,
        body: &SchemaBody,
    ) -> Result<Candidate, Error> {
        let latest = self.state.latest(subject);
        let latest = latest.filter(|_| body.propagate_schema_tags);
        if latest.is_none() && !body.edits_tags() {
            return Ok(candidate);
        }
        let own = tags::read(&candidate.schema)?;
        let mut changed = match latest {
            Some(latest) => tags::read(&self.parser.parse_stored(latest)?)?,
            None => Tags::new(),
        };
        changed.retain(|entity, tags| !tags.is_empty() && own.contains_key(entity));
        for Tagged { entity, tags } in &body.schema_tags_to_add {
            let added = changed.entry(declared(&own, entity)?).or_default();
            added.extend(tags.iter().cloned());
        }
        let mut removed = BTreeSet::new();
        let mut entities = Vec::new();
        for Tagged { entity, tags } in &body.schema_tags_to_remove {
            entities.push((declared(&own, entity)?, tags));
        }
        for (entity, tags) in &entities {
            changed.entry(entity.clone()).or_default();
            removed.extend(tags.iter().map(|tag| (entity, tag)));
        }
        for (entity, tags) in &mut changed {
            let mut seen = BTreeSet::new();
            let all = own.get(entity).into_iter().flatten().chain(&*tags);
            let kept = all.filter(|tag| seen.insert(*tag) && !removed.contains(&(entity, tag)));
            *tags = kept.cloned().collect();
        }
        changed.retain(|entity, tags| own.get(entity) != Some(tags));
        if changed.is_empty() {
            return Ok(candidate);
        }
        candidate.content.text = tags::write(&candidate.schema, &changed)?;
        self.canonicalize(subject, candidate.content)
    }

    /// Returns the entities that have one of the tags in the `findTags` parameters. `*` matches any tag.
    pub(super) fn found_tags(&self, version: &Version) -> Result<Option<Vec<Tagged>>, Error> {
        let wanted: BTreeSet<_> = self.query.all("findTags").collect();
        if wanted.is_empty() {
            return Ok(None);
        }
        let all = tags::read(&self.parser.parse_stored(version)?)?;
        let found = all.into_iter().filter_map(|(entity, mut tags)| {
            tags.retain(|tag| wanted.contains("*") || wanted.contains(tag.as_str()));
            (!tags.is_empty()).then_some(Tagged { entity, tags })
        });
        Ok(Some(found.collect()))
    }
}

/// Returns the entity with its path as the schema spells it, or an error if the schema has no such entity.
fn declared(own: &Tags, entity: &Entity) -> Result<Entity, Error> {
    let path = entity.path.trim_start_matches('.').to_owned();
    let entity = Entity { path, ..*entity };
    if own.contains_key(&entity) {
        return Ok(entity);
    }
    let kind = match entity.kind {
        Kind::Record => "record",
        Kind::Field => "field",
    };
    let example = own.keys().find(|other| other.kind == entity.kind);
    let example = example.map(|other| format!("; one of its paths is '{}'", other.path));
    Err(invalid(format!(
        "it has no {kind} with the path '{}' to tag{}",
        entity.path,
        example.unwrap_or_default()
    )))
}
