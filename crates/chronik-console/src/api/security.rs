//! SCRAM users, ACLs and client quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use axum::http::StatusCode;
use chronik_access::{
    check_deletion, check_new_acl, check_new_user, delete_credentials, remove_rights,
};
use chronik_client::{QuotaEntity, ScramMechanism, Secret};
use chronik_controller::acl::{
    self, AclOperation, PatternType, Permission, ResourceType, Role, WILDCARD, client_operations,
};
use chronik_types::{AclBinding, CollectBTree, ErrorCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Call, Outcome};
use crate::error::ApiError;

/// Kafka's default number of SCRAM iterations.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");

pub(super) async fn users(call: &Call) -> Outcome {
    let users = call.cluster.client.users().await?;
    let items = users.iter().map(|(name, credentials)| {
        let mechanisms: Vec<_> = credentials
            .keys()
            .map(|mechanism| mechanism.name())
            .collect();
        json!({ "name": name, "mechanisms": mechanisms })
    });
    Ok(json!({ "items": items.collect::<Value>() }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Password {
    password: String,
}

pub(super) async fn create_user(call: &Call) -> Outcome {
    let name = call.name()?;
    if call.cluster.client.users().await?.contains_key(&name) {
        let text = format!("user {name} already exists; change its password instead");
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::DuplicateResource.name(),
            text,
        ));
    }
    set_user(call).await
}

/// Sets the password for every SCRAM mechanism, so that no old password remains.
pub(super) async fn set_user(call: &Call) -> Outcome {
    let name = call.name()?;
    if let Err(why) = check_new_user(&name)
        && !call.cluster.client.users().await?.contains_key(&name)
    {
        return Err(ApiError::invalid(why));
    }
    let body: Password = call.body()?;
    if body.password.is_empty() {
        return Err(ApiError::invalid("the password is empty"));
    }
    if chronik_io::text::is_placeholder(body.password.as_bytes()) {
        return Err(ApiError::invalid(
            "the password is an unexpanded placeholder such as ${NAME}",
        ));
    }
    let password = Secret::new(&body.password);
    let client = &call.cluster.client;
    for mechanism in ScramMechanism::ALL {
        client
            .set_credential(&name, mechanism, &password, ITERATIONS)
            .await?;
    }
    Ok(json!({}))
}

pub(super) async fn delete_user(call: &Call) -> Outcome {
    let name = call.name()?;
    let client = &call.cluster.client;
    let Some(credentials) = client.users().await?.remove(&name) else {
        let code = ErrorCode::ResourceNotFound;
        let text = format!("user {name} does not exist");
        return Err(ApiError::new(StatusCode::NOT_FOUND, code.name(), text));
    };
    let caller = call.user.principal().as_str().strip_prefix("User:");
    check_deletion(&name, caller).map_err(ApiError::invalid)?;
    let removed = remove_rights(client, &name).await?;
    delete_credentials(client, &name, &Vec::from_iter(credentials.into_keys())).await?;
    Ok(json!({ "acls": removed.acls, "quotas": removed.quotas, "warnings": removed.warnings }))
}

pub(super) async fn acls(call: &Call) -> Outcome {
    let acls = call.cluster.client.acls().await?;
    let items = acls.iter().map(|acl| {
        json!({
            "principal": acl.principal,
            "host": acl.host,
            "permission": Permission::from_code(acl.permission).map(Permission::name),
            "operation": AclOperation::from_code(acl.operation).map(AclOperation::name),
            "resource_type": ResourceType::from_code(acl.resource_type).map(ResourceType::name),
            "pattern_type": PatternType::from_code(acl.pattern_type).map(PatternType::name),
            "resource": acl.name,
        })
    });
    Ok(json!({ "items": items.collect::<Value>() }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Acls {
    items: Vec<Acl>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Acl {
    principal: String,
    host: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    resource: String,
}

pub(super) async fn create_acls(call: &Call) -> Outcome {
    add_acls(call, &bindings(call)?).await?;
    Ok(json!({}))
}

async fn add_acls(call: &Call, bindings: &[AclBinding]) -> Result<(), ApiError> {
    for acl in bindings.iter().cloned().filter_map(acl::Acl::from_binding) {
        check_new_acl(&acl).map_err(ApiError::invalid)?;
    }
    Ok(call.cluster.client.create_acls(bindings).await?)
}

/// A preset of `chronik acl add`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Preset {
    principal: String,
    /// `producer`, `consumer`, `producer-and-consumer`, or the name of a role.
    preset: String,
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    #[serde(default)]
    prefixed: bool,
}

impl Preset {
    fn acls(&self) -> Result<Vec<acl::Acl>, ApiError> {
        let allow = |resource_type, pattern_type, name: &str, operation: &AclOperation| acl::Acl {
            resource_type,
            pattern_type,
            name: name.to_owned(),
            principal: self.principal.clone(),
            host: WILDCARD.to_owned(),
            operation: *operation,
            permission: Permission::Allow,
        };
        let mut acls = Vec::new();
        if let Some((_, role)) = Role::NAMED
            .into_iter()
            .find(|(name, _)| *name == self.preset)
        {
            if self.topic.is_some() || self.group.is_some() || self.transactional_id.is_some() {
                return Err(ApiError::invalid(
                    "a role covers all resources, so name none",
                ));
            }
            for (kind, name) in Role::RESOURCES {
                acls.extend(
                    role.operations(kind)
                        .iter()
                        .map(|operation| allow(kind, PatternType::Literal, name, operation)),
                );
            }
            let exceptions: Vec<_> = acls
                .iter()
                .flat_map(|allowed| role.exceptions(allowed))
                .collect();
            // The exceptions come first, so that the role never has more rights than it should.
            return Ok([exceptions, acls].concat());
        }
        let (is_producer, is_consumer) = match self.preset.as_str() {
            "producer" => (true, false),
            "consumer" => (false, true),
            "producer-and-consumer" => (true, true),
            other => return Err(ApiError::invalid(format!("there is no preset {other:?}"))),
        };
        if self.topic.is_none() || (is_consumer && self.group.is_none()) {
            return Err(ApiError::invalid(
                "a client needs a topic, and a consumer also a group",
            ));
        }
        let pattern = if self.prefixed {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        };
        for (kind, name) in [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ] {
            let (producer, consumer) = client_operations(kind);
            let operations = producer
                .iter()
                .filter(|_| is_producer)
                .chain(consumer.iter().filter(|_| is_consumer));
            for operation in BTreeSet::from_iter(operations) {
                acls.extend(
                    name.as_deref()
                        .map(|name| allow(kind, pattern, name, operation)),
                );
            }
        }
        Ok(acls)
    }
}

pub(super) async fn create_preset(call: &Call) -> Outcome {
    let bindings: Vec<_> = call
        .body::<Preset>()?
        .acls()?
        .iter()
        .map(acl::Acl::binding)
        .collect();
    add_acls(call, &bindings).await?;
    Ok(json!({ "added": bindings.len() }))
}

pub(super) async fn delete_acls(call: &Call) -> Outcome {
    call.cluster.client.delete_acls(&bindings(call)?).await?;
    Ok(json!({}))
}

fn bindings(call: &Call) -> Result<Vec<AclBinding>, ApiError> {
    macro_rules! code {
        ($kind:ty, $name:expr) => {
            code_of(
                &$name,
                <$kind>::VALUES
                    .iter()
                    .map(|v| (v.name(), v.code()))
                    .collect_btree(),
            )?
        };
    }
    let binding = |acl: Acl| {
        Ok(AclBinding {
            resource_type: code!(ResourceType, acl.resource_type),
            pattern_type: code!(PatternType, acl.pattern_type),
            operation: code!(AclOperation, acl.operation),
            permission: code!(Permission, acl.permission),
            name: acl.resource,
            principal: acl.principal,
            host: acl.host,
        })
    };
    call.body::<Acls>()?
        .items
        .into_iter()
        .map(binding)
        .collect()
}

fn code_of(name: &str, codes: BTreeMap<&str, i8>) -> Result<i8, ApiError> {
    codes.get(name).copied().ok_or_else(|| {
        let known: Vec<_> = codes.into_keys().collect();
        ApiError::invalid(format!("{name:?} is not one of {}", known.join(", ")))
    })
}

pub(super) async fn quotas(call: &Call) -> Outcome {
    let quotas = call.cluster.client.quotas().await?;
    let items = quotas.iter();
    let items = items.map(|(entity, limits)| json!({ "entity": entity, "limits": limits }));
    Ok(json!({ "items": items.collect::<Value>() }))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Quota {
    entity: QuotaEntity,
    /// `None` removes a limit.
    limits: BTreeMap<String, Option<Limit>>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a number, or text such as 10MB")]
enum Limit {
    Number(f64),
    Text(String),
}

pub(super) async fn set_quota(call: &Call) -> Outcome {
    let quota: Quota = call.body()?;
    let mut limits = Vec::new();
    for (name, limit) in quota.limits {
        let value = limit.map(|limit| match limit {
            Limit::Number(value) => Ok(value),
            Limit::Text(text) => chronik_settings::quota_value(&name, &text),
        });
        let value = value.transpose();
        let value = value.map_err(|error| ApiError::invalid(format!("{name}: {error}")))?;
        limits.push((name, value));
    }
    call.cluster
        .client
        .alter_quota(&quota.entity, &limits)
        .await?;
    Ok(json!({}))
}
