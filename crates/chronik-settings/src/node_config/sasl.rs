//! Reads and validates the settings of SASL, the first admin, delegation tokens and the HTTP login.
//!
//! A setting that names a Java class is accepted only if Chronik does what that class does.

mod jaas;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use chronik_config::{name, prefixed};
use chronik_controller::{Credentials, ScramMechanism, SecretBytes};
use chronik_tls::{ClientAuth, TlsSettings};
use chronik_types::{CollectBTree, Principal};

use crate::node_config::NodeConfig;
use crate::setting::{InvalidSetting, Source};

const MECHANISMS: &str = name::SASL_ENABLED_MECHANISMS;
/// The setting that enables ACLs for groups of users. It cannot be set per listener, because a user could then bypass
/// the DENY ACLs of their groups by connecting to a listener that lacks the setting.
pub const GROUPS_CLAIM: &str = name::SASL_OAUTHBEARER_GROUPS_CLAIM;
const JAAS: &str = name::SASL_JAAS_CONFIG;
pub(crate) const ADMIN_USER: &str = name::ADMIN_USER;
pub const ADMIN_CREDENTIALS_FILE: &str = name::ADMIN_CREDENTIALS_FILE;
pub(crate) const PLAINTEXT_LOGINS: &str = name::HTTP_ALLOW_PLAINTEXT_LOGINS;
const KAFKA_SECURITY: &str = "org.apache.kafka.common.security.";
/// The server callback handlers whose behaviour is built in, relative to the package [`KAFKA_SECURITY`].
const HANDLERS: [&str; 4] = [
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
];

/// Returns a message that names the configuration that ACLs of `Group:` principals need in order to match any client.
pub fn groups_requirement() -> String {
    format!("groups need {GROUPS_CLAIM}; only a single sign-on has groups without that setting")
}

/// Whether the text has the syntax of `sasl.jaas.config`.
pub fn is_jaas_entry(text: &str) -> bool {
    jaas::parse(text).is_ok()
}

/// A SASL mechanism.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

impl Mechanism {
    pub(crate) const ALL: [Self; 4] = [
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::Plain,
        Self::OAuthBearer,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Kafka's login module, relative to the package [`KAFKA_SECURITY`].
    const fn login_module(self) -> &'static str {
        match self {
            Self::Plain => "plain.PlainLoginModule",
            Self::Scram(_) => "scram.ScramLoginModule",
            Self::OAuthBearer => "oauthbearer.OAuthBearerLoginModule",
        }
    }
}

/// A node's checked settings for logins.
#[derive(Clone, Default)]
pub struct SaslConfig {
    /// The listeners with SASL, by name.
    pub listeners: BTreeMap<String, SaslListener>,
    /// Whether SASL is configured although no listener uses it.
    pub is_unused: bool,
    /// Whether [`GROUPS_CLAIM`] is set.
    pub has_groups: bool,
    pub login_timeout: Duration,
    /// The first admin, which is a super user.
    pub admin_user: Option<String>,
    pub admin_password: Option<SecretBytes>,
    pub admin_password_file: Option<PathBuf>,
    /// The file with the first admin's SCRAM credentials, from which the password cannot be recovered.
    pub admin_credentials_file: Option<PathBuf>,
    /// `None` if delegation tokens are disabled.
    pub tokens: Option<TokenConfig>,
    /// Whether HTTP clients must log in. They must if any client listener uses SASL or requires client certificates.
    pub is_http_login_required: bool,
    pub is_metrics_open: bool,
    /// Whether HTTP accepts passwords and tokens without TLS from other machines.
    pub allows_plaintext_logins: bool,
    /// Whether the schema registry also serves clients without a login and without TLS.
    pub is_registry_anonymous: bool,
    /// `connection.failed.authentication.delay.ms` without a prefix.
    pub http_failure_delay: Duration,
}

