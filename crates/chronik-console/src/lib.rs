//! The web console: its pages, and the JSON API under `/api/v1`. The crate also serves produce requests (`produce`).
//!
//! ```text
//! request ─► guard (Host, Origin) ─► assets
//!                                 └► login ─► mode ─► handler ─► chronik-client ─► Node
//! ```
//! Handlers reach the cluster only as the logged-in [`User`], so the console has no rights of its own.
//! The exception is the login to an external schema registry, where the console applies the ACLs itself.
//! Between requests the console keeps nothing: no task, timer, connection or cache.
//! Out of scope: sessions, and checking credentials and ACLs, which the node does. The pages' source is in `web/`.

mod api;
mod cluster;
mod error;
mod guard;
mod limits;
mod node;
mod produce;
mod registry;
mod response;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;

use self::api::Api;
pub use self::guard::{IdentityProvider, ListenerSecurity, Mode, Options};
pub use self::node::{LoginError, Node, NodeRequest, Report, User};
use self::produce::{Produce, Target};
pub use self::registry::external_registry;
/// The body of an HTTP request.
pub use axum::body::Body;
/// The request line and the headers of an HTTP request.
pub use axum::http::request::Parts;
pub use chronik_client::Transport;
pub use chronik_controller::acl::{AclOperation, Resource};
pub use chronik_http::body::{BodyError, ChargedBody};
pub use chronik_http::guard::Guard;
pub use chronik_registry_client::{Request as RegistryRequest, Response as RegistryResponse};
pub use chronik_remote::CatalogTopic;

/// Creates the console's router, which handles every path that is routed to it.
pub fn router(node: Arc<dyn Node>, options: Options) -> Router {
    let produce = Produce::new(Arc::clone(&node), options.clone());
    let routes = Arc::new((Api::new(node, options), produce));
    Router::new().fallback(serve).with_state(routes)
}

async fn serve(State(routes): State<Arc<(Api, Produce)>>, request: Request) -> Response {
    let (api, produce) = &*routes;
    let (head, body) = request.into_parts();
    if let Some(target) = Target::of(&head) {
        return Box::pin(produce.serve(&target, &head, body)).await;
    }
    if api.options.mode == Mode::Off {
        return response::text(axum::http::StatusCode::NOT_FOUND, "no such page");
    }
    let is_api = head.uri.path().starts_with("/api/");
    let mut response = match (api.options.check(&head), response::asset(&head)) {
        (Err(error), _) if is_api => response::error(&head, &error),
        // Serve static assets even if the origin check fails. That happens behind a proxy that replaces the Host
        // header, and the page must still load to show the error.
        (Err(error), Some(asset)) if error.code == guard::ORIGIN_NOT_ALLOWED => asset,
        (Err(error), _) => response::text(error.status, &error.message),
        (Ok(()), Some(asset)) => asset,
        (Ok(()), None) if is_api => match Box::pin(api.serve(&head, body)).await {
            Ok(response) => response,
            Err(error) => response::error(&head, &error),
        },
        (Ok(()), None) => response::text(axum::http::StatusCode::NOT_FOUND, "no such page"),
    };
    guard::add_security_headers(response.headers_mut());
    response
}
