//! SCRAM credentials and delegation tokens.
//!
//! A password is salted and hashed here, so the broker never receives it.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated as m;
use chronik_types::{CollectBTree, Principal, Timestamp};
use m::alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
use m::create_delegation_token_request::CreatableRenewers;
use m::describe_delegation_token_response::DescribedDelegationToken;

use super::Client;
use super::admin::first;
use crate::security::scram;
use crate::{ClientError, ScramMechanism, Secret};

/// The iteration count of each SCRAM credential of a user.
pub type ScramCredentials = BTreeMap<ScramMechanism, i32>;

/// The values that a server stores for a user's password.
#[derive(Clone, Copy)]
pub struct StoredCredential<'a> {
    /// The user's name.
    pub user: &'a str,
    /// Kafka's code for the SCRAM mechanism.
    pub mechanism: i8,
    /// The iteration count of the key derivation.
    pub iterations: i32,
    /// The salt of the key derivation.
    pub salt: &'a [u8],
    /// The key that verifies a client's proof.
    pub stored_key: &'a [u8],
    /// The key that signs the server's final message.
    pub server_key: &'a [u8],
}

/// A delegation token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelegationToken {
    /// The token id, which is the user name when logging in with the token.
    pub id: String,
    /// The token's HMAC in Base64, which is the password when logging in with the token.
    pub hmac: Secret,
    /// The principal of a client that logs in with the token.
    pub owner: String,
    /// The other principals that may renew the token.
    pub renewers: Vec<String>,
    /// When the token expires unless it is renewed.
    pub expires: Timestamp,
    /// The latest expiry time that a renewal can set.
    pub expires_max: Timestamp,
}

