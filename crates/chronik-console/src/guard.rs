//! The checks that keep other web sites out, and the rules for who may read and make changes.
//!
//! The Host check defeats DNS rebinding, and the Origin check requests from other sites' pages.

use std::net::{IpAddr, SocketAddr};

use axum::http::header::{
    CONTENT_SECURITY_POLICY, HOST, ORIGIN, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use chronik_settings::ExternalRegistry;

use crate::error::ApiError;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// A request with one of these has passed a proxy, so its address is not the user's.
const PROXY_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];

/// The console's settings.
#[derive(Clone, Default)]
pub struct Options {
    /// The value of `chronik.console.mode`.
    pub mode: Mode,
    /// The host names that it is served under, besides IP addresses and `localhost`; `*` is any.
    pub hosts: Vec<String>,
    /// Whether other machines can reach a Kafka listener of the node without authentication.
    pub has_open_listener: bool,
    /// The schema registry to use instead of the built-in one.
    pub registry: Option<ExternalRegistry>,
}

/// Which clients may read and make changes, if the ACLs allow it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// Authenticated users, and anonymous ones on loopback. Other anonymous users may read only if
    /// [`Options::has_open_listener`].
    #[default]
    Auto,
    /// No user.
    ReadOnly,
    /// Every user.
    ReadWrite,
}

impl Options {
    /// Refuses a request for an unknown host, or from another origin.
    pub(crate) fn check(&self, request: &Parts) -> Result<(), ApiError> {
        let Some(authority) = authority(&request.headers) else {
            return Err(ApiError::invalid("the Host header is missing or malformed"));
        };
        let host = authority.host();
        let is_listed = |name: &String| name == "*" || name.eq_ignore_ascii_case(host);
        if ip(host).is_none() && !is_loopback(host) && !self.hosts.iter().any(is_listed) {
            let text = format!(
                "the console is not served under the name {host}; add it to chronik.console.hosts"
            );
            return Err(ApiError::new(
                StatusCode::FORBIDDEN,
                "HOST_NOT_ALLOWED",
                text,
            ));
        }
        let is_own = |origin: &HeaderValue| {
            let origin = origin.to_str().ok().and_then(|text| text.split_once("://"));
            origin.is_some_and(|(_, origin)| origin.eq_ignore_ascii_case(authority.as_str()))
        };
        // A browser sends no Origin with an image or a link, but it names the site.
        let site = request.headers.get("sec-fetch-site");
        let is_foreign = site.is_some_and(|site| site != "same-origin" && site != "none");
        let is_api = request.uri.path().starts_with("/api/");
        if !request.headers.get(ORIGIN).is_none_or(is_own) || (is_api && is_foreign) {
            let text = "the request comes from another origin; a proxy must keep the Host header";
            return Err(ApiError::new(
                StatusCode::FORBIDDEN,
                "ORIGIN_NOT_ALLOWED",
                text,
            ));
        }
        Ok(())
    }

    /// Refuses an anonymous remote client, unless the mode or a Kafka listener admits it.
    pub(crate) fn check_access(
        &self,
        is_authenticated: bool,
        client: SocketAddr,
        headers: &HeaderMap,
    ) -> Result<(), ApiError> {
        let is_open = self.mode != Mode::Auto || self.has_open_listener;
        if is_open || is_authenticated || is_local(client, headers) {
            return Ok(());
        }
        let text = "without a login, this node serves its data only on loopback; enable SASL, or set chronik.console.mode to read-only or read-write";
        Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "REMOTE_NOT_ALLOWED",
            text,
        ))
    }

    /// Why a client may not make changes; `None` if it may.
    pub(crate) fn read_only_reason(
        &self,
        is_authenticated: bool,
        client: SocketAddr,
        headers: &HeaderMap,
    ) -> Option<&'static str> {
        match self.mode {
            Mode::ReadOnly => Some("chronik.console.mode is read-only"),
            Mode::Auto if !is_authenticated && !is_local(client, headers) => Some(
                "without a login, changes are allowed only on loopback; enable SASL, or set chronik.console.mode=read-write",
            ),
            Mode::Auto | Mode::ReadWrite => None,
        }
    }
}

pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    let resource_policy = HeaderName::from_static("cross-origin-resource-policy");
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, a browser would send the console's own origin as `null`.
        (REFERRER_POLICY, "same-origin"),
        (resource_policy, "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

fn is_local(client: SocketAddr, headers: &HeaderMap) -> bool {
    client.ip().is_loopback()
        && authority(headers).is_some_and(|authority| is_loopback(authority.host()))
        && !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

fn authority(headers: &HeaderMap) -> Option<Authority> {
    let text = headers.get(HOST)?.to_str().ok()?;
    text.parse().ok().filter(|_| !text.contains('@'))
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip(host).is_some_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn request(headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::get("/api/v1/topics");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_known_hosts_and_the_own_origin_are_served() {
        let options = Options {
            hosts: vec!["kafka.example".to_owned()],
            ..Options::default()
        };
        let code =
            |headers: &[(&str, &str)]| options.check(&request(headers)).err().map(|e| e.code);
        for host in ["localhost:1", "[::1]:9080", "10.0.0.1", "KAFKA.example:443"] {
            assert_eq!(code(&[("host", host)]), None, "{host}");
            let origin = format!("https://{host}");
            assert_eq!(code(&[("host", host), ("origin", &origin)]), None, "{host}");
        }
        for host in ["other.example", "localhost.example", "127.0.0.1.example"] {
            assert_eq!(code(&[("host", host)]), Some("HOST_NOT_ALLOWED"), "{host}");
        }
        assert_eq!(code(&[]), Some("INVALID_REQUEST"));
        assert_eq!(code(&[("host", "a@localhost")]), Some("INVALID_REQUEST"));
        for foreign in [
            ("origin", "null"),
            ("origin", "http://localhost:2"),
            ("sec-fetch-site", "same-site"),
        ] {
            let headers = [("host", "localhost:1"), foreign];
            assert_eq!(code(&headers), Some("ORIGIN_NOT_ALLOWED"), "{foreign:?}");
        }
    }

    #[test]
    fn an_anonymous_remote_user_reads_only_if_the_mode_or_a_kafka_listener_admits_it() {
        let may_read = |mode, has_open_listener, is_authenticated, client: &str| {
            let options = Options {
                mode,
                has_open_listener,
                ..Options::default()
            };
            let headers = request(&[("host", "localhost")]).headers;
            options
                .check_access(is_authenticated, client.parse().unwrap(), &headers)
                .is_ok()
        };
        let remote = "10.0.0.1:1";
        assert!(!may_read(Mode::Auto, false, false, remote));
        assert!(may_read(Mode::Auto, false, false, "127.0.0.1:1"));
        assert!(may_read(Mode::Auto, false, true, remote));
        assert!(may_read(Mode::Auto, true, false, remote));
        assert!(may_read(Mode::ReadOnly, false, false, remote));
        assert!(may_read(Mode::ReadWrite, false, false, remote));
    }

    #[test]
    fn an_anonymous_user_makes_changes_only_on_loopback_unless_the_mode_says_otherwise() {
        let may_write = |mode, is_authenticated, client: &str, headers: &[(&str, &str)]| {
            let options = Options {
                mode,
                ..Options::default()
            };
            let (client, headers) = (client.parse().unwrap(), request(headers).headers);
            let reason = options.read_only_reason(is_authenticated, client, &headers);
            reason.is_none()
        };
        let (local, remote, host) = ("127.0.0.1:1", "10.0.0.1:1", ("host", "localhost"));
        assert!(may_write(Mode::Auto, false, local, &[host]));
        assert!(!may_write(Mode::Auto, false, remote, &[host]));
        assert!(!may_write(
            Mode::Auto,
            false,
            local,
            &[("host", "10.0.0.2")]
        ));
        let proxied = [host, ("x-forwarded-for", "10.0.0.1")];
        assert!(!may_write(Mode::Auto, false, local, &proxied));
        assert!(may_write(Mode::Auto, true, remote, &[host]));
        assert!(may_write(Mode::ReadWrite, false, remote, &[host]));
        assert!(!may_write(Mode::ReadOnly, true, local, &[host]));
    }
}
