//! The schema registry's listener: the login, and the limits of requests and responses. Upholds invariant I14.
//!
//! The listener uses the HTTP listener's TLS settings and logins. Every error has the registry's JSON format. Out of
//! scope: ACLs and forwarding (`registry`), and the routes (`chronik-registry`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use chronik_http::guard::{Guard, Hosts};
use chronik_io::task::Owners;
use chronik_security::sasl::failure::Failure;
use chronik_settings::{Endpoint, NodeConfig, REGISTRY_LISTENER};
use chronik_types::Principal;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connections::{self, Tls};
use super::login::{self, Client};
use crate::broker::Broker;
use crate::coordinator::registry::interface::{RegistryRequest, RegistryResponse};
use crate::net::bind::{BindError, bind_http};
use crate::registry::RegistryCall;
use crate::resources::memory_budget::{Budget, Reservation};

/// The media types of a response, the preferred one first.
const MEDIA_TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];
/// The size limits of one request body, and of all request bodies together.
const BODY_BYTES_MAX: usize = 4 << 20;
const BODIES_BYTES_MAX: usize = 32 << 20;
/// The most requests that are served concurrently.
const REQUESTS_MAX: usize = 64;
/// The time limit for a request body to arrive. The same limit applies to each wait for memory or for a permit.
const WAIT_MAX: Duration = Duration::from_secs(10);

struct Listener {
    pages: super::Pages,
    guard: Guard,
    hosts: Hosts,
    bodies: Budget,
    requests: Semaphore,
}

/// Listens and serves until the tasks are stopped.
pub(crate) async fn serve(
    endpoint: &Endpoint,
    config: &NodeConfig,
    tls: Option<Arc<chronik_security::tls::TlsListener>>,
    pages: super::Pages,
    tasks: &mut Owners,
) -> Result<SocketAddr, BindError> {
    let (socket, address) = bind_http(endpoint).await?;
    let router = Router::new()
        .fallback(handle)
        .with_state(Arc::new(Listener {
            pages,
            guard: Guard::new(config.http_host_names()),
            hosts: super::accepted_hosts(address),
            bodies: Budget::new(BODIES_BYTES_MAX),
            requests: Semaphore::new(REQUESTS_MAX),
        }));
    let tls = match tls {
        Some(tls) if config.sasl.is_registry_anonymous => Tls::Optional(tls),
        tls => Tls::required_if(tls),
    };
    let accept = connections::accept(socket, tls, router, |_| true);
    tasks.spawn("registry listener", accept);
    Ok(address)
}

