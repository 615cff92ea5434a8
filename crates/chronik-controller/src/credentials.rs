//! The SCRAM credentials and delegation tokens that SASL logins are checked against. This module also defines their
//! metadata records and the requests that change them. All of these need level 3 of `chronik.version`.
//!
//! The metadata log holds neither passwords nor the HMACs of tokens, and `Debug` output shows no keys. Out of scope:
//! cryptography, because the node that receives a request derives the keys.

#[cfg(test)]
pub(crate) mod tests;
mod wire;

use std::fmt;
use std::sync::Arc;

use chronik_types::{Principal, Timestamp};
use imbl::{OrdMap, OrdSet};

/// A SCRAM mechanism, with Kafka's number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i8)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism with this number in Kafka's admin APIs.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| *known as i8 == code)
    }

    /// Its SASL name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }
}

/// Bytes that `Debug` does not show. `==` does not run in constant time.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecretBytes(pub Vec<u8>);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// What a server stores of a password (RFC 5802).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScramCredential {
    /// The salt of the key derivation.
    pub salt: SecretBytes,
    /// The iteration count of the key derivation.
    pub iterations: i32,
    /// Verifies a client's proof.
    pub stored_key: SecretBytes,
    /// Signs the server's final message.
    pub server_key: SecretBytes,
}

impl ScramCredential {
    /// The lowest iteration count, and the default of Kafka's tools.
    pub const ITERATIONS_MIN: i32 = 4096;
    /// The highest iteration count, as in Kafka.
    pub const ITERATIONS_MAX: i32 = 16_384;
}

/// One credential for each mechanism, in the order of [`ScramMechanism::ALL`].
pub type ScramCredentials = [ScramCredential; 2];

/// A delegation token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DelegationToken {
    /// The token id, which is the user name in a login with the token.
    pub id: String,
    /// The principal that a login with the token authenticates as.
    pub owner: Principal,
    /// The principal that created it.
    pub requester: Principal,
    /// Further principals that may renew and expire it.
    pub renewers: Vec<Principal>,
    /// When it was created.
    pub issued: Timestamp,
    /// When it expires unless it is renewed; at most `max`.
    pub expiry: Timestamp,
    /// The time beyond which it cannot be renewed.
    pub max: Timestamp,
    /// The SHA-256 digest of the token's HMAC. Requests identify the token by it.
    pub hmac_digest: SecretBytes,
    /// The SCRAM credentials for the token's password, which is its HMAC in base64.
    pub credentials: ScramCredentials,
}

impl DelegationToken {
    /// Whether the principal may renew and expire the token. As in Kafka, the requester may not.
    #[must_use]
    pub fn is_managed_by(&self, principal: &Principal) -> bool {
        self.owner == *principal || self.renewers.contains(principal)
    }

    /// Whether the token has expired.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiry < now
    }

    /// Its credential for a mechanism.
    #[must_use]
    pub const fn credential(&self, mechanism: ScramMechanism) -> &ScramCredential {
        match mechanism {
            ScramMechanism::Sha256 => &self.credentials[0],
            ScramMechanism::Sha512 => &self.credentials[1],
        }
    }
}

/// A metadata record about credentials.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CredentialRecord {
    /// A user's SCRAM credential was set or deleted.
    ScramChanged {
        /// The user's name.
        user: String,
        /// The credential's mechanism.
        mechanism: ScramMechanism,
        /// `None` if it was deleted.
        credential: Option<ScramCredential>,
    },
    /// The key from which all nodes derive the same decoy salt for an unknown user.
    DecoyKeySet(SecretBytes),
    /// The admin user of `chronik.admin.user` has been set up under this name. The setting never creates a user of this
    /// name again.
    AdminCreated(String),
    /// A delegation token was created, or its expiry changed.
    TokenChanged(Arc<DelegationToken>),
    /// The delegation token with this id was removed.
    TokenRemoved(String),
}

/// The credentials of a metadata image. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Credentials {
    scram: OrdMap<(ScramMechanism, String), Arc<ScramCredential>>,
    decoy_key: Option<Arc<SecretBytes>>,
    admins: OrdSet<String>,
    tokens: OrdMap<String, Arc<DelegationToken>>,
}

