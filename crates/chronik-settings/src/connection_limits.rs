//! The effective limits on a node's connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use chronik_config::Setting;
use chronik_controller::ConfigResource;
use chronik_controller::broker_config::parse_per_ip_overrides;

use crate::broker::BrokerSettings;
use crate::quotas::{CONNECTIONS, CREATION_RATE, OVERRIDES, PER_IP};

/// The limits that a new connection on one listener must meet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    /// The limits for all client listeners together.
    pub node: SharedLimits,
    pub listener: SharedLimits,
    per_ip: Option<u32>,
    overrides: BTreeMap<IpAddr, u32>,
}

/// Connection limits that apply to all client addresses together. `None` means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SharedLimits {
    pub connections: Option<u32>,
    pub per_second: Option<u32>,
}

impl ConnectionLimits {
    /// Returns the maximum number of connections from this address.
    pub fn of_address(&self, address: IpAddr) -> Option<u32> {
        self.overrides.get(&address).copied().or(self.per_ip)
    }
}

impl BrokerSettings<'_> {
    /// Returns the connection limits of a listener. Invalid values are skipped, because older releases stored them
    /// without validation.
    pub fn connection_limits(self, listener: &str) -> ConnectionLimits {
        let of_node = |name| first_limit(self.given(name).map(|found| found.value));
        let of_listener = |name: &str| {
            let own = ConfigResource::Broker(self.config.node_id);
            let resources = [own, ConfigResource::ClusterDefault];
            let stored = resources.iter().filter_map(|of| self.image.configs(of));
            let stored = stored.flatten().filter_map(|(key, value)| {
                let (scope, row) = Setting::split_prefixed(key)?;
                let is_meant =
                    row.name == name && Setting::scope(scope) == Setting::scope(listener);
                is_meant.then_some(value.as_str())
            });
            first_limit(stored.chain(self.config.listener_override(listener, name)))
        };
        let mut overrides = self.given(OVERRIDES);
        let overrides = overrides.find_map(|found| parse_per_ip_overrides(found.value).ok());
        ConnectionLimits {
            node: SharedLimits {
                connections: of_node(CONNECTIONS),
                per_second: of_node(CREATION_RATE),
            },
            listener: SharedLimits {
                connections: of_listener(CONNECTIONS),
                per_second: of_listener(CREATION_RATE),
            },
            per_ip: of_node(PER_IP),
            overrides: overrides.unwrap_or_default(),
        }
    }
}

/// Returns the first value that is a number, or `None` if that number is `i32::MAX` or more, which is Kafka's value for
/// no limit.
fn first_limit<'a>(mut values: impl Iterator<Item = &'a str>) -> Option<u32> {
    let limit = values.find_map(|text| text.trim().parse::<u32>().ok());
    limit.filter(|limit| *limit < i32::MAX.cast_unsigned())
}

#[cfg(test)]
mod tests {
    use chronik_controller::{MetadataImage, MetadataRecord};

    use super::*;
    use crate::InvalidSetting;
    use crate::testing::apply;
    use crate::{NodeConfig, Source};

    fn resolve(given: &[(&str, &str)]) -> Result<NodeConfig, Vec<InvalidSetting>> {
        let given = given.iter();
        NodeConfig::resolve(given.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::File)))
    }

    #[test]
    fn a_listener_has_its_own_limits_besides_the_nodes_and_stored_values_win() {
        let config = resolve(&[
            ("listeners", "IN_A=127.0.0.1:1,OUT=127.0.0.1:2"),
            (CONNECTIONS, "100"),
            ("listener.name.in_a.max.connections", "10"),
            ("listener.name.in_a.max.connection.creation.rate", "5"),
            (PER_IP, "0"),
            (OVERRIDES, "192.0.2.1:3, [2001:db8::1]:4"),
        ]);
        let mut image = MetadataImage::default();
        let stored = MetadataRecord::ConfigChanged {
            resource: ConfigResource::ClusterDefault,
            name: "listener.name.in_a.max.connections".to_owned(),
            value: Some("20".to_owned()),
        };
        apply(&mut image, vec![stored]);
        let image = &image;
        let config = &config.unwrap();
        let limits = |listener| BrokerSettings { image, config }.connection_limits(listener);
        let pair = |limits: SharedLimits| (limits.connections, limits.per_second);
        assert_eq!(pair(limits("IN_A").listener), (Some(20), Some(5)));
        assert_eq!(pair(limits("IN_A").node), (Some(100), None));
        assert_eq!(pair(limits("OUT").listener), (None, None));
        let by_address = ["192.0.2.1", "2001:db8::1", "192.0.2.2"]
            .map(|address| limits("OUT").of_address(address.parse().unwrap()));
        assert_eq!(by_address, [Some(3), Some(4), Some(0)]);
    }

    #[test]
    fn a_node_refuses_limits_per_address_that_it_cannot_honour() {
        for given in [(PER_IP, "0"), (OVERRIDES, "host:1"), (OVERRIDES, "::1")] {
            assert_eq!(resolve(&[given]).unwrap_err()[0].name, given.0);
        }
    }
}