/// The settings of one listener.
#[derive(Clone)]
pub struct SaslListener {
    /// The enabled mechanisms, each with its `connections.max.reauth.ms`.
    pub mechanisms: Vec<(Mechanism, Option<Duration>)>,
    /// The passwords of PLAIN's `sasl.jaas.config`.
    pub plain_users: BTreeMap<String, SecretBytes>,
    /// Present exactly if OAUTHBEARER is enabled.
    pub oauth: Option<OAuthConfig>,
    pub frame_bytes_max: usize,
    pub failure_delay: Duration,
}

/// `sasl.oauthbearer.*`
#[derive(Clone, Default)]
pub struct OAuthConfig {
    pub jwks_url: String,
    /// The TLS settings, which come from the `ssl.*` options of the login module, as in Kafka.
    pub tls: TlsSettings,
    /// The expected issuer. It is empty only with `sasl.oauthbearer.allow.unverified.issuer`, and then any issuer is
    /// accepted.
    pub issuer: String,
    /// The expected audiences. The list is empty only with `sasl.oauthbearer.allow.unverified.audience`, and then any
    /// audience is accepted.
    pub audiences: Vec<String>,
    pub subject_claim: String,
    pub groups_claim: Option<String>,
    pub clock_skew_ms: i64,
    pub refresh: Duration,
    pub backoff: Duration,
    pub backoff_max: Duration,
}

/// `delegation.token.*`
#[derive(Clone)]
pub struct TokenConfig {
    pub secret: SecretBytes,
    pub lifetime_ms_max: i64,
    pub renewal_ms_max: i64,
    pub expiry_check: Duration,
}

impl NodeConfig {
    /// Reads the SASL settings, which depend on the listeners, and makes the first admin a super user.
    pub(crate) fn with_sasl(mut self) -> Result<Self, InvalidSetting> {
        self.sasl = SaslConfig::read(&self)?;
        if let Some(admin) = &self.sasl.admin_user
            && self.given(ADMIN_USER).is_none_or(str::is_empty)
        {
            // Store the admin's default name, so that DescribeConfigs reports it and `chronik acl check` recognizes the
            // admin as a super user.
            let default = (admin.clone(), Source::Default);
            self.values.insert(ADMIN_USER.to_owned(), default);
        }
        self.make_admin_super_user();
        Ok(self)
    }

    pub(crate) fn make_admin_super_user(&mut self) {
        if let Some((authorizer, admin)) =
            self.authorizer.as_mut().zip(self.sasl.admin_user.as_ref())
        {
            authorizer.super_users.extend([Principal::user(admin)]);
        }
    }
}

impl SaslListener {
    pub fn has(&self, mechanism: Mechanism) -> bool {
        self.mechanisms.iter().any(|(own, _)| *own == mechanism)
    }

    /// Whether a mechanism other than OAUTHBEARER is enabled.
    pub fn takes_passwords(&self) -> bool {
        let mut enabled = self.mechanisms.iter();
        enabled.any(|(mechanism, _)| *mechanism != Mechanism::OAuthBearer)
    }
}

impl SaslConfig {
    /// Returns the SCRAM mechanisms whose stored credentials may verify a user's password on a listener. Credentials of
    /// unused mechanisms are excluded: operators update only those in use, so the others may still hold a revoked
    /// password.
    ///
    /// Normally these are the listener's own SCRAM mechanisms. A listener with PLAIN but no SCRAM uses the SCRAM
    /// mechanisms of the node's other listeners. If there are none, it uses the mechanism of the user's strongest
    /// credential.
    pub fn password_mechanisms(
        &self,
        listener: &SaslListener,
        stored: &Credentials,
        user: &str,
    ) -> Vec<ScramMechanism> {
        use ScramMechanism::{Sha256, Sha512};
        let enabled = |listeners: &[&SaslListener]| -> Vec<_> {
            let is_enabled =
                |of: &ScramMechanism| listeners.iter().any(|l| l.has(Mechanism::Scram(*of)));
            ScramMechanism::ALL.into_iter().filter(is_enabled).collect()
        };
        let own = enabled(&[listener]);
        if !own.is_empty() || !listener.has(Mechanism::Plain) {
            return own;
        }
        let of_node = enabled(&self.listeners.values().collect::<Vec<_>>());
        match (stored.scram(user, Sha256), stored.scram(user, Sha512)) {
            _ if !of_node.is_empty() => of_node,
            (Some(_), None) => vec![Sha256],
            _ => vec![Sha512],
        }
    }

