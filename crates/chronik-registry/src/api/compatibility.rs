//! Checks a schema against earlier versions, under the subject's compatibility level: `POST
//! /compatibility/subjects/...`.

use chronik_schema::{CANNOT_READ, Incompatibility, Schema};
use serde_json::json;

use super::candidate::{Candidate, SchemaBody};
use super::versions::version_not_found;
use super::{Call, Outcome, reserved};
use crate::error::{Code, Error};
use crate::route::Selector;
use crate::settings::{Config, Level};
use crate::state::{Filter, Version};
use crate::subject::Subject;

/// The maximum number of versions that one request compares under a transitive compatibility level.
const COMPARED_VERSIONS_MAX: usize = 10_000;

const MESSAGES_MAX: usize = 100;

const NEW_NAME: &str = "the new schema";

impl Call<'_> {
    pub(super) fn check_compatibility(
        &self,
        subject: &Subject,
        selector: Option<Selector>,
    ) -> Result<Outcome, Error> {
        let body: SchemaBody = self.request.json()?;
        let earlier: Box<dyn Iterator<Item = &Version>> = match selector {
            None => Box::new(self.state.versions(subject, Filter::Live).rev()),
            Some(selector) => match self.select(subject, selector, Filter::Live) {
                None if selector != Selector::Latest => return Err(version_not_found(selector)),
                version => Box::new(version.into_iter()),
            },
        };
        let config = self.state.config(subject);
        let is_verbose = self.query.flag("verbose");
        let candidate = self.candidate(subject, &body, Filter::Live);
        let candidate = candidate.and_then(|new| new.check_new(&config).map(|()| new));
        let messages = match candidate {
            Ok(mut candidate) => {
                candidate.inherit(self.state.latest(subject), &config);
                self.incompatibilities(subject, &candidate, earlier, &config)?
            }
            Err(error) if is_verbose && error.code == Code::InvalidSchema => vec![error.message],
            Err(error) => return Err(error),
        };
        let mut response = json!({ "is_compatible": messages.is_empty() });
        if is_verbose {
            response["messages"] = messages.into();
        }
        Ok(Outcome::json(&response))
    }

    /// Returns the incompatibilities with the newest version that the candidate conflicts with. `earlier` must be
    /// ordered newest first.
    pub(super) fn incompatibilities<'v>(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        earlier: impl Iterator<Item = &'v Version>,
        config: &Config,
    ) -> Result<Vec<String>, Error> {
        if config.flag("validateFields") == Some(true) {
            let conflicts = reserved::conflicts(candidate, self.state.latest(subject));
            let messages: Vec<_> = conflicts.take(MESSAGES_MAX).collect();
            if !messages.is_empty() {
                return Ok(messages);
            }
        }
        let level = config.level();
        let count = match level {
            Level::None => 0,
            level if level.is_transitive() => usize::MAX,
            _ => 1,
        };
        let group = config.text("compatibilityGroup");
        let in_group = |version: &&Version| {
            group.is_none_or(|key| version.content.property(key) == candidate.content.property(key))
        };
        for (index, version) in earlier.filter(in_group).take(count).enumerate() {
            if index == COMPARED_VERSIONS_MAX {
                return Err(Code::TooLarge.with(format!(
                    "The level {} needs more than {COMPARED_VERSIONS_MAX} versions compared.",
                    level.name()
                )));
            }
            let messages = self.compare(candidate, version, config)?;
            if !messages.is_empty() {
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    fn compare(
        &self,
        new: &Candidate,
        version: &Version,
        config: &Config,
    ) -> Result<Vec<String>, Error> {
        let number = version.key.version;
        let old_type = &version.content.schema_type;
        let new_type = &new.content.schema_type;
        if old_type != new_type {
            return Ok(vec![format!(
                "The new schema {CANNOT_READ} version {number}: SCHEMA_TYPE_CHANGED: the \
                 new schema is {new_type} and that version is {old_type}, which only the level NONE allows"
            )]);
        }
        let old = self.parser.parse_stored(version).map_err(|error| {
            let advice = "Delete that version, or set the level NONE";
            error.code.with(format!(
                "{}. {advice}.",
                error.message.trim_end_matches('.')
            ))
        })?;
        let policy = config.text("compatibilityPolicy").unwrap_or_default();
        let check = if policy.eq_ignore_ascii_case("LENIENT") {
            Schema::lenient_incompatibilities
        } else {
            Schema::incompatibilities
        };
        let level = config.level();
        // Confluent's registry and release 0.7.0 let a version add `type`, and that must not block all later ones.
        let is_latest = self
            .state
            .latest(&version.key.subject)
            .is_some_and(|latest| latest.key.version == number);
        let check = |reader, writer| {
            let found = check(reader, writer)?.into_iter();
            Ok::<_, Error>(
                found
                    .filter(|cause| is_latest || cause.rule != "TYPE_ADDED")
                    .take(MESSAGES_MAX),
            )
        };
        let old_name = format!("version {number}");
        let mut messages = Vec::new();
        if level.is_backward() {
            let found = check(&new.schema, &old)?;
            messages.extend(found.map(|cause| {
                let cause = name_roles(cause, NEW_NAME, &old_name);
                format!("The new schema {CANNOT_READ} version {number}: {cause}")
            }));
        }
        if level.is_forward() {
            let found = check(&old, &new.schema)?;
            messages.extend(found.map(|cause| {
                let cause = name_roles(cause, &old_name, NEW_NAME);
                format!("Version {number} {CANNOT_READ} the new schema: {cause}")
            }));
        }
        Ok(messages)
    }
}

/// Replaces "the reader" and "the writer" in a finding with the given names, because users think in terms of the new
/// and the old schema.
fn name_roles(mut cause: Incompatibility, reader: &str, writer: &str) -> Incompatibility {
    for (role, name) in [("the reader", reader), ("the writer", writer)] {
        let message = cause.message.replace(&format!("{role}'s schema"), name);
        cause.message = message.replace(role, name);
    }
    cause
}
