//! The effective settings of one group.

use std::collections::BTreeMap;

use chronik_config::{Key, Value, group_config};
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

    /// Reads a group configuration.
    pub fn get<T: Value>(&self, key: &Key<T>) -> T {
        let own = self.own.and_then(|own| own.get(key.name));
        let clamped = own.and_then(|text| self.clamp(key.name, text));
        let own = clamped.as_ref().or(own).map(String::as_str);
        let synonym = group_config(key.name).and_then(|row| row.broker_synonym);
        let inherited = synonym.into_iter().flat_map(|name| self.broker.given(name));
        key.read(own.into_iter().chain(inherited.map(|found| found.value)))
    }

    /// Clamps a group's own number to this node's limits, which may have changed since the value was set.
    fn clamp(&self, name: &str, text: &str) -> Option<String> {
        let value: u64 = text.trim().parse().ok()?;
        let (protocol, rest) = name.split_once('.')?;
        let numbers = &self.broker.config.group_protocols.numbers;
        let rest = rest.strip_prefix("num.").unwrap_or(rest);
        let limit = |end| numbers.get(&format!("group.{protocol}.{end}.{rest}"));
        let value = limit("max").map_or(value, |max| value.min(*max));
        Some(
            limit("min")
                .map_or(value, |min| value.max(*min))
                .to_string(),
        )
    }
}
