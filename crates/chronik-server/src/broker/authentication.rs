//! Runs a SASL mechanism against this node's credentials, and provides the checks for the HTTP login.
//!
//! Clients treat SASL_AUTHENTICATION_FAILED as fatal, so a login waits for a read barrier before it reads the stored
//! credentials. If a node cannot confirm that its credentials are current, it still accepts a matching password. It
//! reports a password that does not match as [`Failure::Unavailable`]. Out of scope: framing, deadlines and the delay
//! of failures (`listener::kafka::login`).

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{Credentials, MetadataImage, ScramMechanism};
use chronik_security::audit::Caller;
use chronik_security::oidc::account;
use chronik_security::sasl::failure::{Failure, INVALID_TOKEN, Unavailable};
use chronik_security::sasl::jwt::{Claims, TokenError, groups};
use chronik_security::sasl::metrics::Login;
use chronik_security::sasl::oauthbearer::Bearer;
use chronik_security::sasl::scram::{Challenge, ClientFirst};
use chronik_security::sasl::{CredentialSource, Identity, keys, plain};
use chronik_settings::sasl::{GROUPS_CLAIM, Mechanism};
use chronik_types::{ChronikVersion, Groups, Principal};

use super::Broker;
use crate::telemetry::health::Stage;

/// The maximum size of a PLAIN message. A longer message is refused at once, without waiting for a key derivation.
const PLAIN_BYTES_MAX: usize = 4096;
/// How long a login waits for a starting node before it uses the credentials that the node has.
const START_WAIT_MAX: Duration = Duration::from_secs(2);
/// After a failed login, the node tries to confirm that its credentials were current. It tries for up to
/// `CONFIRMATION_MAX`, and pauses for `CONFIRMATION_RETRY` between attempts.
const CONFIRMATION_MAX: Duration = Duration::from_secs(3);
const CONFIRMATION_RETRY: Duration = Duration::from_millis(100);
/// A claimed user name is truncated to this many characters for the audit log.
const USER_CHARS_MAX: usize = 256;

/// The state of one client's SASL exchange.
pub(crate) struct Exchange {
    /// The name that the client has claimed, for the audit log.
    pub(crate) user: Option<String>,
    state: State,
}

enum State {
    Start(Mechanism),
    /// SCRAM waits for the client's proof. The identity is `None` if the user or token is unknown. In that case the
    /// client was sent a decoy challenge.
    Challenged(Box<Challenge>, Option<Identity>, Snapshot),
    /// The login has failed, and the failure is returned at the client's next message. OAUTHBEARER uses this state to
    /// wait for the client to acknowledge the error.
    Failed(Failure),
}

/// The server's next message in the exchange.
pub(crate) enum Step {
    Challenge(String),
    Success(String, Identity),
}

/// The credentials that a login is checked against.
struct Snapshot {
    stored: Credentials,
    /// Whether the credentials include every change that was committed before the login began.
    is_current: bool,
}

impl Snapshot {
    /// Whether a password has changed since this snapshot was taken.
    fn is_replaced(&self, node: &Broker, source: &CredentialSource) -> bool {
        source.stored_key(&self.stored) != source.stored_key(node.image().credentials())
    }

    /// Returns the `CredentialSource` of a login that used a stored credential.
    fn source(&self, user: &str, mechanism: ScramMechanism) -> CredentialSource {
        let unconfirmed = self
            .stored
            .scram(user, mechanism)
            .filter(|_| !self.is_current);
        let key = unconfirmed.map(|credential| credential.stored_key.clone());
        CredentialSource::Scram(user.to_owned(), mechanism, key)
    }
}

/// A login attempt, for the audit log and the metrics.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) listener: &'a str,
    pub(crate) peer: SocketAddr,
    pub(crate) mechanism: &'static str,
    pub(crate) is_reauthentication: bool,
}

impl Attempt<'_> {
    /// A login to the console through the OIDC provider, or the refresh of its session.
    pub(crate) const fn of_single_sign_on(peer: SocketAddr, is_reauthentication: bool) -> Self {
        Self {
            listener: "http",
            peer,
            mechanism: "OIDC",
            is_reauthentication,
        }
    }
}

impl Exchange {
    pub(crate) const fn new(mechanism: Mechanism) -> Self {
        Self {
            user: None,
            state: State::Start(mechanism),
        }
    }

