//! AlterSecurity: v0, a Chronik extension. Disables protections of the cluster, and closes the connections that have
//! logged in with a user's former passwords.
//!
//! Behaviour: a request without changes only checks that the cluster supports the API. Disconnecting a user also
//! removes its delegation tokens, because a client with the former password could have created them.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::protections::{Protection, Protections};
use chronik_controller::{
    AlterToken, ApiError, ConfigAlteration, IncrementalAlterConfigs, ItemResult, TokenChange,
    disconnects,
};
use chronik_protocol::generated::{
    AlterSecurityRequest as Request, AlterSecurityResponse as Response,
};
use chronik_types::{ChronikVersion, ErrorCode, Principal};

use super::super::config_resource::invalid;
use super::super::{Access, Context, Handled, Handler, message};

const TIMEOUT_MS: i32 = 20_000;

pub(in crate::api) struct AlterSecurity;

impl Handler for AlterSecurity {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> =
        Access::cluster(AclOperation::Alter, |_, _, error| failed(error));

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let altered = Box::pin(alter(&context, &request)).await;
        altered.map_or_else(failed, |()| Response::default()).into()
    }
}

async fn alter(context: &Context, request: &Request) -> ItemResult<()> {
    let node = &context.node;
    if let Some(old) = node
        .image()
        .running_node_without(ChronikVersion::SafeDefaults)
    {
        let text = format!("Node {old} runs a release before 0.8.0; upgrade it first.");
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
    }
    let protection = |name: &str| {
        let known = Protection::by_name(name).filter(|p| Protection::OPTIONAL.contains(p));
        known.ok_or_else(|| invalid("The request names an unknown protection."))
    };
    let disabled = request.disable.iter().map(|name| protection(name));
    let disabled: Protections = disabled.collect::<Result<_, _>>()?;
    if !disabled.0.is_empty() {
        let names = Vec::from_iter(disabled.optional_names()).join(", ");
        submit(context, &format!("disable {names}"), disabled.removal()).await?;
    }
    match request.disconnect_user.as_deref() {
        Some(user) => disconnect(context, user).await,
        None => Ok(()),
    }
}

async fn disconnect(context: &Context, user: &str) -> ItemResult<()> {
    let node = &context.node;
    let image = node.image();
    let mut mechanisms = chronik_controller::ScramMechanism::ALL.into_iter();
    if mechanisms.all(|mechanism| image.credentials().scram(user, mechanism).is_none()) {
        let text = "The user has no password.";
        return Err(ApiError::new(ErrorCode::ResourceNotFound, text));
    }
    let owner = Principal::user(user);
    let change = format!("disconnect {owner}");
    submit(context, &change, disconnects::request(user)).await?;
    let image = node.image();
    for token in image.credentials().tokens().filter(|t| t.owner == owner) {
        let request = AlterToken {
            now: node.env.clock.wall(),
            change: TokenChange::SetExpiry {
                hmac_digest: token.hmac_digest.clone(),
                principal: owner.clone(),
                expiry: None,
            },
        };
        match context.submit(request, TIMEOUT_MS).await? {
            Err(error) if error.code != ErrorCode::DelegationTokenNotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// Submits a change of the metadata log's configuration, which the audit log shows as `change`.
async fn submit(context: &Context, change: &str, alteration: ConfigAlteration) -> ItemResult<()> {
    let request = IncrementalAlterConfigs {
        author: None,
        resources: vec![alteration],
        validate_only: false,
    };
    let results = context.node.submit(request, TIMEOUT_MS).await;
    let result = results.and_then(|results| results.into_iter().try_for_each(|(_, result)| result));
    context.audit_change(change, result.as_ref().map_err(|error| error.code).copied());
    result
}

fn failed(error: ApiError) -> Response {
    Response {
        error_code: error.code.code(),
        error_message: message(error.message),
    }
}
