//! Decisions about SCRAM credentials and delegation tokens, with Kafka's error codes.
//!
//! Unlike in Kafka, deleting a user's last SCRAM credential also removes the user's tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_types::{ErrorCode, Principal, Timestamp};

use crate::credentials::{
    AlterScramCredentials, AlterToken, CreateAdmin, CredentialRecord, Credentials, DelegationToken,
    ScramAlteration, ScramCredential, ScramMechanism, SecretBytes, TokenChange,
};
use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::record::MetadataRecord;

/// The limit on delegation tokens in the cluster. It is needed because any user may create tokens.
pub(super) const TOKENS_MAX: usize = 50_000;
pub(crate) const TOKENS_PER_OWNER_MAX: usize = 2_000;
/// The limit on the total length of a token's owner, requester and renewers.
const PRINCIPAL_BYTES_MAX: usize = 4096;
/// The limit on the expired tokens that one decision removes.
const REMOVALS_MAX: usize = 5_000;

/// Returns one result for each user, by name.
pub(super) fn alter_scram(
    image: &MetadataImage,
    request: &AlterScramCredentials,
    records: &mut Vec<MetadataRecord>,
) -> Vec<(String, ItemResult<()>)> {
    let mut decided = BTreeMap::new();
    for alteration in &request.alterations {
        let result = match decided.remove(alteration.user.as_str()) {
            None => validate(image, alteration).map(|mechanism| (mechanism, alteration)),
            Some(Ok(_)) => Err(ApiError::new(
                ErrorCode::DuplicateResource,
                "A user credential cannot be altered twice in the same request",
            )),
            Some(Err(error)) => Err(error),
        };
        decided.insert(alteration.user.as_str(), result);
    }
    let stored = image.credentials();
    let mut changes = Vec::new();
    let mut deleted = BTreeSet::new();
    for (mechanism, alteration) in decided.values().flatten() {
        let user = &alteration.user;
        changes.push(CredentialRecord::ScramChanged {
            user: user.clone(),
            mechanism: *mechanism,
            credential: alteration.credential.clone(),
        });
        if alteration.credential.is_none() && credential_count(stored, user) == 1 {
            deleted.insert(Principal::user(user));
        }
    }
    if !changes.is_empty() {
        changes.extend(first_decoy_key(stored, &request.decoy_key));
    }
    let orphans = stored
        .tokens()
        .filter(|token| deleted.contains(&token.owner));
    changes.extend(orphans.map(|token| CredentialRecord::TokenRemoved(token.id.clone())));
    records.extend(changes.into_iter().map(MetadataRecord::Credential));
    decided
        .into_iter()
        .map(|(user, result)| (user.to_owned(), result.map(drop)))
        .collect()
}

fn validate(image: &MetadataImage, alteration: &ScramAlteration) -> ItemResult<ScramMechanism> {
    let unacceptable = |why| Err(ApiError::new(ErrorCode::UnacceptableCredential, why));
    if alteration.user.is_empty() {
        return unacceptable("Username must not be empty");
    }
    let mechanism = alteration.mechanism.ok_or_else(|| {
        ApiError::new(
            ErrorCode::UnsupportedSaslMechanism,
            "Unknown SCRAM mechanism",
        )
    })?;
    let stored = image.credentials().scram(&alteration.user, mechanism);
    match alteration.credential.as_ref().map(|new| new.iterations) {
        Some(count) if count < ScramCredential::ITERATIONS_MIN => {
            unacceptable("Too few iterations")
        }
        Some(count) if count > ScramCredential::ITERATIONS_MAX => {
            unacceptable("Too many iterations")
        }
        None if stored.is_none() => Err(ApiError::new(
            ErrorCode::ResourceNotFound,
            "Attempt to delete a user credential that does not exist",
        )),
        _ => Ok(mechanism),
    }
}

fn credential_count(stored: &Credentials, user: &str) -> usize {
    let mechanisms = ScramMechanism::ALL.into_iter();
    mechanisms
        .filter_map(|mechanism| stored.scram(user, mechanism))
        .count()
}