    /// Handles the client's next message on a SASL listener.
    pub(crate) async fn step(
        &mut self,
        node: &Arc<Broker>,
        (listener, address): (&str, IpAddr),
        message: &[u8],
    ) -> Result<Step, Failure> {
        match std::mem::replace(&mut self.state, State::Failed(Failure::Malformed)) {
            State::Start(Mechanism::Plain) => {
                if message.len() > PLAIN_BYTES_MAX {
                    return Err(Failure::Malformed);
                }
                let (user, password) = plain::parse(message)?;
                self.claim(user);
                let listeners = [listener];
                let identity = node.check_password(&listeners, address, user, password, false);
                Ok(Step::Success(String::new(), identity.await?))
            }
            State::Start(Mechanism::Scram(mechanism)) => {
                let first = ClientFirst::parse(message)?;
                self.claim(&first.user);
                let snapshot = node.read_credentials().await;
                let (challenge, identity) = node.challenge(&snapshot, mechanism, first);
                let message = challenge.message.clone();
                self.state = State::Challenged(Box::new(challenge), identity, snapshot);
                Ok(Step::Challenge(message))
            }
            State::Challenged(challenge, identity, snapshot) => {
                match (challenge.verify(message), identity) {
                    // A client could otherwise keep an exchange open until after a change of the password.
                    (Ok(_), Some(identity)) if snapshot.is_replaced(node, &identity.source) => {
                        Err(Failure::Unavailable(Unavailable::StaleMetadata))
                    }
                    (Ok(signature), Some(identity)) => Ok(Step::Success(signature, identity)),
                    (Ok(_) | Err(Failure::InvalidCredentials), _) => {
                        Err(node.confirm_failure(&snapshot).await)
                    }
                    (Err(failure), _) => Err(failure),
                }
            }
            State::Start(Mechanism::OAuthBearer) => {
                let bearer = Bearer::parse(message)?;
                match node.check_bearer(listener, bearer.token).await {
                    Ok(identity) => {
                        self.claim(identity.principal.name());
                        bearer.check_subject(identity.principal.name())?;
                        Ok(Step::Success(String::new(), identity))
                    }
                    Err(failure @ Failure::InvalidToken(_)) => {
                        self.state = State::Failed(failure);
                        Ok(Step::Challenge(INVALID_TOKEN.to_owned()))
                    }
                    Err(failure) => Err(failure),
                }
            }
            State::Failed(failure) => Err(failure),
        }
    }

    /// The failure of an invalid OAuth token, while the client has not yet acknowledged the error.
    pub(crate) const fn pending_failure(&self) -> Option<Failure> {
        match self.state {
            State::Failed(failure @ Failure::InvalidToken(_)) => Some(failure),
            State::Failed(_) | State::Start(_) | State::Challenged(..) => None,
        }
    }

    fn claim(&mut self, user: &str) {
        self.user = Some(user.chars().take(USER_CHARS_MAX).collect());
    }
}

impl Broker {
    /// Checks a password against the JAAS users of these listeners, and then against the stored credentials that the
    /// listeners accept. If `ends_at_change` is true, the login is revoked when the password is later changed.
    pub(crate) async fn check_password(
        self: &Arc<Self>,
        listeners: &[&str],
        address: IpAddr,
        user: &str,
        password: &str,
        ends_at_change: bool,
    ) -> Result<Identity, Failure> {
        let identity = |source| Identity {
            principal: Principal::user(user),
            source,
            expiry: None,
        };
        let sasl = &self.config.sasl;
        let configs = listeners
            .iter()
            .filter_map(|name| sasl.listeners.get(*name));
        let configs: Vec<_> = configs.filter(|config| config.takes_passwords()).collect();
        if configs.is_empty() {
            return Err(Failure::WeakerThanListeners);
        }
        if configs
            .iter()
            .any(|config| plain::is_listed(&config.plain_users, user, password))
        {
            return Ok(identity(CredentialSource::External));
        }
        let snapshot = self.read_credentials().await;
        let mut mechanisms = Vec::new();
        for config in configs {
            mechanisms.extend(sasl.password_mechanisms(config, &snapshot.stored, user));
        }
        let passwords = &self.security.sasl.passwords;
        match passwords
            .check(&snapshot.stored, &mechanisms, address, user, password)
            .await
        {
            Ok(mechanism) if ends_at_change => {
                let credential = snapshot.stored.scram(user, mechanism);
                let key = credential.map(|credential| credential.stored_key.clone());
                Ok(identity(CredentialSource::Scram(
                    user.to_owned(),
                    mechanism,
                    key,
                )))
            }
            Ok(mechanism) if snapshot.is_replaced(self, &snapshot.source(user, mechanism)) => {
                Err(Failure::Unavailable(Unavailable::StaleMetadata))
            }
            Ok(mechanism) => Ok(identity(snapshot.source(user, mechanism))),
            Err(Failure::InvalidCredentials) => Err(self.confirm_failure(&snapshot).await),
            Err(failure) => Err(failure),
        }
    }

