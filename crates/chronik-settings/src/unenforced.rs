//! Finds the security settings that are valid, but that nothing on this node would apply.
//!
//! If such a setting would have denied access to a client, the node refuses to start. The others only cause a warning,
//! so that a node that already has such a setting still starts after an upgrade.

#[cfg(test)]
mod tests;

use chronik_config::{Setting, name, prefixed};
use chronik_tls::ClientAuth;
use chronik_types::SecurityProtocol;

use super::access::{CLIENT_AUTH, KEY_STORES};
use super::restrictions::restricts;
use crate::node_config::NodeConfig;
use crate::node_config::listeners::{PROTOCOLS, parse_protocol_map};
use crate::node_config::sasl::Mechanism;
use crate::setting::InvalidSetting;
use crate::tls::{HTTP_LISTENER, INTERNAL_LISTENER};

/// The settings that show that a listener was meant to have SASL.
const SASL: [&str; 3] = [
    name::SASL_ENABLED_MECHANISMS,
    name::SASL_JAAS_CONFIG,
    name::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL,
];
/// The settings for users, who can log in only with SASL.
pub(crate) const USERS: [&str; 4] = [
    name::ADMIN_CREDENTIALS_FILE,
    name::ADMIN_PASSWORD,
    name::ADMIN_PASSWORD_FILE,
    name::DELEGATION_TOKEN_SECRET_KEY,
];
/// The SASL settings that a listener reads before it knows the mechanism.
const OF_ALL_MECHANISMS: [&str; 3] = [
    name::SASL_ENABLED_MECHANISMS,
    name::SASL_SERVER_MAX_RECEIVE_SIZE,
    name::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS,
];

/// Whether a setting with a listener's prefix is applied, and if not, why. If the prefix matches several listeners with
/// different results, the variant that is declared first wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Applicability<'a> {
    Applied,
    /// The setting is for a mechanism or an HTTP listener that is turned off, or for a listener that only other nodes
    /// have.
    Dormant,
    /// The setting is for a listener that lacks TLS or SASL, whichever the setting needs.
    WrongProtocol(&'a str),
    /// The prefix names no listener that could apply the setting.
    Misplaced,
}

impl NodeConfig {
    /// The prefixed names that no listener of this node applies.
    pub fn stray_listener_settings(&self) -> Vec<&str> {
        let names = self.prefixed_names();
        names
            .filter(|name| self.applicability(name) != Applicability::Applied)
            .collect()
    }

    pub(crate) fn check_enforced(&self) -> Result<(), InvalidSetting> {
        self.check_mapped()?;
        self.prefixed_names()
            .try_for_each(|name| self.check_prefixed(name))?;
        self.check_client_auth()?;
        // Reject SASL settings if no listener uses SASL and a listener accepts anonymous clients. A setting that only
        // repeats its default, as in a template, does not show that SASL was intended, so it only causes a warning.
        let is_changed = |name: &&str| {
            let default = Setting::by_name(name).map(|row| row.default);
            self.is_set(name) && self.unmasked(name) != default
        };
        let mut listeners = self.listeners.iter();
        if let Some(open) = listeners.find(|own| self.is_anonymous(&own.name))
            && let Some(name) = SASL.into_iter().find(is_changed)
            && self.sasl.listeners.is_empty()
        {
            let problem = format!(
                "has no effect, so the listener {} would accept clients without a login; give it the protocol \
                 SASL_SSL or SASL_PLAINTEXT, or remove this setting",
                open.name
            );
            return Err(self.invalid(name, problem));
        }
        Ok(())
    }

    /// Whether `ssl.client.auth=required` is set but has no effect on clients. For example, a SASL_SSL listener ignores
    /// the unprefixed setting, as in Kafka.
    pub(crate) fn is_client_auth_ignored(&self) -> bool {
        let of = |protocol| {
            let names = self.listeners.iter().map(|own| own.name.as_str());
            names.filter(move |name| self.protocol_of(name) == protocol)
        };
        let has_own = |name| self.listener_override(name, CLIENT_AUTH).is_some();
        self.text(CLIENT_AUTH) == "required"
            && of(SecurityProtocol::Ssl).next().is_none()
            && (of(SecurityProtocol::SaslSsl).next().is_none()
                || !of(SecurityProtocol::SaslSsl).all(has_own))
    }

