//! The interface through which requests reach a registry.

use chronik_io::task::BoxFuture;

/// Sends requests to a registry, always with the same credentials.
pub trait Transport: Send + Sync {
    /// Sends a request and returns within a limited time. An error says why there is no response, and contains no
    /// secret.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>>;
}

/// A request of the REST API.
#[derive(Clone, Debug)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: &'static str,
    /// The percent-encoded path, with a leading slash and including the query.
    pub path: String,
    /// JSON text.
    pub body: Option<String>,
}

/// A complete response, with any status.
#[derive(Clone, Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}
