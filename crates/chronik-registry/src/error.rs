//! Why a request fails, and Confluent's status and error code for each cause.

use crate::subject::Subject;

#[derive(Clone, Debug)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn subject_not_found(subject: &Subject) -> Self {
        Code::SubjectNotFound.with(format!("Subject '{subject}' not found."))
    }

    pub(crate) fn schema_not_found() -> Self {
        Code::SchemaNotFound.with("Schema not found")
    }

    /// Prefixes the message with the name of the schema that the error is about.
    pub(crate) fn about(self, what: impl std::fmt::Display) -> Self {
        self.code.with(format!("{what}: {}", self.message))
    }
}

impl From<chronik_schema::Invalid> for Error {
    fn from(invalid: chronik_schema::Invalid) -> Self {
        let code = if invalid.is_too_large() {
            Code::TooLarge
        } else {
            Code::InvalidSchema
        };
        code.with(format!("Invalid schema: {invalid}"))
    }
}

/// The `error_code` of a response. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoRoute = 404,
    MethodNotAllowed = 405,
    BodyTooLarge = 413,
    Unprocessable = 422,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoOwnConfig = 40408,
    NoOwnMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    Store = 50001,
}

impl Code {
    pub(crate) fn with(self, message: impl Into<String>) -> Error {
        Error {
            code: self,
            message: message.into(),
        }
    }

    pub(crate) fn status(self) -> u16 {
        match self as u16 {
            status @ ..1000 => status,
            code => code / 100,
        }
    }
}
