//! Registers a schema: `POST /subjects/SUBJECT/versions`.
//!
//! Within a context, schemas with equal content have the same id. New content gets the highest id that the context has
//! ever used, plus one. A request can choose the id only in IMPORT mode, and it cannot choose an id that belongs to
//! other content.

use super::candidate::{Candidate, SchemaBody};
use super::{Call, Outcome};
use crate::content::{Content, VERSION_PROPERTY};
use crate::error::{Code, Error};
use crate::parser::invalid;
use crate::record::Record;
use crate::settings::{Config, Mode};
use crate::state::{Filter, Version};
use crate::subject::{GLOBAL_CONTEXT, Subject, VersionKey};

/// The maximum number of findings in an incompatibility error. The error is kept short because it ends up in a
/// producer's log.
const QUOTED_MESSAGES_MAX: usize = 20;

impl Call<'_> {
    pub(super) fn register(
        &self,
        subject: &Subject,
        mut body: SchemaBody,
    ) -> Result<Outcome, Error> {
        subject.validate()?;
        if subject.is_context() || &*subject.context == GLOBAL_CONTEXT {
            let message = format!("'{subject}' can hold settings, but no schemas.");
            return Err(Code::InvalidSubject.with(message));
        }
        body.id = body.id.filter(|id| *id >= 0);
        body.version = body.version.filter(|version| *version != 0);
        if body.edits_tags() {
            body.version.get_or_insert(-1);
        }
        let latest = self.state.latest(subject);
        // A request without a schema reuses the schema of the latest version, and changes only the metadata, rules or
        // tags.
        let has_schema = !body.schema.trim().is_empty();
        if let Some(Version { content, .. }) = latest.filter(|_| !has_schema) {
            body.schema.clone_from(&content.text);
            body.schema_type = Some(content.schema_type.clone());
            body.references.clone_from(&content.references);
        }
        let is_import = self.state.mode(subject) == Mode::Import;
        let targets = if is_import { Filter::All } else { Filter::Live };
        let candidate = self.candidate(subject, &body, targets)?;
        let mut candidate = self.apply_tags(subject, candidate, &body)?;
        if is_import {
            candidate.content.drop_empty_rules();
        }

        // Check for an existing version before the mode is enforced, so that a producer whose schema is already
        // registered works in every mode.
        let config = self.state.config(subject);
        let is_complete = is_import || (has_schema && !config.amends_schemas());
        if is_complete && let Some(version) = self.registered(subject, &candidate, &body) {
            return self.accept(version, Vec::new());
        }
        if is_import {
            self.import(subject, candidate.content, &body)
        } else {
            self.evolve(subject, candidate, &body, &config, is_complete)
        }
    }

    /// Returns the existing version that already satisfies the request.
    fn registered(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        body: &SchemaBody,
    ) -> Option<&Version> {
        let number = match body.version {
            Some(..0) => Some(self.state.latest(subject)?.key.version),
            number => number,
        };
        self.find(subject, candidate, Filter::Live, |version| {
            body.id.is_none_or(|id| id == version.id)
                && number.is_none_or(|number| number == version.key.version)
        })
    }

    fn evolve(
        &self,
        subject: &Subject,
        mut candidate: Candidate,
        body: &SchemaBody,
        config: &Config,
        was_searched: bool,
    ) -> Result<Outcome, Error> {
        let requested = candidate.content.clone();
        candidate.inherit(self.state.latest(subject), config);
        let has_version_property = candidate.content.property(VERSION_PROPERTY).is_some();
        let named = requested.property(VERSION_PROPERTY);
        let named = named.and_then(|number| number.parse::<i32>().ok());
        if has_version_property && named.is_none_or(|number| number < 1) {
            candidate.set_version_property(None);
        }
        if (!was_searched || candidate.content != requested)
            && let Some(version) = self.registered(subject, &candidate, body)
        {
            return self.accept(version, Vec::new());
        }
        self.writable_mode(subject)?;
        if body.id.is_some() {
            return Err(Code::NotPermitted.with(format!(
                "Subject '{subject}' is not in import mode, so the request cannot choose an id."
            )));
        }
        candidate.check_new(config)?;
        if (self.environment.validates_payloads)(&subject.context, &subject.name) {
            let cause = |cause| {
                format!(
                    "the subject's topic has chronik.schema.payload.validation=true, but {cause}"
                )
            };
            candidate
                .schema
                .check_validation()
                .map_err(|error| invalid(cause(error)))?;
        }
        let key = self.next_key(subject)?;
        if let Some(number) = body.version.filter(|n| *n > 0 && *n != key.version) {
            return Err(invalid(format!(
                "the next version of the subject is {}, not {number}",
                key.version
            )));
        }
        if has_version_property || body.version.is_some() {
            candidate.set_version_property(Some(key.version));
        }
        let earlier = self.state.versions(subject, Filter::Live).rev();
        let mut messages = self.incompatibilities(subject, &candidate, earlier, config)?;
        if messages.len() > QUOTED_MESSAGES_MAX {
            messages.truncate(QUOTED_MESSAGES_MAX);
            messages.push(
                "POST /compatibility/subjects/SUBJECT/versions?verbose=true lists more".to_owned(),
            );
        }
        if !messages.is_empty() {
            return Err(Code::Incompatible.with(format!(
                "Schema being registered is incompatible with an earlier schema for subject \
                 \"{subject}\" at the level {}. {}. To register the schema unchanged, use another \
                 subject, or change this subject's compatibility settings (PUT /config/SUBJECT).",
                config.level().name(),
                messages.join("; ")
            )));
        }
        let id = self.id_for(subject, &candidate.content)?;
        let now_ms = Some(self.request.now_ms);
        self.add(Version::new(key, id, candidate.content, now_ms))
    }

    fn import(
        &self,
        subject: &Subject,
        content: Content,
        body: &SchemaBody,
    ) -> Result<Outcome, Error> {
        let Some(id) = body.id else {
            return Err(Code::NotPermitted.with(format!(
                "Subject '{subject}' is in import mode, so the request needs an id."
            )));
        };
        let holder = self.state.with_id(id, subject.whole_context()).next();
        if holder.is_some_and(|holder| *holder.content != content) {
            return Err(Code::NotPermitted.with(format!(
                "Overwrite new schema with id {id} is not permitted: another schema has that id."
            )));
        }
        let key = match body.version {
            Some(number @ 1..) => subject.at(number),
            _ => self.next_key(subject)?,
        };
        if self
            .state
            .version(&key)
            .is_some_and(|existing| existing.id != id)
        {
            return Err(Code::NotPermitted.with(format!(
                "Another id is stored as {key}. Delete that version permanently first."
            )));
        }
        self.add(Version::new(key, id, content, None))
    }

    fn next_key(&self, subject: &Subject) -> Result<VersionKey, Error> {
        let next = self.state.last_used_version(subject).checked_add(1);
        next.map(|number| subject.at(number)).ok_or_else(|| {
            Code::NotPermitted.with(format!(
                "Subject '{subject}' has used its last version number."
            ))
        })
    }

    fn id_for(&self, subject: &Subject, content: &Content) -> Result<i32, Error> {
        let context = subject.whole_context();
        let mut holders = self.state.with_content(content, subject);
        let holder = holders
            .next()
            .or_else(|| self.state.with_content(content, &context).next());
        let next = self.state.max_id(&subject.context).checked_add(1);
        holder.map(|holder| holder.id).or(next).ok_or_else(|| {
            Code::NotPermitted.with(format!(
                "Context '{}' has used its last id.",
                subject.context
            ))
        })
    }

    fn add(&self, version: Version) -> Result<Outcome, Error> {
        self.require_space()?;
        let state = self.state;
        let subject = &version.key.subject;
        let mut records = Vec::new();
        if !subject.is_in_default_context() && !state.recorded_contexts().contains(&subject.context)
        {
            records.push(Record::context(&subject.context));
        }
        records.extend(state.write_version(&version));
        // The new version replaces the subject's soft-deleted versions with the same id, unless a schema refers to
        // them.
        let replaced = state
            .with_id(version.id, subject.clone())
            .take_while(|old| old.key < version.key)
            .filter(|old| old.is_deleted && state.referrers(&old.key).next().is_none());
        records.extend(state.remove_versions(replaced.map(|old| &old.key)));
        self.accept(&version, records)
    }

    fn accept(&self, version: &Version, records: Vec<Record>) -> Result<Outcome, Error> {
        let mut view = self.view(version)?;
        view.subject = None;
        view.ts = None;
        view.deleted = None;
        Ok(Outcome::json(&view).after(records))
    }
}
