//! HTTP responses: the embedded assets, JSON and errors. Larger bodies are compressed.

use std::io::Write as _;

use axum::body::Bytes;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY,
    WWW_AUTHENTICATE,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use chronik_io::task::blocking;
use flate2::write::GzEncoder;
use flate2::{Compression, Crc};
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::limits::Limits;

const JSON: &str = "application/json";
/// Smaller bodies are sent uncompressed.
const COMPRESSED_BYTES_MIN: usize = 16 << 10;

pub(crate) const OPENAPI: &[u8] = include_bytes!("../web/dist/openapi.json");

/// Path, content type and content.
const ASSETS: [(&str, &str, &[u8]); 5] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_bytes!("../web/dist/index.html"),
    ),
    (
        "/console/app.js",
        "text/javascript",
        include_bytes!("../web/dist/app.js"),
    ),
    (
        "/console/app.css",
        "text/css",
        include_bytes!("../web/dist/app.css"),
    ),
    (
        "/console/icon.svg",
        "image/svg+xml",
        include_bytes!("../web/dist/icon.svg"),
    ),
    ("/api/v1/openapi.json", JSON, OPENAPI),
];

/// Returns the static asset at the request's path. Assets contain no cluster data, so they need no login.
pub(crate) fn asset(request: &Parts) -> Option<Response> {
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    // The single sign-on callback is served the main page, whose script finishes the login.
    let path = match request.uri.path() {
        "/oidc-callback" => "/",
        path => path,
    };
    let mut assets = ASSETS.into_iter();
    let (_, content_type, bytes) = assets.find(|asset| is_read && asset.0 == path)?;
    let mut crc = Crc::new();
    crc.update(bytes);
    let tag = format!("W/\"{:08x}\"", crc.sum());
    let is_cached = request
        .headers
        .get(IF_NONE_MATCH)
        .is_some_and(|known| *known == tag);
    let headers = [(ETAG, tag), (CACHE_CONTROL, "no-cache".to_owned())];
    Some(if is_cached {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, encode(request, content_type, bytes.to_vec())).into_response()
    })
}

pub(crate) fn json(request: &Parts, value: &Value) -> Response {
    let body = encode(request, JSON, value.to_string().into_bytes());
    ([(CACHE_CONTROL, "no-store")], body).into_response()
}

/// Like [`json()`], for a value of any size. It is encoded on a blocking thread, and charged to the response memory.
pub(crate) async fn large_json(
    request: &Parts,
    value: Value,
    limits: &Limits,
) -> Result<Response, ApiError> {
    let accepts_gzip = accepts_gzip(request);
    let encode = move || compress(value.to_string().into_bytes(), accepts_gzip);
    let (body, is_gzip) = blocking(encode).await;
    let body = with_headers(JSON, limits.count(body)?, is_gzip);
    Ok(([(CACHE_CONTROL, "no-store")], body).into_response())
}

pub(crate) fn error(request: &Parts, error: &ApiError) -> Response {
    let body = json!({ "error": error.code, "message": error.message });
    let mut response = (error.status, json(request, &body)).into_response();
    if error.status == StatusCode::UNAUTHORIZED {
        // Use a custom challenge scheme, because a `Basic` challenge would make the browser open its own login dialog.
        let challenge = HeaderValue::from_static(r#"Session realm="chronik""#);
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

pub(crate) fn text(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
}

fn encode(request: &Parts, content_type: &'static str, body: Vec<u8>) -> Response {
    let (body, is_gzip) = compress(body, accepts_gzip(request));
    with_headers(content_type, body.into(), is_gzip)
}

fn with_headers(content_type: &'static str, body: Bytes, is_gzip: bool) -> Response {
    let headers = [(CONTENT_TYPE, content_type), (VARY, "accept-encoding")];
    (
        headers,
        is_gzip.then_some([(CONTENT_ENCODING, "gzip")]),
        body,
    )
        .into_response()
}

fn accepts_gzip(request: &Parts) -> bool {
    let accepted = request.headers.get(ACCEPT_ENCODING);
    let accepted = accepted.and_then(|value| value.to_str().ok());
    accepted.is_some_and(|list| list.split(',').any(|c| c.trim() == "gzip"))
}

/// The body to send, and whether it is compressed.
fn compress(body: Vec<u8>, accepts_gzip: bool) -> (Vec<u8>, bool) {
    if !accepts_gzip || body.len() < COMPRESSED_BYTES_MIN {
        return (body, false);
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    let compressed = encoder.write_all(&body).and_then(|()| encoder.finish());
    (compressed.expect("writing to memory does not fail"), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assets_are_below_500_kb_even_uncompressed() {
        let bytes: usize = ASSETS.iter().map(|asset| asset.2.len()).sum();
        assert!(bytes < 500_000, "{bytes}");
    }
}
