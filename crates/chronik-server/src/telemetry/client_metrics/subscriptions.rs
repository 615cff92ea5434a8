//! The client metrics subscriptions of the cluster, and what they request from one client.
//!
//! A subscription's patterns are compiled once, when its configuration changes. A subscription with an invalid or
//! oversized pattern matches no client.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_config::name;
use chronik_controller::{ConfigResource, MetadataImage};
use chronik_regex::{Dialect, translate};
use chronik_types::{AnyError, LogIndex};
use regex::bytes::{Regex, RegexBuilder};
use sha2::{Digest, Sha256};

use super::Client;

/// The default of `interval.ms`. A client without a subscription also polls for a subscription at this interval.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(300);
/// The prefix that selects all metrics. Clients recognize it only if there is no other prefix.
const ALL: &str = "*";
const PATTERN_BYTES_MAX: usize = 4 << 10;
const COMPILED_BYTES_MAX: usize = 128 << 10;
/// A client id or software name longer than this matches no pattern. The limit bounds the time that matching takes.
const MATCHED_BYTES_MAX: usize = 1 << 10;

type Configs = BTreeMap<String, String>;

/// All subscriptions, by name.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(BTreeMap<String, Arc<Compiled>>);

/// The combination of all subscriptions that match a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Subscription {
    /// The subscription id. It is a hash of the other fields, so that the id is the same on every node and after a
    /// restart.
    pub(crate) id: i32,
    pub(crate) interval: Duration,
    /// The name prefixes of the requested metrics. The set is empty if the client should push nothing.
    pub(crate) prefixes: BTreeSet<String>,
}

/// The subscriptions of the image that was used last.
#[derive(Debug, Default)]
pub(super) struct SubscriptionCache {
    applied: Option<LogIndex>,
    subscriptions: Arc<Subscriptions>,
}

#[derive(Debug)]
struct Compiled {
    configs: Configs,
    /// The compiled patterns by selector; `None` if any pattern is invalid.
    patterns: Option<BTreeMap<String, Regex>>,
}

impl Subscriptions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The subscriptions with these names and configurations. Unchanged ones are not compiled again.
    pub(super) fn updated<'a>(&self, all: impl Iterator<Item = (&'a str, &'a Configs)>) -> Self {
        let mut updated = BTreeMap::new();
        for (name, configs) in all {
            let unchanged = self.0.get(name).filter(|old| old.configs == *configs);
            let compiled = unchanged.map_or_else(|| Compiled::new(name, configs), Arc::clone);
            updated.insert(name.to_owned(), compiled);
        }
        Self(updated)
    }

    /// Combines the subscriptions that match a client. The result has the union of their prefixes and the smallest of
    /// their intervals.
    pub(crate) fn of(&self, client: &Client<'_>) -> Subscription {
        let matching: Vec<_> = self.0.values().filter(|s| s.matches(client)).collect();
        let interval = matching.iter().map(|s| s.interval()).min();
        let interval = interval.unwrap_or(INTERVAL_DEFAULT);
        let mut prefixes = BTreeSet::new();
        for subscription in matching {
            prefixes.extend(list(&subscription.configs, "metrics").map(str::to_owned));
        }
        if prefixes.contains(ALL) {
            prefixes.retain(|prefix| prefix == ALL);
        }
        let mut hash = Sha256::new_with_prefix(interval.as_millis().to_be_bytes());
        for prefix in &prefixes {
            hash.update(prefix);
            hash.update(",");
        }
        let hash = hash.finalize();
        Subscription {
            id: i32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]),
            interval,
            prefixes,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The number of subscriptions with an invalid pattern.
    pub(crate) fn invalid_count(&self) -> usize {
        self.0.values().filter(|s| s.patterns.is_none()).count()
    }
}

impl SubscriptionCache {
    pub(super) fn get(&mut self, image: &MetadataImage) -> Arc<Subscriptions> {
        if self.applied != image.applied() {
            let all = image.configured().filter_map(|resource| match resource {
                ConfigResource::ClientMetrics(name) => Some((&**name, image.configs(resource)?)),
                _ => None,
            });
            self.subscriptions = Arc::new(self.subscriptions.updated(all));
            self.applied = image.applied();
        }
        Arc::clone(&self.subscriptions)
    }
}

impl Compiled {
    fn new(name: &str, configs: &Configs) -> Arc<Self> {
        let patterns = compile_all(configs);
        if let Err(error) = &patterns {
            tracing::warn!(
                event = "client_metrics_pattern_invalid",
                subscription = ?name,
                ?error,
                "a client metrics subscription has an invalid pattern and matches no client"
            );
        }
        Arc::new(Self {
            configs: configs.clone(),
            patterns: patterns.ok(),
        })
    }

    fn interval(&self) -> Duration {
        let ms = self.configs.get(name::INTERVAL_MS);
        let ms = ms.and_then(|text| text.trim().parse().ok());
        ms.map_or(INTERVAL_DEFAULT, Duration::from_millis)
    }

    fn matches(&self, client: &Client<'_>) -> bool {
        let is_match = |(selector, pattern): (&String, &Regex)| {
            let value = select(client, selector).filter(|value| value.len() <= MATCHED_BYTES_MAX);
            value.is_some_and(|value| pattern.is_match(value.as_bytes()))
        };
        self.patterns
            .as_ref()
            .is_some_and(|patterns| patterns.iter().all(is_match))
    }
}

fn list<'a>(configs: &'a Configs, name: &str) -> impl Iterator<Item = &'a str> {
    let items = configs.get(name).map_or("", String::as_str).split(',');
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// Compiles the patterns of `match`. If a selector has several patterns, the last one applies, as in Kafka.
fn compile_all(configs: &Configs) -> Result<BTreeMap<String, Regex>, AnyError> {
    let mut patterns = BTreeMap::new();
    for pair in list(configs, "match") {
        let (selector, pattern) = pair.split_once('=').ok_or("a selector has no pattern")?;
        patterns.insert(selector.trim().to_owned(), compile(pattern.trim())?);
    }
    Ok(patterns)
}

/// Compiles a pattern so that it must match the whole value.
fn compile(pattern: &str) -> Result<Regex, AnyError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes").into());
    }
    let build = |text: &str| {
        let mut builder = RegexBuilder::new(text);
        builder.unicode(false).size_limit(COMPILED_BYTES_MAX);
        builder.build().map_err(|error| error.to_string())
    };
    let pattern = translate(pattern, Dialect::Java);
    // Also compile the pattern on its own, because an invalid pattern such as `a)(b` would become valid inside the
    // parentheses that are added below.
    build(&pattern)?;
    Ok(build(&format!("^(?:{pattern})$"))?)
}

fn select<'a>(client: &Client<'a>, selector: &str) -> Option<Cow<'a, str>> {
    let software = client.software;
    let (name, version) = software.map_or(("unknown", "unknown"), |s| (&*s.0, &*s.1));
    Some(match selector {
        "client_id" => client.client_id.into(),
        "client_instance_id" => client.instance_id.to_string().into(),
        "client_software_name" => name.into(),
        "client_software_version" => version.into(),
        "client_source_address" => client.address.ip().to_canonical().to_string().into(),
        "client_source_port" => client.address.port().to_string().into(),
        _ => return None,
    })
}
