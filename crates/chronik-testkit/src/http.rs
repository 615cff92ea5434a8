//! An HTTP client for a node's pages, console and schema registry.
//!
//! Out of scope: TLS, redirects and chunked bodies. A node sends none of them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::Error;

const READ_TIMEOUT: Duration = Duration::from_secs(60);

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

/// A connection that stays open between requests, unless the server closes it.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: BufReader<TcpStream>,
}

impl Connection {
    /// Connects to `host:port`.
    pub fn open(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let address = address.to_owned();
        let stream = BufReader::new(stream);
        Ok(Self { address, stream })
    }

    /// Sends a request and reads its response. `line` is the method and the path, and `headers` consists of complete
    /// lines. The `Host` header defaults to the connection's address.
    pub fn send(&mut self, line: &str, headers: &str, body: &str) -> io::Result<Response> {
        let mut request = format!("{line} HTTP/1.1\r\n{headers}");
        if !request.contains("\r\nHost:") {
            request += &format!("Host: {}\r\n", self.address);
        }
        request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        // Read the response even if the write fails, because a server may respond and close the connection before it
        // has read the whole request.
        let sent = self.stream.get_mut().write_all(request.as_bytes());
        read_response(&mut self.stream).map_err(|error| sent.err().unwrap_or(error))
    }
}

/// Reads one response. Without a `Content-Length`, the body ends when the connection closes.
fn read_response(stream: &mut impl BufRead) -> io::Result<Response> {
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        if stream.read_line(&mut text)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = text.lines().find_map(|line| {
        let line = line.to_ascii_lowercase();
        line.strip_prefix("content-length:")?.trim().parse().ok()
    });
    stream
        .take(length.unwrap_or(u64::MAX))
        .read_to_string(&mut text)?;
    Ok(Response { text })
}

/// Calls [`Connection::send`] on a new connection. Returns the response regardless of its status code.
pub fn send(address: &str, line: &str, headers: &str, body: &str) -> io::Result<Response> {
    Connection::open(address)?.send(line, &format!("{headers}Connection: close\r\n"), body)
}

/// Requests a path from `host:port`.
pub fn get(address: &str, path: &str) -> Result<Response, Error> {
    send(address, &format!("GET {path}"), "", "")
        .map_err(Error::context(format!("GET {address}{path}")))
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
    fn responses_on_one_connection_are_separated_by_their_lengths() {
        let text = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]HTTP/1.1 503 Unavailable\r\na: b\r\n\r\none\r\n\
                    \r\ntwo";
        let mut stream = text.as_bytes();
        for expected in [(Some(200), "[]"), (Some(503), "one\r\n\r\ntwo")] {
            let response = read_response(&mut stream).unwrap();
            assert_eq!((response.status(), response.body()), expected);
        }
        assert!(read_response(&mut stream).is_err());
    }
}
