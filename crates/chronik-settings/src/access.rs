//! What the Kafka listeners require of a client, and which logins the HTTP listener accepts as a consequence.
//!
//! HTTP accepts a password or a token only where a Kafka listener would accept it from the same client.

use chronik_config::name::OIDC_APPLICATION_USERS;
use chronik_config::{Endpoint, name};
use chronik_tls::ClientAuth;
use chronik_types::Principal;

use crate::node_config::NodeConfig;
use crate::node_config::sasl::SaslListener;
use crate::tls::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls};

pub(crate) const CLIENT_AUTH: &str = name::SSL_CLIENT_AUTH;
/// The settings that show that a listener was meant to have TLS.
pub(crate) const KEY_STORES: [&str; 2] = [name::SSL_KEYSTORE_LOCATION, name::SSL_KEYSTORE_KEY];
pub(crate) const TRUST_STORES: [&str; 2] = [
    name::SSL_TRUSTSTORE_LOCATION,
    name::SSL_TRUSTSTORE_CERTIFICATES,
];

/// What is known about an HTTP client from its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HttpClient {
    /// Whether the client's address is not a loopback address.
    pub is_remote: bool,
    /// Whether the client has presented a certificate that the HTTP listener trusts.
    pub has_certificate: bool,
}

/// How an HTTP client may log in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpLogin<'a> {
    /// The SASL listeners whose passwords and tokens are accepted.
    pub listeners: Vec<&'a str>,
    /// Whether the certificate alone authenticates the client.
    pub accepts_certificate: bool,
}

impl NodeConfig {
    /// Whether a listener has TLS. It may be a client listener, the internal listener or the HTTP listener.
    pub fn has_tls(&self, listener: &str) -> bool {
        match listener {
            INTERNAL_LISTENER => self.internal_tls != InternalTls::Off,
            HTTP_LISTENER => self.http_tls && (self.http.is_some() || self.registry.is_some()),
            _ => self.protocol_of(listener).has_tls(),
        }
    }

    /// The names of the listeners that have TLS.
    pub fn tls_listeners(&self) -> impl Iterator<Item = &str> {
        let clients = self.listeners.iter().map(|listener| listener.name.as_str());
        let all = clients.chain([INTERNAL_LISTENER, HTTP_LISTENER]);
        all.filter(|name| self.has_tls(name))
    }

    /// Returns the effective `ssl.client.auth` of a listener. SASL and HTTP listeners offer another way to log in, so
    /// they use the setting only if it is given with their `listener.name.` prefix.
    pub fn client_auth(&self, listener: &str) -> ClientAuth {
        let text = if listener == HTTP_LISTENER || self.protocol_of(listener).has_sasl() {
            self.listener_override(listener, CLIENT_AUTH)
        } else {
            Some(self.listener_text(listener, CLIENT_AUTH))
        };
        match text.filter(|_| self.has_tls(listener)) {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        }
    }

    /// The value of an `ssl.*` setting for a listener; it may be a password. If only the client listeners have key
    /// stores, the internal listener and the HTTP listener use the stores of the first one.
    pub fn tls_text(&self, listener: &str, name: &str) -> &str {
        let has_key_store = |listener: &str| {
            let mut stores = KEY_STORES.iter();
            stores.any(|store| !self.listener_text(listener, store).is_empty())
        };
        let borrows = matches!(listener, INTERNAL_LISTENER | HTTP_LISTENER)
            && !has_key_store(listener)
            && self.listener_override(listener, name).is_none();
        let lender = self.tls_listeners().find(|own| has_key_store(own));
        self.listener_text(lender.filter(|_| borrows).unwrap_or(listener), name)
    }

    /// Whether a client listener serves clients that have neither logged in nor shown a certificate.
    pub fn is_anonymous(&self, listener: &str) -> bool {
        !self.protocol_of(listener).has_sasl() && self.client_auth(listener) != ClientAuth::Required
    }

    /// The names of the client listeners that all nodes should secure alike. An extra listener on loopback is left out:
    /// it is for local tools, and other nodes need not have one.
    pub(crate) fn shared_listeners(&self) -> impl Iterator<Item = &str> {
        let is_local = self.listeners.iter().all(Endpoint::is_loopback);
        let listeners = self.listeners.iter();
        let shared = listeners.filter(move |listener| is_local || !listener.is_loopback());
        shared.map(|listener| listener.name.as_str())
    }

    /// Whether a listener authenticates its clients, or ACLs limit them.
    pub const fn restricts_clients(&self) -> bool {
        self.sasl.is_http_login_required || self.authorizer.is_some()
    }

    /// Whether `chronik.oidc.application.users` allows OAuth tokens with this subject.
    pub fn is_application_user(&self, subject: &str) -> bool {
        let mut names = self
            .text(OIDC_APPLICATION_USERS)
            .split([',', ';'])
            .map(str::trim);
        names.any(|name| name.strip_prefix("User:").unwrap_or(name) == subject)
    }

