//! CreateDelegationToken: v1-v3, RenewDelegationToken and ExpireDelegationToken: v1-v2, and
//! DescribeDelegationToken: v1-v3 (KIP-48).
//!
//! Behaviour: as in Kafka, the client must be logged in, and must not have logged in with a delegation token.
//! Version notes: v3 can name an owner other than the requester (KIP-373).

use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_controller::acl::{AclOperation, Resource, ResourceType};
use chronik_controller::{AlterToken, DelegationToken, TokenChange};
use chronik_protocol::generated::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use chronik_protocol::generated::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use chronik_security::sasl::keys;
use chronik_settings::sasl::TokenConfig;
use chronik_types::{CollectBTree, ErrorCode, Principal, Timestamp, Uuid};

use super::super::{Access, Context, Handled, Handler};

/// How long to wait for the controller. The requests have no timeout field, so this is the default request timeout of
/// Kafka's clients.
const TIMEOUT_MS: i32 = 30_000;
/// The maximum number of renewers of a token. This limit bounds the size of the request to the controller. The
/// controller separately limits the total length of the renewers' names.
const RENEWERS_MAX: usize = 1000;

pub(in crate::api) struct CreateDelegationToken;

impl Handler for CreateDelegationToken {
    type Request = CreateDelegationTokenRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<CreateDelegationTokenResponse> {
        let requester = &context.principal;
        let kind = request.owner_principal_type.as_deref().unwrap_or_default();
        let owner = match request.owner_principal_name.as_deref() {
            None | Some("") => Ok(requester.clone()),
            Some(name) => user(kind, name),
        };
        let mut response = CreateDelegationTokenResponse {
            issue_timestamp_ms: -1,
            expiry_timestamp_ms: -1,
            max_timestamp_ms: -1,
            ..CreateDelegationTokenResponse::default()
        };
        let shown = owner.as_ref().unwrap_or(requester);
        response.principal_type = shown.principal_type().into();
        response.principal_name = shown.name().into();
        if context.version >= 3 {
            response.token_requester_principal_type = requester.principal_type().into();
            response.token_requester_principal_name = requester.name().into();
        }
        match create(&context, owner, &request).await {
            Ok((token, hmac)) => {
                response.issue_timestamp_ms = token.issued.as_millis();
                response.expiry_timestamp_ms = token.expiry.as_millis();
                response.max_timestamp_ms = token.max.as_millis();
                response.token_id = token.id.as_str().into();
                response.hmac = hmac.into();
            }
            Err(code) => response.error_code = code.code(),
        }
        response.into()
    }
}

async fn create(
    context: &Context,
    owner: Result<Principal, ErrorCode>,
    request: &CreateDelegationTokenRequest,
) -> Result<(Arc<DelegationToken>, Vec<u8>), ErrorCode> {
    check_login(context)?;
    let owner = owner?;
    if owner != context.principal {
        let resource = Resource::new(ResourceType::User, owner.as_str());
        let allowed = context.authorize(AclOperation::CreateTokens, resource);
        allowed.map_err(|_| ErrorCode::DelegationTokenAuthorizationFailed)?;
    }
    if request.renewers.len() > RENEWERS_MAX {
        return Err(ErrorCode::PolicyViolation);
    }
    let renewers = request.renewers.iter();
    let renewers = renewers.map(|renewer| user(&renewer.principal_type, &renewer.principal_name));
    let renewers = renewers.collect::<Result<_, _>>()?;
    let config = config(context)?;
    let id = new_id();
    let hmac = keys::token_hmac(&config.secret, &id);
    let passwords = &context.node.security.sasl.passwords;
    let credentials = passwords.derive_new(STANDARD.encode(&hmac).into()).await;
    let issued = context.node.env.clock.wall();
    let max = after(
        issued,
        capped(request.max_lifetime_ms, config.lifetime_ms_max),
    );
    let description = format!("create delegation token {id} for {owner}");
    let token = Arc::new(DelegationToken {
        id,
        owner,
        requester: context.principal.clone(),
        renewers,
        issued,
        expiry: max.min(after(issued, config.renewal_ms_max)),
        max,
        hmac_digest: keys::token_digest(&hmac),
        credentials,
    });
    let change = TokenChange::Create(Arc::clone(&token));
    let result = submit(context, issued, change).await;
    context.audit_change(&description, result.map(drop));
    result.map(|_| (token, hmac))
}

pub(in crate::api) struct RenewDelegationToken;

impl Handler for RenewDelegationToken {
    type Request = RenewDelegationTokenRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<RenewDelegationTokenResponse> {
        let period = |config: &TokenConfig| capped(request.renew_period_ms, config.renewal_ms_max);
        let result = set_expiry(&context, "renew", &request.hmac, period).await;
        RenewDelegationTokenResponse {
            error_code: result.err().unwrap_or(ErrorCode::None).code(),
            expiry_timestamp_ms: result.map_or(-1, Timestamp::as_millis),
            ..RenewDelegationTokenResponse::default()
        }
        .into()
    }
}

pub(in crate::api) struct ExpireDelegationToken;

impl Handler for ExpireDelegationToken {
    type Request = ExpireDelegationTokenRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=2;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<ExpireDelegationTokenResponse> {
        let period = |_: &TokenConfig| request.expiry_time_period_ms;
        let result = set_expiry(&context, "expire", &request.hmac, period).await;
        ExpireDelegationTokenResponse {
            error_code: result.err().unwrap_or(ErrorCode::None).code(),
            expiry_timestamp_ms: result.map_or(-1, Timestamp::as_millis),
            ..ExpireDelegationTokenResponse::default()
        }
        .into()
    }
}