    /// Whether a listener is PLAINTEXT only because nothing gives it a protocol.
    pub(crate) fn is_unmapped(&self, listener: &str) -> bool {
        let map = parse_protocol_map(self.text(PROTOCOLS)).unwrap_or_default();
        !map.contains_key(listener) && SecurityProtocol::parse(listener).is_none()
    }

    /// Whether a key store is set without a listener's prefix.
    pub(crate) fn has_key_store(&self) -> bool {
        KEY_STORES.iter().any(|name| self.is_set(name))
    }

    /// Rejects a listener without a security protocol if anything suggests that it was meant to be secured. Otherwise
    /// the listener is PLAINTEXT.
    fn check_mapped(&self) -> Result<(), InvalidSetting> {
        let names = || self.listeners.iter().map(|own| own.name.as_str());
        let is_meant_secured = self.text(CLIENT_AUTH) != "none"
            || names().any(|name| self.protocol_of(name) != SecurityProtocol::Plaintext)
            || SASL.iter().chain(&USERS).any(|name| self.is_set(name))
            || (self.has_key_store()
                && (self.tls_listeners().next().is_none()
                    || self.is_set(name::AUTHORIZER_CLASS_NAME)));
        let sounds_secured = |name: &str| {
            ["SSL", "TLS", "SASL"]
                .iter()
                .any(|word| name.contains(word))
        };
        let mut unmapped = names().filter(|name| self.is_unmapped(name));
        let Some(name) = unmapped.find(|name| is_meant_secured || sounds_secured(name)) else {
            return Ok(());
        };
        let problem = format!(
            "has no security protocol for the listener {name}, which would accept anonymous clients without \
             encryption; add {name}:SSL, {name}:SASL_SSL, or {name}:PLAINTEXT if that is intended"
        );
        Err(self.invalid(PROTOCOLS, problem))
    }

    fn check_client_auth(&self) -> Result<(), InvalidSetting> {
        if !self.is_client_auth_ignored()
            || self.client_auth(INTERNAL_LISTENER) == ClientAuth::Required
        {
            return Ok(());
        }
        let mut with_tls = self
            .tls_listeners()
            .filter(|name| *name != INTERNAL_LISTENER);
        let remedy = match with_tls.find(|name| self.listener_override(name, CLIENT_AUTH).is_none())
        {
            Some(name) => format!(
                "for the listener {name} write {}",
                prefixed(name, CLIENT_AUTH)
            ),
            None => "give a listener the protocol SSL".to_owned(),
        };
        let problem = format!(
            "applies only to SSL listeners, so no client would need a certificate; {remedy}, or remove this setting"
        );
        Err(self.invalid(CLIENT_AUTH, problem))
    }

    fn check_prefixed(&self, name: &str) -> Result<(), InvalidSetting> {
        let Some((_, row)) = Setting::split_prefixed(name).filter(|_| self.is_set(name)) else {
            return Ok(());
        };
        let is_restriction = restricts(row.name, self.unmasked(name).unwrap_or_default());
        let needs_protocol =
            is_restriction || KEY_STORES.contains(&row.name) || SASL.contains(&row.name);
        let problem = match self.applicability(name) {
            Applicability::WrongProtocol(HTTP_LISTENER) if needs_protocol => {
                "the HTTP listener has no TLS; set chronik.http.tls".to_owned()
            }
            Applicability::WrongProtocol(INTERNAL_LISTENER) if needs_protocol => {
                "the internal listener has no TLS; set chronik.internal.tls".to_owned()
            }
            Applicability::WrongProtocol(listener) if needs_protocol => format!(
                "the listener {listener} is {}; change its protocol",
                self.protocol_of(listener)
            ),
            Applicability::Misplaced if is_restriction => {
                let names: Vec<_> = self.listeners.iter().map(|own| own.name.as_str()).collect();
                format!(
                    "its prefix names no listener or mechanism that has this setting (the listeners are {}); correct \
                     the prefix",
                    names.join(", ")
                )
            }
            _ => return Ok(()),
        };
        Err(self.invalid(
            name,
            format!("has no effect, because {problem}, or remove this setting"),
        ))
    }

