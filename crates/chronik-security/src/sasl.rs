//! SASL: the mechanisms, and the state that a node's logins share.
//!
//! `scram`, `plain`, `oauthbearer`, `jwt` and `keys` do no I/O. No secret appears in `Debug` output, an error or a
//! metric. Out of scope: the order of a login's steps (see `broker::authentication`), framing (see
//! `listener::kafka::login`), and Kerberos.

pub mod credentials_file;
pub mod download;
pub mod failure;
pub mod jwks;
pub mod jwt;
pub mod keys;
pub mod metrics;
pub mod oauthbearer;
pub mod passwords;
pub mod plain;
pub mod scram;
pub mod sessions;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{Credentials, ScramCredentials, ScramMechanism, SecretBytes};
use chronik_http::Proxies;
use chronik_io::fs::Disk;
use chronik_io::sync::Mutex;
use chronik_io::text::is_placeholder;
use chronik_io::{Clock, Env};
use chronik_settings::NodeConfig;
use chronik_settings::sasl::{ADMIN_CREDENTIALS_FILE, SaslConfig};
use chronik_types::{Instant, Principal, Timestamp};

use self::jwks::Jwks;
use self::metrics::LoginMetrics;
use self::passwords::PasswordChecker;
use self::sessions::Sessions;

/// All logins within this interval share one read barrier, so that a flood of logins does not overload the controller.
const BARRIER_SPACING: Duration = Duration::from_millis(10);

/// The secret of the first admin, as the settings give it.
pub enum AdminSecret {
    Password(SecretBytes),
    Credentials(Box<ScramCredentials>),
}

impl AdminSecret {
    /// Reads the settings and their file. Returns `None` also for a password that is an unexpanded placeholder, so that
    /// no admin is created with it.
    pub fn read(disk: &dyn Disk, config: &SaslConfig) -> Result<Option<Self>, String> {
        if let Some(path) = &config.admin_credentials_file {
            let credentials = read_credentials(disk, path);
            let credentials = credentials
                .map_err(|why| format!("{ADMIN_CREDENTIALS_FILE} {}: {why}", path.display()))?;
            return Ok(Some(Self::Credentials(Box::new(credentials))));
        }
        let password = match &config.admin_password_file {
            Some(path) => Some(read_password(disk, path).map_err(|problem| {
                format!("chronik.admin.password.file {}: {problem}", path.display())
            })?),
            None => config.admin_password.clone(),
        };
        Ok(password
            .filter(|password| !is_placeholder(&password.0))
            .map(Self::Password))
    }
}

/// What the logins of a node share.
pub struct Sasl {
    pub passwords: PasswordChecker,
    pub sessions: Sessions,
    pub metrics: LoginMetrics,
    /// The secret with which this node creates the first admin.
    pub first_admin: Option<AdminSecret>,
    /// The signing keys for each listener with OAUTHBEARER.
    pub jwks: BTreeMap<String, Arc<Jwks>>,
    /// When the latest read barrier for logins began, or will begin.
    barrier_start: Mutex<Instant>,
    clock: Clock,
}

impl Sasl {
    /// Fails if the admin's password file, a JWKS file or a trust store cannot be used.
    pub fn new(env: &Env, config: &NodeConfig, proxies: &Proxies) -> Result<Self, String> {
        let mut jwks = BTreeMap::new();
        for (name, listener) in &config.sasl.listeners {
            if let Some(oauth) = &listener.oauth {
                let shared = config.oidc().filter(|oidc| {
                    oauth.tls.truststore.is_none() && oidc.is_at_provider(&oauth.jwks_url)
                });
                let keys = Jwks::new(env, oauth.clone(), shared.map(|oidc| oidc.tls), proxies)
                    .map_err(|problem| format!("OAUTHBEARER on listener {name}: {problem}"))?;
                jwks.insert(name.clone(), Arc::new(keys));
            }
        }
        let first_admin = AdminSecret::read(&*env.disk, &config.sasl)?;
        if config.sasl.is_unused {
            tracing::warn!(
                target: "chronik_server::security::sasl",
                event = "sasl_unused",
                "the SASL settings have no effect, because no listener uses SASL_PLAINTEXT or SASL_SSL"
            );
        }
        Ok(Self {
            first_admin,
            passwords: PasswordChecker::new(env.clock.clone()),
            sessions: Sessions::default(),
            metrics: LoginMetrics::default(),
            jwks,
            barrier_start: Mutex::new(env.clock.now()),
            clock: env.clock.clone(),
        })
    }

    /// Waits until the next read barrier for logins may begin.
    pub async fn pace_read_barrier(&self) {
        let now = self.clock.now();
        let start = {
            let mut start = self.barrier_start.lock();
            if *start <= now {
                *start = now.max(*start + BARRIER_SPACING);
            }
            *start
        };
        if start > now {
            self.clock.sleep_until(start).await;
        }
    }
}

fn read_credentials(disk: &dyn Disk, path: &Path) -> Result<ScramCredentials, String> {
    let bytes = download::read_file(disk, path)?;
    credentials_file::decode(&chronik_io::text::decode(&bytes).map_err(|error| error.to_string())?)
}

/// The file's content without its final line break.
fn read_password(disk: &dyn Disk, path: &Path) -> Result<SecretBytes, String> {
    let bytes = download::read_file(disk, path)?;
    let text = chronik_io::text::decode_secret(&bytes).map_err(|error| error.to_string())?;
    if chronik_io::text::has_stray_white_space(&text) {
        tracing::warn!(
            target: "chronik_server::security::sasl",
            event = "admin_password_white_space",
            "the password in chronik.admin.password.file has several lines, or white space at an end; all of it counts"
        );
    }
    match text.as_str() {
        "" => Err("the file is empty".to_owned()),
        password => Ok(SecretBytes(password.into())),
    }
}

/// The result of a successful login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub principal: Principal,
    pub source: CredentialSource,
    /// When the token that the client logged in with expires.
    pub expiry: Option<Timestamp>,
}

/// Where the credential of a login is kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CredentialSource {
    /// This user's SCRAM credential in the metadata log. If the login was over HTTP or may have used outdated metadata,
    /// the credential's stored key is included, so that a password change revokes the login.
    Scram(String, ScramMechanism, Option<SecretBytes>),
    /// The metadata log has the delegation token with this id.
    DelegationToken(String),
    /// The credential is in `sasl.jaas.config`, or at an identity provider.
    External,
}

impl CredentialSource {
    /// The key that `stored` has for this user's password, or `None` for any other kind of credential.
    pub fn stored_key<'a>(&self, stored: &'a Credentials) -> Option<&'a SecretBytes> {
        match self {
            Self::Scram(user, mechanism, _) => Some(&stored.scram(user, *mechanism)?.stored_key),
            Self::DelegationToken(_) | Self::External => None,
        }
    }

    /// Whether the credential was deleted or has expired. A password change also counts as a revocation in two cases:
    /// the login was over HTTP, or it used outdated metadata and so may have accepted the old password after the
    /// change.
    pub fn is_revoked(&self, stored: &Credentials, now: Timestamp) -> bool {
        match self {
            Self::Scram(user, mechanism, unconfirmed) => {
                stored.scram(user, *mechanism).is_none_or(|now| {
                    unconfirmed
                        .as_ref()
                        .is_some_and(|key| *key != now.stored_key)
                })
            }
            Self::DelegationToken(id) => stored.token(id).is_none_or(|t| t.is_expired(now)),
            Self::External => false,
        }
    }
}