    /// Checks an OAuth token with a listener's settings.
    pub(crate) async fn check_bearer(
        &self,
        listener: &str,
        token: &str,
    ) -> Result<Identity, Failure> {
        let jwks = self.security.sasl.jwks.get(listener);
        let claims = jwks
            .ok_or(Failure::UnsupportedMechanism)?
            .verify(token)
            .await?;
        Ok(Identity {
            expiry: Some(claims.expiry),
            source: CredentialSource::External,
            principal: self.principal_of(claims).await?,
        })
    }

    async fn principal_of(&self, claims: Claims) -> Result<Principal, Failure> {
        let oidc = self.security.oidc.as_ref().map(|oidc| &oidc.config);
        if let Some(config) = oidc.filter(|config| account::is_of_person(config, &claims.all)) {
            return account::principal(config, &claims.all).map_err(Failure::InvalidToken);
        }
        let user = Principal::user(&claims.subject).with_groups(claims.groups.clone());
        let is_listed = self.config.is_application_user(&claims.subject);
        if !is_listed && self.config.is_reserved_for_local_login(&user) {
            return Err(Failure::InvalidToken(TokenError::LocalUser));
        }
        // The checks below need the metadata, because a starting node does not know all users and ACLs yet.
        let checks_passwords = oidc.is_some() && !is_listed;
        let claim = self.config.text(GROUPS_CLAIM).trim();
        let lacks_groups = self.config.sasl.has_groups && !groups::has_claim(&claims.all, claim);
        if (checks_passwords || lacks_groups) && !self.wait_for_acls(&user).await {
            return Err(Failure::Unavailable(Unavailable::StaleMetadata));
        }
        // With single sign-on, a person could have obtained the token through another client of the identity provider.
        if checks_passwords && (self.is_unrestricted(&user) || self.has_password(&claims.subject)) {
            return Err(Failure::InvalidToken(TokenError::LocalUser));
        }
        let image = self.image();
        if lacks_groups && groups::may_be_denied(&claims.all, image.acls()) {
            return Ok(user.with_groups(Groups::Unknown));
        }
        Ok(user)
    }

    fn has_password(&self, user: &str) -> bool {
        let sasl = &self.config.sasl;
        let image = self.image();
        sasl.listeners
            .values()
            .any(|listener| listener.plain_users.contains_key(user))
            || [ScramMechanism::Sha256, ScramMechanism::Sha512]
                .into_iter()
                .any(|mechanism| image.credentials().scram(user, mechanism).is_some())
    }

    /// Counts a login and writes it to the audit log. `user` is the name that the client claimed.
    pub(crate) fn record_login(
        &self,
        attempt: Attempt<'_>,
        user: Option<&str>,
        outcome: Result<&Principal, Failure>,
    ) {
        self.record_outcome(
            attempt,
            user,
            outcome.map_err(|failure| (failure.label(), failure.to_string())),
        );
    }

