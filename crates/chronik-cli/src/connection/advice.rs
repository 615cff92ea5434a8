//! Advice on what to change after a failed TLS handshake, a failed login or a denied request.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use chronik_client::{ClientError, Sasl, SecurityError};
use chronik_controller::table::NEEDS_READ;
use chronik_io::sync::Mutex;
use chronik_protocol::ApiKey;
use chronik_types::ErrorCode;
use chronik_types::words::shell_word;

/// The user names with which this command has logged in. `None` stands for a login that does not reveal its principal.
static USERS: LazyLock<Mutex<BTreeSet<Option<String>>>> = LazyLock::new(Mutex::default);

/// Remembers a login, so that the advice after a denial can name the user.
pub(super) fn note_login(sasl: Option<&Sasl>) {
    let user = match sasl {
        Some(
            Sasl::Plain { user, .. }
            | Sasl::Scram {
                user,
                is_delegation_token: false,
                ..
            },
        ) => Some(user.clone()),
        Some(_) | None => None,
    };
    USERS.lock().insert(user);
}

/// Formats a security error with advice. Returns `None` for other errors.
pub(crate) fn explain(error: &ClientError) -> Option<String> {
    match error.root() {
        root @ ClientError::Security { error, .. } => Some(
            remedy(error).map_or_else(|| root.to_string(), |remedy| format!("{root}: {remedy}")),
        ),
        ClientError::Refused {
            subject,
            code,
            message: Some(message),
            ..
        } if message == NEEDS_READ => {
            let advice = missing(
                "read",
                &format!("topic {subject}"),
                &format!("--topic {subject}"),
            );
            Some(format!(
                "a table shows the records, and this user is {advice} ({code})"
            ))
        }
        ClientError::Refused {
            api, subject, code, ..
        } => Some(format!("{} ({code})", refusal(*api, subject, *code)?)),
        _ => None,
    }
}

/// Like [`explain`], but for a group member that was denied access to its group. The advice always names the Read
/// permission, because a member needs Read even if the denied request needs only Describe.
pub(crate) fn explain_to_member(error: &ClientError, group: &str) -> Option<String> {
    let code = ErrorCode::GroupAuthorizationFailed;
    let advice = refusal(ApiKey::JoinGroup, group, code).filter(|_| error.code() == Some(code));
    advice.map(|advice| format!("{advice} ({code})"))
}

fn remedy(error: &SecurityError) -> Option<&'static str> {
    Some(match error {
        SecurityError::TlsRequired => {
            "pass --tls-ca FILE (or --tls for a public CA), --profile NAME or --command-config FILE"
        }
        SecurityError::TlsNotEnabled => "connect to its TLS port, or remove the TLS options",
        SecurityError::UntrustedCertificate => "pass the cluster's CA with --tls-ca FILE",
        SecurityError::WrongHostName(_) => {
            "connect by a name in the certificate, or issue one for the broker's advertised host"
        }
        SecurityError::InvalidCertificate(_) => {
            "replace that certificate, or correct this machine's clock"
        }
        SecurityError::ClientCertificateRequired => "pass --tls-cert FILE and --tls-key FILE",
        SecurityError::ClientCertificateRejected(_) => {
            "pass --tls-cert FILE with an unexpired certificate from a CA that the broker trusts"
        }
        SecurityError::Tls(_) => {
            "check that the port has TLS 1.2 or 1.3, and whether it requires --tls-cert FILE"
        }
        SecurityError::SaslRequired(_) => {
            "pass --sasl-username NAME (or --sasl-token-file FILE), --profile NAME or --command-config FILE"
        }
        SecurityError::SaslNotEnabled => "connect to its SASL port, or remove the SASL options",
        SecurityError::MechanismNotEnabled { .. } => "choose one with --sasl-mechanism",
        SecurityError::LoginRejected { user: Some(_), .. } => {
            "check the user name, the password and --sasl-mechanism"
        }
        SecurityError::LoginRejected { user: None, .. } => {
            "check the token's expiry, issuer and audience"
        }
        // No remedy is added here, because each token source already includes its own advice in the error.
        SecurityError::NoToken(_) => return None,
        SecurityError::InvalidServerSignature | SecurityError::Sasl(_) => {
            "check that the address belongs to your cluster"
        }
    })
}

