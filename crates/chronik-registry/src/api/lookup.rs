//! Finds the version of a subject that has a given schema: `POST /subjects/SUBJECT`.

use std::collections::BTreeSet;

use super::candidate::{Candidate, SchemaBody};
use super::{Call, Outcome};
use crate::content::{Content, JSON, Metadata, VERSION_PROPERTY};
use crate::error::Error;
use crate::outline::Fingerprint;
use crate::parser::Parser;
use crate::state::{Filter, Version};
use crate::subject::Subject;

/// If the content index has no exact match, the schema is compared with at most this many of the newest versions.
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
            // The schema is parsed again for each context, because its references resolve differently there.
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

    /// Returns the newest version with exactly the candidate's content, or else the newest with an equivalent schema.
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
            // The comparisons get their own parsing budget, so that they cannot use up the budget of the request.
            let parser = Parser::new(state);
            let fingerprint = Fingerprint::of(&candidate.schema);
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
                match compare(&parser, candidate, fingerprint, version) {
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
    /// The version was written by another registry, which may have altered the schema when storing it. The version
    /// matches that altered form of the candidate.
    Rewritten,
}

/// Compares a candidate with a stored version. The version's `Fingerprint` is cached when the version is first parsed,
/// so later requests can rule out a non-matching version without parsing it again.
fn compare(
    parser: &Parser<'_>,
    wanted: &Candidate,
    fingerprint: Fingerprint,
    version: &Version,
) -> Option<Match> {
    let has_same_references = has_same_references(&wanted.content, version);
    if version.content.text == wanted.content.text {
        return has_same_references.then_some(Match::Equivalent);
    }
    if version
        .fingerprint
        .get()
        .is_some_and(|own| own.excludes(fingerprint))
    {
        return None;
    }
    let stored = parser.parse_stored(version).ok()?;
    version.fingerprint.get_or_init(|| Fingerprint::of(&stored));
    let is_equivalent = if wanted.content.schema_type == JSON {
        // Compare the canonical texts, because JSON Schemas whose keys are in a different order count as different
        // schemas.
        has_same_references && stored.canonical() == wanted.content.text
    } else {
        wanted.schema.is_equivalent(&stored)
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

/// Whether `version` has the same references as `wanted`. Their order is ignored for a version written by another
/// registry, because Chronik's normalization sorts references and that registry may not have sorted them.
fn has_same_references(wanted: &Content, version: &Version) -> bool {
    let [wanted, stored] = [wanted, &version.content].map(|content| &content.references);
    wanted == stored
        || (is_foreign(version) && BTreeSet::from_iter(wanted) == BTreeSet::from_iter(stored))
}

/// Whether `version` matches `wanted` in everything except the schema text. `wanted` may omit the references and the
/// property `confluent:version`. This supports clients that have the schema only as generated code: they send the
/// referenced types inline and do not send that property.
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
