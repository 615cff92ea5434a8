//! The error of an API request: an HTTP status, a code for programs and a message for people.

use axum::http::StatusCode;
use chronik_client::ClientError;
use chronik_http::body::BodyError;
use chronik_types::ErrorCode;

use crate::cluster::describe_error;
use crate::node::LoginError;

#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    /// The name of a Kafka error code, or one of the console's own.
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            status,
            code,
            message,
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", message)
    }

    /// The error for a key or value that its schema cannot encode.
    pub(crate) fn mismatch(part: &str, cause: &str) -> Self {
        let text = format!("the {part} cannot be encoded: {cause}");
        Self::new(StatusCode::BAD_REQUEST, "SCHEMA_MISMATCH", text)
    }

    /// The error for a page that needs Describe on the cluster.
    pub(crate) fn cluster_denied() -> Self {
        let code = ErrorCode::ClusterAuthorizationFailed.name();
        let message = "this needs the Describe permission on the cluster";
        Self::new(StatusCode::FORBIDDEN, code, message)
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        let code = match error {
            BodyError::NoMemory => "UNAVAILABLE",
            BodyError::TooLarge(_) | BodyError::TooSlow | BodyError::Incomplete => {
                "INVALID_REQUEST"
            }
        };
        Self::new(error.status(), code, error.to_string())
    }
}

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> Self {
        let status = StatusCode::UNAUTHORIZED;
        match error {
            LoginError::Required => Self::new(status, "LOGIN_REQUIRED", "this needs a login"),
            LoginError::Rejected => {
                let message = "the user name, password or token is wrong";
                Self::new(status, "LOGIN_REJECTED", message)
            }
            LoginError::SignOnRefused(why) => {
                Self::new(status, "LOGIN_REJECTED", format!("the login failed: {why}"))
            }
            LoginError::SignOnUnavailable(why) => {
                Self::unavailable(format!("single sign-on is unavailable: {why}"))
            }
            LoginError::Unavailable(why) => {
                Self::unavailable(format!("the node is not ready: {why}"))
            }
        }
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let message = describe_error(&error);
        let code = match error.root() {
            ClientError::Refused { code, .. } => *code,
            ClientError::UnknownTopic(_) | ClientError::UnknownPartition { .. } => {
                ErrorCode::UnknownTopicOrPartition
            }
            ClientError::Options(_) | ClientError::Encode { .. } => return Self::invalid(message),
            _ => return Self::unavailable(message),
        };
        let status = match code {
            code if code.name().ends_with("_AUTHORIZATION_FAILED") => StatusCode::FORBIDDEN,
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::GroupIdNotFound
            | ErrorCode::ResourceNotFound => StatusCode::NOT_FOUND,
            ErrorCode::TopicAlreadyExists | ErrorCode::NonEmptyGroup => StatusCode::CONFLICT,
            code if code.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, code.name(), message)
    }
}