fn refusal(api: ApiKey, subject: &str, code: ErrorCode) -> Option<String> {
    let (kind, operation) = match code {
        ErrorCode::TopicAuthorizationFailed => ("topic", topic_operation(api)),
        ErrorCode::GroupAuthorizationFailed => ("group", group_operation(api)),
        ErrorCode::TransactionalIdAuthorizationFailed => {
            let operation = match api {
                ApiKey::FindCoordinator | ApiKey::DescribeTransactions => "describe",
                _ => "write",
            };
            let resource = format!("transactional id {subject}");
            return Some(missing(
                operation,
                &resource,
                &format!("--transactional-id {}", shell_word(subject)),
            ));
        }
        // Suggest Write on a topic instead of a cluster ACL, because Write on any topic is enough to get a producer id.
        ErrorCode::ClusterAuthorizationFailed if api == ApiKey::InitProducerId => {
            return Some(missing("write", "any topic", "--topic TOPIC"));
        }
        ErrorCode::ClusterAuthorizationFailed => {
            return Some(missing(cluster_operation(api), "the cluster", "--cluster"));
        }
        ErrorCode::DelegationTokenAuthorizationFailed => {
            let flag = "--user-principal User:OWNER";
            return Some(missing("create-tokens", "the token's owner", flag));
        }
        _ => return disabled(code).map(str::to_owned),
    };
    let topic = subject.rsplit_once('-').map_or(subject, |(topic, _)| topic);
    let name = match api {
        // For these APIs, the error's `subject` is a partition (`topic-N`), so use only its topic name.
        ApiKey::Produce | ApiKey::Fetch | ApiKey::ListOffsets | ApiKey::DeleteRecords => topic,
        ApiKey::OffsetCommit
        | ApiKey::OffsetFetch
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge
        | ApiKey::AlterShareGroupOffsets
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::DescribeShareJobs
        | ApiKey::AlterShareJobs
            if kind == "topic" =>
        {
            topic
        }
        ApiKey::OffsetCommit | ApiKey::ShareFetch | ApiKey::ShareAcknowledge => "",
        // For these APIs, the error's `subject` is the group even if access to a topic was denied, so the topic's name
        // is unknown.
        ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareGroupDescribe
        | ApiKey::StreamsGroupDescribe
            if kind == "topic" =>
        {
            ""
        }
        _ => subject,
    };
    let (resource, name) = match name {
        "" => (format!("the {kind}"), "NAME"),
        name => (format!("{kind} {name}"), name),
    };
    Some(missing(
        operation,
        &resource,
        &format!("--{kind} {}", shell_word(name)),
    ))
}

/// Formats the advice for a missing ACL, with the command that adds it. If the user is not known, the placeholder
/// `<PRINCIPAL>` deliberately fails in a shell, so that pasting the command unchanged cannot grant the permission to a
/// user named after the placeholder.
fn missing(operation: &str, resource: &str, flag: &str) -> String {
    let users = USERS.lock();
    let principal = match users.first() {
        Some(Some(user)) if users.len() == 1 => shell_word(format!("User:{user}")),
        Some(_) | None => "<PRINCIPAL>".to_owned(),
    };
    format!(
        "not authorized for {operation} on {resource}: an administrator can allow it with `chronik acl add \
         --principal {principal} --operation {operation} {flag}`"
    )
}

fn disabled(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::SecurityDisabled => Some(
            "the cluster has no authorizer: set \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer on every node",
        ),
        ErrorCode::DelegationTokenAuthDisabled => Some(
            "delegation tokens are disabled: set the same delegation.token.secret.key on every node",
        ),
        ErrorCode::DelegationTokenRequestNotAllowed => Some(
            "managing delegation tokens needs a login with a password, an application's OAuth token or a client \
             certificate",
        ),
        _ => None,
    }
}

fn topic_operation(api: ApiKey) -> &'static str {
    match api {
        ApiKey::Produce | ApiKey::AddPartitionsToTxn => "write",
        ApiKey::Fetch
        | ApiKey::OffsetCommit
        | ApiKey::OffsetDelete
        | ApiKey::TxnOffsetCommit
        | ApiKey::DescribeProducers
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge
        | ApiKey::AlterShareGroupOffsets
        | ApiKey::AlterShareJobs
        | ApiKey::DeleteShareGroupOffsets => "read",
        ApiKey::CreateTopics => "create",
        ApiKey::DeleteTopics | ApiKey::EraseTableRows | ApiKey::DeleteRecords => "delete",
        ApiKey::CreatePartitions => "alter",
        ApiKey::DescribeConfigs => "describe-configs",
        ApiKey::IncrementalAlterConfigs => "alter-configs",
        _ => "describe",
    }
}

fn group_operation(api: ApiKey) -> &'static str {
    match api {
        ApiKey::JoinGroup
        | ApiKey::SyncGroup
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::OffsetCommit
        | ApiKey::AddOffsetsToTxn
        | ApiKey::TxnOffsetCommit
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareFetch
        | ApiKey::ShareAcknowledge
        | ApiKey::AlterShareJobs
        | ApiKey::AlterShareGroupOffsets => "read",
        ApiKey::DeleteGroups | ApiKey::OffsetDelete | ApiKey::DeleteShareGroupOffsets => "delete",
        ApiKey::DescribeConfigs => "describe-configs",
        ApiKey::IncrementalAlterConfigs => "alter-configs",
        _ => "describe",
    }
}

fn cluster_operation(api: ApiKey) -> &'static str {
    match api {
        ApiKey::DescribeConfigs | ApiKey::DescribeClientQuotas => "describe-configs",
        ApiKey::IncrementalAlterConfigs | ApiKey::AlterClientQuotas => "alter-configs",
        api if ["Describe", "List"]
            .iter()
            .any(|verb| api.to_string().starts_with(verb)) =>
        {
            "describe"
        }
        _ => "alter",
    }
}
