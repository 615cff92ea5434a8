//! `GET /schemas/ids/...` and `GET /schemas/guids/...`. A request is forbidden unless the client may read at least one
//! subject that has the schema. Soft-deleted schemas are still returned, because topics can still hold records that use
//! their ids.

use std::collections::BTreeSet;

use serde_json::json;

use super::{Call, Outcome};
use crate::content::Guid;
use crate::error::{Code, Error};
use crate::state::Version;
use crate::subject::Subject;

impl<'a> Call<'a> {
    pub(super) fn schema_by_id(&self, id: i32) -> Result<Outcome, Error> {
        let version = self.find_id(id)?;
        let max_id = self.state.max_id(&version.key.subject.context);
        let mut view = self.view(version)?;
        view.id = None;
        view.max_id = self.query.flag("fetchMaxId").then_some(max_id);
        Ok(Outcome::json(&view))
    }

    pub(super) fn text_by_id(&self, id: i32) -> Result<Outcome, Error> {
        self.bare_text(self.find_id(id)?)
    }

    pub(super) fn subjects_by_id(&self, id: i32) -> Result<Outcome, Error> {
        let subjects: BTreeSet<_> = self.versions_with_id(id)?.map(|v| &v.key.subject).collect();
        self.list(subjects.into_iter(), |subject| Ok(subject.to_string()))
    }

    pub(super) fn versions_by_id(&self, id: i32) -> Result<Outcome, Error> {
        self.list(self.versions_with_id(id)?, |Version { key, .. }| {
            Ok(json!({ "subject": key.subject.to_string(), "version": key.version }))
        })
    }

    pub(super) fn schema_by_guid(&self, guid: Guid) -> Result<Outcome, Error> {
        let version = self.best(self.state.with_guid(guid));
        let mut view = self.view(version.ok_or_else(|| self.missing_guid(guid))?)?;
        view.subject = None;
        view.version = None;
        view.id = None;
        Ok(Outcome::json(&view))
    }

    pub(super) fn ids_by_guid(&self, guid: Guid) -> Result<Outcome, Error> {
        let versions = self.state.with_guid(guid);
        let ids: BTreeSet<_> = versions
            .filter(|version| self.may_read(&version.key.subject))
            .map(|version| (&*version.key.subject.context, version.id))
            .collect();
        if ids.is_empty() {
            return Err(self.missing_guid(guid));
        }
        self.list(ids.into_iter(), |(context, id)| {
            Ok(json!({ "context": context, "id": id }))
        })
    }

    /// Finds a version with this id. The query parameter `subject` selects the context, and the preferred subject
    /// within it.
    fn find_id(&self, id: i32) -> Result<&'a Version, Error> {
        let hint = self.qualify(self.query.get("subject").unwrap_or_default());
        let hint = self.resolve(hint)?;
        let in_subject = |subject: Subject| {
            let versions = self.state.with_id(id, subject.clone());
            self.best(versions.take_while(|version| version.key.subject == subject))
        };
        let in_context = || self.state.with_id(id, hint.whole_context());
        let preferred = self.with_fallbacks(&hint).find_map(in_subject);
        preferred
            .or_else(|| self.best(in_context()))
            .ok_or_else(|| missing(id, in_context().next()))
    }

    fn missing_guid(&self, guid: Guid) -> Error {
        missing(guid, self.state.with_guid(guid).next())
    }

    fn versions_with_id(&self, id: i32) -> Result<impl Iterator<Item = &'a Version>, Error> {
        let context = self.find_id(id)?.key.subject.whole_context();
        let filter = self.query.filter();
        let versions = self.state.with_id(id, context);
        Ok(versions.filter(move |v| filter.admits(v) && self.may_read(&v.key.subject)))
    }

    /// The first readable version that is not soft-deleted, or else the first readable one.
    fn best(&self, versions: impl Iterator<Item = &'a Version>) -> Option<&'a Version> {
        let mut deleted = None;
        for version in versions.filter(|version| self.may_read(&version.key.subject)) {
            if !version.is_deleted {
                return Some(version);
            }
            deleted = deleted.or(Some(version));
        }
        deleted
    }
}

/// Returns the error for a schema id that has no readable version. `hidden` is set if a version has the id but the
/// client may not read it. The error is then "forbidden" instead of "not found", and does not name the version's
/// subject.
fn missing(id: impl std::fmt::Display, hidden: Option<&Version>) -> Error {
    match hidden {
        None => Code::SchemaNotFound.with(format!("Schema {id} not found")),
        Some(_) => Code::Forbidden.with(format!(
            "Reading schema {id} needs Read or Write on the topic of a subject that has it."
        )),
    }
}