impl Client {
    /// All users that have a SCRAM credential.
    pub fn users(&self) -> BoxFuture<'_, Result<BTreeMap<String, ScramCredentials>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::DescribeUserScramCredentials;
            // Request all users with an empty list rather than a null list, because Kafka sends no response at all if
            // it denies a request with a null list.
            let request = m::DescribeUserScramCredentialsRequest {
                users: Some(Vec::new()),
            };
            self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(api, "", response.error_code, message)?;
                let mut users = BTreeMap::new();
                for result in &response.results {
                    let message = result.error_message.as_deref();
                    ClientError::check(api, &result.user, result.error_code, message)?;
                    let credentials = ScramMechanism::ALL.into_iter().filter_map(|mechanism| {
                        let mut infos = result.credential_infos.iter();
                        let info = infos.find(|info| info.mechanism == mechanism as i8)?;
                        Some((mechanism, info.iterations))
                    });
                    users.insert(result.user.to_string(), credentials.collect_btree());
                }
                Ok(users)
            })
            .await
        })
    }

    /// Creates or replaces one credential of a user. Kafka allows only one change per user in a request.
    pub fn set_credential<'a>(
        &'a self,
        user: &'a str,
        mechanism: ScramMechanism,
        password: &'a Secret,
        iterations: NonZeroU32,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            if chronik_io::text::is_placeholder(password.expose().as_bytes()) {
                return Err(ClientError::Options(
                    "the password is an unexpanded placeholder such as ${NAME}, so it was not set",
                ));
            }
            let salt = scram::random_text();
            let upsertion = ScramCredentialUpsertion {
                name: user.into(),
                mechanism: mechanism as i8,
                iterations: i32::try_from(iterations.get()).unwrap_or(i32::MAX),
                salted_password: mechanism.salt(password, salt.as_bytes(), iterations).into(),
                salt: salt.into(),
                ..ScramCredentialUpsertion::default()
            };
            let request = m::AlterUserScramCredentialsRequest {
                deletions: Vec::new(),
                upsertions: vec![upsertion],
            };
            self.alter_credential(user, &request).await
        })
    }

    /// Creates or replaces one credential for each of these users, from stored keys instead of passwords. The server
    /// must support level 11 of `chronik.version`. The request also contains a random placeholder password. A server
    /// without that level would ignore the keys and store the placeholder.
    pub fn set_stored_credentials<'a>(
        &'a self,
        credentials: &'a [StoredCredential<'a>],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let upsertions = credentials
                .iter()
                .map(|credential| ScramCredentialUpsertion {
                    name: credential.user.into(),
                    mechanism: credential.mechanism,
                    iterations: credential.iterations,
                    salt: credential.salt.to_vec().into(),
                    salted_password: scram::random_text().into(),
                    stored_key: credential.stored_key.to_vec().into(),
                    server_key: credential.server_key.to_vec().into(),
                });
            let request = m::AlterUserScramCredentialsRequest {
                deletions: Vec::new(),
                upsertions: upsertions.collect(),
            };
            self.try_any(&request, |response| {
                response.results.iter().try_for_each(|result| {
                    let api = ApiKey::AlterUserScramCredentials;
                    let message = result.error_message.as_deref();
                    ClientError::check(api, &result.user, result.error_code, message)
                })
            })
            .await
        })
    }

    /// Deletes one credential of a user.
    pub fn delete_credential<'a>(
        &'a self,
        user: &'a str,
        mechanism: ScramMechanism,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = m::AlterUserScramCredentialsRequest {
                deletions: vec![ScramCredentialDeletion {
                    name: user.into(),
                    mechanism: mechanism as i8,
                }],
                upsertions: Vec::new(),
            };
            self.alter_credential(user, &request).await
        })
    }

    async fn alter_credential(
        &self,
        user: &str,
        request: &m::AlterUserScramCredentialsRequest,
    ) -> Result<(), ClientError> {
        let api = ApiKey::AlterUserScramCredentials;
        self.try_any(request, |response| {
            let result = first(api, user, response.results)?;
            let message = result.error_message.as_deref();
            ClientError::check(api, user, result.error_code, message)
        })
        .await
    }

    /// Creates a token for `owner`, or for the client's own principal.
    pub fn create_token<'a>(
        &'a self,
        owner: Option<&'a Principal>,
        renewers: &'a [Principal],
        lifetime_max: Option<Duration>,
    ) -> BoxFuture<'a, Result<DelegationToken, ClientError>> {
        Box::pin(async move {
            let renewer = |principal: &Principal| CreatableRenewers {
                principal_type: principal.principal_type().into(),
                principal_name: principal.name().into(),
            };
            let mut request = m::CreateDelegationTokenRequest {
                renewers: renewers.iter().map(renewer).collect(),
                max_lifetime_ms: millis(lifetime_max),
                ..Default::default()
            };
            if let Some(owner) = owner {
                request.owner_principal_type = Some(owner.principal_type().into());
                request.owner_principal_name = Some(owner.name().into());
            }
            self.try_any(&request, |response| {
                ClientError::check(ApiKey::CreateDelegationToken, "", response.error_code, None)?;
                Ok(DelegationToken {
                    id: response.token_id.to_string(),
                    hmac: Secret::new(&BASE64.encode(&response.hmac)),
                    owner: format!("{}:{}", response.principal_type, response.principal_name),
                    renewers: renewers.iter().map(ToString::to_string).collect(),
                    expires: Timestamp::from_millis(response.expiry_timestamp_ms),
                    expires_max: Timestamp::from_millis(response.max_timestamp_ms),
                })
            })
            .await
        })
    }

    /// The tokens that the client's principal may describe.
    pub fn tokens(&self) -> BoxFuture<'_, Result<Vec<DelegationToken>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::DescribeDelegationToken;
            let request = m::DescribeDelegationTokenRequest { owners: None };
            self.try_any(&request, |response| {
                ClientError::check(api, "", response.error_code, None)?;
                Ok(response.tokens.iter().map(described).collect())
            })
            .await
        })
    }

    /// Extends a token by the broker's `delegation.token.expiry.time.ms`; returns its new expiry.
    pub fn renew_token<'a>(
        &'a self,
        token: &'a DelegationToken,
    ) -> BoxFuture<'a, Result<Timestamp, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::RenewDelegationToken;
            let request = m::RenewDelegationTokenRequest {
                hmac: hmac_bytes(token),
                renew_period_ms: millis(None),
            };
            self.try_any(&request, |response| {
                ClientError::check(api, &token.id, response.error_code, None)?;
                Ok(Timestamp::from_millis(response.expiry_timestamp_ms))
            })
            .await
        })
    }

    /// Expires a token at once.
    pub fn expire_token<'a>(
        &'a self,
        token: &'a DelegationToken,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let api = ApiKey::ExpireDelegationToken;
            let request = m::ExpireDelegationTokenRequest {
                hmac: hmac_bytes(token),
                expiry_time_period_ms: millis(None),
            };
            self.try_any(&request, |response| {
                ClientError::check(api, &token.id, response.error_code, None)
            })
            .await
        })
    }
}

fn described(token: &DescribedDelegationToken) -> DelegationToken {
    let renewers = token.renewers.iter();
    let renewers = renewers.map(|r| format!("{}:{}", r.principal_type, r.principal_name));
    DelegationToken {
        id: token.token_id.to_string(),
        hmac: Secret::new(&BASE64.encode(&token.hmac)),
        owner: format!("{}:{}", token.principal_type, token.principal_name),
        renewers: renewers.collect(),
        expires: Timestamp::from_millis(token.expiry_timestamp),
        expires_max: Timestamp::from_millis(token.max_timestamp),
    }
}

/// Decodes a token's HMAC. An HMAC that is not valid Base64 becomes empty, and so matches no token.
fn hmac_bytes(token: &DelegationToken) -> Bytes {
    let decoded = BASE64.decode(token.hmac.expose());
    decoded.unwrap_or_default().into()
}

/// Converts a period to milliseconds for a request. `None` becomes -1, which selects the broker's default.
fn millis(period: Option<Duration>) -> i64 {
    let millis = |period: Duration| i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
    period.map_or(-1, millis)
}
