//! The console sessions that this node holds: those created by its own logins, and replicas from two other nodes. A
//! node that stores a session is called a holder.
//!
//! Upholds invariant I14: the table is bounded. Out of scope: the messages between nodes (`listener/sessions.rs`).

mod confirmation;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_io::sync::Mutex;
use chronik_settings::HTTP_LISTENER;
use chronik_types::{Instant, LogIndex, NodeId, Principal, Timestamp};
use ring::rand::{SystemRandom, generate};
use sha2::{Digest as _, Sha256};
use tokio::sync::Notify;

use self::confirmation::Confirmation;
pub use self::confirmation::{CLAIM_LEASE, Claim, Renewal, Standing, UserInfoParts};
use super::sasl::CredentialSource;
use super::tls::NodeTls;

const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The maximum number of sessions on a node. A node usually holds its own sessions and replicas from two other nodes.
const SESSIONS_MAX: usize = 3 * 1024;
/// The limit per user and login node. Beyond it, a login evicts the same user's oldest session instead of another
/// user's.
const SESSIONS_PER_USER_MAX: usize = 32;

/// A SHA-256 digest. Sessions are keyed by the digest of their token, so that the timing of a lookup reveals nothing
/// about the token.
pub type Digest = [u8; 32];

pub fn digest(bytes: &[u8]) -> Digest {
    Sha256::digest(bytes).into()
}

/// 256 random bits as text.
pub fn random_secret() -> String {
    let random = generate::<[u8; 32]>(&SystemRandom::new());
    URL_SAFE_NO_PAD.encode(random.expect("the system has entropy").expose())
}

/// The data that a node needs to check a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Session {
    /// The node that handled the login.
    pub node: NodeId,
    pub grant: Grant,
    pub source: CredentialSource,
    /// When the token or the certificate that the user logged in with expires.
    pub expiry: Option<Timestamp>,
    pub origin: Origin,
    /// The last metadata log index that the login node had applied.
    pub applied: Option<LogIndex>,
    /// Present if and only if the grant has an account.
    pub renewal: Option<Renewal>,
}

/// The result of a refresh that has not ended its session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refreshed {
    pub renewal: Renewal,
    /// The principal with its current groups; `None` if the provider was unavailable.
    pub confirmed: Option<Principal>,
}

/// The details of a single sign-on that the console shows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Account {
    pub display_name: String,
    /// Whether the provider has issued a refresh token.
    pub is_renewable: bool,
}

/// The authenticated principal of a session, and the kinds of credential that it presented.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    pub principal: Principal,
    /// Whether the user gave a password or a token.
    pub has_secret: bool,
    /// For a login with a client certificate, the entries of the trust store that verified the certificate.
    pub trusted: Option<Vec<Digest>>,
    /// Set for a login through the identity provider's page.
    pub account: Option<Account>,
}

impl Grant {
    /// Whether the client certificate of the login, if any, is also trusted on this node. That requires this node's
    /// HTTP trust store to have every entry that the login node's had, because it is not known which entry verified the
    /// certificate.
    pub fn is_trusted(&self, tls: &NodeTls) -> bool {
        self.trusted.as_ref().is_none_or(|then| {
            trusted_for_http(tls).is_some_and(|now| then.iter().all(|entry| now.contains(entry)))
        })
    }
}

/// The entries of the HTTP listener's trust store; `None` if it has no TLS.
pub fn trusted_for_http(tls: &NodeTls) -> Option<Vec<Digest>> {
    let stores = tls.context(HTTP_LISTENER)?.credentials();
    Some(stores.trusted().iter().map(|entry| digest(entry)).collect())
}

/// Where a request comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Origin {
    pub address: IpAddr,
    /// The digest of the client's address as a proxy has reported it.
    pub forwarded_for: Option<Digest>,
}

impl Origin {
    /// Whether a request may use a session that was created from this origin. The request must come from the same
    /// address, or a proxy must report the same client for both, because a load balancer may have several addresses. A
    /// loopback address never matches a non-loopback one, because loopback may allow weaker logins.
    pub fn admits(&self, request: &Self) -> bool {
        self.address == request.address
            || (self.forwarded_for.is_some()
                && self.forwarded_for == request.forwarded_for
                && self.address.is_loopback() == request.address.is_loopback())
    }
}

/// Sessions by the digest of their token. They are lost on a restart, which is safe because it can only end sessions.
#[derive(Default)]
pub struct Sessions {
    entries: Mutex<BTreeMap<Digest, Entry>>,
    /// Notified when [`Self::next_turn`] may have changed.
    pub has_new_turn: Notify,
}

struct Entry {
    expiry: Instant,
    session: Session,
    /// The refresh state of a single sign-on session. Used only if the session has a `renewal`.
    confirmation: Confirmation,
}