    /// Like [`Self::record_login`], but a failure is given as the metric's `result` label and the reason for the log.
    pub(crate) fn record_outcome(
        &self,
        attempt: Attempt<'_>,
        user: Option<&str>,
        outcome: Result<&Principal, (&'static str, String)>,
    ) {
        let anonymous = Principal::anonymous();
        let caller = Caller {
            principal: outcome.as_deref().unwrap_or(&anonymous),
            peer: attempt.peer,
            listener: attempt.listener,
        };
        match &outcome {
            Ok(_) => self.security.audit.login(caller, attempt.mechanism),
            Err((result, reason)) => {
                if *result == Failure::InvalidCredentials.label() {
                    self.clients.note_failed_login(
                        attempt.listener,
                        attempt.peer.ip(),
                        user,
                        reason,
                    );
                }
                self.security
                    .audit
                    .login_failed(caller, attempt.mechanism, user, reason)
            }
        }
        self.security.sasl.metrics.count(Login {
            listener: attempt.listener.to_owned(),
            mechanism: attempt.mechanism,
            result: outcome.map_or_else(|(label, _)| label, |_| "success"),
            is_reauthentication: attempt.is_reauthentication,
        });
    }

    /// Whether the initial admin user is still to be created. This is true if this node is configured with such a user,
    /// and the metadata shows that the user was never created.
    pub(crate) fn is_admin_pending(&self, image: &MetadataImage) -> bool {
        let user = self.config.sasl.admin_user.as_ref();
        self.security.sasl.first_admin.is_some()
            && image.has_level(ChronikVersion::Baseline)
            && user.is_some_and(|user| !image.credentials().was_admin_created(user))
    }

    fn challenge(
        &self,
        snapshot: &Snapshot,
        mechanism: ScramMechanism,
        first: ClientFirst,
    ) -> (Challenge, Option<Identity>) {
        let stored = &snapshot.stored;
        let name = &first.user;
        let (credential, identity) = if first.is_token {
            // Accept the token only if its HMAC matches the configured secret key, so that changing the key invalidates
            // all earlier tokens.
            let config = self.config.sasl.tokens.as_ref();
            let digest = config.map(|c| keys::token_digest(&keys::token_hmac(&c.secret, name)));
            let token = stored.token(name).filter(|token| {
                Some(&token.hmac_digest) == digest.as_ref()
                    && !token.is_expired(self.env.clock.wall())
            });
            let decoy = keys::token_decoy(stored, name, mechanism);
            // The groups of the token's owner are unknown. Only the identity provider knows them, and they may have
            // changed since the token was created.
            let groups = if self.config.sasl.has_groups {
                Groups::Unknown
            } else {
                Groups::None
            };
            let identity = token.map(|token| Identity {
                principal: token.owner.clone().with_groups(groups),
                source: CredentialSource::DelegationToken(token.id.clone()),
                expiry: Some(token.expiry),
            });
            let credential = token.map(|token| token.credential(mechanism).clone());
            (credential.unwrap_or(decoy), identity)
        } else {
            let identity = Identity {
                principal: Principal::user(name),
                source: snapshot.source(name, mechanism),
                expiry: None,
            };
            let credential = keys::credential_or_decoy(stored, name, mechanism);
            (
                credential,
                stored.scram(name, mechanism).and(Some(identity)),
            )
        };
        let challenge = first.challenge(mechanism, credential, &keys::random_text());
        (challenge, identity)
    }

    async fn read_credentials(self: &Arc<Self>) -> Snapshot {
        let started = async {
            self.health.reached(Stage::Ready).await;
            let mut images = self.image.clone();
            let has_admin = images.wait_for(|image| !self.is_admin_pending(image));
            has_admin.await.is_ok()
        };
        let mut is_current = tokio::time::timeout(START_WAIT_MAX, started).await == Ok(true);
        if is_current {
            self.security.sasl.pace_read_barrier().await;
            is_current = self.wait_for_read_barrier().await;
        }
        Snapshot {
            stored: self.image().credentials().clone(),
            is_current,
        }
    }

    /// Chooses the failure for a login that did not match the credentials in `used`. If those credentials prove to be
    /// current, the failure is "invalid credentials". Otherwise it is "stale metadata".
    async fn confirm_failure(self: &Arc<Self>, used: &Snapshot) -> Failure {
        let is_confirmed = async {
            loop {
                tokio::time::sleep(CONFIRMATION_RETRY).await;
                let latest = self.read_credentials().await;
                if latest.is_current {
                    return latest.stored.is_shared_with(&used.stored);
                }
            }
        };
        if used.is_current || tokio::time::timeout(CONFIRMATION_MAX, is_confirmed).await == Ok(true)
        {
            return Failure::InvalidCredentials;
        }
        Failure::Unavailable(Unavailable::StaleMetadata)
    }
}
