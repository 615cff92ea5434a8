//! Turns failed requests into error messages for operators.
//!
//! S3 and Azure repeat the request's headers, including session tokens, in the body of an error, and a URL can contain
//! a signature. So a message keeps only the error code and text from the body, and no URL.

use std::io;

use crate::Access;

/// The reason why a bucket's client cannot be built from the environment variables and credential files.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// No credentials are configured, and the machine's own identity (instance credentials) may not be used.
    #[error(
        "no credentials: set {variables}; or allow the machine's own identity with \
         chronik.remote.instance.credentials=true, or --instance-credentials for a command"
    )]
    NoCredentials {
        /// The environment variables that can supply credentials.
        variables: &'static str,
    },
    /// A variable or a file cannot be used.
    #[error("{0}")]
    Invalid(String),
}

impl From<String> for SetupError {
    fn from(text: String) -> Self {
        Self::Invalid(text)
    }
}

impl SetupError {
    /// Removes the secrets of `access` from the message.
    pub(crate) fn without_secrets(self, access: &Access) -> Self {
        match self {
            Self::Invalid(text) => Self::Invalid(redact(text, access)),
            Self::NoCredentials { .. } => self,
        }
    }
}

/// The value of the `store` field in an `object_store` error that comes from `credential_process`.
pub(crate) const PROCESS: &str = "credential_process";
const FIELD_CHARS_MAX: usize = 200;
/// A variable whose name contains one of these words has a secret value.
const SECRET_NAMES: [&str; 5] = ["SECRET", "TOKEN", "KEY", "SAS", "CONNECTION_STRING"];
/// Shorter values are not redacted, because they would also match ordinary words.
const SECRET_BYTES_MIN: usize = 8;

/// Extracts the code and the message from the XML or JSON body of an error response.
pub(crate) fn summary(body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let field = |(start, end): (&str, char)| {
        let text = body
            .split_once(start)?
            .1
            .trim_start_matches([' ', ':', '"']);
        let text = text.split([end, '\n']).next()?;
        let text: String = text
            .chars()
            .filter(|c| !c.is_control())
            .take(FIELD_CHARS_MAX)
            .collect();
        text.starts_with(char::is_alphanumeric).then_some(text)
    };
    let fields = [("<Code>", '<'), ("<Message>", '<'), ("\"error\"", '"')];
    fields
        .into_iter()
        .filter_map(field)
        .collect::<Vec<_>>()
        .join(": ")
}

/// Replaces the values of secret variables in `text` with `[redact]`.
pub(crate) fn redact(mut text: String, access: &Access) -> String {
    for (name, value) in &access.variables {
        let is_secret =
            SECRET_NAMES.iter().any(|part| name.contains(part)) && !name.ends_with("_FILE");
        if is_secret && value.trim().len() >= SECRET_BYTES_MIN {
            text = text.replace(value.trim(), "[hidden]");
        }
    }
    text
}

/// Whether the requested range is beyond the object's end. This checks the error's text, because `object_store` has no
/// variant for status 416.
pub(crate) fn is_beyond_end(error: &object_store::Error) -> bool {
    error.to_string().contains("status code: 416")
}

pub(crate) fn to_io_error(error: &object_store::Error, access: &Access) -> io::Error {
    if let object_store::Error::Generic {
        store: PROCESS,
        source,
    } = error
    {
        return io::Error::other(redact(format!("{PROCESS} {source}"), access));
    }
    let whole = error.to_string();
    // `object_store` writes "Error performing <method> <URL> in <time> - <cause>".
    let request = whole
        .split_once("Error performing ")
        .and_then(|(_, rest)| rest.split_once(" - "));
    let cause = request.map_or(&*whole, |(_, cause)| cause);
    let cause = cause
        .trim_start_matches("HTTP error: ")
        .trim_start_matches("Server returned non-2xx status code: ");
    let lacks_bucket = ["NoSuchBucket", "ContainerNotFound"]
        .iter()
        .any(|code| cause.contains(code));
    let (kind, advice) = match error {
        _ if lacks_bucket => (io::ErrorKind::Other, "; create the bucket"),
        object_store::Error::NotFound { .. } => (io::ErrorKind::NotFound, ""),
        object_store::Error::AlreadyExists { .. } => (io::ErrorKind::AlreadyExists, ""),
        _ if cause.starts_with("403")
            && access.variables.contains_key("AWS_SSE_CUSTOMER_KEY_BASE64") =>
        {
            (
                io::ErrorKind::PermissionDenied,
                "; check that AWS_SSE_CUSTOMER_KEY_BASE64 is the backup's key, and the credentials and their \
                 permissions",
            )
        }
        _ if cause.starts_with("400") && cause.to_ascii_lowercase().contains("encryption") => (
            io::ErrorKind::Other,
            "; AWS_SERVER_SIDE_ENCRYPTION and its key must be as when the backup began",
        ),
        _ if cause.starts_with("401") || cause.starts_with("403") => (
            io::ErrorKind::PermissionDenied,
            "; check the credentials and their permissions",
        ),
        _ if cause.contains("invalid peer certificate") => (
            io::ErrorKind::Other,
            "; for an S3 store with a CA of its own, set AWS_CA_BUNDLE",
        ),
        _ if cause.contains("region") => (io::ErrorKind::Other, "; check AWS_REGION"),
        _ => (io::ErrorKind::Other, ""),
    };
    let cause = cause.trim_end_matches([' ', ':', '.']);
    io::Error::new(kind, redact(format!("{cause}{advice}"), access))
}
