//! The errors of an HTTP request that got no usable response.

use std::error::Error;
use std::time::Duration;
use std::{fmt, io};

/// A failed request. A response with an error status does not count as a failure.
#[derive(Debug)]
pub enum HttpError {
    /// The name lookup, the socket or TLS failed.
    Io(io::Error),
    /// The server closed the connection without a response, or sent something that is not HTTP.
    NotHttp,
    /// The response was not complete after this time.
    TimedOut(Duration),
    /// The body is larger than this many MiB.
    TooLarge(usize),
    /// A redirect was not followed, for the given reason.
    Redirect(&'static str),
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::NotHttp => f.write_str("the response is missing or not valid HTTP"),
            Self::TimedOut(limit) => write!(f, "the request timed out after {limit:?}"),
            Self::TooLarge(mib) => write!(f, "the response is larger than {mib} MiB"),
            Self::Redirect(why) => write!(f, "the redirect {why}; use the final URL"),
        }
    }
}

impl Error for HttpError {}

impl From<io::Error> for HttpError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Converts a hyper error. If a socket error caused it, the socket error is reported, because hyper's own message names
/// only the stage that failed.
pub(crate) fn from_hyper(error: &hyper::Error) -> HttpError {
    match error.source().and_then(|e| e.downcast_ref::<io::Error>()) {
        Some(cause) => HttpError::Io(io::Error::new(cause.kind(), cause.to_string())),
        None => HttpError::NotHttp,
    }
}
