//! Finds the security weaknesses of a node's settings and their files. They are reported at startup, by `chronik config
//! check`, by `chronik security check` and in the cluster's status.
//!
//! Out of scope: the problems that keep a node from starting (see `unenforced`), and the expiry of certificates, which
//! the running node checks separately.

use std::collections::BTreeSet;
use std::path::Path;

use chronik_config::{Endpoint, name};
use chronik_tls::ClientAuth;
use chronik_types::Principal;
use chronik_types::words::shell_word;

use super::access::KEY_STORES;
use super::unenforced::USERS;
use crate::node_config::NodeConfig;
use crate::node_config::sasl::Mechanism;
use crate::tls::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls};

/// One finding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Weakness {
    /// A stable name for scripts.
    pub code: &'static str,
    /// The cause and the remedy.
    pub message: String,
    /// Whether the weakness is rarely intended, so that the node warns of it at every start.
    pub is_likely_mistake: bool,
}

#[derive(Default)]
struct Findings(Vec<Weakness>);

impl Findings {
    fn add(&mut self, code: &'static str, is_likely_mistake: bool, message: impl Into<String>) {
        self.0.push(Weakness {
            code,
            message: message.into(),
            is_likely_mistake,
        });
    }
}

impl NodeConfig {
    /// The message of the finding `no_cluster_secret`.
    pub const NO_CLUSTER_SECRET: &str = "nodes do not authenticate each other, so any process on this machine can \
                                         pose as one, and a cluster with authentication or ACLs admits no new node; \
                                         add a cluster secret (see `chronik docs security/the-cluster-secret`)";

    /// Returns all findings. `has_internal` is whether the node listens for other nodes. Blocks on the file system.
    pub fn weaknesses(&self, has_internal: bool) -> Vec<Weakness> {
        let mut found = Findings::default();
        for listener in &self.listeners {
            self.examine_listener(listener, &mut found);
        }
        self.examine_authorizer(&mut found);
        if let Some(internal) = self.internal.as_ref().filter(|_| has_internal) {
            self.examine_internal(internal, &mut found);
        }
        if let Some(http) = &self.http {
            self.examine_http(http, &mut found);
        }
        if let Some(registry) = &self.registry {
            self.examine_registry(registry, &mut found);
        }
        if self.sasl.is_http_login_required && (self.http.is_some() || self.registry.is_some()) {
            self.examine_http_logins(&mut found);
        }
        for name in [name::OIDC_ISSUER, name::OIDC_CONSOLE_URL] {
            if is_remote_http(self.text(name).trim()) {
                found.add(
                    "unencrypted_credentials",
                    true,
                    format!(
                        "{name} uses plain HTTP, so the network can read \
                    and forge logins; use an https URL"
                    ),
                );
            }
        }
        self.examine_unused(&mut found);
        for secret in self.placeholder_secrets() {
            found.add("placeholder_secret", true, secret.warning());
        }
        for path in self.secret_files() {
            if chronik_io::is_world_readable(path) {
                let path = path.display();
                found.add("world_readable", true, format!(
                    "{path} contains a secret and is world-readable; run `chmod 600 {}`, or `chmod 640` if the node \
                     reads it through its group",
                    shell_word(&path)
                ));
            }
        }
        found.0
    }

    fn examine_listener(&self, listener: &Endpoint, found: &mut Findings) {
        let name = &listener.name;
        let sasl = self.sasl.listeners.get(&listener.name);
        if self.is_unmapped(name) && self.has_key_store() {
            found.add("anonymous_listener", true, format!("the listener {name} has no security protocol, so it \
                ignores the key store and accepts anonymous clients without encryption; add {name}:SSL, \
                {name}:SASL_SSL or {name}:PLAINTEXT to listener.security.protocol.map"));
        } else if self.is_anonymous(name) {
            found.add(
                "anonymous_listener",
                false,
                format!(
                    "the listener {name} accepts clients without \
                authentication; use SASL, or require a client certificate"
                ),
            );
        }
        if !(self.has_tls(name) || listener.is_loopback()) {
            if sasl.is_some_and(|sasl| sasl.has(Mechanism::Plain) || sasl.oauth.is_some()) {
                found.add(
                    "unencrypted_credentials",
                    true,
                    format!(
                        "the listener {name} receives passwords or tokens \
                    from other machines without encryption; use SASL_SSL"
                    ),
                )
            } else {
                found.add(
                    "unencrypted_listener",
                    false,
                    format!(
                        "the listener {name} serves other machines without \
                    encryption; use SSL or SASL_SSL"
                    ),
                )
            }
        }
        let oauth = sasl.and_then(|sasl| sasl.oauth.as_ref());
        if oauth.is_some_and(|oauth| is_remote_http(&oauth.jwks_url)) {
            found.add(
                "unencrypted_jwks",
                true,
                format!(
                    "the listener {name} fetches its JWKS over plain HTTP, so \
                the network can replace the keys; use an https URL"
                ),
            );
        }
    }

