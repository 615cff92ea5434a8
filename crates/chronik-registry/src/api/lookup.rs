//! Finds the version of a subject that has a given schema: `POST /subjects/SUBJECT`.

use std::collections::BTreeSet;

use super::candidate::{Candidate, SchemaBody};
use super::{Call, Outcome};
use crate::content::{Content, JSON, Metadata, VERSION_PROPERTY};
use crate::error::Error;
use crate::outline::Shape;
use crate::parser::Parser;
use crate::state::{Filter, Version};
use crate::subject::Subject;

/// How many of the newest versions are compared with a schema whose content the index does not have.
const COMPARED_VERSIONS_MAX: usize = 100;

impl<'a> Call<'a> {
    pub(super) fn lookup(&self, subject: &Subject) -> Result<Outcome, Error> {
        let body: SchemaBody = self.request.json()?;
        let filter = self.query.filter();
        let mut failure = None;
        let mut is_valid_somewhere = false;
        for scope in self.with_fallbacks(subject) {
            if scope != *subject && !self.state.has_subject(&scope, filter) {
                continue;
            }
            // References resolve in each context differently.
            match self.candidate(&scope, &body, Filter::All) {
                Ok(mut candidate) => {
                    candidate.content.drop_empty_rules();
                    is_valid_somewhere = true;
                    if let Some(version) = self.find(&scope, &candidate, filter, |_| true) {
                        let mut view = self.view(version)?;
                        view.deleted = None;
                        return Ok(Outcome::json(&view));
                    }
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        let failure = failure.filter(|_| !is_valid_somewhere);
        Err(failure.unwrap_or_else(|| self.not_found(subject, filter, Error::schema_not_found())))
    }

    /// The newest version with the candidate's content, or else with its meaning.
    pub(super) fn find(
        &self,
        subject: &Subject,
        candidate: &Candidate,
        filter: Filter,
        accepts: impl Fn(&Version) -> bool,
    ) -> Option<&'a Version> {
        let state = self.state;
        let exact = state.with_content(&candidate.content, subject);
        let exact = exact
            .filter(|version| version.key.subject == *subject)
            .filter(|version| filter.admits(version) && accepts(version))
            .max_by_key(|version| (!version.is_deleted, version.key.version));
        exact.or_else(|| {
            // Comparisons have a budget of their own, so that they leave enough for the request.
            let parser = Parser::new(state);
            let shape = Shape::of(&candidate.schema);
            let newest = state
                .versions(subject, filter)
                .rev()
                .take(COMPARED_VERSIONS_MAX);
            let wanted = &candidate.content;
            let mut rewritten = None;
            for version in newest {
                if !(accepts(version) && may_be_equivalent(wanted, version)) {
                    continue;
                }
                match compare(&parser, candidate, shape, version) {
                    Some(Match::Equivalent) => return Some(version),
                    Some(Match::Rewritten) => rewritten = rewritten.or(Some(version)),
                    None => {}
                }
            }
            rewritten
        })
    }
}

enum Match {
    Equivalent,
    /// The version comes from another registry, which may have stored the schema in this form.
    Rewritten,
}

/// Parses a version that differs in its shape only once, however many requests compare with it.
fn compare(
    parser: &Parser<'_>,
    wanted: &Candidate,
    shape: Shape,
    version: &Version,
) -> Option<Match> {
    let has_same_references = has_same_references(&wanted.content, version);
    if version.content.text == wanted.content.text {
        return has_same_references.then_some(Match::Equivalent);
    }
    if version.shape.get().is_some_and(|own| own.excludes(shape)) {
        return None;
    }
    let stored = parser.parse_stored(version).ok()?;
    version.shape.get_or_init(|| Shape::of(&stored));
    let is_equivalent = match wanted.content.schema_type == JSON {
        // The order of its keys is part of a JSON Schema's identity.
        true => has_same_references && stored.canonical() == wanted.content.text,
        false => wanted.schema.is_equivalent(&stored),
    };
    if is_equivalent {
        return Some(Match::Equivalent);
    }
    let sent = wanted.sent.as_ref().unwrap_or(&wanted.schema);
    (is_foreign(version) && has_same_references && sent.is_rewritten_as(&stored))
        .then_some(Match::Rewritten)
}

fn is_foreign(version: &Version) -> bool {
    version.timestamp_ms.is_none()
}

/// Normalization sorts the references, which another registry may not have done.
fn has_same_references(wanted: &Content, version: &Version) -> bool {
    let [wanted, stored] = [wanted, &version.content].map(|content| &content.references);
    wanted == stored
        || (is_foreign(version) && BTreeSet::from_iter(wanted) == BTreeSet::from_iter(stored))
}

/// A client that knows a schema only as generated code sends it with the referenced types inline, and
/// without the version property.
fn may_be_equivalent(wanted: &Content, version: &Version) -> bool {
    let stored = &*version.content;
    let metadata = |content: &Content| -> Metadata {
        let mut metadata = content.metadata.clone().unwrap_or_default();
        if wanted.property(VERSION_PROPERTY).is_none() {
            metadata.properties.remove(VERSION_PROPERTY);
        }
        metadata
    };
    wanted.schema_type == stored.schema_type
        && (wanted.references.is_empty() || has_same_references(wanted, version))
        && wanted.rule_set == stored.rule_set
        && metadata(wanted) == metadata(stored)
}
