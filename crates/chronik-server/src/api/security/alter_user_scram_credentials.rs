//! AlterUserScramCredentials: v0. Sets and deletes SCRAM credentials.
//!
//! Behaviour: this node derives the stored keys, so the salted password never leaves the node. As in Kafka, a request
//! may name each user only once. Unlike in Kafka, a change may also delete the user's credential for the other SCRAM
//! mechanism. This happens if that credential would keep a revoked password valid: see [`leftovers`]. A restore sends
//! the stored keys directly, in Chronik's own tagged fields. The last admin cannot delete its last credential.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_controller::{
    AlterScramCredentials, ApiError, ItemResult, MAX_RECORDS_PER_USER_REQUEST, ScramAlteration,
    ScramMechanism,
};
use chronik_protocol::generated::AlterUserScramCredentialsRequest as Request;
use chronik_protocol::generated::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse as Response, AlterUserScramCredentialsResult as UserResult,
};
use chronik_security::audit::Caller;
use chronik_security::sasl::keys;
use chronik_settings::sasl::Mechanism;
use chronik_types::{CollectBTree, ErrorCode, Principal};

use super::super::{Access, Context, Handled, Handler, message};

/// How long to wait for the controller. The request has no timeout field, so this is the default request timeout of
/// Kafka's clients.
const TIMEOUT_MS: i32 = 30_000;
/// The maximum length of a salt. A limit is needed because salts are sent before authentication: any client gets a
/// user's salt by starting a login with that user's name. The decoy salts for unknown users also imitate the length of
/// real salts.
const SALT_BYTES_MAX: usize = 1024;

pub(in crate::api) struct AlterUserScramCredentials;

impl Handler for AlterUserScramCredentials {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::cluster(AclOperation::Alter, |_, request, error| {
        failed(request, &error)
    });

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let results = match alter(&context, &request).await {
            Ok(results) => results,
            Err(error) => return failed(&request, &error).into(),
        };
        let results = results.into_iter();
        Response {
            results: results.map(|(user, r)| result(&user, r.err())).collect(),
            ..Response::default()
        }
        .into()
    }
}

async fn alter(context: &Context, request: &Request) -> ItemResult<Vec<(String, ItemResult<()>)>> {
    if request.deletions.len() + request.upsertions.len() > MAX_RECORDS_PER_USER_REQUEST {
        let text = "The request alters too many credentials; split it.";
        return Err(ApiError::new(ErrorCode::PolicyViolation, text));
    }
    if request
        .upsertions
        .iter()
        .any(|upsertion| upsertion.salt.len() > SALT_BYTES_MAX)
    {
        let text = format!("A salt is longer than {SALT_BYTES_MAX} bytes.");
        return Err(ApiError::new(ErrorCode::UnacceptableCredential, text));
    }
    let has_wrong_keys = request.upsertions.iter().any(|new| {
        let digest_bytes = match ScramMechanism::from_code(new.mechanism) {
            Some(ScramMechanism::Sha512) => 64,
            Some(ScramMechanism::Sha256) | None => 32,
        };
        ![[0; 2], [digest_bytes; 2]].contains(&[new.stored_key.len(), new.server_key.len()])
    });
    if has_wrong_keys {
        let text = "A stored key or a server key does not have the length of its mechanism's hash.";
        return Err(ApiError::new(ErrorCode::UnacceptableCredential, text));
    }
    let deletions = request.deletions.iter().map(|deletion| ScramAlteration {
        user: deletion.name.to_string(),
        mechanism: ScramMechanism::from_code(deletion.mechanism),
        credential: None,
    });
    let upsertions = request.upsertions.iter().map(|new| {
        let mechanism = ScramMechanism::from_code(new.mechanism);
        let derive = |of| {
            let mut credential =
                keys::credential(of, &new.salted_password, &new.salt, new.iterations);
            if !new.stored_key.is_empty() {
                credential.stored_key.0 = new.stored_key.to_vec();
                credential.server_key.0 = new.server_key.to_vec();
            }
            credential
        };
        ScramAlteration {
            user: new.name.to_string(),
            mechanism,
            credential: mechanism.map(derive),
        }
    });
    let alterations: Vec<_> = deletions.chain(upsertions).collect();
    // A user's credential for the other SCRAM mechanism may have to be deleted too, in a separate change. If the
    // request deletes a credential, delete the other credential first. Should the requested deletion then fail, the
    // client retries it, so no credential is left behind. If the request sets a password, delete the other credential
    // last, so that nothing is deleted when the new password is refused.
    let before = leftovers(context, &alterations, false);
    let mut after = leftovers(context, &alterations, true);
    if deletes_last_admin(context, alterations.iter().chain(&before)) {
        let text = "This is the last admin with a password; create another one first.";
        return Err(ApiError::new(ErrorCode::PolicyViolation, text));
    }
    if !before.is_empty() {
        submit(context, before).await?;
    }
    let results = submit(context, alterations).await?;
    let changed = results.iter().filter(|(_, result)| result.is_ok());
    let changed = changed
        .map(|(user, _)| user.as_str())
        .collect_btree::<BTreeSet<_>>();
    after.retain(|leftover| changed.contains(leftover.user.as_str()));
    if !after.is_empty() {
        submit(context, after).await?;
    }
    Ok(results)
}