    fn examine_authorizer(&self, found: &mut Findings) {
        let Some(authorizer) = &self.authorizer else {
            let is_expected = self.is_set(name::SUPER_USERS)
                || self.sasl.admin_credentials_file.is_some()
                || self.given(name::ALLOW_EVERYONE_IF_NO_ACL_FOUND) == Some("false");
            return found.add(
                "no_authorizer",
                is_expected,
                "ACLs and super.users do not apply, so every client has \
                full access; set authorizer.class.name",
            );
        };
        if authorizer.super_users.contains(&Principal::anonymous()) {
            found.add(
                "anonymous_super_user",
                false,
                "clients without authentication are super users; remove \
                User:ANONYMOUS from super.users",
            );
        }
        if authorizer.allow_everyone_if_no_acl_found {
            found.add(
                "allow_everyone",
                false,
                "every client may use a resource that no ACL covers; remove \
                allow.everyone.if.no.acl.found",
            );
        }
    }

    fn examine_internal(&self, internal: &Endpoint, found: &mut Findings) {
        if !self.has_cluster_secret() {
            found.add(
                "no_cluster_secret",
                self.restricts_clients(),
                Self::NO_CLUSTER_SECRET,
            );
        }
        if self.previous_cluster_secret.is_some() {
            found.add("previous_cluster_secret", true, "nodes that lack the current cluster secret are still \
                accepted; once every node has it, remove chronik.cluster.previous.secret or its file in another \
                rolling restart");
        }
        if self.internal_tls != InternalTls::Require && !internal.is_loopback() {
            found.add(
                "unencrypted_internal",
                false,
                "records and credentials can cross the network between nodes \
                without encryption; bring chronik.internal.tls to require",
            );
        }
        let check = self.listener_text(
            INTERNAL_LISTENER,
            name::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM,
        );
        if self.has_tls(INTERNAL_LISTENER) && check != "https" {
            found.add(
                "no_host_name_check",
                false,
                "a node's certificate need not name its host; remove \
                ssl.endpoint.identification.algorithm",
            );
        }
    }

    fn examine_http(&self, http: &Endpoint, found: &mut Findings) {
        if http.is_loopback() {
            return;
        }
        if !self.sasl.is_http_login_required {
            return found.add(
                "anonymous_http",
                false,
                format!(
                    "other machines can use the HTTP listener {http} \
                without a login; use SASL, or move it to loopback"
                ),
            );
        }
        if self.takes_unencrypted_http_logins() {
            found.add("unencrypted_credentials", true, format!("the HTTP listener {http} receives passwords or \
                tokens from other machines without encryption; set chronik.http.tls=true, or move it to loopback"));
        }
        if self.sasl.is_metrics_open {
            found.add(
                "open_metrics",
                false,
                "other machines can read /metrics, which names all topics and groups, \
                without a login; remove chronik.http.metrics.open",
            );
        }
    }

    fn examine_registry(&self, registry: &Endpoint, found: &mut Findings) {
        let is_remote = !registry.is_loopback();
        if self.sasl.is_registry_anonymous && (self.sasl.is_http_login_required || self.http_tls) {
            let is_left_over = !self
                .listeners
                .iter()
                .any(|own| self.is_anonymous(&own.name));
            found.add("anonymous_registry", is_left_over, format!("the schema registry {registry} serves clients \
                without a login and without encryption; remove chronik.registry.allow.anonymous once its clients \
                log in"));
        }
        if is_remote && !self.sasl.is_http_login_required {
            let is_only_way_in = self.listeners.iter().all(Endpoint::is_loopback);
            found.add(
                "anonymous_http",
                is_only_way_in,
                format!(
                    "other machines can use the schema registry \
                {registry} without a login; use SASL, or move it to loopback"
                ),
            );
        } else if is_remote && self.takes_unencrypted_http_logins() {
            found.add("unencrypted_credentials", true, format!("the schema registry {registry} receives passwords or \
                tokens from other machines without encryption; set chronik.http.tls=true, or move it to loopback"));
        }
    }

