//! The connection settings of one layer, keyed by flag name, and the rules for combining layers.

use std::collections::BTreeMap;

use chronik_registry_client::HttpTransport;
use chronik_settings::oidc::DEFAULT_CLI_CLIENT;
use chronik_types::{CollectBTree, SecurityProtocol};
use clap::builder::FalseyValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, ValueHint};
use serde::{Deserialize, Serialize};

use super::super::Failure;
use crate::usage;

pub(crate) const BOOTSTRAP: &str = "bootstrap";
pub(super) const COMMAND_CONFIG: &str = "command-config";
pub(super) const PROTOCOL: &str = "security-protocol";
pub(super) const TLS: &str = "tls";
pub(crate) const CA: &str = "tls-ca";
pub(super) const CA_PEM: &str = "tls-ca-pem";
pub(super) const CA_PASSWORD: &str = "tls-ca-password";
pub(super) const CERT: &str = "tls-cert";
pub(super) const CERT_PEM: &str = "tls-cert-pem";
pub(super) const KEY: &str = "tls-key";
pub(super) const KEY_PEM: &str = "tls-key-pem";
pub(super) const KEY_PASSWORD: &str = "tls-key-password";
pub(super) const KEY_PASSWORD_FILE: &str = "tls-key-password-file";
pub(super) const STORE_PASSWORD: &str = "tls-keystore-password";
pub(super) const TLS_VERSIONS: &str = "tls-versions";
pub(super) const CIPHER_SUITES: &str = "tls-cipher-suites";
pub(super) const ANY_HOST: &str = "tls-no-hostname-check";
pub(super) const MECHANISM: &str = "sasl-mechanism";
pub(crate) const USERNAME: &str = "sasl-username";
pub(crate) const PASSWORD: &str = "sasl-password";
pub(crate) const PASSWORD_FILE: &str = "sasl-password-file";
pub(super) const TOKEN: &str = "sasl-token";
pub(super) const TOKEN_FILE: &str = "sasl-token-file";
pub(super) const TOKEN_URL: &str = "sasl-token-url";
pub(super) const TOKEN_CA: &str = "sasl-token-ca";
pub(super) const TOKEN_CA_PEM: &str = "sasl-token-ca-pem";
pub(super) const TOKEN_CA_PASSWORD: &str = "sasl-token-ca-password";
pub(crate) const CLIENT_ID: &str = "sasl-client-id";
pub(super) const CLIENT_SECRET: &str = "sasl-client-secret";
pub(super) const CLIENT_SECRET_FILE: &str = "sasl-client-secret-file";
pub(crate) const SCOPE: &str = "sasl-scope";
pub(crate) const LOGIN_ISSUER: &str = "login-issuer";
pub(crate) const LOGIN_AUDIENCE: &str = "login-audience";
/// The setting that names the file in which `chronik login` stores its tokens.
pub(crate) const LOGIN_TOKENS: &str = "login-tokens";
pub(super) const URL_ENCODE: &str = "sasl-url-encode";
pub(super) const DELEGATION: &str = "sasl-delegation-token";
pub(super) const AWS_IAM: &str = "sasl-aws-iam";
pub(super) const AWS_PROFILE: &str = "sasl-aws-profile";
pub(super) const AWS_INSTANCE: &str = "sasl-aws-instance-credentials";
pub(crate) const REGISTRY_URL: &str = "registry-url";
pub(super) const REGISTRY_URL_IN_FILE: &str = "registry-url-in-file";
pub(super) const REGISTRY_USERNAME: &str = "registry-username";
pub(super) const REGISTRY_PASSWORD: &str = "registry-password";
pub(super) const REGISTRY_PASSWORD_FILE: &str = "registry-password-file";
pub(super) const REGISTRY_TOKEN: &str = "registry-token";
pub(super) const REGISTRY_TOKEN_FILE: &str = "registry-token-file";
pub(super) const REGISTRY_KAFKA_LOGIN: &str = "registry-kafka-login";
pub(super) const REGISTRY_CA: &str = "registry-ca";
pub(super) const REGISTRY_CA_PASSWORD: &str = "registry-ca-password";
pub(super) const REGISTRY_CERT: &str = "registry-cert";
pub(super) const REGISTRY_KEY: &str = "registry-key";
pub(super) const REGISTRY_KEY_PASSWORD: &str = "registry-key-password";
pub(super) const REGISTRY_STORE_PASSWORD: &str = "registry-keystore-password";

