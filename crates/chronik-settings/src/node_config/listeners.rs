//! Per-listener settings: the security protocol, and the values that have a listener's prefix.

use std::collections::BTreeMap;

use chronik_config::{Endpoint, name, prefixed};
use chronik_types::SecurityProtocol;

use crate::node_config::NodeConfig;
use crate::reader::Reader;
use crate::setting::InvalidSetting;

const PREFIX: &str = "listener.name.";
pub(crate) const PROTOCOLS: &str = name::LISTENER_SECURITY_PROTOCOL_MAP;

impl NodeConfig {
    /// The security protocol of a client listener.
    pub fn protocol_of(&self, listener: &str) -> SecurityProtocol {
        self.protocols.get(listener).copied().unwrap_or_default()
    }

    /// The value of `listener.name.LISTENER.NAME`, without a fallback to the unprefixed setting. It may be a password.
    pub fn listener_override(&self, listener: &str, name: &str) -> Option<&str> {
        self.unmasked(&prefixed(listener, name))
    }

    /// The value of a setting for a listener: the prefixed value if it is set, or else the unprefixed value. It may be
    /// a password.
    pub fn listener_text(&self, listener: &str, name: &str) -> &str {
        let value = self.listener_override(listener, name);
        value.or_else(|| self.unmasked(name)).unwrap_or_default()
    }

    /// The value of a setting for one SASL mechanism of a listener: the value with both prefixes if it is set, or else
    /// the result of [`Self::listener_text`]. It may be a password.
    pub fn mechanism_text(&self, listener: &str, mechanism: &str, name: &str) -> &str {
        let value = self.listener_override(&format!("{listener}.{mechanism}"), name);
        value.unwrap_or_else(|| self.listener_text(listener, name))
    }

    /// The prefixed names that are set, in their canonical spelling.
    pub fn prefixed_names(&self) -> impl Iterator<Item = &str> {
        let names = self.values.keys().map(String::as_str);
        names.filter(|name| name.starts_with(PREFIX))
    }
}

impl Reader<'_> {
    /// The security protocol of each client listener.
    pub(crate) fn protocols(
        &self,
        listeners: &[Endpoint],
    ) -> Result<BTreeMap<String, SecurityProtocol>, InvalidSetting> {
        self.check_no_protocol_in_other_addresses()?;
        let map = parse_protocol_map(self.text(PROTOCOLS));
        let map = map.map_err(|why| self.invalid(PROTOCOLS, &why))?;
        let is_mapped = self.is_given(PROTOCOLS) && !map.is_empty();
        let mut protocols: BTreeMap<String, _> = BTreeMap::new();
        for Endpoint { name, .. } in listeners {
            let protocol = map
                .get(name)
                .copied()
                .or_else(|| SecurityProtocol::parse(name));
            let Some(protocol) =
                protocol.or_else(|| (!is_mapped).then_some(SecurityProtocol::Plaintext))
            else {
                let text = format!(
                    "has no security protocol for the listener {name}; add {name}:PROTOCOL"
                );
                return Err(self.invalid(PROTOCOLS, &text));
            };
            protocols.insert(name.clone(), protocol);
        }
        Ok(protocols)
    }

    /// Rejects a protocol name such as `SSL://` in the HTTP, registry and inter-node addresses. Such a name secures
    /// only a client listener, and would have no effect there.
    fn check_no_protocol_in_other_addresses(&self) -> Result<(), InvalidSetting> {
        for setting in [
            name::HTTP_LISTENER,
            name::REGISTRY_LISTENER,
            name::INTERNAL_LISTENER,
            name::INTERNAL_ADVERTISED_LISTENER,
            name::JOIN,
            name::VOTERS,
        ] {
            let text = self.text(setting).to_ascii_uppercase();
            let mut names = text
                .split([',', '@'])
                .filter_map(|part| Endpoint::parse(part.trim()).ok());
            if names.any(|endpoint| Endpoint::SECURED_NAMES.contains(&endpoint.name.as_str())) {
                let text = "a security protocol in this address has no effect; write HOST:PORT, and set \
                            chronik.internal.tls or chronik.http.tls";
                return Err(self.invalid(setting, text));
            }
        }
        Ok(())
    }
}

