//! The effective settings of one group.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_controller::group_config::group_config;
use chronik_controller::{ConfigResource, MetadataImage};

use crate::broker::BrokerSettings;
use crate::node_config::NodeConfig;

/// The configuration of one group: its own values, or else the broker's.
pub struct GroupSettingsLookup<'a> {
    broker: BrokerSettings<'a>,
    own: Option<&'a BTreeMap<String, String>>,
}

impl<'a> GroupSettingsLookup<'a> {
    pub fn new(image: &'a MetadataImage, config: &'a NodeConfig, group: &str) -> Self {
        Self {
            broker: BrokerSettings { image, config },
            own: image.configs(&ConfigResource::Group(group.to_owned())),
        }
    }

    /// The value of a group configuration.
    pub fn text(&self, name: &str) -> &'a str {
        let row = group_config(name).expect("the name is a group configuration");
        let own = self.own.and_then(|own| own.get(name));
        let inherited = || Some(self.broker.given(row.broker_synonym()?).next()?.value);
        let value = own.map(String::as_str).or_else(inherited);
        value.unwrap_or(row.default).trim()
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }

    /// Returns the value of a numeric configuration. The group's own value is clamped to this node's limits, which may
    /// have changed since the value was set.
    pub fn number(&self, name: &str) -> u64 {
        let value = self.text(name).parse().unwrap_or(0);
        let is_own = self.own.is_some_and(|own| own.contains_key(name));
        let Some((protocol, rest)) = name.split_once('.').filter(|_| is_own) else {
            return value;
        };
        let numbers = &self.broker.config.group_protocols.numbers;
        let rest = rest.strip_prefix("num.").unwrap_or(rest);
        let limit = |end| numbers.get(&format!("group.{protocol}.{end}.{rest}"));
        let value = limit("max").map_or(value, |max| value.min(*max));
        limit("min").map_or(value, |min| value.max(*min))
    }

    pub fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(self.number(name))
    }
}
