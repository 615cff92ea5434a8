//! Deletes versions, subjects and contexts. A soft delete hides a version and keeps it readable by id. A permanent
//! delete removes it, and needs a soft delete first. A subject's settings are removed together with its last version.

use super::versions::version_not_found;
use super::{Call, Outcome};
use crate::error::{Code, Error};
use crate::record::Key;
use crate::route::Selector;
use crate::state::{Filter, Version};
use crate::subject::Subject;

impl Call<'_> {
    pub(super) fn delete_subject(&self, subject: &Subject) -> Result<Outcome, Error> {
        let state = self.state;
        let Some(last) = state.versions(subject, Filter::All).next_back() else {
            return Err(Error::subject_not_found(subject));
        };
        let is_permanent = self.query.flag("permanent");
        let is_live = state.has_subject(subject, Filter::Live);
        if !is_live && !is_permanent {
            return Err(Code::SubjectSoftDeleted.with(format!(
                "Subject '{subject}' was soft deleted. Set permanent=true to delete it permanently."
            )));
        }
        self.writable_mode(subject)?;
        let filter = affected(is_permanent);
        let versions: Vec<_> = state.versions(subject, filter).collect();
        for version in &versions {
            let referrers = state.referrers(&version.key);
            self.require_unreferenced(version, referrers.filter(|r| r.key.subject != *subject))?;
        }
        if is_live && is_permanent {
            return Err(Code::SubjectNotSoftDeleted.with(format!(
                "Subject '{subject}' must be soft deleted before it is deleted permanently."
            )));
        }
        let mut records = if is_permanent {
            state.remove_versions(versions.iter().rev().map(|version| &version.key))
        } else {
            state.soft_delete_subject(&last.key)
        };
        if is_permanent {
            records.extend(state.remove_settings(subject));
        }
        let numbers: Vec<_> = versions.iter().map(|version| version.key.version).collect();
        Ok(Outcome::json(&numbers).after(records))
    }

    pub(super) fn delete_version(
        &self,
        subject: &Subject,
        selector: Selector,
    ) -> Result<Outcome, Error> {
        let state = self.state;
        let Some(version) = self.select(subject, selector, Filter::All) else {
            return Err(self.not_found(subject, Filter::All, version_not_found(selector)));
        };
        let key = &version.key;
        let is_permanent = self.query.flag("permanent");
        if version.is_deleted && !is_permanent {
            return Err(Code::VersionSoftDeleted.with(format!(
                "The {key} was soft deleted. Set permanent=true to delete it permanently."
            )));
        }
        self.writable_mode(subject)?;
        self.require_unreferenced(version, state.referrers(key))?;
        if !version.is_deleted && is_permanent {
            return Err(Code::VersionNotSoftDeleted.with(format!(
                "The {key} must be soft deleted before it is deleted permanently."
            )));
        }
        let mut records = if is_permanent {
            state.remove_versions([key])
        } else {
            let mut deleted = version.clone();
            deleted.is_deleted = true;
            state.write_version(&deleted)
        };
        if is_permanent && state.versions(subject, Filter::All).nth(1).is_none() {
            records.extend(state.remove_settings(subject));
        }
        Ok(Outcome::json(&key.version).after(records))
    }

    pub(super) fn delete_context(&self, context: &Subject) -> Result<Outcome, Error> {
        if context.is_top_level() {
            return Err(Code::NotPermitted.with("The default context cannot be deleted."));
        }
        let name = &context.context;
        if self.state.subjects_in(context).next().is_some() {
            return Err(Code::ContextNotEmpty.with(format!(
                "Context '{name}' is not empty. Delete its subjects permanently first."
            )));
        }
        let records = if self.state.recorded_contexts().contains(name) {
            self.state.tombstones(&Key::Context(name.clone()))
        } else {
            Vec::new()
        };
        Ok(Outcome {
            status: 204,
            body: Vec::new(),
            records,
        })
    }

    /// Fails if another version refers to `target`. A soft-deleted version that refers to `target` prevents only a
    /// permanent delete: it stays readable by id, so its references must remain resolvable.
    fn require_unreferenced<'v>(
        &self,
        target: &Version,
        mut referrers: impl Iterator<Item = &'v Version>,
    ) -> Result<(), Error> {
        let filter = affected(self.query.flag("permanent"));
        let Some(referrer) = referrers.find(|referrer| filter.admits(referrer)) else {
            return Ok(());
        };
        let name = if self.may_read(&referrer.key.subject) {
            referrer.key.to_string()
        } else {
            "another schema".to_owned()
        };
        let message = format!("The {} is referenced by {name}.", target.key);
        Err(Code::Referenced.with(message))
    }
}

/// Returns the filter for the versions that a delete considers. A permanent delete includes soft-deleted versions, and
/// a soft delete does not.
fn affected(is_permanent: bool) -> Filter {
    if is_permanent {
        Filter::All
    } else {
        Filter::Live
    }
}
