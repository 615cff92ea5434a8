//! A request body that a node has received within its memory budget.

use std::fmt;

use hyper::StatusCode;
use hyper::body::Bytes;

/// A complete request body.
pub struct ChargedBody {
    /// The body.
    pub bytes: Bytes,
    /// The memory for the body and for what is parsed from it.
    pub memory: Box<dyn BodyMemory>,
}

/// Memory that is released when this is dropped.
pub trait BodyMemory: Send {
    /// Releases the memory above `bytes`.
    fn shrink_to(&mut self, bytes: usize);
}

/// Why a body was not received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyError {
    /// The body is larger than this many bytes.
    TooLarge(usize),
    /// The body missed its deadline, or arrived slowly while other requests waited for memory.
    TooSlow,
    /// The client closed the connection, or sent an invalid chunk.
    Incomplete,
    /// Other requests held the memory until the deadline.
    NoMemory,
}

impl BodyError {
    /// The status of the response.
    pub const fn status(self) -> StatusCode {
        match self {
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooSlow => StatusCode::REQUEST_TIMEOUT,
            Self::Incomplete => StatusCode::BAD_REQUEST,
            Self::NoMemory => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge(max) => write!(f, "the request body is larger than {max} bytes"),
            Self::TooSlow => f.write_str("the request body did not arrive in time"),
            Self::Incomplete => f.write_str("the request body is incomplete"),
            Self::NoMemory => f.write_str("the node has no memory for the request body now"),
        }
    }
}
