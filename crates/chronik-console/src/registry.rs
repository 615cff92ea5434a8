//! Access to the schema registry as one user, for the duration of one API request.
//!
//! Invariant: the API caches no schema beyond the request, so a change of the ACLs applies to the next request. The
//! built-in registry checks the user's ACLs itself, and [`guarded`] checks them for an external registry.

mod external;
mod guarded;

use std::sync::Arc;

use axum::http::StatusCode;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_io::task::BoxFuture;
use chronik_registry_client::{RegistryError, Request, Response, Transport};
use chronik_settings::ExternalRegistry;
use serde::Deserialize;

use self::external::External;
use self::guarded::Guarded;
use crate::error::ApiError;
use crate::node::User;

/// The transport through which one user reaches the registry.
pub(crate) struct RegistryAccess {
    /// `built-in` or `external`.
    pub(crate) kind: &'static str,
    pub(crate) transport: Arc<dyn Transport>,
}

impl RegistryAccess {
    /// Returns `None` if there is no registry. No request is sent yet.
    pub(crate) fn new(user: &Arc<dyn User>, external: Option<&ExternalRegistry>) -> Option<Self> {
        let user = Arc::clone(user);
        match external {
            Some(settings) => Some(Self {
                kind: "external",
                transport: Arc::new(Guarded::new(
                    Box::new(External::new(settings.clone())),
                    Box::new(move |right, subject| right.is_granted(&*user, subject)),
                )),
            }),
            None if user.has_registry() => Some(Self {
                kind: "built-in",
                transport: Arc::new(BuiltIn(user)),
            }),
            None => None,
        }
    }
}

/// Creates a transport to an external registry, without the console's ACL checks. The transport reads the password and
/// the trust store only once.
#[must_use]
pub fn external_registry(settings: ExternalRegistry) -> Arc<dyn Transport> {
    Arc::new(External::new(settings))
}

/// A subject and version that use a given schema id, as the registry lists them.
#[derive(Deserialize, Clone)]
pub(crate) struct Holder {
    pub(crate) subject: String,
    pub(crate) version: i32,
}

struct BuiltIn(Arc<dyn User>);

impl Transport for BuiltIn {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        let response = self.0.call_registry(request);
        Box::pin(async move { Ok(response.await) })
    }
}

/// What a user may do with a subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Right {
    Read,
    Register,
    Configure,
    Delete,
}

impl Right {
    pub(crate) fn is_granted(self, user: &dyn User, subject: &str) -> bool {
        let Some(topic) = topic_of(subject) else {
            return false;
        };
        let may = |operation| user.may(operation, Resource::topic(topic));
        match self {
            Self::Read => may(AclOperation::Read) || may(AclOperation::Write),
            Self::Register => may(AclOperation::Write),
            Self::Configure => may(AclOperation::AlterConfigs),
            Self::Delete => may(AclOperation::Delete),
        }
    }

    /// Describes the ACL that grants this right, for use in a message.
    pub(crate) fn permission(self, subject: &str) -> String {
        let operation = match self {
            Self::Read => "Read or Write",
            Self::Register => "Write",
            Self::Configure => "AlterConfigs",
            Self::Delete => "Delete",
        };
        let topic = topic_of(subject).unwrap_or(subject);
        format!("{operation} permission on topic {topic}")
    }
}

/// Returns the topic whose ACLs apply to a subject. Returns `None`, so that all access is denied, for names that
/// different registries may interpret differently. These are a bare context, a wildcard, `.` or `..`, and a name with
/// two contexts.
pub(crate) fn topic_of(subject: &str) -> Option<&str> {
    let name = match subject.strip_prefix(":.") {
        Some(qualified) => qualified.split_once(':')?.1,
        None => subject,
    };
    if matches!(name, "" | "." | "..") || name.starts_with(":.") || name.starts_with(":*") {
        return None;
    }
    let topic = name
        .strip_suffix("-value")
        .or_else(|| name.strip_suffix("-key"));
    Some(topic.filter(|topic| !topic.is_empty()).unwrap_or(name))
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        let (status, code) = match (error.status(), error.code()) {
            // Report the registry's 401 as a 502, because a 401 from the console would end the user's session.
            (Some(401), _) => {
                let text = format!("the schema registry rejects the console's login: {error}");
                return Self::new(StatusCode::BAD_GATEWAY, "REGISTRY_LOGIN_REJECTED", text);
            }
            _ if error.is_outage() => return Self::unavailable(error.to_string()),
            (Some(403), _) => (StatusCode::FORBIDDEN, "SUBJECT_NOT_ALLOWED"),
            (_, Some(40401)) => (StatusCode::NOT_FOUND, "SUBJECT_NOT_FOUND"),
            (Some(404), _) => (StatusCode::NOT_FOUND, "SCHEMA_NOT_FOUND"),
            (Some(409), _) => (StatusCode::CONFLICT, "INCOMPATIBLE_SCHEMA"),
            _ => (StatusCode::BAD_REQUEST, "REGISTRY_REFUSED"),
        };
        Self::new(status, code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_the_acls_of_its_topic_in_every_context() {
        for (subject, topic) in [
            ("orders-value", "orders"),
            (":.eu:orders-key", "orders"),
            (":.:orders-key-value", "orders-key"),
            ("shop.Order", "shop.Order"),
            ("-value", "-value"),
        ] {
            assert_eq!(topic_of(subject), Some(topic));
        }
        for other in ["", ":.eu:", ":.eu", ":*:orders", ":.::.eu:orders", ".."] {
            assert_eq!(topic_of(other), None, "{other}");
        }
    }
}