async fn handle(State(listener): State<Arc<Listener>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let served = Box::pin(listener.serve(&head, body)).await;
    let RegistryResponse { status, body } = served.unwrap_or_else(|refusal| refusal);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = [
        (CONTENT_TYPE, media_type(&head.headers)),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    match listener.pages.node.get() {
        Some(node) if status == StatusCode::UNAUTHORIZED => {
            (status, headers, login::challenges(node), body).into_response()
        }
        _ => (status, headers, body).into_response(),
    }
}

impl Listener {
    async fn serve(&self, head: &Parts, body: Body) -> Result<RegistryResponse, RegistryResponse> {
        let started = self.pages.node.get().zip(head.extensions.get::<Client>());
        let (node, client) = started.ok_or_else(|| unavailable("The node is starting"))?;
        if client.is_excluded(node) {
            let text = "max.connections.per.ip allows this address no connection";
            return Err(RegistryResponse::error(403, 40301, text));
        }
        if let Err(refusal) = self.guard.check(&head.headers, self.hosts) {
            let text = format!("The request is refused: {refusal}");
            return Err(RegistryResponse::error(403, 40301, &text));
        }
        let principal = identify(node, client, head.headers.get(AUTHORIZATION)).await?;
        let (body, _memory) = self.read(body).await?;
        let permit = timeout(WAIT_MAX, self.requests.acquire()).await;
        let _permit = permit.map_err(|_| unavailable("Too many requests are waiting"))?;
        let call = RegistryCall {
            principal,
            peer: client.peer,
            listener: REGISTRY_LISTENER,
            request: RegistryRequest {
                method: head.method.to_string(),
                path: head.uri.path().to_owned(),
                query: head.uri.query().unwrap_or_default().to_owned(),
                body,
            },
        };
        charge(node, node.registry.call(call).await).await
    }

    async fn read(&self, body: Body) -> Result<(Bytes, Reservation), RegistryResponse> {
        let too_large = || {
            let text = format!("The request is incomplete or larger than {BODY_BYTES_MAX} bytes");
            RegistryResponse::error(413, 413, &text)
        };
        let announced = body.size_hint().upper();
        let size = announced.map_or(Ok(BODY_BYTES_MAX), usize::try_from).ok();
        let size = size.filter(|size| *size <= BODY_BYTES_MAX);
        let size = size.ok_or_else(too_large)?;
        let Ok(Ok(mut memory)) = timeout(WAIT_MAX, self.bodies.reserve(size)).await else {
            return Err(unavailable("Too many large requests are waiting"));
        };
        let Ok(body) = timeout(WAIT_MAX, to_bytes(body, size)).await else {
            let text = "The request's body did not arrive in time";
            return Err(RegistryResponse::error(408, 408, text));
        };
        let body = body.map_err(|_| too_large())?;
        memory.shrink_to(body.len());
        Ok((body, memory))
    }
}

async fn identify(
    node: &Arc<Broker>,
    client: &Client,
    header: Option<&HeaderValue>,
) -> Result<Principal, RegistryResponse> {
    let has_logins = node.config.sasl.is_http_login_required;
    let is_required = node.config.is_registry_login_required();
    if has_logins && !client.may_send_secret(node) && (is_required || header.is_some()) {
        let text = format!("The request is refused: {}", login::NEEDS_HTTPS);
        return Err(RegistryResponse::error(403, 40301, &text));
    }
    let unauthorized = |text| RegistryResponse::error(401, 40101, text);
    match (
        header.filter(|_| has_logins),
        client.certificate_login(node),
    ) {
        (Some(header), _) => match client.log_in_once(node, header).await {
            Ok(identity) => Ok(identity.principal),
            Err(Failure::Unavailable(_)) => Err(unavailable("The node cannot check the login now")),
            Err(_) => Err(unauthorized("The credentials are not valid")),
        },
        (None, Some(principal)) => Ok(principal),
        (None, None) if is_required => Err(unauthorized("The schema registry needs a login")),
        (None, None) => Ok(Principal::anonymous()),
    }
}

/// The first of [`MEDIA_TYPES`] that `Accept` names. The body is the same for all types.
fn media_type(headers: &HeaderMap) -> &'static str {
    let is_named = |wanted: &&str| {
        let lists = headers.get_all(ACCEPT).iter().flat_map(HeaderValue::to_str);
        let mut names = lists.flat_map(|list| list.split([',', ';']));
        names.any(|name| name.trim().eq_ignore_ascii_case(wanted))
    };
    MEDIA_TYPES
        .into_iter()
        .find(is_named)
        .unwrap_or(MEDIA_TYPES[0])
}

/// Charges a large response to the memory budget for responses until the client has read it. Small responses are not
/// charged, because the connection limit already bounds their total size.
async fn charge(
    node: &Broker,
    response: RegistryResponse,
) -> Result<RegistryResponse, RegistryResponse> {
    const FREE_BYTES_MAX: usize = 16 << 10;
    struct Charged {
        body: Bytes,
        _memory: Reservation,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.body
        }
    }
    let RegistryResponse { status, body } = response;
    if body.len() <= FREE_BYTES_MAX {
        return Ok(RegistryResponse { status, body });
    }
    let replies = &node.budgets.replies;
    // A response that is no larger than the largest schema waits for memory in the same queue as fetch responses. A
    // larger response is always a long list. Such a list gets memory only if half of the budget then remains free for
    // fetches.
    let memory = if body.len() <= BODY_BYTES_MAX {
        timeout(WAIT_MAX, replies.reserve(body.len()))
            .await
            .ok()
            .and_then(Result::ok)
    } else {
        replies.try_reserve_spare(body.len())
    };
    let text = "The node has no memory for this response; retry, or page with offset and limit";
    let _memory = memory.ok_or_else(|| unavailable(text))?;
    let body = Bytes::from_owner(Charged { body, _memory });
    Ok(RegistryResponse { status, body })
}

fn unavailable(text: &str) -> RegistryResponse {
    RegistryResponse::error(503, 50301, text)
}