fn first_decoy_key(stored: &Credentials, key: &SecretBytes) -> Option<CredentialRecord> {
    let is_first = stored.decoy_key().is_empty();
    is_first.then(|| CredentialRecord::DecoyKeySet(key.clone()))
}

/// Creates the admin user, and returns whether the credentials of the request were stored. They are not stored for an
/// existing user, which keeps its password.
pub(super) fn create_admin(
    image: &MetadataImage,
    request: &CreateAdmin,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<bool> {
    let stored = image.credentials();
    let user = &request.user;
    if stored.was_admin_created(user) {
        return Ok(false);
    }
    let mut changes = vec![CredentialRecord::AdminCreated(user.clone())];
    changes.extend(first_decoy_key(stored, &request.decoy_key));
    let is_new = credential_count(stored, user) == 0;
    if is_new {
        for (mechanism, credential) in ScramMechanism::ALL.into_iter().zip(&request.credentials) {
            changes.push(CredentialRecord::ScramChanged {
                user: user.clone(),
                mechanism,
                credential: Some(credential.clone()),
            });
        }
    }
    records.extend(changes.into_iter().map(MetadataRecord::Credential));
    Ok(is_new)
}

/// Creates, renews or removes tokens. Returns the token's expiry, or the current time after a removal.
pub(super) fn alter_token(
    image: &MetadataImage,
    request: &AlterToken,
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Timestamp> {
    let stored = image.credentials();
    let now = request.now;
    let mut write = |record| records.push(MetadataRecord::Credential(record));
    match &request.change {
        TokenChange::Create(token) => {
            check_limits(stored, token)?;
            write(CredentialRecord::TokenChanged(Arc::clone(token)));
            Ok(token.expiry)
        }
        TokenChange::SetExpiry {
            hmac_digest,
            principal,
            expiry,
        } => {
            // The comparison need not be constant-time: timing can reveal only a digest, which is not a credential.
            let token = stored.tokens().find(|t| t.hmac_digest == *hmac_digest);
            let token = token.ok_or(ApiError::bare(ErrorCode::DelegationTokenNotFound))?;
            if !token.is_managed_by(principal) {
                return Err(ApiError::bare(ErrorCode::DelegationTokenOwnerMismatch));
            }
            let Some(expiry) = expiry else {
                write(CredentialRecord::TokenRemoved(token.id.clone()));
                return Ok(now);
            };
            if token.is_expired(now) {
                return Err(ApiError::bare(ErrorCode::DelegationTokenExpired));
            }
            let expiry = token.max.min(*expiry);
            write(CredentialRecord::TokenChanged(Arc::new(DelegationToken {
                expiry,
                ..token.clone()
            })));
            Ok(expiry)
        }
        TokenChange::RemoveExpired => {
            let expired = stored.tokens().filter(|token| token.is_expired(now));
            for token in expired.take(REMOVALS_MAX) {
                write(CredentialRecord::TokenRemoved(token.id.clone()));
            }
            Ok(now)
        }
    }
}

fn check_limits(stored: &Credentials, new: &DelegationToken) -> ItemResult<()> {
    let mut all = 0;
    let mut owned = 0;
    for token in stored.tokens() {
        all += 1;
        owned += usize::from(token.owner == new.owner);
    }
    let principals = [&new.owner, &new.requester]
        .into_iter()
        .chain(&new.renewers);
    let bytes: usize = principals.map(|principal| principal.as_str().len()).sum();
    if all < TOKENS_MAX && owned < TOKENS_PER_OWNER_MAX && bytes <= PRINCIPAL_BYTES_MAX {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::PolicyViolation,
        format!(
            "The limits are {TOKENS_MAX} delegation tokens, {TOKENS_PER_OWNER_MAX} for one owner, \
             and {PRINCIPAL_BYTES_MAX} bytes of principals in one token."
        ),
    ))
}
