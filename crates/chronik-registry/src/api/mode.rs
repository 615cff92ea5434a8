//! The mode of a subject or context: `/mode`.

use serde_json::{Map, Value, json};

use super::{Call, Outcome, describe};
use crate::error::{Code, Error};
use crate::record::{Key, Record};
use crate::settings::Mode;
use crate::state::{Filter, Version};
use crate::subject::{GLOBAL_CONTEXT, Subject};

impl Call<'_> {
    pub(super) fn get_mode(&self, scope: &Subject) -> Result<Outcome, Error> {
        if scope.is_top_level() || self.query.flag("defaultToGlobal") {
            return Ok(respond(self.state.mode(scope)));
        }
        let mode = self.state.own_mode(scope).ok_or_else(|| {
            Code::NoOwnMode.with(format!("{} has no mode of its own.", describe(scope)))
        })?;
        Ok(respond(mode))
    }

    pub(super) fn set_mode(&self, scope: &Subject) -> Result<Outcome, Error> {
        scope.validate()?;
        let body: Map<String, Value> = self.request.json()?;
        let mode = body.get("mode");
        if body.is_empty() || mode.is_some_and(Value::is_null) {
            let own = self.state.own_mode(scope);
            let records = own.map(|_| self.state.tombstones(&Key::Mode(scope.clone())));
            return Ok(Outcome::json(&json!({})).after(records.unwrap_or_default()));
        }
        let mode = mode
            .and_then(Value::as_str)
            .and_then(Mode::parse)
            .ok_or_else(|| {
                let modes = Mode::ALL.map(Mode::name).join(", ");
                Code::InvalidMode.with(format!("The mode must be one of {modes}."))
            })?;
        if mode == Mode::Forward && !scope.is_top_level() && &*scope.context != GLOBAL_CONTEXT {
            return Err(
                Code::InvalidMode.with("Only the whole registry can have the mode FORWARD.")
            );
        }
        if self.state.own_mode(scope).is_none() {
            self.require_space()?;
        }
        let enters_import = mode == Mode::Import && self.state.mode(scope) != Mode::Import;
        let mut records = if enters_import && !self.query.flag("force") {
            self.clear_for_import(scope)?
        } else {
            Vec::new()
        };
        records.push(Record::mode(scope, mode));
        Ok(respond(mode).after(records))
    }

    /// Deletes the mode of a scope. If the scope is a context and the request has `recursive=true`, also deletes the
    /// modes of its subjects.
    pub(super) fn delete_mode(&self, scope: &Subject) -> Result<Outcome, Error> {
        let state = self.state;
        let is_recursive = self.query.flag("recursive");
        let scopes = state.scopes_with_mode(scope);
        let records: Vec<_> = scopes
            .take_while(|other| is_recursive || *other == scope)
            .flat_map(|scope| state.tombstones(&Key::Mode(scope.clone())))
            .collect();
        if records.is_empty() && !scope.is_top_level() {
            return Err(Error::subject_not_found(scope));
        }
        let previous = state.own_mode(scope).unwrap_or_else(|| state.mode(scope));
        Ok(respond(previous).after(records))
    }

    /// Returns the records that remove the scope's soft-deleted versions before an import, which may need their ids and
    /// version numbers. Fails if the scope has live versions. The records are tombstones rather than a CLEAR_SUBJECT
    /// record, because the effect of CLEAR_SUBJECT on a replay depends on which records compaction has removed.
    fn clear_for_import(&self, scope: &Subject) -> Result<Vec<Record>, Error> {
        let state = self.state;
        if state
            .subjects_in(scope)
            .any(|subject| state.has_subject(subject, Filter::Live))
        {
            return Err(Code::NotPermitted.with(format!(
                "{} has schemas. Set force=true to import next to them.",
                describe(scope)
            )));
        }
        let versions = || {
            let subjects = state.subjects_in(scope);
            subjects.flat_map(|subject| state.versions(subject, Filter::All))
        };
        let is_needed = |version: &&Version| {
            let mut referrers = state.referrers(&version.key);
            referrers.any(|referrer| !scope.covers(&referrer.key.subject))
        };
        if let Some(version) = versions().find(is_needed) {
            return Err(Code::NotPermitted.with(format!(
                "The soft-deleted {} is still referenced. Set force=true to import next to it.",
                version.key
            )));
        }
        Ok(state.remove_versions(versions().map(|version| &version.key)))
    }
}

fn respond(mode: Mode) -> Outcome {
    Outcome::json(&json!({ "mode": mode.name() }))
}