/// Whether the caller deletes a credential of its own, and no user with a password could alter the cluster afterwards.
/// A deletion of other users is safe, because the caller stays an admin.
fn deletes_last_admin<'a>(
    context: &Context,
    alterations: impl Iterator<Item = &'a ScramAlteration>,
) -> bool {
    let deleted: BTreeSet<_> = alterations
        .filter(|alteration| alteration.credential.is_none())
        .filter_map(|deletion| Some((deletion.user.as_str(), deletion.mechanism?)))
        .collect_btree();
    if deleted
        .iter()
        .all(|(user, _)| context.principal != Principal::user(user))
    {
        return false;
    }
    let sasl = &context.node.config.sasl;
    let image = context.node.image();
    let stored = image.credentials();
    let logs_in = |user: &str, mechanism| {
        let mut listeners = sasl.listeners.values();
        !deleted.contains(&(user, mechanism))
            && listeners.any(|listener| {
                sasl.password_mechanisms(listener, stored, user)
                    .contains(&mechanism)
            })
    };
    let is_admin = |user: &str| {
        let principal = &Principal::user(user);
        let caller = Caller {
            principal,
            ..context.caller()
        };
        context
            .node
            .may(caller, AclOperation::Alter, Resource::CLUSTER)
    };
    let has_stored_admin = ScramMechanism::ALL.into_iter().any(|mechanism| {
        let mut users = stored.users(mechanism);
        users.any(|(user, _)| logs_in(user, mechanism) && is_admin(user))
    });
    let mut configured = sasl
        .listeners
        .values()
        .flat_map(|listener| listener.plain_users.keys());
    !has_stored_admin && !configured.any(|user| is_admin(user))
}

/// Finds the credentials that would keep a revoked password valid, and returns the changes that delete them. When the
/// request changes a user's credential for one SCRAM mechanism, the candidate is that user's credential for the other
/// mechanism. `of_upsertions` selects the changes to consider: the request's upsertions if true, and its deletions if
/// false.
fn leftovers(
    context: &Context,
    alterations: &[ScramAlteration],
    of_upsertions: bool,
) -> Vec<ScramAlteration> {
    let sasl = &context.node.config.sasl;
    let image = context.node.image();
    let stored = image.credentials();
    let mut named: BTreeMap<&str, usize> = BTreeMap::new();
    for alteration in alterations {
        *named.entry(&alteration.user).or_default() += 1;
    }
    let is_enabled = |mechanism: Mechanism| sasl.listeners.values().any(|own| own.has(mechanism));
    let has_scram = |of: ScramMechanism| is_enabled(Mechanism::Scram(of));
    let is_plain_alone =
        is_enabled(Mechanism::Plain) && !ScramMechanism::ALL.into_iter().any(has_scram);
    let changes = alterations
        .iter()
        .filter(|alteration| alteration.credential.is_some() == of_upsertions);
    let leftovers = changes.filter_map(|change| {
        let user = &change.user;
        let changed = change.mechanism?;
        let other = ScramMechanism::ALL.into_iter().find(|of| *of != changed)?;
        stored.scram(user, other)?;
        let is_leftover = match stored.scram(user, changed) {
            Some(_) => is_plain_alone || (has_scram(changed) && !has_scram(other)),
            // The user has no credential for this mechanism yet. If only PLAIN is enabled, logins would ignore a new
            // SHA-256 credential and keep checking the old SHA-512 credential, so the old credential is deleted. The
            // exception is a caller who changes their own password, because the deletion would close the caller's
            // connection.
            None => {
                of_upsertions
                    && is_plain_alone
                    && changed == ScramMechanism::Sha256
                    && context.principal != Principal::user(user)
            }
        };
        // Skip a user that is named twice, because the controller refuses its changes.
        (is_leftover && named[user.as_str()] == 1).then(|| ScramAlteration {
            user: user.clone(),
            mechanism: Some(other),
            credential: None,
        })
    });
    leftovers.collect()
}

async fn submit(
    context: &Context,
    alterations: Vec<ScramAlteration>,
) -> ItemResult<Vec<(String, ItemResult<()>)>> {
    let request = AlterScramCredentials {
        alterations,
        decoy_key: keys::new_decoy_key(),
    };
    context.submit(request, TIMEOUT_MS).await
}

fn failed(request: &Request, error: &ApiError) -> Response {
    let deleted = request.deletions.iter().map(|item| item.name.as_str());
    let set = request.upsertions.iter().map(|item| item.name.as_str());
    let users = deleted
        .chain(set)
        .collect_btree::<BTreeSet<_>>()
        .into_iter();
    Response {
        results: users
            .map(|user| result(user, Some(error.clone())))
            .collect(),
        ..Response::default()
    }
}

fn result(user: &str, error: Option<ApiError>) -> UserResult {
    let error = error.unwrap_or(ApiError::bare(ErrorCode::None));
    UserResult {
        user: user.into(),
        error_code: error.code.code(),
        error_message: message(error.message),
    }
}