    /// Whether an OAuth token must not log in as this user, because the identity provider would then decide who is a
    /// super user. If tokens are the only login, a name in `super.users` can mean nothing but a token's subject.
    pub fn is_reserved_for_local_login(&self, user: &Principal) -> bool {
        let has_other_logins = self
            .sasl
            .listeners
            .values()
            .any(SaslListener::takes_passwords)
            || self.tls_listeners().any(|name| {
                name != INTERNAL_LISTENER && self.client_auth(name) != ClientAuth::None
            });
        let is_super_user = self
            .authorizer
            .as_ref()
            .is_some_and(|config| config.super_users.contains(user));
        *user == Principal::anonymous()
            || (is_super_user
                && (has_other_logins || self.sasl.admin_user.as_deref() == Some(user.name())))
    }

    /// The host names under which the HTTP listeners are served. `*` matches any name.
    pub fn http_host_names(&self) -> Vec<String> {
        let listed = self.text(name::CONSOLE_HOSTS).split(',').map(str::trim);
        let advertised = self
            .listeners
            .iter()
            .map(|own| self.advertised_endpoint(own));
        let own = advertised.chain(&self.http).chain(&self.registry);
        let names = listed
            .chain(self.oidc_console_host())
            .chain(own.map(|own| own.host.as_str()));
        let names = names.map(str::to_owned).chain([chronik_io::host_name()]);
        names.filter(|name| !name.is_empty()).collect()
    }

    /// Whether the schema registry refuses clients without a login.
    pub const fn is_registry_login_required(&self) -> bool {
        self.sasl.is_http_login_required && !self.sasl.is_registry_anonymous
    }

    /// The logins that the HTTP listener accepts from a client.
    pub fn http_login(&self, client: HttpClient) -> HttpLogin<'_> {
        let has_sasl = |name: &str| self.protocol_of(name).has_sasl();
        let identifies = |own: &&Endpoint| {
            has_sasl(&own.name) || self.client_auth(&own.name) != ClientAuth::None
        };
        let mut reachable: Vec<_> = self.listeners.iter().filter(identifies).collect();
        // For a remote client, loopback listeners are ignored, so that they do not weaken what the other listeners
        // require.
        if client.is_remote && reachable.iter().any(|own| !own.is_loopback()) {
            reachable.retain(|own| !own.is_loopback());
        }
        let names = || reachable.iter().copied().map(|own| own.name.as_str());
        let needs_certificate = |name: &str| self.client_auth(name) == ClientAuth::Required;
        let is_certified = |name: &str| client.has_certificate && self.shares_trust_with_http(name);
        let is_satisfied =
            |name: &&str| has_sasl(name) && (!needs_certificate(name) || is_certified(name));
        HttpLogin {
            listeners: names().filter(is_satisfied).collect(),
            accepts_certificate: if names().any(needs_certificate) {
                names().any(|name| !has_sasl(name) && is_certified(name))
            } else {
                client.has_certificate
            },
        }
    }

    /// Whether a certificate that the HTTP listener has verified also counts for a client listener. It does if both
    /// listeners have the same trust store, or if the operator has set a trust store specifically for HTTP.
    fn shares_trust_with_http(&self, listener: &str) -> bool {
        let is_chosen = |name: &&str| self.listener_override(HTTP_LISTENER, name).is_some();
        let is_same =
            |name: &&str| self.tls_text(HTTP_LISTENER, name) == self.listener_text(listener, name);
        TRUST_STORES.iter().any(is_chosen) || TRUST_STORES.iter().all(is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::resolve;

    /// Returns the logins that are accepted from a remote client, first without and then with a certificate. Each
    /// string lists the SASL listeners, followed by the word `certificate` if a certificate alone suffices.
    fn logins(settings: &str) -> [String; 2] {
        let config = resolve(settings).unwrap();
        [false, true].map(|has_certificate| {
            let mut login = config.http_login(HttpClient {
                is_remote: true,
                has_certificate,
            });
            login
                .listeners
                .extend(login.accepts_certificate.then_some("certificate"));
            login.listeners.join(",")
        })
    }

    #[test]
    fn http_requires_what_the_weakest_reachable_listener_requires() {
        let both = "listener.name.sasl_ssl.ssl.client.auth=required";
        let own_store = "listener.name.sasl_ssl.ssl.truststore.location=clients.pem";
        let http_store =
            "listener.name.chronik.http.ssl.truststore.location=staff.pem chronik.http.tls=true";
        let mutual = "ssl.client.auth=required";
        for (listeners, settings, expected) in [
            (
                "SASL_SSL://:1",
                &[][..],
                ["SASL_SSL", "SASL_SSL,certificate"],
            ),
            (
                "SASL_SSL://localhost:1",
                &[],
                ["SASL_SSL", "SASL_SSL,certificate"],
            ),
            ("SASL_SSL://:1", &[both], ["", "SASL_SSL"]),
            ("SASL_SSL://:1,PLAINTEXT://:2", &[both], ["", "SASL_SSL"]),
            (
                "SASL_SSL://:1,SASL_PLAINTEXT://localhost:2",
                &[both],
                ["", "SASL_SSL"],
            ),
            ("SASL_SSL://:1", &[both, own_store], ["", ""]),
            (
                "SASL_SSL://:1",
                &[both, own_store, http_store],
                ["", "SASL_SSL"],
            ),
            ("SSL://:1", &[mutual], ["", "certificate"]),
            (
                "SASL_SSL://:1,SSL://:2",
                &[both, mutual],
                ["", "SASL_SSL,certificate"],
            ),
        ] {
            let settings = format!("listeners={listeners} {}", settings.join(" "));
            assert_eq!(logins(&settings), expected, "{settings}");
        }
    }
}
