//! The checks that block requests from other web sites, and the rules that decide which clients may read and make
//! changes.

use std::net::SocketAddr;

use axum::http::header::{CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use chronik_http::guard::{Guard, Hosts, Refusal, is_addressed_locally};
use chronik_settings::ExternalRegistry;
use serde::Serialize;

use crate::error::ApiError;

pub(crate) const ORIGIN_NOT_ALLOWED: &str = "ORIGIN_NOT_ALLOWED";
const POLICY: &str = "default-src 'none'; script-src 'self' 'sha256-WbQE3Eel2DROsFJqqLfkLTi1tN/W2Sk+oXMwUIYvoDU='; \
                      style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The console's settings.
#[derive(Clone, Default)]
pub struct Options {
    /// The value of `chronik.console.mode`.
    pub mode: Mode,
    /// The Host and Origin check, with the host names under which the console is served.
    pub guard: Guard,
    /// Whether the node was started with `--dev`.
    pub is_dev: bool,
    /// The schema registry to use instead of the built-in one.
    pub registry: Option<ExternalRegistry>,
    /// `None` if single sign-on is not configured.
    pub provider: Option<IdentityProvider>,
    /// Whether a Kafka listener, and so the console's login, accepts OAuth tokens.
    pub accepts_tokens: bool,
    /// The security of the node's first Kafka listener.
    pub listener: ListenerSecurity,
    /// The manual that the console serves.
    pub manual: chronik_manual::Manual,
}

/// What a client needs to know about a Kafka listener.
#[derive(Clone, Default, Serialize)]
pub struct ListenerSecurity {
    /// The value of the client's `security.protocol`.
    pub protocol: String,
    /// The enabled SASL mechanisms.
    pub mechanisms: Vec<String>,
    /// The scheme and the port of the node's schema registry.
    pub registry: Option<(&'static str, u16)>,
}

/// What the login page needs for single sign-on.
#[derive(Clone, Serialize)]
pub struct IdentityProvider {
    /// The provider's name, shown on the login button.
    pub name: String,
    /// The only URL to which the provider redirects users after a login. It has a trailing slash.
    pub console_url: String,
}

/// Which clients may read and make changes, if the ACLs allow it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// Authenticated users, and anonymous users on loopback, may read and make changes. Other anonymous users may only
    /// read, and only if [`Options::is_dev`] is set.
    #[default]
    Auto,
    /// No user may make changes in the console. Only users who have logged in may produce.
    ReadOnly,
    /// Every user may read and make changes.
    ReadWrite,
    /// There is no console. Only users who have logged in may produce.
    Off,
}

impl Options {
    /// Refuses a request for an unknown host, or from another origin.
    pub(crate) fn check(&self, request: &Parts) -> Result<(), ApiError> {
        // Check `Sec-Fetch-Site` as well as `Origin`, because a browser omits `Origin` when it loads an image or
        // follows a link.
        let site = request.headers.get("sec-fetch-site");
        let is_foreign = site.is_some_and(|site| site != "same-origin" && site != "none");
        self.guard.check(&request.headers, Hosts::Known)?;
        if is_foreign && request.uri.path().starts_with("/api/") {
            return Err(Refusal::Origin.into());
        }
        Ok(())
    }

    /// Refuses an anonymous client that is not on loopback. An open Kafka listener does not admit it, because a
    /// firewall may close that port and leave this one open for metrics.
    pub(crate) fn check_access(
        &self,
        is_authenticated: bool,
        client: SocketAddr,
        headers: &HeaderMap,
    ) -> Result<(), ApiError> {
        let is_open = self.mode != Mode::Auto || self.is_dev;
        if is_open || is_authenticated || is_local(client, headers) {
            return Ok(());
        }
        let text = "without a login, this node serves its data only on loopback; enable SASL, or set \
                    chronik.console.mode to read-only or read-write";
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
            Mode::Off => Some("chronik.console.mode is off"),
            Mode::Auto if !is_authenticated && !is_local(client, headers) => Some(
                "without a login, changes are allowed only on loopback; enable SASL, or set \
                 chronik.console.mode=read-write",
            ),
            Mode::Auto | Mode::ReadWrite => None,
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal {
            Refusal::NoHost => return Self::invalid(refusal.to_string()),
            Refusal::Host(_) => "HOST_NOT_ALLOWED",
            Refusal::Origin => ORIGIN_NOT_ALLOWED,
        };
        Self::new(refusal.status(), code, refusal.to_string())
    }
}

pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    let resource_policy = HeaderName::from_static("cross-origin-resource-policy");
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // Use `same-origin` rather than `no-referrer`, which would make the browser send `Origin: null` in the
        // console's own requests.
        (REFERRER_POLICY, "same-origin"),
        (resource_policy, "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

fn is_local(client: SocketAddr, headers: &HeaderMap) -> bool {
    client.ip().is_loopback() && is_addressed_locally(headers)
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
            guard: Guard::new(vec!["kafka.example".to_owned()]),
            ..Options::default()
        };
        let code =
            |headers: &[(&str, &str)]| options.check(&request(headers)).err().map(|e| e.code);
        assert_eq!(code(&[("host", "KAFKA.example:443")]), None);
        for host in ["other.example", "kafka"] {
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
    fn an_anonymous_remote_user_reads_only_if_the_mode_admits_it_or_in_development() {
        let may_read = |mode, is_dev, is_authenticated, client: &str| {
            let options = Options {
                mode,
                is_dev,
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
            let client = client.parse().unwrap();
            let headers = request(headers).headers;
            let reason = options.read_only_reason(is_authenticated, client, &headers);
            reason.is_none()
        };
        let local = "127.0.0.1:1";
        let remote = "10.0.0.1:1";
        let host = ("host", "localhost");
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
