//! Carries the security of Kafka's controller and inter-broker listeners over to the internal listener, which replaces
//! both. If either has TLS, the nodes require TLS.

use chronik_config::name;
use chronik_config::name::INTERNAL_TLS;
use chronik_settings::{INTERNAL_LISTENER, Setting, parse_protocol_map};
use chronik_types::SecurityProtocol;

use super::{CONTROLLER_NAMES, LISTENERS, Translation, items, listener_name};

pub(super) const INTER_BROKER_LISTENER: &str = "inter.broker.listener.name";
pub(super) const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const PROTOCOLS: &str = name::LISTENER_SECURITY_PROTOCOL_MAP;

impl Translation<'_> {
    pub(super) fn internal_security(&mut self) -> Result<(), String> {
        let map = parse_protocol_map(self.text(PROTOCOLS));
        let map = map.map_err(|why| format!("{PROTOCOLS}: {why}"))?;
        let controller = items(self.text(CONTROLLER_NAMES)).next();
        let controller = controller.unwrap_or("CONTROLLER").to_ascii_uppercase();
        let named = [INTER_BROKER_LISTENER, INTER_BROKER_PROTOCOL].map(|name| self.text(name));
        let inter_broker = named.iter().find(|name| !name.is_empty());
        let inter_broker = inter_broker.map(|name| name.to_ascii_uppercase());
        let has_others = !(self.text(name::VOTERS).is_empty() && self.text(name::JOIN).is_empty());
        let protocol_of = |name: &str| {
            map.get(name)
                .copied()
                .or_else(|| SecurityProtocol::parse(name))
        };
        if has_others && self.get(INTERNAL_TLS).is_none() {
            let has_tls = map.values().any(|protocol| protocol.has_tls());
            for setting in [
                INTER_BROKER_PROTOCOL,
                INTER_BROKER_LISTENER,
                CONTROLLER_NAMES,
            ] {
                let name = items(self.text(setting))
                    .next()
                    .map(str::to_ascii_uppercase);
                if let Some(name) = name.filter(|name| protocol_of(name).is_none())
                    && (has_tls || setting == INTER_BROKER_PROTOCOL)
                {
                    return Err(format!(
                        "{setting}: {name} is neither a security protocol nor in {PROTOCOLS}, so the traffic between \
                         nodes might not be encrypted as intended; correct the name, or set {INTERNAL_TLS}"
                    ));
                }
            }
        }
        let names = std::iter::once(controller.clone())
            .chain(inter_broker)
            .filter(|_| has_others);
        let listeners: Vec<_> = names
            .filter_map(|name| Some((protocol_of(&name)?, name)))
            .collect();
        if let Some((_, name)) = listeners.iter().find(|(protocol, _)| protocol.has_sasl()) {
            self.remarks.push(format!(
                "the listener {name} uses SASL between Kafka's nodes; Chronik's nodes authenticate each other with \
                 the cluster secret instead"
            ));
        }
        if let Some((protocol, name)) = listeners.iter().find(|(protocol, _)| protocol.has_tls()) {
            self.adopt_tls(name, *protocol);
        }
        let scope = Setting::scope(&controller);
        let of_controller = |name: &str| {
            let Some((own, _)) = Setting::split_prefixed(name) else {
                return false;
            };
            let own = Setting::scope(own);
            let mechanism = own.strip_prefix(&scope);
            matches!(
                mechanism,
                Some(
                    "" | ".plain"
                        | ".scram.sha.256"
                        | ".scram.sha.512"
                        | ".oauthbearer"
                        | ".gssapi"
                )
            )
        };
        // Settings without a listener prefix are also removed if only the controller listener could use them, because
        // no client listener has SASL or TLS.
        let only_controller_has = |has: fn(SecurityProtocol) -> bool| {
            let mut clients = items(self.text(LISTENERS)).map(listener_name);
            protocol_of(&controller).is_some_and(has)
                && !clients.any(|name| protocol_of(&name).is_some_and(has))
        };
        let has_own_sasl = only_controller_has(SecurityProtocol::has_sasl);
        let has_own_tls = only_controller_has(SecurityProtocol::has_tls) && !has_others;
        let is_removed = |name: &str| {
            of_controller(name)
                || (has_own_sasl && name.starts_with("sasl."))
                || (has_own_tls && name == name::SSL_CLIENT_AUTH)
        };
        let removed: Vec<_> = self
            .given
            .extract_if(.., |(name, ..)| is_removed(name))
            .collect();
        for (name, ..) in removed {
            self.note(format!(
                "{name}: skipped, it belongs to a controller listener"
            ));
        }
        Ok(())
    }

    /// Copies the TLS settings of `listener` to the internal listener, except those that are already set for the
    /// internal listener.
    fn adopt_tls(&mut self, listener: &str, protocol: SecurityProtocol) {
        if self.text(INTERNAL_TLS).eq_ignore_ascii_case("off") {
            return;
        }
        let source = self
            .get(PROTOCOLS)
            .map_or(super::Source::File, |(_, source)| source);
        if self.get(INTERNAL_TLS).is_none() {
            self.note(format!(
                "{INTERNAL_TLS}: set to require, because the listener {listener} has TLS"
            ));
            self.set_default(INTERNAL_TLS, "require".to_owned(), source);
        }
        let internal = |name: &str| format!("listener.name.{INTERNAL_LISTENER}.{name}");
        let copies = self.given.iter().filter_map(|(name, value, source)| {
            let (scope, row) = Setting::split_prefixed(name)?;
            let is_tls = row.name.starts_with("ssl.") || row.name.starts_with("chronik.ssl.");
            let is_copied = is_tls && Setting::scope(scope) == Setting::scope(listener);
            let name = internal(row.name);
            (is_copied && self.get(&name).is_none()).then(|| (name, value.clone(), *source))
        });
        let copies: Vec<_> = copies.collect();
        self.given.extend(copies);
        // In Kafka, `ssl.client.auth` without a listener prefix does not apply to a SASL listener. If the original
        // listener has SASL, keep that setting from applying to the internal listener too.
        if protocol.has_sasl() && self.get(name::SSL_CLIENT_AUTH).is_some() {
            self.set_default(&internal(name::SSL_CLIENT_AUTH), "none".to_owned(), source);
        }
    }
}
