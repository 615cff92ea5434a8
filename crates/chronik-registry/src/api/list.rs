//! `GET /subjects`, `/schemas` and `/contexts`, and the paging of every list.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{Call, Outcome};
use crate::error::{Code, Error};
use crate::state::Version;
use crate::subject::{DEFAULT_CONTEXT, Subject, WILDCARD};

/// A longer list is refused. A list that was cut short would look complete.
const LIST_BYTES_MAX: usize = 32 << 20;

impl<'a> Call<'a> {
    pub(super) fn list_subjects(&self) -> Result<Outcome, Error> {
        let filter = self.query.list_filter();
        let subjects = self.selected_subjects();
        let subjects = subjects.filter(|subject| self.state.has_subject(subject, filter));
        self.list(subjects, |subject| Ok(subject.to_string()))
    }

    pub(super) fn list_schemas(&self) -> Result<Outcome, Error> {
        let filter = self.query.filter();
        let is_latest_only = self.query.flag("latestOnly");
        let versions = self.selected_subjects().flat_map(|subject| {
            let mut versions = self.state.versions(subject, filter);
            if is_latest_only {
                versions = Box::new(versions.next_back().into_iter());
            }
            versions
        });
        let rule_type = self.query.get("ruleType").filter(|text| !text.is_empty());
        let versions = versions.filter(|v| rule_type.is_none_or(|wanted| has_rule(v, wanted)));
        self.list(versions, |version| self.view(version))
    }

    pub(super) fn list_contexts(&self) -> Result<Outcome, Error> {
        let state = self.state;
        let has_subjects = |context: &&str| {
            let mut subjects = state.subjects_with_prefix(Subject::new(context, ""));
            subjects.next().is_some()
        };
        let mut contexts = BTreeSet::from([DEFAULT_CONTEXT]);
        contexts.extend(state.recorded_contexts().iter().map(|context| &**context));
        contexts.extend(
            state
                .used_contexts()
                .map(|context| &**context)
                .filter(has_subjects),
        );
        let prefix = self.query.get("contextPrefix").unwrap_or_default();
        let contexts = contexts.into_iter();
        self.list(contexts.filter(|context| context.starts_with(prefix)), Ok)
    }

    /// The page of `items` that the request selects, as a JSON array.
    pub(super) fn list<I, T: Serialize>(
        &self,
        items: impl Iterator<Item = I>,
        show: impl Fn(I) -> Result<T, Error>,
    ) -> Result<Outcome, Error> {
        let mut body = vec![b'['];
        for item in self.query.page(items)? {
            if body.len() > 1 {
                body.push(b',');
            }
            serde_json::to_writer(&mut body, &show(item)?).expect("all map keys are strings");
            if body.len() > LIST_BYTES_MAX {
                return Err(Code::Unprocessable.with(format!(
                    "The list is larger than {} MiB. Request it in pages, with offset and limit.",
                    LIST_BYTES_MAX >> 20
                )));
            }
        }
        body.push(b']');
        Ok(Outcome::bytes(body))
    }

    /// The readable subjects that `subjectPrefix` selects, with soft-deleted ones.
    fn selected_subjects(&self) -> impl Iterator<Item = &'a Subject> {
        let text = self.query.get("subjectPrefix").unwrap_or(WILDCARD);
        let prefixes: Vec<_> = match text.strip_prefix(WILDCARD) {
            Some(name) if self.context.is_none() => {
                let contexts = self.state.used_contexts();
                contexts
                    .map(|context| Subject::new(context, name))
                    .collect()
            }
            name => vec![self.qualify(name.unwrap_or(text))],
        };
        let prefixes = prefixes.into_iter();
        prefixes
            .flat_map(|prefix| self.state.subjects_with_prefix(prefix))
            .filter(|subject| self.may_read(subject))
    }
}

fn has_rule(version: &Version, rule_type: &str) -> bool {
    let rule_set = version.content.rule_set.as_ref();
    let kinds = rule_set.and_then(|rule_set| rule_set.as_object());
    let lists = kinds.into_iter().flat_map(|kinds| kinds.values());
    let mut rules = lists.filter_map(|rules| rules.as_array()).flatten();
    rules.any(|rule| rule["type"] == rule_type)
}
