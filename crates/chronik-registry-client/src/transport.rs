//! How a request reaches a registry.

use chronik_io::task::BoxFuture;

/// Sends the requests of one login.
pub trait Transport: Send + Sync {
    /// Returns within a limited time. An error says why there is no response, and has no secret.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>>;
}

/// A request of the REST API.
#[derive(Clone, Debug)]
pub struct Request {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: &'static str,
    /// Percent-encoded, with a leading slash and with the query.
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