/// Pairs of settings that supply the same value: one names a file, and the other holds the content.
const ALTERNATIVES: [[&str; 2]; 10] = [
    [REGISTRY_PASSWORD_FILE, REGISTRY_PASSWORD],
    [REGISTRY_TOKEN_FILE, REGISTRY_TOKEN],
    [CA, CA_PEM],
    [CERT, CERT_PEM],
    [KEY, KEY_PEM],
    [KEY_PASSWORD_FILE, KEY_PASSWORD],
    [PASSWORD_FILE, PASSWORD],
    [TOKEN_FILE, TOKEN],
    [TOKEN_CA, TOKEN_CA_PEM],
    [CLIENT_SECRET_FILE, CLIENT_SECRET],
];

/// The settings that each supply an OAuth token.
pub(super) const TOKEN_SOURCES: [&str; 4] = [TOKEN, TOKEN_FILE, TOKEN_URL, LOGIN_ISSUER];
/// The settings that belong to logins other than `chronik login`.
const OTHER_LOGINS: [&str; 7] = [
    MECHANISM,
    USERNAME,
    PASSWORD_FILE,
    TOKEN,
    TOKEN_FILE,
    TOKEN_URL,
    DELEGATION,
];

enum Kind {
    /// A flag that takes a value. Holds the value's name for the help text.
    Text(&'static str),
    File,
    Switch,
    /// A secret, such as a password. It has no flag, because other users of the machine can read a command line.
    Secret,
}

/// The name, environment variable, kind and help text of each setting. Out of scope: `--bootstrap`, and the settings
/// that only a client.properties can set.
#[rustfmt::skip]
const TABLE: [(&str, &str, Kind, &str); 35] = [
    (COMMAND_CONFIG, "CHRONIK_COMMAND_CONFIG", Kind::File, "A Kafka client.properties, for the Java client or \
        librdkafka"),
    (PROTOCOL, "CHRONIK_SECURITY_PROTOCOL", Kind::Text("PROTOCOL"), "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL \
        [default: as the TLS and SASL options imply]"),
    (TLS, "CHRONIK_TLS", Kind::Switch, "Use TLS; without --tls-ca, trust the system's certificate authorities"),
    (CA, "CHRONIK_TLS_CA", Kind::File, "Use TLS and trust these certificate authorities, in PEM, PKCS#12 or JKS"),
    (CA_PASSWORD, "CHRONIK_TLS_CA_PASSWORD", Kind::Secret, ""),
    (CERT, "CHRONIK_TLS_CERT", Kind::File, "Client certificate for mutual TLS: PEM, or a PKCS#12 or JKS key store"),
    (KEY, "CHRONIK_TLS_KEY", Kind::File, "Private key of --tls-cert in PEM, if that file does not contain it"),
    (KEY_PASSWORD, "CHRONIK_TLS_KEY_PASSWORD", Kind::Secret, ""),
    (KEY_PASSWORD_FILE, "CHRONIK_TLS_KEY_PASSWORD_FILE", Kind::File, "File with the password of the private key or \
        key store"),
    (ANY_HOST, "CHRONIK_TLS_NO_HOSTNAME_CHECK", Kind::Switch, "Accept a trusted certificate that was issued for \
        another host name"),
    (MECHANISM, "CHRONIK_SASL_MECHANISM", Kind::Text("MECHANISM"), "SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER \
        or AWS_MSK_IAM [default: SCRAM-SHA-512, or OAUTHBEARER with a token]"),
    (USERNAME, "CHRONIK_SASL_USERNAME", Kind::Text("NAME"), "Log in as this user; the password comes from \
        --sasl-password-file, CHRONIK_SASL_PASSWORD or a prompt"),
    (PASSWORD, "CHRONIK_SASL_PASSWORD", Kind::Secret, ""),
    (PASSWORD_FILE, "CHRONIK_SASL_PASSWORD_FILE", Kind::File, "File with the password of --sasl-username"),
    (TOKEN, "CHRONIK_SASL_TOKEN", Kind::Secret, ""),
    (TOKEN_FILE, "CHRONIK_SASL_TOKEN_FILE", Kind::File, "Log in with the OAuth access token in this file, which is \
        read again for each login"),
    (TOKEN_URL, "CHRONIK_SASL_TOKEN_URL", Kind::Text("URL"), "Log in with OAuth access tokens from this token \
        endpoint, fetched with client credentials"),
    (TOKEN_CA, "CHRONIK_SASL_TOKEN_CA", Kind::File, "Trust these certificate authorities for --sasl-token-url \
        [default: the system's]"),
    (CLIENT_ID, "CHRONIK_SASL_CLIENT_ID", Kind::Text("ID"), "OAuth client id for --sasl-token-url; the secret comes \
        from --sasl-client-secret-file, CHRONIK_SASL_CLIENT_SECRET or a prompt"),
    (CLIENT_SECRET, "CHRONIK_SASL_CLIENT_SECRET", Kind::Secret, ""),
    (CLIENT_SECRET_FILE, "CHRONIK_SASL_CLIENT_SECRET_FILE", Kind::File, "File with the secret of --sasl-client-id"),
    (SCOPE, "CHRONIK_SASL_SCOPE", Kind::Text("SCOPE"), "OAuth scope to request from --sasl-token-url"),
    (DELEGATION, "CHRONIK_SASL_DELEGATION_TOKEN", Kind::Switch, "The user name and password are the id and HMAC of a \
        delegation token"),
    (REGISTRY_URL, "CHRONIK_REGISTRY_URL", Kind::Text("URL,..."), "The schema registry; one reachable URL is enough \
        [default: the cluster's own]"),
    (REGISTRY_USERNAME, "CHRONIK_REGISTRY_USERNAME", Kind::Text("NAME"), "Log in to the registry as this user; the \
        password comes from --registry-password-file, CHRONIK_REGISTRY_PASSWORD or a prompt"),
    (REGISTRY_PASSWORD, "CHRONIK_REGISTRY_PASSWORD", Kind::Secret, ""),
    (REGISTRY_PASSWORD_FILE, "CHRONIK_REGISTRY_PASSWORD_FILE", Kind::File, "File with the password of \
        --registry-username"),
    (REGISTRY_TOKEN, "CHRONIK_REGISTRY_TOKEN", Kind::Secret, ""),
    (REGISTRY_TOKEN_FILE, "CHRONIK_REGISTRY_TOKEN_FILE", Kind::File, "Log in to the registry with the Bearer token \
        in this file, which is read again for each request"),
    (REGISTRY_KAFKA_LOGIN, "CHRONIK_REGISTRY_KAFKA_LOGIN", Kind::Switch, "Use the SASL login and the TLS options of \
        the Kafka connection for the registry too"),
    (REGISTRY_CA, "CHRONIK_REGISTRY_CA", Kind::File, "Trust these certificate authorities for the registry, in PEM, \
        PKCS#12 or JKS [default: the system's]"),
    (REGISTRY_CA_PASSWORD, "CHRONIK_REGISTRY_CA_PASSWORD", Kind::Secret, ""),
    (REGISTRY_CERT, "CHRONIK_REGISTRY_CERT", Kind::File, "Client certificate for the registry: PEM, or a PKCS#12 or \
        JKS key store"),
    (REGISTRY_KEY, "CHRONIK_REGISTRY_KEY", Kind::File, "Private key of --registry-cert in PEM, if that file does not \
        contain it"),
    (REGISTRY_KEY_PASSWORD, "CHRONIK_REGISTRY_KEY_PASSWORD", Kind::Secret, ""),
];

/// The flags for the Kafka connection settings.
pub(crate) fn options() -> impl Iterator<Item = Arg> {
    all_options().filter(|option| !is_of_registry(option.get_id().as_str()))
}

/// The flags that `chronik login` saves in its profile.
pub(crate) fn login_options() -> impl Iterator<Item = Arg> {
    let own = options().filter(|option| !OTHER_LOGINS.contains(&option.get_id().as_str()));
    own.map(|option| match option.get_id().as_str() {
        CLIENT_ID => option.help(format!(
            "The provider's client for the device flow [default: {DEFAULT_CLI_CLIENT}]"
        )),
        CLIENT_SECRET_FILE => option.help("File with that client's secret, if it has one"),
        SCOPE => option.help(
            "Scopes to request besides openid [default: those for a name and a refresh token]",
        ),
        TOKEN_CA => option
            .help("Trust these certificate authorities for the provider [default: the system's]"),
        _ => option,
    })
}

/// The flags for the schema registry settings, which only some commands have.
pub(crate) fn registry_options() -> impl Iterator<Item = Arg> {
    all_options().filter(|option| is_of_registry(option.get_id().as_str()))
}

fn is_of_registry(name: &str) -> bool {
    name.starts_with("registry-")
}

fn all_options() -> impl Iterator<Item = Arg> {
    TABLE.iter().filter_map(|(name, variable, kind, help)| {
        let arg = Arg::new(*name).long(*name).env(*variable).help(*help);
        match kind {
            Kind::Text(value) => Some(arg.value_name(*value)),
            Kind::File => Some(arg.value_name("FILE").value_hint(ValueHint::FilePath)),
            Kind::Switch => {
                let switch = arg.action(ArgAction::SetTrue);
                Some(switch.value_parser(FalseyValueParser::new()))
            }
            Kind::Secret => None,
        }
    })
}

/// Whether this environment variable belongs to a connection setting.
pub(crate) fn has_variable(name: &str) -> bool {
    TABLE.iter().any(|(_, variable, ..)| *variable == name)
}

/// The values of the settings, by name. It does not implement `Debug`, because some values are secret.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the settings from the flags or from the environment variables, depending on `source`. An empty value
    /// counts as unset.
    pub(crate) fn given(args: &ArgMatches, source: ValueSource) -> Result<Self, Failure> {
        let is_given = |name: &str| {
            args.try_contains_id(name).is_ok() && args.value_source(name) == Some(source)
        };
        let mut settings = Self::default();
        if is_given(BOOTSTRAP) {
            let addresses = args.get_many::<String>(BOOTSTRAP).into_iter().flatten();
            settings.set(BOOTSTRAP, &addresses.cloned().collect::<Vec<_>>().join(","));
        }
        for (name, variable, kind, _) in &TABLE {
            let value = match kind {
                Kind::Secret if source == ValueSource::EnvVariable => {
                    super::secret::from_variable(variable)?
                }
                Kind::Switch if is_given(name) => args.get_flag(name).then(|| "true".to_owned()),
                Kind::Text(_) | Kind::File if is_given(name) => args.get_one(name).cloned(),
                _ => None,
            };
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                settings.set(name, &value);
            }
        }
        settings.protocol()?;
        Ok(settings)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// Sets a value, and removes its counterpart in `ALTERNATIVES`.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        let pair = ALTERNATIVES.iter().find(|pair| pair.contains(&name));
        self.remove(pair.map_or(&[], |pair| pair.as_slice()));
        self.0.insert(name.to_owned(), value.to_owned());
    }

    fn remove(&mut self, names: &[&str]) {
        self.0.retain(|name, _| !names.contains(&name.as_str()));
    }

    pub(super) fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.0.contains_key(*name))
    }

    /// Whether these settings hold a login of another kind, which `chronik login` would replace.
    pub(crate) fn has_other_login(&self) -> bool {
        self.has_any(&[USERNAME, TOKEN, TOKEN_FILE, TOKEN_URL, COMMAND_CONFIG])
            && !self.has_any(&[LOGIN_ISSUER])
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let addresses = self.get(BOOTSTRAP).unwrap_or_default().split(',');
        let addresses = addresses.map(without_listener_name);
        addresses.filter(|address| !address.is_empty()).collect()
    }

    /// The protocol that is set, or else the one that the other settings imply.
    pub(crate) fn protocol(&self) -> Result<SecurityProtocol, Failure> {
        let Some(name) = self.get(PROTOCOL) else {
            return Ok(self.extend(SecurityProtocol::Plaintext));
        };
        SecurityProtocol::parse(name).ok_or_else(|| {
            usage(format!(
                "unknown security protocol {name}: use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
            ))
        })
    }

    /// Returns `protocol` with TLS added if these settings include a TLS option, and with SASL added if they include a
    /// login.
    fn extend(&self, protocol: SecurityProtocol) -> SecurityProtocol {
        let tls = [CA, CA_PEM, CERT, CERT_PEM, KEY, KEY_PEM];
        let has_tls = self.has_any(&tls) || self.is_on(TLS) || self.is_on(ANY_HOST);
        let has_sasl = self.has_any(&[MECHANISM, USERNAME, PASSWORD_FILE, CLIENT_ID])
            || self.has_any(&TOKEN_SOURCES);
        match (
            has_tls || protocol.has_tls(),
            has_sasl || protocol.has_sasl(),
        ) {
            (false, false) => SecurityProtocol::Plaintext,
            (true, false) => SecurityProtocol::Ssl,
            (false, true) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        }
    }

    pub(super) fn with_explicit_protocol(mut self) -> Result<Self, Failure> {
        self.set(PROTOCOL, self.protocol()?.name());
        Ok(self)
    }

    /// Applies a later layer. If that layer names a different identity, the credentials of the earlier layer are
    /// discarded.
    pub(crate) fn overlay(&mut self, later: Self) {
        if let Some(protocol) = self.get(PROTOCOL).and_then(SecurityProtocol::parse) {
            self.set(PROTOCOL, later.extend(protocol).name());
        }
        let user = later.get(USERNAME);
        if user.is_some() && self.has_any(&TOKEN_SOURCES) {
            self.remove(&TOKEN_SOURCES);
            self.remove(&[CLIENT_ID, CLIENT_SECRET, CLIENT_SECRET_FILE, MECHANISM]);
        }
        if user.is_some() && self.get(USERNAME).is_some_and(|own| Some(own) != user) {
            self.remove(&[PASSWORD, PASSWORD_FILE, DELEGATION]);
        }
        let differs = |name| {
            self.get(name)
                .zip(later.get(name))
                .is_some_and(|(a, b)| a != b)
        };
        if differs(TOKEN_URL) || differs(LOGIN_ISSUER) || differs(CLIENT_ID) {
            self.remove(&[CLIENT_SECRET, CLIENT_SECRET_FILE]);
        }
        if later.has_any(&TOKEN_SOURCES) {
            self.remove(&TOKEN_SOURCES);
            self.remove(&[USERNAME, MECHANISM, AWS_IAM]);
        }
        if later.has_any(&[CERT, CERT_PEM]) && self.has_any(&[CERT, CERT_PEM]) {
            self.remove(&[
                KEY,
                KEY_PEM,
                KEY_PASSWORD,
                KEY_PASSWORD_FILE,
                STORE_PASSWORD,
            ]);
        }
        self.forget_replaced_registry_login(&later);
        if later.has_any(&[REGISTRY_URL]) {
            self.remove(&[REGISTRY_URL_IN_FILE]);
        }
        for (name, value) in &later.0 {
            self.set(name, value);
        }
    }

    /// Removes the registry credentials that the `later` layer invalidates. This ensures that a registry's login is
    /// never sent to another URL, and that a password is never used for another user.
    fn forget_replaced_registry_login(&mut self, later: &Self) {
        let urls = |settings: &Self| settings.get(REGISTRY_URL).map(HttpTransport::parse_urls);
        let is_moved = match (urls(self), urls(later)) {
            (Some(Ok(own)), Some(Ok(named))) => !named.iter().all(|url| own.contains(url)),
            (Some(_), Some(_)) => true,
            // The earlier layer allowed sending the Kafka login only to its own cluster's registry. Withdraw that
            // permission, because the later layer names a registry URL.
            (None, Some(_)) if self.get(BOOTSTRAP).is_some() => {
                self.remove(&[REGISTRY_KAFKA_LOGIN]);
                false
            }
            (None, _) | (_, None) => false,
        };
        if is_moved {
            self.0
                .retain(|name, _| !is_of_registry(name) || name.starts_with(REGISTRY_CA));
        }
        let password = [REGISTRY_PASSWORD, REGISTRY_PASSWORD_FILE];
        let token = [REGISTRY_TOKEN, REGISTRY_TOKEN_FILE];
        if let Some(user) = later.get(REGISTRY_USERNAME) {
            self.remove(&token);
            if self.get(REGISTRY_USERNAME).is_some_and(|own| own != user) {
                self.remove(&password);
            }
        }
        if later.has_any(&token) || later.is_on(REGISTRY_KAFKA_LOGIN) {
            self.remove(&[&password[..], &token, &[REGISTRY_USERNAME]].concat());
        }
        if later.has_any(&[REGISTRY_CERT]) && self.has_any(&[REGISTRY_CERT]) {
            self.remove(&[REGISTRY_KEY, REGISTRY_KEY_PASSWORD, REGISTRY_STORE_PASSWORD]);
        }
    }

    /// Discards the registry settings if `profile` names a different cluster. That cluster's schema ids would resolve
    /// to the wrong schemas in this registry.
    pub(super) fn forget_registry_of_other_cluster(&mut self, profile: &Self) {
        if self
            .get(BOOTSTRAP)
            .zip(profile.get(BOOTSTRAP))
            .is_some_and(|(own, other)| own != other)
        {
            self.0.retain(|name, _| !is_of_registry(name));
        }
    }

    /// Makes the paths independent of the working directory.
    pub(crate) fn make_paths_absolute(&mut self) {
        let files = TABLE.iter().filter(|row| matches!(row.2, Kind::File));
        for (name, ..) in files {
            if let Some(Ok(path)) = self.get(name).map(std::path::absolute) {
                self.set(name, &path.to_string_lossy());
            }
        }
    }

    /// Returns the first name that is not a valid profile setting.
    pub(super) fn unknown_name(&self) -> Option<&str> {
        let mut names = self.0.keys().map(String::as_str);
        names.find(|name| {
            ![BOOTSTRAP, LOGIN_ISSUER, LOGIN_AUDIENCE, LOGIN_TOKENS].contains(name)
                && TABLE.iter().all(|row| row.0 != *name)
        })
    }

    pub(super) fn has_secret(&self) -> bool {
        self.0.keys().any(|name| is_secret(name))
    }

    /// Returns the names and values for display, with secrets hidden.
    pub(crate) fn displayed(&self) -> BTreeMap<&str, &str> {
        let shown = self.0.iter().map(|(name, value)| {
            if is_secret(name) {
                (name.as_str(), "[hidden]")
            } else {
                (name.as_str(), value.as_str())
            }
        });
        shown.collect_btree()
    }
}