    fn read(config: &NodeConfig) -> Result<Self, InvalidSetting> {
        let node = Lookup::new(config, "");
        let mut listeners = BTreeMap::new();
        let mut has_client_auth = false;
        for name in config.listeners.iter().map(|listener| &listener.name) {
            let lookup = Lookup::new(config, name);
            let protocol = config.protocol_of(name);
            has_client_auth |= config.client_auth(name) == ClientAuth::Required;
            if protocol.has_sasl() {
                listeners.insert(name.clone(), lookup.listener()?);
            }
        }
        let admin_password = node.secret(name::ADMIN_PASSWORD);
        let file = node.optional(name::ADMIN_PASSWORD_FILE);
        if admin_password.is_some() && file.is_some() {
            let problem = "chronik.admin.password is set too; set only one of them";
            return Err(node.invalid(name::ADMIN_PASSWORD_FILE, problem));
        }
        let has_password = admin_password.is_some() || file.is_some();
        let credentials_file = node.optional(ADMIN_CREDENTIALS_FILE);
        if has_password && credentials_file.is_some() {
            let problem = "chronik.admin.password or its file is set too; set only one of them";
            return Err(node.invalid(ADMIN_CREDENTIALS_FILE, problem));
        }
        let default_user = (has_password || credentials_file.is_some()).then_some("admin");
        let admin_user = node.optional(ADMIN_USER).or(default_user);
        if admin_user == Some("ANONYMOUS") {
            let problem = "would make every unauthenticated client a super user";
            return Err(node.invalid(ADMIN_USER, problem));
        }
        let secret = node.secret(name::DELEGATION_TOKEN_SECRET_KEY);
        let is_configured = config.given(MECHANISMS).is_some() || config.given(JAAS).is_some();
        Ok(Self {
            is_unused: is_configured && listeners.is_empty(),
            has_groups: node.groups_claim().is_some(),
            login_timeout: node.millis(name::SASL_LOGIN_TIMEOUT_MS),
            admin_user: admin_user.map(str::to_owned),
            admin_password,
            admin_password_file: file.map(PathBuf::from),
            admin_credentials_file: credentials_file.map(PathBuf::from),
            tokens: secret.map(|secret| TokenConfig {
                secret,
                lifetime_ms_max: node.number(name::DELEGATION_TOKEN_MAX_LIFETIME_MS),
                renewal_ms_max: node.number(name::DELEGATION_TOKEN_EXPIRY_TIME_MS),
                expiry_check: node.millis(name::DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS),
            }),
            is_http_login_required: has_client_auth || !listeners.is_empty(),
            http_failure_delay: node.millis(name::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
            is_registry_anonymous: node.text(name::REGISTRY_ALLOW_ANONYMOUS) == "true",
            is_metrics_open: node.text(name::HTTP_METRICS_OPEN) == "true",
            allows_plaintext_logins: node.text(PLAINTEXT_LOGINS) == "true",
            listeners,
        })
    }
}

/// Looks up the value of a setting under the most specific prefix that is set.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    config: &'a NodeConfig,
    listener: &'a str,
    mechanism: &'a str,
}

impl<'a> Lookup<'a> {
    const fn new(config: &'a NodeConfig, listener: &'a str) -> Self {
        let mechanism = "";
        Self {
            config,
            listener,
            mechanism,
        }
    }

