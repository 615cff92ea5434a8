//! Reads a small document from a file, or with one HTTP GET.
//!
//! An error names no URL, whose query may hold a secret.
//! Absent: redirects, proxies, compression and credentials in the URL.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_io::{net, task};
use chronik_tls::TlsSettings;
use httparse::Status;
use hyper::Uri;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsConnector;

const BYTES_MAX: usize = 1 << 20;
const TOO_LARGE: &str = "the document is larger than 1 MiB";

/// Where a document is.
pub(super) enum Location {
    File(PathBuf),
    Http {
        /// `HOST:PORT`
        address: String,
        request: String,
        tls: Option<(TlsConnector, ServerName<'static>)>,
    },
}

impl Location {
    /// Blocks on the file system for the trust store of an `https` URL.
    pub(super) fn new(url: &str, tls: &TlsSettings) -> Result<Self, String> {
        const INVALID: &str =
            "the URL must begin with https://, http:// or file:, and name no user";
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Self::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let uri: Uri = url.parse().map_err(|_| INVALID)?;
        let authority = uri.authority().filter(|a| !a.as_str().contains('@'));
        let authority = authority.ok_or(INVALID)?;
        let host = authority.host();
        let (tls, port) = match uri.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => {
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let config = tls.client_config().map_err(|error| error.to_string())?;
                (Some((config.into(), name.map_err(|_| INVALID)?)), 443)
            }
            _ => return Err(INVALID.to_owned()),
        };
        let query = uri.query().map(|query| format!("?{query}"));
        Ok(Self::Http {
            address: format!("{host}:{}", authority.port_u16().unwrap_or(port)),
            request: format!(
                "GET {}{} HTTP/1.1\r\nHost: {authority}\r\nAccept: application/json\r\n\
                 User-Agent: chronik\r\nConnection: close\r\n\r\n",
                uri.path(),
                query.unwrap_or_default()
            ),
            tls,
        })
    }

    /// The caller limits the time.
    pub(super) async fn read(&self, disk: &Arc<dyn Disk>) -> Result<Vec<u8>, String> {
        match self {
            Self::File(path) => {
                let (disk, path) = (Arc::clone(disk), path.clone());
                task::blocking(move || read_file(&*disk, &path)).await
            }
            Self::Http {
                address,
                request,
                tls,
            } => {
                let body = async {
                    let socket = net::connect(address).await?;
                    match tls {
                        Some((tls, name)) => {
                            let socket = Box::pin(tls.connect(name.clone(), socket)).await?;
                            get(Box::new(socket), request).await
                        }
                        None => get(socket, request).await,
                    }
                };
                body.await.map_err(|error| format!("{address}: {error}"))
            }
        }
    }
}

pub(super) fn read_file(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, String> {
    let read = disk.open(path, OpenMode::Read);
    let read = read.and_then(|file| read_up_to(&*file, 0, BYTES_MAX + 1));
    match read.map_err(|error| error.to_string())? {
        bytes if bytes.len() > BYTES_MAX => Err(TOO_LARGE.to_owned()),
        bytes => Ok(bytes.to_vec()),
    }
}

async fn get(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> io::Result<Vec<u8>> {
    socket.write_all(request.as_bytes()).await?;
    socket.flush().await?;
    let mut response = Vec::new();
    loop {
        let has_ended = match socket.read_buf(&mut response).await {
            // Many servers close without TLS's close_notify. A truncated JWKS is not valid JSON.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => true,
            read => read? == 0,
        };
        match body_of(&response, has_ended).map_err(io::Error::other)? {
            Some(body) => return Ok(body),
            None if has_ended => return Err(io::Error::other("the response is incomplete")),
            None if response.len() > BYTES_MAX => return Err(io::Error::other(TOO_LARGE)),
            None => {}
        }
    }
}

/// `None` while the response is incomplete.
fn body_of(bytes: &[u8], has_ended: bool) -> Result<Option<Vec<u8>>, String> {
    const MALFORMED: &str = "the response is not valid HTTP";
    let mut headers = [httparse::EMPTY_HEADER; 100];
    let mut response = httparse::Response::new(&mut headers);
    let Status::Complete(start) = response.parse(bytes).map_err(|_| MALFORMED)? else {
        return Ok(None);
    };
    if let Some(code) = response.code.filter(|code| *code != 200) {
        return Err(format!("HTTP status {code}"));
    }
    let header = |name: &str| {
        let mut headers = response.headers.iter();
        let header = headers.find(|header| header.name.eq_ignore_ascii_case(name))?;
        str::from_utf8(header.value).ok()
    };
    let mut rest = &bytes[start..];
    if header("transfer-encoding").is_none() {
        return Ok(match header("content-length") {
            Some(len) => rest.get(..len.trim().parse().map_err(|_| MALFORMED)?),
            None => has_ended.then_some(rest),
        }
        .map(<[u8]>::to_vec));
    }
    let mut body = Vec::new();
    while let Status::Complete((at, len)) =
        httparse::parse_chunk_size(rest).map_err(|_| MALFORMED)?
    {
        if len == 0 {
            return Ok(Some(body));
        }
        let len = usize::try_from(len).unwrap_or(usize::MAX).min(BYTES_MAX);
        let Some((chunk, after)) = rest[at..].split_at_checked(len + "\r\n".len()) else {
            break;
        };
        body.extend_from_slice(&chunk[..len]);
        rest = after;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_complete_only_with_its_last_byte() {
        for rest in [
            "Content-Length: 4\r\n\r\nabcd",
            "transfer-encoding: chunked\r\n\r\n1\r\na\r\n3\r\nbcd\r\n0\r\n",
        ] {
            let response = format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
            assert_eq!(body_of(&response, false), Ok(Some(b"abcd".into())));
            for len in 0..response.len() {
                assert_eq!(body_of(&response[..len], true), Ok(None), "{len}");
            }
        }
        let until_closed = b"HTTP/1.0 200 OK\r\n\r\nabcd";
        assert_eq!(body_of(until_closed, false), Ok(None));
        assert_eq!(body_of(until_closed, true), Ok(Some(b"abcd".into())));
        assert!(body_of(b"HTTP/1.1 302 Found\r\n\r\n", true).is_err());
    }
}
