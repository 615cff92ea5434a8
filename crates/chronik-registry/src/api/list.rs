//! `GET /subjects`, `/schemas` and `/contexts`, and the paging of every list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use super::{Call, Outcome};
use crate::error::{Code, Error};
use crate::state::Version;
use crate::subject::{DEFAULT_CONTEXT, Subject, WILDCARD};

/// The maximum size of a list response. A longer list is rejected, because a truncated list would look complete.
const LIST_BYTES_MAX: usize = 32 << 20;

impl<'a> Call<'a> {
    pub(super) fn list_subjects(&self) -> Result<Outcome, Error> {
        let filter = self.query.list_filter();
        let subjects = self.selected_subjects(self.selection(WILDCARD));
        let subjects = subjects.filter(|subject| self.state.has_subject(subject, filter));
        self.list(subjects, |subject| Ok(subject.to_string()))
    }

    pub(super) fn list_schemas(&self) -> Result<Outcome, Error> {
        let filter = self.query.filter();
        let is_latest_only = self.query.flag("latestOnly");
        let selection = self.selection("");
        let aliases = self.selected_aliases(&selection);
        let others = aliases.keys().filter(|target| !selection.has(target));
        let subjects = self
            .selected_subjects(selection.clone())
            .map(|subject| -> &Subject { subject });
        let versions = subjects.chain(others).flat_map(|subject| {
            let mut versions = self.state.versions(subject, filter);
            if is_latest_only {
                versions = Box::new(versions.next_back().into_iter());
            }
            versions
        });
        let rule_type = self.query.get("ruleType").filter(|text| !text.is_empty());
        let versions = versions.filter(|v| rule_type.is_none_or(|wanted| has_rule(v, wanted)));
        self.list(versions, |version| {
            let mut view = self.view(version)?;
            view.aliases = aliases
                .get(&version.key.subject)
                .cloned()
                .unwrap_or_default();
            Ok(view)
        })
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

    /// Returns the contexts and the name prefix that the parameter `subjectPrefix` selects.
    fn selection(&self, default: &str) -> Selection {
        let text = self.query.get("subjectPrefix").unwrap_or(default);
        match text.strip_prefix(WILDCARD) {
            Some(name) if self.context.is_none() => Selection {
                contexts: self.state.used_contexts().cloned().collect(),
                prefix: name.into(),
            },
            name => {
                let Subject { context, name } = self.qualify(name.unwrap_or(text));
                Selection {
                    contexts: [context].into(),
                    prefix: name,
                }
            }
        }
    }

    /// The readable subjects of a selection, including soft-deleted subjects.
    fn selected_subjects(&self, selection: Selection) -> impl Iterator<Item = &'a Subject> {
        let Selection { contexts, prefix } = selection;
        let contexts = contexts.into_iter();
        contexts
            .flat_map(move |context| {
                self.state
                    .subjects_with_prefix(Subject::new(&context, &prefix))
            })
            .filter(|subject| self.may_read(subject))
    }

    /// Returns the aliases in `selection`, grouped by their target subject. The result is empty unless the request has
    /// `aliases=true`.
    fn selected_aliases(&self, selection: &Selection) -> BTreeMap<Subject, Vec<String>> {
        let mut selected: BTreeMap<_, Vec<_>> = BTreeMap::new();
        if !self.query.flag("aliases") {
            return selected;
        }
        for (alias, target) in self.state.aliases() {
            if selection.has(alias) && self.may_read(alias) && self.may_read(&target) {
                selected.entry(target).or_default().push(alias.to_string());
            }
        }
        selected
    }
}

#[derive(Clone)]
struct Selection {
    contexts: BTreeSet<Arc<str>>,
    prefix: Arc<str>,
}

impl Selection {
    fn has(&self, subject: &Subject) -> bool {
        self.contexts.contains(&subject.context) && subject.name.starts_with(&*self.prefix)
    }
}

fn has_rule(version: &Version, rule_type: &str) -> bool {
    let rule_set = version.content.rule_set.as_ref();
    let kinds = rule_set.and_then(|rule_set| rule_set.as_object());
    let lists = kinds.into_iter().flat_map(|kinds| kinds.values());
    let mut rules = lists.filter_map(|rules| rules.as_array()).flatten();
    rules.any(|rule| rule["type"] == rule_type)
}
