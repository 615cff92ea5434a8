//! DescribeUserScramCredentials: v0. The mechanisms and iteration counts of users.
//!
//! Behaviour: without names, all users are listed. Results are ordered by name.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, Credentials, ScramMechanism};
use chronik_protocol::generated::DescribeUserScramCredentialsRequest as Request;
use chronik_protocol::generated::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse as Response,
    DescribeUserScramCredentialsResult as UserResult,
};
use chronik_types::ErrorCode;

use super::super::{Access, Context, Handled, Handler, message};

pub(in crate::api) struct DescribeUserScramCredentials;

impl Handler for DescribeUserScramCredentials {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> =
        Access::cluster(AclOperation::Describe, |_, _, error| Response {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..Response::default()
        });

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        // Wait for current metadata, because the client may have just changed a user through another node.
        context.node.wait_for_read_barrier().await;
        let image = context.node.image();
        let stored = image.credentials();
        let mut mentions: BTreeMap<&str, usize> = BTreeMap::new();
        for user in request.users.iter().flatten() {
            *mentions.entry(&user.name).or_default() += 1;
        }
        if mentions.is_empty() {
            let all = ScramMechanism::ALL.map(|mechanism| stored.users(mechanism));
            mentions.extend(all.into_iter().flatten().map(|(user, _)| (user, 1)));
        }
        let results = mentions.into_iter().map(|(user, mentions)| {
            let mut result = UserResult {
                user: user.into(),
                ..UserResult::default()
            };
            match describe(stored, user, mentions) {
                Ok(infos) => result.credential_infos = infos,
                Err(error) => {
                    result.error_code = error.code.code();
                    result.error_message = message(error.message);
                }
            }
            result
        });
        Response {
            results: results.collect(),
            ..Response::default()
        }
        .into()
    }
}

fn describe(
    stored: &Credentials,
    user: &str,
    mentions: usize,
) -> Result<Vec<CredentialInfo>, ApiError> {
    if mentions > 1 {
        let text = "Cannot describe SCRAM credentials for the same user twice in a single request";
        return Err(ApiError::new(
            ErrorCode::DuplicateResource,
            format!("{text}: {user}"),
        ));
    }
    let infos = ScramMechanism::ALL.into_iter().filter_map(|mechanism| {
        Some(CredentialInfo {
            mechanism: mechanism as i8,
            iterations: stored.scram(user, mechanism)?.iterations,
        })
    });
    let infos: Vec<_> = infos.collect();
    if infos.is_empty() {
        let text = format!("Attempt to describe a user credential that does not exist: {user}");
        return Err(ApiError::new(ErrorCode::ResourceNotFound, text));
    }
    Ok(infos)
}