    fn listener(self) -> Result<SaslListener, InvalidSetting> {
        let mut listener = SaslListener {
            mechanisms: Vec::new(),
            plain_users: BTreeMap::new(),
            oauth: None,
            frame_bytes_max: self.number(name::SASL_SERVER_MAX_RECEIVE_SIZE),
            failure_delay: self.millis(name::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
        };
        for mechanism in self.mechanisms()? {
            let lookup = Self {
                mechanism: mechanism.name(),
                ..self
            };
            lookup.check_class(name::SASL_SERVER_CALLBACK_HANDLER_CLASS, &HANDLERS)?;
            let options = lookup.login_options(mechanism)?;
            match mechanism {
                Mechanism::Plain => listener.plain_users = plain_users(options),
                Mechanism::OAuthBearer => listener.oauth = Some(lookup.oauth(&options)?),
                Mechanism::Scram(_) => {}
            }
            let lifetime = Some(lookup.millis(name::CONNECTIONS_MAX_REAUTH_MS));
            let lifetime = lifetime.filter(|lifetime| !lifetime.is_zero());
            listener.mechanisms.push((mechanism, lifetime));
        }
        Ok(listener)
    }

    fn mechanisms(self) -> Result<Vec<Mechanism>, InvalidSetting> {
        let refuse = |why: &str| {
            let known = Mechanism::ALL.map(Mechanism::name).join(", ");
            self.invalid(MECHANISMS, &format!("{why}; choose from {known}"))
        };
        let mut enabled = Vec::new();
        for name in self.list(MECHANISMS) {
            let mut all = Mechanism::ALL.into_iter();
            match all.find(|known| known.name().eq_ignore_ascii_case(name)) {
                Some(mechanism) if enabled.contains(&mechanism) => {}
                Some(mechanism) => enabled.push(mechanism),
                None if name.eq_ignore_ascii_case("GSSAPI") => {
                    return Err(refuse("GSSAPI (Kerberos) is not supported"));
                }
                None => return Err(refuse(&format!("{name:?} is not a known mechanism"))),
            }
        }
        if enabled.is_empty() {
            return Err(refuse("a SASL listener needs a mechanism"));
        }
        Ok(enabled)
    }

    /// Returns the options of the mechanism's login module in `sasl.jaas.config`. The map is empty if that setting
    /// names the login module of another mechanism.
    fn login_options(self, of: Mechanism) -> Result<BTreeMap<String, String>, InvalidSetting> {
        let Some(text) = self.optional(JAAS) else {
            return Ok(BTreeMap::new());
        };
        let module = jaas::parse(text).map_err(|why| self.invalid(JAAS, why))?;
        let class = module.class.strip_prefix(KAFKA_SECURITY);
        if class == Some(of.login_module()) {
            return Ok(module.options);
        }
        if Mechanism::ALL
            .iter()
            .any(|m| class == Some(m.login_module()))
        {
            return Ok(BTreeMap::new());
        }
        let problem = format!(
            "this login module is not supported, because Chronik has no Kerberos and loads no Java classes; {} uses \
             {KAFKA_SECURITY}{}",
            of.name(),
            of.login_module()
        );
        Err(self.invalid(JAAS, &problem))
    }

    fn check_class(self, name: &str, built_in: &[&str]) -> Result<(), InvalidSetting> {
        let class = self.text(name).trim();
        let short = class.strip_prefix(KAFKA_SECURITY);
        if class.is_empty() || short.is_some_and(|short| built_in.contains(&short)) {
            return Ok(());
        }
        let problem = format!(
            "{class} is not supported, because Chronik loads no Java classes; remove the setting to use the \
             built-in {}",
            self.mechanism
        );
        Err(self.invalid(name, &problem))
    }

    fn oauth(self, options: &BTreeMap<String, String>) -> Result<OAuthConfig, InvalidSetting> {
        let validators = [
            "oauthbearer.DefaultJwtValidator",
            "oauthbearer.BrokerJwtValidator",
        ];
        self.check_class(name::SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS, &validators)?;
        let required = |name: &str| match self.list(name).next() {
            Some(_) => Ok(self.text(name).trim().to_owned()),
            None => Err(self.invalid(name, "is required, because OAUTHBEARER is enabled")),
        };
        let tls = TlsSettings::from_properties(|name| options.get(name).map(String::as_str));
        // Reads the expected issuer or audience. `allow.unverified.*` only allows it to be unset: as in Kafka, a value
        // that is set is always verified.
        let expected = |claim: &str| {
            let name = format!("sasl.oauthbearer.expected.{claim}");
            let waiver = format!("sasl.oauthbearer.allow.unverified.{claim}");
            match required(&name) {
                Err(_) if self.text(&waiver) == "true" => Ok(String::new()),
                Err(_) => Err(self.invalid(
                    &name,
                    &format!(
                        "is required, because OAUTHBEARER is enabled; to accept \
                    any {claim}, set {waiver}=true"
                    ),
                )),
                value => value,
            }
        };
        let audiences = self.list(name::SASL_OAUTHBEARER_EXPECTED_AUDIENCE);
        Ok(OAuthConfig {
            jwks_url: required(name::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL)?,
            tls: tls.map_err(|error| self.invalid(JAAS, &error.to_string()))?,
            issuer: expected("issuer")?,
            audiences: expected("audience").map(|_| audiences.map(Into::into).collect())?,
            subject_claim: required(name::SASL_OAUTHBEARER_SUB_CLAIM_NAME)?,
            groups_claim: self.groups_claim().map(str::to_owned),
            clock_skew_ms: self.number::<i64>(name::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS) * 1000,
            refresh: self.millis(name::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS),
            backoff: self.millis(name::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS),
            backoff_max: self.millis(name::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS),
        })
    }

    fn text(self, name: &str) -> &'a str {
        self.config
            .mechanism_text(self.listener, self.mechanism, name)
    }

