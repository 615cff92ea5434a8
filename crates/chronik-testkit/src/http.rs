//! HTTP GET, for a node's health and metrics pages.
//!
//! Absent: TLS, redirects and chunked bodies. A node sends none of them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::Error;

const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A complete response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// Status line, headers and body, as received.
    pub text: String,
}

impl Response {
    /// The status code, if the response begins with a status line.
    pub fn status(&self) -> Option<u16> {
        let line = self.text.strip_prefix("HTTP/")?;
        line.split_whitespace().nth(1)?.parse().ok()
    }

    /// The text after the headers.
    pub fn body(&self) -> &str {
        let parts = self.text.split_once("\r\n\r\n");
        parts.map_or("", |(_, body)| body)
    }
}

/// Requests a path from `host:port`. Any status code is a response, not an error.
pub fn get(address: &str, path: &str) -> Result<Response, Error> {
    let exchange = || -> std::io::Result<Response> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(Response { text })
    };
    exchange().map_err(Error::context(format!("GET {address}{path}")))
}

/// Requests a path and returns the body. A status other than 200 is an error.
pub fn get_ok(address: &str, path: &str) -> Result<String, Error> {
    let response = get(address, path)?;
    match response.status() {
        Some(200) => Ok(response.body().to_owned()),
        _ => Err(Error::new(format!(
            "GET {address}{path}: expected status 200, got {}",
            response.text
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_a_status_and_a_body() {
        let text = "HTTP/1.1 503 Service Unavailable\r\na: b\r\n\r\none\r\n\r\ntwo".to_owned();
        let response = Response { text };
        assert_eq!(response.status(), Some(503));
        assert_eq!(response.body(), "one\r\n\r\ntwo");
        let text = String::new();
        assert_eq!(Response { text }.status(), None);
    }
}
