//! Which topics a command is about.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::Topic;
use regex::Regex;

use crate::Error;

/// Topics that belong to a cluster's own coordinators and storage.
const NEVER_COPIED: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
];

/// A regular expression for whole topic names, as in a consumer's subscription.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// The error says what is wrong with the expression.
    pub fn parse(text: &str) -> Result<Self, String> {
        // Alone first: `a)|(b` is valid only within the anchors, and would escape them.
        let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
        whole.map(Self).map_err(|error| error.to_string())
    }
}

/// The topics that a command is about.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// `None` selects all topics that match `pattern`.
    pub names: Option<BTreeSet<String>>,
    /// `None` matches every name.
    pub pattern: Option<Pattern>,
    /// Left out in either case.
    pub excluded: BTreeSet<String>,
}

fn is_internal(name: &str, topics: &BTreeMap<String, Topic>) -> bool {
    NEVER_COPIED.contains(&name) || topics.get(name).is_some_and(|topic| topic.internal)
}

impl Selection {
    pub(crate) fn of(names: impl IntoIterator<Item = String>) -> Self {
        Self {
            names: Some(BTreeSet::from_iter(names)),
            ..Self::default()
        }
    }

    fn includes(&self, name: &str) -> bool {
        !self.excluded.contains(name)
            && self.names.as_ref().is_none_or(|names| names.contains(name))
            && self.pattern.as_ref().is_none_or(|it| it.0.is_match(name))
    }

    /// The topics that are selected by name, whether or not they exist.
    pub(crate) fn named(&self) -> impl Iterator<Item = &String> {
        (self.names.iter()).flat_map(|names| names.difference(&self.excluded))
    }

    /// The selected ones of a cluster's topics.
    pub(crate) fn among(&self, topics: &BTreeMap<String, Topic>) -> Vec<String> {
        let is_selected = |name: &&String| self.includes(name) && !is_internal(name, topics);
        topics.keys().filter(is_selected).cloned().collect()
    }

    /// As [`Self::among`] the source's topics, with named ones that it lacks. Fails if there is none.
    pub(crate) fn select(&self, originals: &BTreeMap<String, Topic>) -> Result<Vec<String>, Error> {
        let names: Vec<_> = match &self.names {
            Some(_) => self.named().cloned().collect(),
            None => self.among(originals),
        };
        if let Some(name) = names.iter().find(|name| is_internal(name, originals)) {
            return Err(Error::Failed(format!(
                "{name} belongs to the source's brokers and is never copied; the groups' offsets are copied without it"
            )));
        }
        let text = match (names.is_empty(), &self.pattern) {
            (false, _) => return Ok(names),
            (true, Some(_)) => {
                "no topic is selected: --match must match a whole name, as 'orders.*' does, of a topic that the source's user may describe"
            }
            (true, None) => {
                "no topic is selected: the source has none that this user may describe, or all are excluded"
            }
        };
        Err(Error::Failed(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let selection = Selection {
            pattern: Some(Pattern::parse("orders|users-.*").unwrap()),
            excluded: BTreeSet::from(["users-old".to_owned()]),
            names: None,
        };
        let names = ["orders", "orders-2", "my-users-1", "users-1", "users-old"];
        let included = names.map(|name| selection.includes(name));
        assert_eq!(included, [true, false, false, true, false]);
        assert!(Pattern::parse("a)|(b").is_err());
    }
}