    fn groups_claim(self) -> Option<&'a str> {
        Some(self.config.text(GROUPS_CLAIM).trim()).filter(|claim| !claim.is_empty())
    }

    fn optional(self, name: &str) -> Option<&'a str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    fn secret(self, name: &str) -> Option<SecretBytes> {
        self.optional(name).map(|text| SecretBytes(text.into()))
    }

    fn list(self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let items = self.text(name).split(',').map(str::trim);
        items.filter(|item| !item.is_empty())
    }

    /// Parses a number whose range the settings table has already validated. A negative number becomes 0 for an
    /// unsigned type.
    fn number<T: std::str::FromStr + Default>(self, name: &str) -> T {
        self.text(name).parse().unwrap_or_default()
    }

    fn millis(self, name: &str) -> Duration {
        Duration::from_millis(self.number(name))
    }

    /// Builds an error that names the setting with the prefix under which its value was set.
    fn invalid(self, name: &str, problem: &str) -> InvalidSetting {
        let of_mechanism = prefixed(&format!("{}.{}", self.listener, self.mechanism), name);
        let mut names = [of_mechanism, prefixed(self.listener, name)].into_iter();
        let name = names
            .find(|name| self.config.values.contains_key(name))
            .unwrap_or_else(|| name.to_owned());
        let value = self.config.values.get(&name);
        InvalidSetting {
            source: value.map_or(Source::Default, |(_, source)| *source),
            name,
            problem: problem.to_owned(),
        }
    }
}

/// Extracts the users from the options of the form `user_NAME="PASSWORD"`.
fn plain_users(options: BTreeMap<String, String>) -> BTreeMap<String, SecretBytes> {
    let users = options.into_iter().filter_map(|(name, password)| {
        let user = name.strip_prefix("user_")?.to_owned();
        Some((user, SecretBytes(password.into())))
    });
    users.collect_btree()
}
