//! Describes the ports of a node and what each requires of a caller, for `chronik security check`.

use chronik_config::{Endpoint, name};
use chronik_tls::ClientAuth;

use crate::access::HttpClient;
use crate::node_config::NodeConfig;
use crate::tls::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls};

const CERTIFICATE: &str = "a client certificate";
const NOTHING: &str = "nothing";

/// A listener, or a set of HTTP routes, through which a node can be reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntryPoint {
    /// `kafka`, `internal` or `http`.
    pub kind: &'static str,
    /// A listener's name, or the HTTP routes.
    pub name: String,
    pub address: Endpoint,
    /// Whether the entry point refuses connections without TLS.
    pub is_encrypted: bool,
    /// What a caller must present.
    pub requires: String,
}

impl NodeConfig {
    /// Returns all entry points of the node. `has_internal` is whether the node listens for other nodes.
    pub fn entry_points(&self, has_internal: bool) -> Vec<EntryPoint> {
        let clients = self.listeners.iter().map(|own| EntryPoint {
            kind: "kafka",
            name: own.name.clone(),
            address: own.clone(),
            is_encrypted: self.has_tls(&own.name),
            requires: self.required_of_clients(&own.name),
        });
        let internal = self
            .internal
            .iter()
            .filter(|_| has_internal)
            .map(|own| EntryPoint {
                kind: "internal",
                name: INTERNAL_LISTENER.to_owned(),
                address: own.clone(),
                is_encrypted: self.internal_tls == InternalTls::Require,
                requires: self.required_of_nodes(),
            });
        let http = self.http.iter().flat_map(|own| self.http_routes(own));
        let is_anonymous = self.sasl.is_registry_anonymous;
        let registry = self.registry.iter().map(|own| EntryPoint {
            kind: "http",
            name: "schema registry".to_owned(),
            address: own.clone(),
            is_encrypted: self.http_tls && !is_anonymous,
            requires: if is_anonymous {
                NOTHING.to_owned()
            } else {
                self.required_of_http_clients().1
            },
        });
        clients
            .chain(internal)
            .chain(http)
            .chain(registry)
            .collect()
    }

    fn required_of_clients(&self, listener: &str) -> String {
        let login = self.sasl.listeners.get(listener).map(|sasl| {
            let names: Vec<_> = sasl
                .mechanisms
                .iter()
                .map(|(mechanism, _)| mechanism.name())
                .collect();
            let listed = match sasl.plain_users.len() {
                0 => String::new(),
                count => format!("; users in sasl.jaas.config: {count}"),
            };
            format!("a login ({}{listed})", names.join(", "))
        });
        match (self.client_auth(listener), login) {
            (ClientAuth::Required, Some(login)) => format!("{CERTIFICATE} and {login}"),
            (ClientAuth::Required, None) => CERTIFICATE.to_owned(),
            (_, login) => login.unwrap_or_else(|| NOTHING.to_owned()),
        }
    }

    fn required_of_nodes(&self) -> String {
        let secret = match self.previous_cluster_secret.as_deref() {
            None if self.has_cluster_secret() => "the cluster secret",
            None if self.restricts_clients() => "the identity of a member, unproven",
            None => NOTHING,
            Some([]) => "the cluster secret, or the identity of a member, unproven",
            Some(_) => "the current or the previous cluster secret",
        };
        let has_certificates = self.internal_tls == InternalTls::Require
            && self.client_auth(INTERNAL_LISTENER) == ClientAuth::Required;
        match (has_certificates, secret) {
            (true, NOTHING) => CERTIFICATE.to_owned(),
            (true, secret) => format!("{CERTIFICATE} and {secret}"),
            (false, secret) => secret.to_owned(),
        }
    }

    /// Returns what a client must present on the HTTP routes that need no login, and on the routes that need one.
    fn required_of_http_clients(&self) -> (&'static str, String) {
        let open = match self.client_auth(HTTP_LISTENER) {
            ClientAuth::Required => CERTIFICATE,
            ClientAuth::Requested | ClientAuth::None => NOTHING,
        };
        let login = match (self.sasl.is_http_login_required, self.http_logins()) {
            (false, _) => open.to_owned(),
            (true, logins) if logins.is_empty() => "a login, but none is possible".to_owned(),
            (true, logins) => logins.join(", or "),
        };
        (open, login)
    }

    fn http_routes(&self, address: &Endpoint) -> Vec<EntryPoint> {
        let (open, login) = self.required_of_http_clients();
        let metrics = if self.sasl.is_metrics_open {
            open
        } else {
            login.as_str()
        };
        let mode = self.text(name::CONSOLE_MODE);
        let console_login = match self.oidc() {
            Some(_) if self.http_logins().is_empty() => "single sign-on".to_owned(),
            Some(_) => format!("{login}, or single sign-on"),
            None => login.clone(),
        };
        let console =
            (mode != "off").then(|| (format!("console ({mode})"), console_login.as_str()));
        let routes = [
            ("probes", open),
            ("/metrics", metrics),
            ("/groups", login.as_str()),
        ];
        let routes = routes.map(|(name, requires)| (name.to_owned(), requires));
        let entry = |(name, requires): (String, &str)| EntryPoint {
            kind: "http",
            name,
            address: address.clone(),
            is_encrypted: self.http_tls,
            requires: requires.to_owned(),
        };
        routes.into_iter().chain(console).map(entry).collect()
    }

    /// Describes each way in which an HTTP client can log in, by the minimum that the client must present.
    pub(crate) fn http_logins(&self) -> Vec<String> {
        let secrets = |has_certificate| {
            let login = self.http_login(HttpClient {
                is_remote: false,
                has_certificate,
            });
            let sasl = || {
                login
                    .listeners
                    .iter()
                    .filter_map(|name| self.sasl.listeners.get(*name))
            };
            let password = sasl()
                .any(|listener| listener.takes_passwords())
                .then_some("a password");
            let token = sasl()
                .any(|listener| listener.oauth.is_some())
                .then_some("an OAuth token");
            let secrets: Vec<_> = password.into_iter().chain(token).collect();
            (secrets, login.accepts_certificate)
        };
        let client_auth = self.client_auth(HTTP_LISTENER);
        let alone = match client_auth {
            ClientAuth::Required => Vec::new(),
            ClientAuth::Requested | ClientAuth::None => secrets(false).0,
        };
        let (certified, accepts_certificate) = secrets(client_auth != ClientAuth::None);
        let both = certified
            .into_iter()
            .filter(|secret| !alone.contains(secret));
        let both = both.map(|secret| format!("{CERTIFICATE} and {secret}"));
        let logins = alone.iter().map(|secret| (*secret).to_owned()).chain(both);
        logins
            .chain(accepts_certificate.then(|| CERTIFICATE.to_owned()))
            .collect()
    }
}
