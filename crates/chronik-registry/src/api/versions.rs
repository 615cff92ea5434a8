//! Reads the versions of a subject: `GET /subjects/SUBJECT/...`.

use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Outcome};
use crate::error::{Code, Error};
use crate::route::Selector;
use crate::state::{Filter, Version};
use crate::subject::Subject;

impl<'a> Call<'a> {
    pub(super) fn list_versions(&self, subject: &Subject) -> Result<Outcome, Error> {
        let filter = self.query.list_filter();
        let mut versions = self.state.versions(subject, filter).peekable();
        if versions.peek().is_none() {
            return Err(Error::subject_not_found(subject));
        }
        let negates_deleted = self.query.flag("deletedAsNegative");
        self.list(versions, |version| {
            if version.is_deleted && negates_deleted {
                Ok(version.key.version.saturating_neg())
            } else {
                Ok(version.key.version)
            }
        })
    }

    pub(super) fn get_version(
        &self,
        subject: &Subject,
        selector: Selector,
    ) -> Result<Outcome, Error> {
        let version = self.select_in_any_context(subject, selector, self.query.filter())?;
        // Before a node enables payload validation for a topic, it sends this parameter to check that the schema can
        // validate payloads.
        if self.query.flag("checkPayloadValidation") {
            self.parser.parse_stored(version)?.check_validation()?;
        }
        Ok(Outcome::json(&self.view(version)?))
    }

    pub(super) fn get_text(&self, subject: &Subject, selector: Selector) -> Result<Outcome, Error> {
        self.bare_text(self.select_in_any_context(subject, selector, self.query.filter())?)
    }

    pub(super) fn referenced_by(
        &self,
        subject: &Subject,
        selector: Selector,
    ) -> Result<Outcome, Error> {
        let target = self.select_in_any_context(subject, selector, Filter::All)?;
        let referrers = self.state.referrers(&target.key);
        let ids: BTreeSet<_> = referrers
            .filter(|version| !version.is_deleted && self.may_read(&version.key.subject))
            .map(|version| version.id)
            .collect();
        self.list(ids.into_iter(), Ok)
    }

    /// The newest version whose metadata has every `key` and `value` of the query.
    pub(super) fn latest_with_metadata(&self, subject: &Subject) -> Result<Outcome, Error> {
        let filter = self.query.filter();
        let wanted: BTreeMap<_, _> = self.query.all("key").zip(self.query.all("value")).collect();
        let matches = |version: &&Version| {
            let content = &version.content;
            let mut pairs = wanted.iter();
            content.metadata.is_some()
                && pairs.all(|(key, value)| content.property(key) == Some(value))
        };
        let mut subjects = self.with_fallbacks(subject);
        match subjects.find_map(|subject| self.state.versions(&subject, filter).rfind(matches)) {
            Some(version) => Ok(Outcome::json(&self.view(version)?)),
            None => Err(self.not_found(subject, filter, Error::schema_not_found())),
        }
    }

    pub(super) fn select(
        &self,
        subject: &Subject,
        selector: Selector,
        filter: Filter,
    ) -> Option<&'a Version> {
        let version = match selector {
            Selector::Latest => self.state.latest(subject),
            Selector::Number(number) => self.state.version(&subject.at(number)),
        };
        version.filter(|version| filter.admits(version))
    }

    /// Returns the error `within` if the subject exists, and "subject not found" otherwise.
    pub(super) fn not_found(&self, subject: &Subject, filter: Filter, within: Error) -> Error {
        if self.state.has_subject(subject, filter) {
            within
        } else {
            Error::subject_not_found(subject)
        }
    }

    fn select_in_any_context(
        &self,
        subject: &Subject,
        selector: Selector,
        filter: Filter,
    ) -> Result<&'a Version, Error> {
        let mut subjects = self.with_fallbacks(subject);
        let version = subjects.find_map(|subject| self.select(&subject, selector, filter));
        version.ok_or_else(|| self.not_found(subject, filter, version_not_found(selector)))
    }
}

pub(super) fn version_not_found(selector: Selector) -> Error {
    Code::VersionNotFound.with(match selector {
        Selector::Latest => "Version latest not found.".to_owned(),
        Selector::Number(number) => format!("Version {number} not found."),
    })
}
