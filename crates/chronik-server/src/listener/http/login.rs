//! The HTTP login, and the ACL checks of the pages.
//!
//! If any client listener authenticates, every route except the health and restart probes needs Basic credentials, a
//! Bearer token or a client certificate. These credentials are accepted only if a Kafka listener would accept them from
//! the same client. If no listener authenticates, the client is `User:ANONYMOUS`, and ACLs still apply to that
//! principal.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{AppendHeaders, IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_controller::Credentials;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_io::sync::Mutex;
use chronik_security::audit::Caller;
use chronik_security::sasl::Identity;
use chronik_security::sasl::failure::Failure;
use chronik_security::sessions::Grant;
use chronik_settings::broker::BrokerSettings;
use chronik_settings::{HTTP_LISTENER, HttpClient, HttpLogin};
use chronik_types::{Principal, Timestamp};

use super::Pages;
use crate::broker::Broker;
use crate::broker::authentication::Attempt;
use crate::services::Services;

/// The name of this listener in the audit log and in metrics.
pub(super) const LISTENER: &str = "http";
/// The routes that need no login.
pub(super) const PROBES: [&str; 4] = ["livez", "readyz", "can-restart", "caught-up"];

pub(super) const NEEDS_HTTPS: &str = "a password or token from another machine needs HTTPS; set chronik.http.tls=true, \
    or chronik.http.allow.plaintext.logins=true on a trusted network";

/// The client of a connection.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) peer: SocketAddr,
    pub(super) is_encrypted: bool,
    /// The principal of the client's verified certificate.
    pub(super) certified: Option<Principal>,
    /// When the client's certificate expires.
    pub(super) certificate_expiry: Option<Timestamp>,
    /// The connection's latest login.
    login: Arc<Mutex<Option<Login>>>,
}

/// A successful login, which is valid until it expires or any stored credential changes.
struct Login {
    header: HeaderValue,
    identity: Identity,
    credentials: Credentials,
}

impl Client {
    /// `certificate` has the principal and the expiry time, in seconds since 1970.
    pub(super) fn new(
        peer: SocketAddr,
        is_encrypted: bool,
        certificate: Option<(Principal, u64)>,
    ) -> Self {
        // A dual-stack socket reports IPv4 clients as IPv4-mapped IPv6 addresses.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let (certified, not_after) = certificate.unzip();
        let millis = not_after.and_then(|seconds| i64::try_from(seconds).ok()?.checked_mul(1000));
        Self {
            peer,
            is_encrypted,
            certified,
            certificate_expiry: millis.map(Timestamp::from_millis),
            login: Arc::default(),
        }
    }

    /// Like [`log_in`], but skips the check and the audit entry if the connection has already logged in with the same
    /// `Authorization` header.
    pub(super) async fn log_in_once(
        &self,
        node: &Arc<Broker>,
        header: &HeaderValue,
    ) -> Result<Identity, Failure> {
        let credentials = node.image().credentials().clone();
        let now = node.env.clock.wall();
        if let Some(login) = &*self.login.lock()
            && login.header == header
            && login.credentials.is_shared_with(&credentials)
            && login.identity.expiry.is_none_or(|expiry| now < expiry)
        {
            return Ok(login.identity.clone());
        }
        let identity = Box::pin(log_in(node, self, header)).await?;
        *self.login.lock() = Some(Login {
            header: header.clone(),
            identity: identity.clone(),
            credentials,
        });
        Ok(identity)
    }

    /// Whether the node accepts a password or a token on this connection.
    pub(super) fn may_send_secret(&self, node: &Broker) -> bool {
        self.is_encrypted
            || self.peer.ip().is_loopback()
            || node.config.sasl.allows_plaintext_logins
    }

    /// Whether `max.connections.per.ip` is 0 for the client's address.
    pub(super) fn is_excluded(&self, node: &Broker) -> bool {
        let image = &node.image();
        let config = &node.config;
        let limits = BrokerSettings { image, config }.connection_limits(HTTP_LISTENER);
        limits.of_address(self.peer.ip()) == Some(0)
    }

    /// The principal of the client's certificate, if a certificate alone is accepted as a login.
    pub(super) fn certificate_login(&self, node: &Broker) -> Option<Principal> {
        let principal = self.certified.clone();
        principal.filter(|_| self.logins(node).accepts_certificate)
    }

