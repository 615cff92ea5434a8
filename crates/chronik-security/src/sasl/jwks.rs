//! Keeps a listener's JSON Web Key Set current, and verifies tokens with it.
//!
//! The set is fetched periodically. It is also fetched when a token names an unknown key, at most once a second. Failed
//! fetches are retried with backoff, and the last set stays in use meanwhile. A token with an unknown key then fails as
//! unavailable instead of invalid, so that its client retries.

use std::sync::Arc;
use std::time::Duration;

use chronik_http::Proxies;
use chronik_io::Env;
use chronik_settings::sasl::OAuthConfig;
use chronik_tls::TlsSettings;
use chronik_types::Instant;
use tokio::sync::{Notify, watch};

use super::download::{Location, read_file};
use super::failure::{Failure, Unavailable};
use super::jwt::{Claims, KeySet, TokenError};

const ON_DEMAND_SPACING: Duration = Duration::from_secs(1);

/// A listener's key set, and where it comes from.
pub struct Jwks {
    env: Env,
    config: OAuthConfig,
    location: Location,
    state: watch::Sender<State>,
    refresh_requested: Notify,
}

#[derive(Clone, Default)]
struct State {
    keys: Arc<KeySet>,
    /// When the fetch of `keys` began.
    fetched: Option<Instant>,
    /// Whether the latest fetch failed.
    is_failing: bool,
}

impl Jwks {
    /// Creates the key set for a listener. Fails if the URL names a file that is not a JWKS. A server is not contacted
    /// yet, so an unreachable one does not prevent the node from starting. `of_provider` holds the TLS settings of
    /// single sign-on, if this listener should use their trust store.
    pub(super) fn new(
        env: &Env,
        config: OAuthConfig,
        of_provider: Option<TlsSettings>,
        proxies: &Proxies,
    ) -> Result<Self, String> {
        let invalid = |problem| format!("sasl.oauthbearer.jwks.endpoint.url: {problem}");
        let mut location =
            Location::new(&config.jwks_url, &config.tls, proxies).map_err(invalid)?;
        if let (Location::Http { tls, .. }, Some(shared)) = (&mut location, of_provider) {
            tls.truststore = shared.truststore;
        }
        if let Location::File(path) = &location {
            let keys = read_file(&*env.disk, path).and_then(|json| parse(&json));
            keys.map_err(|problem| invalid(format!("{}: {problem}", path.display())))?;
        }
        Ok(Self {
            env: env.clone(),
            config,
            location,
            state: watch::Sender::default(),
            refresh_requested: Notify::new(),
        })
    }

    /// Whether the latest fetch has failed.
    pub fn is_failing(&self) -> bool {
        self.state.borrow().is_failing
    }

    /// Verifies a token, with a fresh key set if its key is unknown.
    pub async fn verify(&self, token: &str) -> Result<Claims, Failure> {
        let arrived = Some(self.env.clock.now());
        let verify = |keys: &KeySet| keys.verify(token, &self.config, self.env.clock.wall());
        let mut states = self.state.subscribe();
        let keys = Arc::clone(&states.borrow().keys);
        match verify(&keys) {
            Err(TokenError::UnknownKey) => self.refresh_requested.notify_one(),
            decided => return decided.map_err(Failure::InvalidToken),
        }
        let fresh = states.wait_for(|state| state.is_failing || state.fetched >= arrived);
        match fresh.await.map(|state| state.clone()) {
            Ok(state) if !state.is_failing => verify(&state.keys).map_err(Failure::InvalidToken),
            _ => Err(Failure::Unavailable(Unavailable::NoSigningKeys)),
        }
    }

    /// Fetches the key set until the task is aborted.
    pub async fn refresh(self: Arc<Self>, listener: String) {
        let clock = &self.env.clock;
        let config = &self.config;
        let mut backoff = config.backoff;
        loop {
            let began = clock.now();
            let before = self.state.borrow().clone();
            match self.fetch().await {
                Ok(keys) => {
                    if before.is_failing || keys.count() != before.keys.count() {
                        tracing::info!(
                            target: "chronik_server::security::sasl::jwks",
                            event = "jwks_loaded",
                            %listener,
                            keys = keys.count(),
                            "loaded the signing keys for OAUTHBEARER"
                        );
                    }
                    self.state.send_replace(State {
                        keys: Arc::new(keys),
                        fetched: Some(began),
                        is_failing: false,
                    });
                    backoff = config.backoff;
                    let wanted = self.refresh_requested.notified();
                    if tokio::time::timeout(config.refresh, wanted).await.is_ok() {
                        clock.sleep_until(began + ON_DEMAND_SPACING).await;
                    }
                }
                Err(error) => {
                    if !before.is_failing {
                        tracing::warn!(
                            target: "chronik_server::security::sasl::jwks",
                            event = "jwks_failed",
                            %listener,
                            %error,
                            keys = before.keys.count(),
                            "cannot fetch the signing keys for OAUTHBEARER; retrying, and using the known keys \
                             meanwhile"
                        );
                    }
                    self.state.send_modify(|state| state.is_failing = true);
                    tokio::time::sleep(backoff).await;
                    backoff = backoff.saturating_mul(2).min(config.backoff_max);
                }
            }
        }
    }

    async fn fetch(&self) -> Result<KeySet, String> {
        parse(&self.location.read(&self.env.disk).await?)
    }
}

/// Parses a JWKS. An empty set is valid, and revokes all keys.
fn parse(json: &[u8]) -> Result<KeySet, String> {
    let json = chronik_io::text::decode(json).map_err(|error| error.to_string())?;
    let keys = KeySet::parse(json.as_bytes());
    keys.ok_or_else(|| "the document is not a JSON Web Key Set".to_owned())
}