/// Sets a token to expire after a period in milliseconds. A negative period removes the token.
async fn set_expiry(
    context: &Context,
    verb: &str,
    hmac: &[u8],
    period: impl FnOnce(&TokenConfig) -> i64,
) -> Result<Timestamp, ErrorCode> {
    check_login(context)?;
    let period = period(config(context)?);
    let now = context.node.env.clock.wall();
    let hmac_digest = keys::token_digest(hmac);
    let image = context.node.image();
    let token = image
        .credentials()
        .tokens()
        .find(|token| token.hmac_digest == hmac_digest);
    let id = token.map_or("(unknown)", |token| &token.id);
    let change = TokenChange::SetExpiry {
        hmac_digest,
        principal: context.principal.clone(),
        expiry: (period >= 0).then(|| after(now, period)),
    };
    let result = submit(context, now, change).await;
    context.audit_change(&format!("{verb} delegation token {id}"), result.map(drop));
    result
}

pub(in crate::api) struct DescribeDelegationToken;

impl Handler for DescribeDelegationToken {
    type Request = DescribeDelegationTokenRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<DescribeDelegationTokenResponse> {
        let mut response = DescribeDelegationTokenResponse::default();
        match describe(&context, &request).await {
            Ok(tokens) => response.tokens = tokens,
            Err(code) => response.error_code = code.code(),
        }
        response.into()
    }
}

async fn describe(
    context: &Context,
    request: &DescribeDelegationTokenRequest,
) -> Result<Vec<DescribedDelegationToken>, ErrorCode> {
    check_login(context)?;
    let config = config(context)?;
    context.node.wait_for_read_barrier().await;
    let owners = request.owners.as_ref().map(|owners| {
        let owners = owners.iter();
        let owners = owners.flat_map(|owner| user(&owner.principal_type, &owner.principal_name));
        owners.collect_btree::<std::collections::BTreeSet<_>>()
    });
    let is_requested = |token: &&DelegationToken| {
        let mut principals = [&token.owner, &token.requester]
            .into_iter()
            .chain(&token.renewers);
        owners
            .as_ref()
            .is_none_or(|owners| principals.any(|principal| owners.contains(principal)))
    };
    let is_visible = |token: &&DelegationToken| {
        let itself = Resource::new(ResourceType::DelegationToken, &token.id);
        let owner = Resource::new(ResourceType::User, token.owner.as_str());
        token.is_managed_by(&context.principal)
            || token.requester == context.principal
            || context.may(AclOperation::Describe, itself)
            || context.may(AclOperation::DescribeTokens, owner)
    };
    let image = context.node.image();
    let tokens = image.credentials().tokens();
    let mut tokens: Vec<_> = tokens.filter(is_requested).filter(is_visible).collect();
    tokens.sort_by_key(|token| token.issued);
    let tokens = tokens.into_iter();
    Ok(tokens
        .map(|t| described(t, config, context.version))
        .collect())
}

fn described(
    token: &DelegationToken,
    config: &TokenConfig,
    version: i16,
) -> DescribedDelegationToken {
    let renewer = |renewer: &Principal| DescribedDelegationTokenRenewer {
        principal_type: renewer.principal_type().into(),
        principal_name: renewer.name().into(),
    };
    let requester = Some(&token.requester).filter(|_| version >= 3);
    DescribedDelegationToken {
        principal_type: token.owner.principal_type().into(),
        principal_name: token.owner.name().into(),
        token_requester_principal_type: requester.map_or("", Principal::principal_type).into(),
        token_requester_principal_name: requester.map_or("", Principal::name).into(),
        issue_timestamp: token.issued.as_millis(),
        expiry_timestamp: token.expiry.as_millis(),
        max_timestamp: token.max.as_millis(),
        token_id: token.id.as_str().into(),
        hmac: keys::token_hmac(&config.secret, &token.id).into(),
        renewers: token.renewers.iter().map(renewer).collect(),
    }
}

fn check_login(context: &Context) -> Result<(), ErrorCode> {
    // Refuse anonymous clients and clients that logged in with a delegation token. Also refuse single sign-on users,
    // because a delegation token could stay valid after the user's account is removed.
    if context.principal == Principal::anonymous()
        || context.principal.is_oidc()
        || *context.connection.has_token_login.lock()
    {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    Ok(())
}

fn config(context: &Context) -> Result<&TokenConfig, ErrorCode> {
    let config = context.node.config.sasl.tokens.as_ref();
    config.ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

async fn submit(
    context: &Context,
    now: Timestamp,
    change: TokenChange,
) -> Result<Timestamp, ErrorCode> {
    let submitted = async {
        let request = AlterToken { now, change };
        context.submit(request, TIMEOUT_MS).await?
    };
    submitted.await.map_err(|error| error.code)
}

fn user(principal_type: &str, name: &str) -> Result<Principal, ErrorCode> {
    match principal_type {
        Principal::USER_TYPE => Ok(Principal::user(name)),
        _ => Err(ErrorCode::InvalidPrincipalType),
    }
}

/// A random UUID that does not start with a dash, so that a command line cannot mistake it for an option.
fn new_id() -> String {
    let mut ids = std::iter::repeat_with(|| Uuid::from_random(keys::random()));
    let id = ids.find(|id| !id.starts_with_dash());
    id.expect("the iterator is endless").to_string()
}

/// Caps a requested period at the maximum. A period that is not positive means the maximum.
fn capped(requested_ms: i64, max_ms: i64) -> i64 {
    if requested_ms > 0 {
        requested_ms.min(max_ms)
    } else {
        max_ms
    }
}

const fn after(time: Timestamp, millis: i64) -> Timestamp {
    Timestamp::from_millis(time.as_millis().saturating_add(millis))
}