impl Sessions {
    pub fn insert(&self, key: Digest, session: Session, now: Instant) {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| now < entry.expiry);
        let is_own = |entry: &Entry| {
            let other = &entry.session;
            other.node == session.node && other.grant.principal == session.grant.principal
        };
        let own = entries.values().filter(|entry| is_own(entry));
        let has_many = own.count() >= SESSIONS_PER_USER_MAX;
        if has_many || entries.len() >= SESSIONS_MAX {
            let candidates = entries
                .iter()
                .filter(|(_, entry)| !has_many || is_own(entry));
            let oldest = candidates.min_by_key(|(_, entry)| entry.expiry);
            if let Some(oldest) = oldest.map(|(key, _)| *key) {
                entries.remove(&oldest);
            }
        }
        let expiry = now + LIFETIME;
        entries.insert(
            key,
            Entry {
                expiry,
                session,
                confirmation: Confirmation::new(now),
            },
        );
        assert!(entries.len() <= SESSIONS_MAX);
    }

    pub fn get(&self, key: &Digest, now: Instant) -> Option<Session> {
        let entries = self.entries.lock();
        let entry = entries.get(key).filter(|entry| now < entry.expiry)?;
        Some(entry.session.clone())
    }

    /// Returns the grant for a request, and whether it may be served. May schedule a refresh on this node, whose id is
    /// `own`.
    pub fn on_request(&self, key: &Digest, own: NodeId, now: Instant) -> Option<(Grant, Standing)> {
        let mut entries = self.entries.lock();
        let Entry {
            session,
            confirmation,
            ..
        } = entries.get_mut(key)?;
        let before = confirmation.turn();
        let standing = session.renewal.as_ref().map_or(Standing::Valid, |renewal| {
            confirmation.on_request(renewal, own, now)
        });
        if confirmation.turn() != before {
            self.has_new_turn.notify_one();
        }
        Some((session.grant.clone(), standing))
    }

    /// When this node must begin its next refresh.
    pub fn next_turn(&self) -> Option<Instant> {
        let entries = self.entries.lock();
        entries
            .values()
            .filter_map(|entry| entry.confirmation.turn())
            .min()
    }

    /// Starts the most overdue of the refreshes that are scheduled on this node, whose id is `own`. Returns the session
    /// with this node's claim to refresh it, or `None` if no refresh is due.
    pub fn begin_refresh(&self, own: NodeId, now: Instant) -> Option<(Digest, Session, Claim)> {
        let mut entries = self.entries.lock();
        let due = entries
            .iter_mut()
            .filter(|(_, entry)| entry.confirmation.turn().is_some_and(|turn| turn <= now));
        let (key, entry) = due.min_by_key(|(_, entry)| entry.confirmation.turn())?;
        let renewal = entry
            .session
            .renewal
            .as_ref()
            .expect("only a renewal has turns");
        let claim = Claim {
            holder: own,
            generation: renewal.generation,
        };
        assert!(
            entry.confirmation.on_claim(renewal, claim, now),
            "a holder with a turn has agreed to no claim"
        );
        Some((*key, entry.session.clone(), claim))
    }

    /// Handles a claim to refresh a session, and returns whether this node grants it.
    pub fn on_claim(&self, key: &Digest, claim: Claim, now: Instant) -> bool {
        self.with_sign_on(key, |state, renewal, _| state.on_claim(renewal, claim, now))
    }

    pub fn on_claim_lost(&self, key: &Digest, claim: Claim, now: Instant) {
        self.with_sign_on(key, |state, _, _| state.on_claim_lost(claim, now));
    }

    /// Applies the result of a refresh. Never adds a session, so it cannot undo a logout.
    pub fn on_refreshed(&self, key: &Digest, result: Refreshed, now: Instant) {
        self.with_sign_on(key, |state, renewal, grant| {
            if state.on_refreshed(renewal, result.renewal, result.confirmed.is_some(), now)
                && let Some(principal) = result.confirmed
            {
                grant.principal = principal;
            }
        });
    }

    /// Whether one more failure of the provider ends the session.
    pub fn is_last_try(&self, key: &Digest, now: Instant) -> bool {
        self.with_sign_on(key, |state, renewal, _| state.is_last_try(renewal, now))
    }

    /// Applies a function to a single sign-on session. Returns the default value if this node holds no such session.
    fn with_sign_on<T: Default>(
        &self,
        key: &Digest,
        apply: impl FnOnce(&mut Confirmation, &mut Renewal, &mut Grant) -> T,
    ) -> T {
        match self.entries.lock().get_mut(key) {
            Some(Entry {
                confirmation,
                session:
                    Session {
                        renewal: Some(renewal),
                        grant,
                        ..
                    },
                ..
            }) => apply(confirmation, renewal, grant),
            _ => T::default(),
        }
    }

    pub fn remove(&self, key: &Digest) {
        self.entries.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(address: &str, client: Option<&str>) -> Origin {
        Origin {
            address: address.parse().unwrap(),
            forwarded_for: client.map(|client| digest(client.as_bytes())),
        }
    }

    #[test]
    fn a_session_has_a_lifetime_and_survives_the_logins_of_another_user() {
        let table = Sessions::default();
        let now = Instant::default();
        let begin = |key: &str, name: &str| {
            let session = Session {
                node: NodeId::new(1),
                grant: Grant {
                    principal: Principal::user(name),
                    has_secret: true,
                    trusted: None,
                    account: None,
                },
                source: CredentialSource::External,
                expiry: None,
                origin: origin("10.0.0.1", None),
                applied: None,
                renewal: None,
            };
            table.insert(digest(key.as_bytes()), session, now);
        };
        begin("first", "alice");
        (0..2 * SESSIONS_MAX).for_each(|index| begin(&index.to_string(), "bob"));
        assert_eq!(table.entries.lock().len(), SESSIONS_PER_USER_MAX + 1);
        assert!(table.get(&digest(b"first"), now).is_some());
        assert_eq!(table.get(&digest(b"first"), now + LIFETIME), None);
        assert_eq!(table.get(&digest(b""), now), None);
    }

    #[test]
    fn another_address_is_admitted_only_for_the_same_client_of_a_proxy() {
        let direct = origin("10.0.0.1", None);
        let proxied = origin("10.0.0.1", Some("a"));
        assert!(direct.admits(&direct) && proxied.admits(&direct));
        assert!(proxied.admits(&origin("10.0.0.2", Some("a"))));
        assert!(!proxied.admits(&origin("10.0.0.2", Some("b"))));
        assert!(!direct.admits(&origin("10.0.0.2", None)));
        assert!(!direct.admits(&origin("10.0.0.2", Some("10.0.0.1"))));
        assert!(!origin("127.0.0.1", Some("a")).admits(&proxied));
    }
}