fn is_secret(name: &str) -> bool {
    let mut rows = TABLE.iter();
    rows.any(|row| row.0 == name && matches!(row.2, Kind::Secret))
}

/// Removes the listener name from an address. Kafka's clients allow such a prefix and ignore it.
pub(crate) fn without_listener_name(address: &str) -> String {
    let address = address.trim();
    let address = address
        .split_once("://")
        .map_or(address, |(_, address)| address.trim_end_matches('/'));
    // As in librdkafka, a host without a port has Kafka's default port. A number alone is more likely a port.
    let lacks_port = address.ends_with(']')
        || (!address.contains([':', ',']) && address.contains(|c: char| !c.is_ascii_digit()));
    if lacks_port {
        format!("{address}:9092")
    } else {
        address.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layered(layers: &[&[(&str, &str)]]) -> Settings {
        let mut all = Settings::default();
        for layer in layers {
            let mut settings = Settings::default();
            layer
                .iter()
                .for_each(|(name, value)| settings.set(name, value));
            all.overlay(settings);
        }
        all
    }

    #[test]
    fn a_later_layer_adds_tls_and_only_an_explicit_protocol_removes_it() {
        let protocol = |layers: &[&[(&str, &str)]]| layered(layers).protocol().unwrap().name();
        assert_eq!(protocol(&[&[(PASSWORD, "p")]]), "PLAINTEXT");
        assert_eq!(protocol(&[&[(CA, "ca")], &[(USERNAME, "u")]]), "SASL_SSL");
        let login = [(PROTOCOL, "sasl_plaintext"), (USERNAME, "u")];
        assert_eq!(protocol(&[&login, &[(TLS, "true")]]), "SASL_SSL");
        assert_eq!(protocol(&[&[(CA, "ca")], &login]), "SASL_PLAINTEXT");
    }

    #[test]
    fn a_password_is_never_used_for_another_user() {
        let admin = [(USERNAME, "admin"), (PASSWORD, "p")];
        let bob = [(USERNAME, "bob")];
        assert_eq!(layered(&[&admin, &bob]).get(PASSWORD), None);
        assert_eq!(layered(&[&admin, &admin[..1]]).get(PASSWORD), Some("p"));
        assert_eq!(layered(&[&admin[1..], &bob]).get(PASSWORD), Some("p"));
        assert_eq!(
            layered(&[&admin, &[(PASSWORD_FILE, "f")]]).get(PASSWORD),
            None
        );
    }

    #[test]
    fn a_registry_login_is_never_sent_to_another_registry() {
        let own = [
            (REGISTRY_URL, "http://a,http://b"),
            (REGISTRY_USERNAME, "u"),
            (REGISTRY_PASSWORD, "p"),
            (REGISTRY_KAFKA_LOGIN, "true"),
        ];
        let other = layered(&[&own, &[(REGISTRY_URL, "http://c")]]);
        assert_eq!(other.displayed().len(), 1);
        for (later, password) in [
            ((REGISTRY_URL, "http://b/"), Some("p")),
            ((REGISTRY_USERNAME, "v"), None),
            ((REGISTRY_TOKEN_FILE, "f"), None),
        ] {
            assert_eq!(layered(&[&own, &[later]]).get(REGISTRY_PASSWORD), password);
        }
        assert_eq!(
            layered(&[&own[1..], &own[..1]]).get(REGISTRY_PASSWORD),
            Some("p")
        );
    }

    #[test]
    fn a_client_secret_is_never_sent_to_another_endpoint_or_for_another_client() {
        let client = [(TOKEN_URL, "a"), (CLIENT_ID, "app"), (CLIENT_SECRET, "s")];
        for (later, secret) in [
            ((TOKEN_URL, "a"), Some("s")),
            ((SCOPE, "kafka"), Some("s")),
            ((TOKEN_URL, "b"), None),
            ((CLIENT_ID, "other"), None),
        ] {
            assert_eq!(layered(&[&client, &[later]]).get(CLIENT_SECRET), secret);
        }
        for later in [(USERNAME, "bob"), (TOKEN_FILE, "f")] {
            assert_eq!(layered(&[&client, &[later]]).get(TOKEN_URL), None);
        }
    }
}