    fn applicability(&self, name: &str) -> Applicability<'_> {
        let Some((scope, row)) = Setting::split_prefixed(name) else {
            return Applicability::Misplaced;
        };
        let clients = self.listeners.iter().map(|own| own.name.as_str());
        let uses = clients
            .chain([INTERNAL_LISTENER, HTTP_LISTENER])
            .filter_map(|listener| {
                let rest = scope.strip_prefix(&Setting::scope(listener))?;
                Some(self.applicability_on(listener, rest, row.name))
            });
        match uses.min().unwrap_or(Applicability::Misplaced) {
            Applicability::Misplaced if self.is_for_other_nodes(scope) => Applicability::Dormant,
            found => found,
        }
    }

    /// Whether a prefix names a listener that is in the protocol map but not on this node, as happens when nodes share
    /// one configuration file.
    fn is_for_other_nodes(&self, scope: &str) -> bool {
        let map = parse_protocol_map(self.given(PROTOCOLS).unwrap_or_default()).unwrap_or_default();
        // Exclude this node's own listeners, by name and also by protocol. A prefix that names a listener's protocol
        // instead of the listener is a mistake, so it must not pass as another node's listener.
        let is_own = |name: &str| {
            self.listeners.iter().any(|own| {
                own.name == name
                    || SecurityProtocol::parse(name) == Some(self.protocol_of(&own.name))
            })
        };
        map.keys()
            .filter(|name| !is_own(name.as_str()))
            .any(|name| {
                let is_named = |mechanism: Mechanism| {
                    scope == Setting::scope(&format!("{name}.{}", mechanism.name()))
                };
                scope == Setting::scope(name) || Mechanism::ALL.into_iter().any(is_named)
            })
    }

    /// Whether one listener applies the setting `name`. `rest` is the part of the prefix after the listener's name.
    fn applicability_on<'a>(&self, listener: &'a str, rest: &str, name: &str) -> Applicability<'a> {
        let is_client = !matches!(listener, INTERNAL_LISTENER | HTTP_LISTENER);
        if name.starts_with("ssl.") || name.starts_with("chronik.ssl.") {
            return match rest {
                "" if self.has_tls(listener) => Applicability::Applied,
                "" if listener == HTTP_LISTENER
                    && self.http.is_none()
                    && self.registry.is_none() =>
                {
                    Applicability::Dormant
                }
                "" => Applicability::WrongProtocol(listener),
                _ => Applicability::Misplaced,
            };
        }
        if !(name.starts_with("sasl.") || name.starts_with("connection")) {
            return if is_client && rest.is_empty() {
                Applicability::Applied
            } else {
                Applicability::Misplaced
            };
        }
        let is_named =
            |mechanism: &str| rest.strip_prefix('.') == Some(&*Setting::scope(mechanism));
        let mechanism = Mechanism::ALL
            .into_iter()
            .find(|mechanism| is_named(mechanism.name()));
        let is_of_mechanism = mechanism.is_some() || is_named("GSSAPI");
        match self.sasl.listeners.get(listener) {
            _ if !is_client || !(rest.is_empty() || is_of_mechanism) => Applicability::Misplaced,
            None => Applicability::WrongProtocol(listener),
            Some(_) if rest.is_empty() => Applicability::Applied,
            Some(_) if OF_ALL_MECHANISMS.contains(&name) => Applicability::Misplaced,
            Some(sasl) if mechanism.is_some_and(|mechanism| sasl.has(mechanism)) => {
                Applicability::Applied
            }
            Some(_) => Applicability::Dormant,
        }
    }
}
