//! An HTTP connection that stays open, and adds little time of its own to a request.
//!
//! Absent: TLS and chunked bodies.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::Failure;
use crate::requests::GIVE_UP;

pub(super) struct Http {
    address: SocketAddr,
    stream: BufReader<TcpStream>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: String,
}

impl Http {
    pub(super) fn connect(address: SocketAddr) -> Result<Self, Failure> {
        let connect = || -> io::Result<TcpStream> {
            let stream = TcpStream::connect(address)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(GIVE_UP))?;
            Ok(stream)
        };
        let stream = BufReader::new(connect().map_err(Failure::io(address))?);
        Ok(Self { address, stream })
    }

    pub(super) fn get(&mut self, path: &str) -> Result<Response, Failure> {
        self.call("GET", path, "")
    }

    pub(super) fn post(&mut self, path: &str, body: &str) -> Result<Response, Failure> {
        self.call("POST", path, body)
    }

    fn call(&mut self, method: &str, path: &str, body: &str) -> Result<Response, Failure> {
        let (address, length) = (self.address, body.len());
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let sent = self.stream.get_mut().write_all(request.as_bytes());
        sent.and_then(|()| read_response(&mut self.stream))
            .map_err(|e| Failure::new(format!("{method} {address}{path}: {e}")))
    }
}

fn read_response(stream: &mut impl BufRead) -> io::Result<Response> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        let value = name.eq_ignore_ascii_case("content-length").then_some(value);
        value?.trim().parse().ok()
    });
    let (Some(status), Some(length)) = (status, length) else {
        return Err(io::Error::other(format!("no status or length in {head}")));
    };
    let mut body = String::new();
    stream.take(length).read_to_string(&mut body)?;
    Ok(Response { status, body })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_on_one_connection_are_separated_by_their_lengths() {
        let text = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n";
        let mut stream = text.as_bytes();
        for (status, body) in [(200, "[]"), (404, "")] {
            let body = body.to_owned();
            assert_eq!(
                read_response(&mut stream).unwrap(),
                Response { status, body }
            );
        }
        assert!(read_response(&mut stream).is_err());
    }
}