    fn takes_unencrypted_http_logins(&self) -> bool {
        self.sasl.allows_plaintext_logins && !self.http_tls && !self.http_logins().is_empty()
    }

    /// Checks the logins of both the HTTP listener and the schema registry, which accept the same logins.
    fn examine_http_logins(&self, found: &mut Findings) {
        if self.http_logins().is_empty() {
            found.add("no_http_login", true, "nobody can log in to the console, /metrics or the schema registry, \
                because the Kafka listeners require a client certificate that HTTP does not check; set \
                chronik.http.tls=true and listener.name.chronik.http.ssl.client.auth=requested, with the same trust \
                store");
        }
        let mut names = self.listeners.iter().map(|own| own.name.as_str());
        let takes_certificate = |name: &str| {
            if self.protocol_of(name).has_sasl() {
                self.client_auth(name) == ClientAuth::Required
            } else {
                self.client_auth(name) != ClientAuth::None
            }
        };
        if self.client_auth(HTTP_LISTENER) != ClientAuth::None && !names.any(takes_certificate) {
            found.add("http_certificate_login", true, "any certificate that the HTTP listener trusts is a login, \
                although the Kafka listeners require SASL, and deleting a user does not revoke it; remove \
                listener.name.chronik.http.ssl.client.auth unless that is intended");
        }
    }