    /// Whether the client may resume a session. The session began with a certain kind of login. The client may resume
    /// the session only if this node would accept that kind of login from the client's current address.
    pub(super) fn may_resume(&self, node: &Broker, grant: &Grant) -> bool {
        let logins = node.config.http_login(HttpClient {
            is_remote: !self.peer.ip().is_loopback(),
            has_certificate: grant.trusted.is_some(),
        });
        let is_accepted = if grant.account.is_some() {
            node.security.oidc.is_some()
        } else if grant.has_secret {
            !logins.listeners.is_empty() && self.may_send_secret(node)
        } else {
            logins.accepts_certificate
        };
        (is_accepted || !node.config.sasl.is_http_login_required)
            && grant.is_trusted(&node.security.tls)
            && (!grant.principal.is_oidc() || node.config.authorizer.is_some())
    }

    fn logins<'a>(&self, node: &'a Broker) -> HttpLogin<'a> {
        node.config.http_login(HttpClient {
            is_remote: !self.peer.ip().is_loopback(),
            has_certificate: self.certified.is_some(),
        })
    }
}

/// The client of a request, once its principal is known.
#[derive(Clone)]
pub(super) struct Viewer {
    pub(super) node: Arc<Services>,
    principal: Principal,
    peer: SocketAddr,
}

impl Viewer {
    /// Whether the client may describe a resource. A denial is not logged.
    pub(super) fn may_describe(&self, resource: Resource<'_>) -> bool {
        self.node
            .may(self.caller(), AclOperation::Describe, resource)
    }

    /// Returns a 403 response if the client may not describe the resource. The denial is logged.
    pub(super) fn deny(&self, route: &'static str, resource: Resource<'_>) -> Option<Response> {
        let allowed = self
            .node
            .authorize(self.caller(), route, AclOperation::Describe, resource);
        let text = "this page needs the Describe permission\n";
        allowed
            .is_err()
            .then(|| (StatusCode::FORBIDDEN, text).into_response())
    }

    pub(super) fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            peer: self.peer,
            listener: LISTENER,
        }
    }
}

/// Rejects produce requests, and requests for `/groups`, the Iceberg catalog and the console's API, if
/// `max.connections.per.ip` is 0 for the client's address. Operators use that setting as an allow list of Kafka
/// clients. Health probes and metrics are exempt, because monitoring systems would not be on such a list.
pub(super) async fn check_address(
    State(pages): State<Pages>,
    request: Request,
    next: Next,
) -> Response {
    let is_excluded = |(node, client): (&Arc<Services>, &Client)| client.is_excluded(node);
    if (matches!(route(&request), "groups" | "api" | "iceberg") || is_produce(request.uri().path()))
        && pages
            .node
            .get()
            .zip(request.extensions().get())
            .is_some_and(is_excluded)
    {
        let text = "max.connections.per.ip allows this address no connection\n";
        return (StatusCode::FORBIDDEN, text).into_response();
    }
    next.run(request).await
}

/// Whether a path may be that of a produce request.
pub(super) fn is_produce(path: &str) -> bool {
    matches!(path.split('/').nth(1), Some("topics" | "v3" | "kafka"))
}

/// The first segment of the path.
pub(super) fn route(request: &Request) -> &str {
    request.uri().path().split('/').nth(1).unwrap_or_default()
}