impl Credentials {
    /// A user's credential for a mechanism.
    #[must_use]
    pub fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        let credential = self.scram.get(&(mechanism, user.to_owned()));
        credential.map(Arc::as_ref)
    }

    /// The users that have a credential for a mechanism, by name.
    pub fn users(
        &self,
        mechanism: ScramMechanism,
    ) -> impl Iterator<Item = (&str, &ScramCredential)> {
        self.scram
            .range((mechanism, String::new())..)
            .take_while(move |((other, _), _)| *other == mechanism)
            .map(|((_, user), credential)| (user.as_str(), credential.as_ref()))
    }

    /// The key for decoy salts; empty until the first user is created.
    #[must_use]
    pub fn decoy_key(&self) -> &[u8] {
        self.decoy_key.as_ref().map_or(&[], |key| &key.0)
    }

    /// Whether the admin user of `chronik.admin.user` has already been set up under this name.
    #[must_use]
    pub fn was_admin_created(&self, user: &str) -> bool {
        self.admins.contains(user)
    }

    /// A delegation token, which may have expired.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<&DelegationToken> {
        self.tokens.get(id).map(Arc::as_ref)
    }

    /// All delegation tokens, by id.
    pub fn tokens(&self) -> impl Iterator<Item = &DelegationToken> {
        self.tokens.values().map(Arc::as_ref)
    }

    /// Whether `self` and `other` point to the same maps of users and tokens. The contents are not compared, so this
    /// may return false for equal copies.
    #[must_use]
    pub fn is_shared_with(&self, other: &Self) -> bool {
        self.scram.ptr_eq(&other.scram) && self.tokens.ptr_eq(&other.tokens)
    }

    /// Applies a record.
    pub fn replay(&mut self, record: &CredentialRecord) {
        match record {
            CredentialRecord::ScramChanged {
                user,
                mechanism,
                credential,
            } => {
                let key = (*mechanism, user.clone());
                match credential {
                    Some(credential) => self.scram.insert(key, Arc::new(credential.clone())),
                    None => self.scram.remove(&key),
                };
            }
            CredentialRecord::DecoyKeySet(key) => self.decoy_key = Some(Arc::new(key.clone())),
            CredentialRecord::AdminCreated(user) => {
                self.admins.insert(user.clone());
            }
            CredentialRecord::TokenChanged(token) => {
                self.tokens.insert(token.id.clone(), Arc::clone(token));
            }
            CredentialRecord::TokenRemoved(id) => {
                self.tokens.remove(id);
            }
        }
    }

    /// The records that restore this state, for a snapshot.
    pub(crate) fn records(&self) -> impl Iterator<Item = CredentialRecord> {
        let scram = self.scram.iter();
        let scram = scram.map(
            |((mechanism, user), credential)| CredentialRecord::ScramChanged {
                user: user.clone(),
                mechanism: *mechanism,
                credential: Some(credential.as_ref().clone()),
            },
        );
        let key = self.decoy_key.as_deref().cloned();
        let admins = self.admins.iter().cloned();
        let tokens = self.tokens.values().cloned();
        scram
            .chain(key.map(CredentialRecord::DecoyKeySet))
            .chain(admins.map(CredentialRecord::AdminCreated))
            .chain(tokens.map(CredentialRecord::TokenChanged))
    }
}

/// Kafka's AlterUserScramCredentials.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterScramCredentials {
    /// Deletions, then upsertions.
    pub alterations: Vec<ScramAlteration>,
    /// Random bytes that become the decoy key if the cluster has none.
    pub decoy_key: SecretBytes,
}

/// The deletion or upsertion of one credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScramAlteration {
    /// The user's name.
    pub user: String,
    /// `None` if the client named an unknown mechanism.
    pub mechanism: Option<ScramMechanism>,
    /// `None` deletes the credential.
    pub credential: Option<ScramCredential>,
}

/// Creates the user of `chronik.admin.user`, once for each name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateAdmin {
    /// The user's name.
    pub user: String,
    /// Its credentials.
    pub credentials: ScramCredentials,
    /// Random bytes that become the decoy key if the cluster has none.
    pub decoy_key: SecretBytes,
}

/// A change of delegation tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterToken {
    /// The wall clock of the node that received the request.
    pub now: Timestamp,
    /// The change.
    pub change: TokenChange,
}

/// The operation of an [`AlterToken`] request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TokenChange {
    /// Stores a new token.
    Create(Arc<DelegationToken>),
    /// Renews a token or expires it.
    SetExpiry {
        /// The SHA-256 digest of the token's HMAC.
        hmac_digest: SecretBytes,
        /// The caller.
        principal: Principal,
        /// The new expiry, which is capped at the token's maximum; `None` removes the token.
        expiry: Option<Timestamp>,
    },
    /// Removes a bounded number of expired tokens.
    RemoveExpired,
}