    fn examine_unused(&self, found: &mut Findings) {
        let first_set =
            |names: &[&'static str]| names.iter().copied().find(|name| self.is_set(name));
        if let Some(name) = first_set(&KEY_STORES).filter(|_| self.tls_listeners().next().is_none())
        {
            found.add(
                "unused_setting",
                true,
                format!(
                    "{name} has no effect, because no listener has TLS; give one \
                the protocol SSL or SASL_SSL"
                ),
            );
        }
        if let Some(name) = first_set(&USERS).filter(|_| self.sasl.listeners.is_empty()) {
            found.add(
                "unused_setting",
                true,
                format!(
                    "{name} protects nothing, because no listener has SASL; give \
                one the protocol SASL_SSL or SASL_PLAINTEXT"
                ),
            );
        }
        if self.is_client_auth_ignored() {
            found.add(
                "unused_setting",
                true,
                "ssl.client.auth=required applies only between nodes here; for clients \
                it needs an SSL listener, or the prefix of a SASL_SSL listener",
            );
        }
    }

    /// The files with a private key, a password or a cluster secret.
    fn secret_files(&self) -> BTreeSet<&Path> {
        let keys = self.tls_listeners().filter_map(|listener| {
            let text = |name| Some(self.listener_text(listener, name)).filter(|t| !t.is_empty());
            let store = text(name::SSL_KEYSTORE_LOCATION)
                .filter(|_| text(name::SSL_KEYSTORE_KEY).is_none());
            text(name::SSL_KEY_LOCATION).or(store).map(Path::new)
        });
        let others = [
            self.cluster_secret_file.as_deref(),
            self.previous_secret_file(),
            self.sasl.admin_password_file.as_deref(),
            self.sasl.admin_credentials_file.as_deref(),
            self.file_with_secrets.as_deref(),
            self.console_registry_password_file(),
            self.is_set(name::OIDC_CLIENT_SECRET_FILE)
                .then(|| Path::new(self.text(name::OIDC_CLIENT_SECRET_FILE))),
        ];
        let mut files = BTreeSet::new();
        files.extend(keys.chain(others.into_iter().flatten()));
        files
    }
}

fn is_remote_http(url: &str) -> bool {
    let url = url.to_ascii_lowercase();
    url.strip_prefix("http://").is_some_and(|rest| {
        let authority = rest.split('/').next().unwrap_or_default();
        let parsed =
            Endpoint::parse(authority).or_else(|_| Endpoint::parse(&format!("{authority}:80")));
        !parsed.is_ok_and(|endpoint| endpoint.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::resolve;

    /// The settings of a node without a finding.
    const SECURED: &str = "listeners=SASL_SSL://:1 chronik.http.listener=:2 chronik.http.tls=true \
        chronik.http.allow.plaintext.logins=true \
        chronik.internal.listener=localhost:3 chronik.cluster.secret.file=absent \
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    #[test]
    fn each_weakness_is_found_and_only_likely_mistakes_are_marked_for_the_start() {
        let oauth = "sasl.enabled.mechanisms=OAUTHBEARER sasl.oauthbearer.expected.issuer=i \
            sasl.oauthbearer.expected.audience=a sasl.oauthbearer.jwks.endpoint.url=http://";
        for (change, expected) in [
            ("", ""),
            ("chronik.http.tls=false", "unencrypted_credentials!"),
            (
                "chronik.http.tls=false chronik.http.listener=localhost:2",
                "",
            ),
            (
                "listener.name.chronik.http.ssl.client.auth=required",
                "http_certificate_login!",
            ),
            ("chronik.http.metrics.open=true", "open_metrics"),
            (
                "chronik.http.listener= chronik.registry.listener=:4 \
                 listener.name.chronik.http.ssl.client.auth=required",
                "http_certificate_login!",
            ),
            (
                "chronik.http.listener= chronik.registry.listener=localhost:4 listeners=SSL://:1 \
                 ssl.client.auth=required",
                "no_http_login!",
            ),
            (
                "chronik.http.listener= chronik.registry.listener=:4 chronik.http.tls=false",
                "unencrypted_credentials!",
            ),
            (
                "chronik.http.listener= chronik.registry.listener=:4 listeners=SSL://localhost:1",
                "anonymous_listener anonymous_http!",
            ),
            (
                "chronik.registry.listener=localhost:4 chronik.registry.allow.anonymous=true",
                "anonymous_registry!",
            ),
            ("listeners=SASL_PLAINTEXT://:1", "unencrypted_listener"),
            (
                "listeners=SASL_PLAINTEXT://:1 sasl.enabled.mechanisms=PLAIN",
                "unencrypted_credentials!",
            ),
            (
                "listeners=OUT://localhost:1 ssl.keystore.location=absent authorizer.class.name=",
                "anonymous_listener! no_authorizer anonymous_http",
            ),
            ("listeners=SSL://:1", "anonymous_listener anonymous_http"),
            (
                "listeners=SSL://:1 ssl.client.auth=required",
                "no_http_login!",
            ),
            (
                "listeners=SSL://:1 ssl.client.auth=required chronik.http.listener= chronik.admin.password=p",
                "unused_setting!",
            ),
            (
                "listeners=SASL_PLAINTEXT://localhost:1 chronik.http.listener= ssl.keystore.location=absent",
                "unused_setting!",
            ),
            (
                "chronik.internal.tls=require ssl.client.auth=required",
                "unused_setting!",
            ),
            (
                "chronik.internal.tls=require ssl.endpoint.identification.algorithm=",
                "no_host_name_check",
            ),
            ("chronik.internal.listener=:3", "unencrypted_internal"),
            ("chronik.cluster.secret.file=", "no_cluster_secret!"),
            (
                "chronik.cluster.previous.secret=none",
                "previous_cluster_secret!",
            ),
            ("authorizer.class.name=", "no_authorizer"),
            (
                "authorizer.class.name= super.users=User:a",
                "no_authorizer!",
            ),
            (
                "authorizer.class.name= allow.everyone.if.no.acl.found=false",
                "no_authorizer!",
            ),
            ("super.users=User:ANONYMOUS", "anonymous_super_user"),
            ("allow.everyone.if.no.acl.found=true", "allow_everyone"),
            (&format!("{oauth}idp/keys"), "unencrypted_jwks!"),
            (&format!("{oauth}[::1]/keys"), ""),
        ] {
            let config = resolve(&format!("{SECURED} {change}")).expect(change);
            let found = config
                .weaknesses(config.has_internal_listener())
                .into_iter();
            let found = found.map(|weakness| {
                weakness.code.to_owned() + if weakness.is_likely_mistake { "!" } else { "" }
            });
            assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{change}");
        }
    }
}
