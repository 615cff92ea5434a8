//! Selects the topics that a command applies to.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::Topic;
use chronik_types::{CollectBTree, TopicName};
use regex::Regex;

use crate::error::Error;
use crate::finding::Finding;

/// Topics that belong to a cluster's own coordinators and storage.
const NEVER_COPIED: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
];

/// Name prefixes of the topics that vendors use for their own services. Such a topic is selected only if it is named
/// explicitly.
const VENDORS: [&str; 17] = [
    "__amazon_msk_",
    "__confluent.support.",
    "__CruiseControl",
    "__KafkaCruiseControl",
    "__redpanda.",
    "__strimzi",
    "_confluent-command",
    "_confluent-controlcenter",
    "_confluent-license",
    "_confluent-link-metadata",
    "_confluent-metrics",
    "_confluent-monitoring",
    "_confluent-telemetry",
    "_confluent-tier-state",
    "_confluent_balancer_",
    "_redpanda.",
    "strimzi.cruisecontrol.",
];

/// A regular expression for whole topic names, as in a consumer's subscription.
#[derive(Clone, Debug)]
pub struct Pattern(Regex, String);

impl Pattern {
    /// Parses a pattern. The error says what is wrong with the expression.
    pub fn parse(text: &str) -> Result<Self, String> {
        // The text is first compiled on its own, to reject an expression such as `a)|(b`. That expression would be
        // valid once wrapped in `^(?:...)$`, but would no longer be anchored at both ends.
        let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
        whole
            .map(|whole| Self(whole, text.to_owned()))
            .map_err(|error| error.to_string())
    }
}

/// The topics that a command applies to.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The topics that are selected by name. `None` selects all topics that match `pattern`.
    pub names: Option<BTreeSet<String>>,
    /// The pattern that topic names must match. `None` matches every name.
    pub pattern: Option<Pattern>,
    /// The topics to leave out, even if they are named or match `pattern`.
    pub excluded: BTreeSet<String>,
    /// Topics that match one of these patterns are also left out.
    pub excluded_patterns: Vec<Pattern>,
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

    /// Adds the value of `--exclude`: names and regular expressions, separated by commas.
    pub fn exclude(&mut self, text: &str) -> Result<(), String> {
        let mut is_enclosed = false;
        let is_separator = |c| {
            is_enclosed = (is_enclosed || "{[".contains(c)) && !"]}".contains(c);
            c == ',' && !is_enclosed
        };
        for part in text
            .split(is_separator)
            .map(str::trim)
            .filter(|part| !part.is_empty())
        {
            if part.chars().all(TopicName::is_legal_char) {
                self.excluded.insert(part.to_owned());
            } else {
                self.excluded_patterns.push(Pattern::parse(part)?)
            }
        }
        Ok(())
    }

    pub(crate) fn is_excluded(&self, name: &str) -> bool {
        self.excluded.contains(name)
            || self
                .excluded_patterns
                .iter()
                .any(|pattern| pattern.0.is_match(name))
    }

    fn matches(&self, name: &str) -> bool {
        !self.is_excluded(name)
            && self.names.as_ref().is_none_or(|names| names.contains(name))
            && self
                .pattern
                .as_ref()
                .is_none_or(|pattern| pattern.0.is_match(name))
    }

    fn is_of_vendor(&self, name: &str) -> bool {
        self.names.is_none() && VENDORS.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Whether a topic of the source with this name is selected.
    pub(crate) fn includes(&self, name: &str) -> bool {
        self.matches(name) && !self.is_of_vendor(name) && !NEVER_COPIED.contains(&name)
    }

    /// Reports the exclusions and patterns that match none of these topic names.
    pub(crate) fn findings<'a>(
        &self,
        names: impl Iterator<Item = &'a String> + Clone,
    ) -> Vec<Finding> {
        let is_unmatched = |pattern: &&Pattern| !names.clone().any(|name| pattern.0.is_match(name));
        let known: BTreeSet<_> = names.clone().collect_btree();
        let patterns = self
            .excluded_patterns
            .iter()
            .filter(is_unmatched)
            .map(|pattern| &pattern.1);
        let unmatched = self
            .excluded
            .iter()
            .filter(|name| !known.contains(name))
            .chain(patterns);
        let matched = self
            .pattern
            .iter()
            .filter(is_unmatched)
            .map(|pattern| &pattern.1);
        let findings = [
            Finding::note(
                "topics",
                "--exclude takes whole names and regular expressions, such as 'tmp.*'; these match no topic",
                unmatched,
            ),
            Finding::note(
                "topics",
                "--match must match a whole name; this matches no topic",
                matched,
            ),
        ];
        findings.into_iter().flatten().collect()
    }

    /// Reports the topics that match the selection but are left out because they belong to a vendor's services.
    pub(crate) fn skipped_vendor_topics(
        &self,
        topics: &BTreeMap<String, Topic>,
    ) -> Option<Finding> {
        let names = self
            .among_copies(topics)
            .into_iter()
            .filter(|name| self.is_of_vendor(name));
        Finding::note(
            "topics",
            "left out, because the vendor's own services use them; a name selects one",
            names,
        )
    }

    /// The topics that are selected by name, whether or not they exist.
    pub(crate) fn named(&self) -> impl Iterator<Item = &String> {
        self.names
            .iter()
            .flatten()
            .filter(|name| !self.is_excluded(name))
    }

    /// Returns the selected topics among the source's `topics`.
    pub(crate) fn among(&self, topics: &BTreeMap<String, Topic>) -> Vec<String> {
        let mut names = self.among_copies(topics);
        names.retain(|name| !self.is_of_vendor(name));
        names
    }

    /// Returns the selected topics among the target's `topics`. Vendor topics are included, because they exist there
    /// only if they were copied on purpose.
    pub(crate) fn among_copies(&self, topics: &BTreeMap<String, Topic>) -> Vec<String> {
        let is_selected = |name: &&String| self.matches(name) && !is_internal(name, topics);
        topics.keys().filter(is_selected).cloned().collect()
    }

    /// Like [`Self::among`], but also returns named topics that the source lacks. Fails if no topic is selected.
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
                "no topic is selected: --match must match a whole name, as 'orders.*' does, of a topic that the \
                 source's user may describe"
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
            ..Selection::default()
        };
        let names = ["orders", "orders-2", "my-users-1", "users-1", "users-old"];
        let included = names.map(|name| selection.includes(name));
        assert_eq!(included, [true, false, false, true, false]);
        assert!(Pattern::parse("a)|(b").is_err());
    }

    #[test]
    fn exclude_takes_names_and_patterns_and_reports_unmatched_ones() {
        let mut selection = Selection::default();
        for text in ["a.b, c,tmp.*", "typo,x{2,3},old*"] {
            selection.exclude(text).unwrap();
        }
        let names = [
            "a.b",
            "aXb",
            "c",
            "tmp-1",
            "xx",
            "old-1",
            "__amazon_msk_canary",
        ]
        .map(str::to_owned);
        let included: Vec<_> = names
            .iter()
            .filter(|name| selection.includes(name))
            .collect();
        assert_eq!(included, ["aXb", "old-1"]);
        assert_eq!(selection.findings(names.iter())[0].names, ["typo", "old*"]);
        assert!(selection.exclude("*").is_err());
    }
}