/// Authenticates the client and adds a [`Viewer`] to the request. The request proceeds without a viewer only if its
/// route needs no login, or if the node is still starting. While the node is starting, a page that needs a viewer
/// responds with 503.
pub(super) async fn identify(
    State(pages): State<Pages>,
    mut request: Request,
    next: Next,
) -> Response {
    let client = request.extensions().get::<Client>().cloned();
    let Some((node, client)) = pages.node.get().zip(client) else {
        return next.run(request).await;
    };
    let route = route(&request);
    let is_open = route == "metrics" && node.config.sasl.is_metrics_open;
    if is_open || matches!(route, "livez" | "readyz") {
        return next.run(request).await;
    }
    let is_probe = PROBES.contains(&route);
    let is_required = node.config.sasl.is_http_login_required;
    let header = request.headers().get(AUTHORIZATION).filter(|_| is_required);
    // Refuse without a challenge, which would invite the client to send its password.
    if is_required && !client.may_send_secret(node) && (header.is_some() || !is_probe) {
        return (StatusCode::FORBIDDEN, format!("{NEEDS_HTTPS}\n")).into_response();
    }
    let principal = match header.cloned() {
        Some(header) => match Box::pin(log_in(node, &client, &header)).await {
            Ok(identity) => Some(identity.principal),
            Err(Failure::Unavailable(_)) => return unavailable(),
            Err(_) => return unauthorized(node),
        },
        None => client
            .certificate_login(node)
            .or_else(|| (!is_required).then(Principal::anonymous)),
    };
    match principal {
        Some(principal) if is_probe || node.wait_for_acls(&principal).await => {
            request.extensions_mut().insert(Viewer {
                node: Arc::clone(node),
                principal,
                peer: client.peer,
            });
        }
        Some(_) => return unavailable(),
        None if is_probe => {}
        None => return unauthorized(node),
    }
    next.run(request).await
}

/// Checks an `Authorization` header; a failure is delayed like that of a SASL login.
pub(super) async fn log_in(
    node: &Arc<Broker>,
    client: &Client,
    header: &HeaderValue,
) -> Result<Identity, Failure> {
    let peer = client.peer;
    let listeners = client.logins(node).listeners;
    let received = node.env.clock.now();
    let text = header.to_str().unwrap_or_default();
    let (scheme, value) = text.split_once(' ').unwrap_or_default();
    let basic = STANDARD.decode(value.trim()).ok();
    let basic = basic.and_then(|bytes| String::from_utf8(bytes).ok());
    let basic = basic.as_ref().and_then(|text| text.split_once(':'));
    let basic = basic.filter(|_| scheme.eq_ignore_ascii_case("basic"));
    let (mechanism, outcome) = match basic {
        Some((_, "")) => ("Basic", Err(Failure::EmptyPassword)),
        Some((user, password)) => {
            // The last argument, `true`, makes a later password change revoke this login. A console session that began
            // with this login then ends too.
            let identity = node.check_password(&listeners, peer.ip(), user, password, true);
            ("Basic", identity.await)
        }
        None if scheme.eq_ignore_ascii_case("bearer") => {
            ("Bearer", check_bearer(node, &listeners, value.trim()).await)
        }
        None => ("none", Err(Failure::Malformed)),
    };
    let attempt = Attempt {
        listener: LISTENER,
        peer,
        mechanism,
        is_reauthentication: false,
    };
    let user = basic.map(|(user, _)| user);
    let principal = outcome.as_ref().map(|identity| &identity.principal);
    node.record_login(attempt, user, principal.map_err(|failure| *failure));
    if outcome.is_err() {
        let delay = node.config.sasl.http_failure_delay;
        node.env.clock.sleep_until(received + delay).await;
    }
    outcome
}

/// Accepts a token that one of these listeners accepts.
async fn check_bearer(node: &Broker, listeners: &[&str], token: &str) -> Result<Identity, Failure> {
    let mut failure = Failure::WeakerThanListeners;
    for listener in node.security.sasl.jwks.keys() {
        if !listeners.contains(&listener.as_str()) {
            continue;
        }
        match node.check_bearer(listener, token).await {
            Ok(identity) => return Ok(identity),
            Err(_) if matches!(failure, Failure::Unavailable(_)) => {}
            Err(latest) => failure = latest,
        }
    }
    Err(failure)
}

/// The headers of a 401 response.
pub(super) fn challenges(node: &Broker) -> AppendHeaders<Vec<(HeaderName, &'static str)>> {
    let bearer = (!node.security.sasl.jwks.is_empty()).then_some(r#"Bearer realm="chronik""#);
    let schemes = [r#"Basic realm="chronik", charset="UTF-8""#].into_iter();
    let headers = schemes.chain(bearer).map(|text| (WWW_AUTHENTICATE, text));
    AppendHeaders(headers.collect())
}

fn unauthorized(node: &Broker) -> Response {
    (
        StatusCode::UNAUTHORIZED,
        challenges(node),
        "this page needs a login\n",
    )
        .into_response()
}

fn unavailable() -> Response {
    let text = "the node cannot check the login or the ACLs now\n";
    (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], text).into_response()
}