/// Parses `listener.security.protocol.map`. Listener names are returned in upper case.
pub fn parse_protocol_map(text: &str) -> Result<BTreeMap<String, SecurityProtocol>, String> {
    let mut map = BTreeMap::new();
    for item in text
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
    {
        let pair = item.split_once(':').and_then(|(name, protocol)| {
            Some((
                name.trim().to_ascii_uppercase(),
                SecurityProtocol::parse(protocol.trim())?,
            ))
        });
        let (name, protocol) = pair.ok_or_else(|| {
            format!("{item:?} is not NAME:PROTOCOL with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
        })?;
        if map
            .insert(name, protocol)
            .is_some_and(|other| other != protocol)
        {
            return Err(format!("{item:?} contradicts an earlier entry"));
        }
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;

    fn resolve(given: &[(&str, &str)]) -> Result<NodeConfig, String> {
        let given = given.iter();
        let given = given.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::File));
        NodeConfig::resolve(given).map_err(|problems| problems[0].to_string())
    }

    #[test]
    fn a_prefix_overrides_the_plain_name_in_any_spelling_and_passwords_stay_hidden() {
        let config = resolve(&[
            ("listeners", "MY_NET://h:1,LAB://h:2"),
            (PROTOCOLS, "MY_NET:PLAINTEXT,LAB:SSL"),
            ("ssl.key.password", "plain"),
            ("listener.name.MY-net.ssl.key.password", "own"),
            ("listener.name.lab.scram.sha.256.ssl.key.password", "deep"),
            ("listener.name.lab.ssl.client.auth", "REQUIRED"),
        ])
        .unwrap();
        let name = "ssl.key.password";
        assert_eq!(config.listener_text("MY_NET", name), "own");
        assert_eq!(config.listener_text("LAB", name), "plain");
        assert_eq!(config.mechanism_text("LAB", "SCRAM-SHA-256", name), "deep");
        assert_eq!(config.mechanism_text("MY_NET", "PLAIN", name), "own");
        assert_eq!(config.listener_text("LAB", "ssl.client.auth"), "required");
        assert_eq!(config.listener_text("MY_NET", "ssl.client.auth"), "none");
        let shown = config.values.iter().filter(|(key, _)| key.ends_with(name));
        assert_eq!(
            shown
                .map(|(_, (text, _))| text.as_str())
                .collect::<Vec<_>>(),
            [""; 3]
        );
        let stray = [
            "listener.name.lab.scram.sha.256.ssl.key.password",
            "listener.name.my.net.ssl.key.password",
        ];
        assert_eq!(config.stray_listener_settings(), stray);
    }

    #[test]
    fn a_setting_that_would_leave_a_listener_less_protected_than_it_looks_is_refused() {
        for (name, value, cause) in [
            (
                PROTOCOLS,
                "OTHER:SSL",
                "no security protocol for the listener LAB",
            ),
            (PROTOCOLS, "LAB:TLS", "is not NAME:PROTOCOL"),
            (PROTOCOLS, "LAB:SSL,lab:PLAINTEXT", "contradicts"),
            ("chronik.http.listener", "ssl://h:2", "has no effect"),
            ("listener.name.lab.ssl.client.auth", "yes", "must be one of"),
            ("listener.name.lab.num.partitions", "1", "unknown setting"),
            (
                "principal.builder.class",
                "com.example.Own",
                "must be one of",
            ),
            (
                "ssl.key.password",
                "${file:/hidden:key}",
                "config providers",
            ),
        ] {
            let error = resolve(&[("listeners", "LAB://h:1"), (name, value)]).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("hidden"),
                "{error}"
            );
        }
    }
}
