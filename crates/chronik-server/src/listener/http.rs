//! The HTTP listener: `/livez`, `/readyz`, `/can-restart`, `/caught-up`, `/metrics`, `/groups` and `/iceberg`.
//!
//! The listener opens before anything else, so that a long recovery does not look like a dead process. `login`
//! authenticates and authorizes clients. All other paths go to the console, which also serves produce requests.

mod body;
mod connections;
mod follower_lag;
pub(crate) mod gateway;
mod iceberg;
mod login;
mod metrics;
mod readiness;
pub(crate) mod registry;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::{Extension, Router, middleware};
use chronik_config::name;
use chronik_controller::acl::Resource;
use chronik_http::guard::{Guard, Hosts};
use chronik_io::task::{self, Owners};
use chronik_log::Progress;
use chronik_security::tls::TlsListener;
use chronik_settings::{Endpoint, NodeConfig};
use serde_json::Value;

use self::connections::Tls;
use self::gateway::{Console, Gateway};
use self::login::Viewer;
use crate::broker::Broker;
use crate::coordinator::client_reason;
use crate::net::bind::{BindError, bind_http};
use crate::services::Services;
use crate::telemetry::health::FilesStatus;
use crate::telemetry::health::{Health, Stage};
use crate::telemetry::stalls::Stall;

/// The state from which the pages are rendered. `node` is set once the node is constructed.
#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) health: Health,
    pub(crate) recovery: Arc<Progress>,
    pub(crate) node: Arc<OnceLock<Arc<Services>>>,
}

/// The routes.
pub(crate) fn router(pages: Pages) -> Router {
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/can-restart", get(readiness::can_restart))
        .route("/can-restart/{node}", get(readiness::can_restart))
        .route("/caught-up", get(readiness::caught_up))
        .route("/caught-up/{node}", get(readiness::caught_up))
        .route("/metrics", get(metrics))
        .route("/groups", get(groups))
        .route("/groups/{group}", get(group))
        .route("/iceberg/{*route}", any(iceberg::respond))
        .layer(middleware::from_fn_with_state(
            pages.clone(),
            login::identify,
        ))
        .with_state(pages)
}

async fn livez() -> &'static str {
    "alive\n"
}

async fn readyz(State(pages): State<Pages>) -> (StatusCode, String) {
    let stage = pages.health.stage();
    let files = pages.health.files_status();
    if stage == Stage::Ready && files == FilesStatus::Pending {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "applying the files of chronik.apply\n".to_owned(),
        );
    }
    let stalls = pages.node.get().map(|node| Stall::all(&node.env));
    let stalls = stalls.unwrap_or_default();
    let is_stalled = stage == Stage::Ready && stalls.iter().any(|stall| stall.is_storage());
    let code = if stage == Stage::Ready && !is_stalled {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let progress = match (stage, pages.node.get()) {
        (Stage::Recovering, _) => format!(", {}", recovery_text(&pages.recovery)),
        (_, Some(node)) => format!(", {}", node.image_age()),
        _ => String::new(),
    };
    let mut parts = vec![if is_stalled {
        format!("stalled{progress}")
    } else {
        format!("{stage}{progress}")
    }];
    parts.extend(stalls.iter().map(ToString::to_string));
    if files == FilesStatus::NotApplied {
        parts.push("the files of chronik.apply are not applied (see the log)".to_owned());
    }
    (code, parts.join(", ") + "\n")
}

fn recovery_text(progress: &Progress) -> String {
    let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    format!(
        "{} journal bytes read, {} of {} logs recovered",
        of(&progress.journal_bytes),
        of(&progress.logs_done),
        of(&progress.logs_total)
    )
}

/// The client of a request. It is `None` while the node starts, and for a route that needs no login.
type MaybeViewer = Option<Extension<Viewer>>;

async fn metrics(State(pages): State<Pages>, viewer: MaybeViewer) -> Response {
    let denial = viewer
        .as_ref()
        .and_then(|viewer| viewer.deny("/metrics", Resource::CLUSTER));
    if let Some(denial) = denial {
        return denial;
    }
    let node = pages.node.get();
    let Some(node) = node.filter(|node| viewer.is_some() || node.config.sasl.is_metrics_open)
    else {
        let stage = format!("# {}\n", pages.health.stage());
        return (StatusCode::SERVICE_UNAVAILABLE, stage).into_response();
    };
    page(metrics::CONTENT_TYPE, metrics::render(node)).await
}

/// Renders a page as isolated work: a panic fails this request and leaves the node running.
async fn page(content_type: &'static str, render: impl Future<Output = String>) -> Response {
    match task::isolated(render).await {
        Some(page) => ([(CONTENT_TYPE, content_type)], page).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// All groups, with members, offsets and lag.
async fn groups(viewer: MaybeViewer) -> Response {
    groups_page(viewer, None).await
}

/// One group, with its events as well.
async fn group(viewer: MaybeViewer, Path(group): Path<String>) -> Response {
    groups_page(viewer, Some(&group)).await
}

async fn groups_page(viewer: MaybeViewer, group: Option<&str>) -> Response {
    const JSON: &str = "application/json";
    let Some(Extension(viewer)) = viewer else {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            [(CONTENT_TYPE, JSON)],
            "{}\n",
        )
            .into_response();
    };
    if let Some(denial) = group.and_then(|group| viewer.deny("/groups", Resource::group(group))) {
        return denial;
    }
    let render = async {
        let node: &Broker = &viewer.node;
        let mut json = node.groups.page(&node.image(), group, node).await;
        hide_forbidden(&mut json, &viewer);
        format!("{json}\n")
    };
    page(JSON, render).await
}

/// Removes the groups and the topics that the user may not describe.
fn hide_forbidden(page: &mut Value, viewer: &Viewer) {
    fn name(value: &Value) -> &str {
        value.as_str().unwrap_or_default()
    }
    let Some(groups) = page["groups"].as_array_mut() else {
        return;
    };
    groups.retain(|group| viewer.may_describe(Resource::group(name(&group["group"]))));
    let may_describe = |topic: &str| viewer.may_describe(Resource::topic(topic));
    let keep_visible = |list: &mut Value| {
        if let Some(list) = list.as_array_mut() {
            list.retain(|item| may_describe(name(&item["topic"])));
        }
    };
    for group in groups {
        keep_visible(&mut group["offsets"]);
        for member in group["members"].as_array_mut().into_iter().flatten() {
            keep_visible(&mut member["assigned"]);
        }
        let events = group.get_mut("events").and_then(Value::as_array_mut);
        for event in events.into_iter().flatten() {
            event["what"] = client_reason::shown(name(&event["what"]), may_describe).into();
        }
    }
}

/// The values of the `Host` header that the listener accepts. Only a listener on a loopback address restricts the
/// values. Any other listener accepts every host name, because clients on other machines use names that the node cannot
/// know.
fn accepted_hosts(address: SocketAddr) -> Hosts {
    if address.ip().to_canonical().is_loopback() {
        Hosts::KnownOrPrivate
    } else {
        Hosts::Any
    }
}

/// Rejects requests that a browser sends on behalf of another web site. `/livez` and `/readyz` reveal nothing
/// sensitive, so they are served under any host name.
async fn check_site(
    State(guard): State<Arc<(Guard, Hosts)>>,
    request: Request,
    next: Next,
) -> Response {
    let hosts = match request.uri().path() {
        "/livez" | "/readyz" => Hosts::Any,
        _ => guard.1,
    };
    match guard.0.check(request.headers(), hosts) {
        Ok(()) => next.run(request).await,
        Err(refusal) => (refusal.status(), format!("{refusal}\n")).into_response(),
    }
}

/// Rejects all requests without TLS except the health probes.
async fn require_tls(request: Request, next: Next) -> Response {
    let client = request.extensions().get::<login::Client>();
    if client.is_some_and(|client| client.is_encrypted)
        || login::PROBES.contains(&login::route(&request))
    {
        return next.run(request).await;
    }
    (StatusCode::BAD_REQUEST, connections::USE_HTTPS).into_response()
}

/// Listens and serves the pages until the tasks are stopped.
pub(crate) async fn serve(
    endpoint: &Endpoint,
    config: &NodeConfig,
    (tls, guard): (Option<Arc<TlsListener>>, Guard),
    pages: Pages,
    console: Option<Console>,
    tasks: &mut Owners,
) -> Result<SocketAddr, BindError> {
    let (listener, address) = bind_http(endpoint).await?;
    let check_address = middleware::from_fn_with_state(pages.clone(), login::check_address);
    let guard = Arc::new((guard, accepted_hosts(address)));
    let router = router(pages.clone()).layer(middleware::from_fn_with_state(guard, check_site));
    let router = match console {
        // Add the console after the login and `check_site` layers, so that these layers do not apply to the console.
        // The console has its own login and a stricter cross-site check.
        Some(console) => router.fallback_service(console(Gateway(pages))),
        None => router,
    };
    let router = router.layer(check_address);
    // If the settings do not mention HTTPS, neither `chronik health` nor a container's probe can know of it.
    let (tls, router) = match tls {
        Some(tls) if config.given(name::HTTP_TLS).is_none() => (
            Tls::Optional(tls),
            router.layer(middleware::from_fn(require_tls)),
        ),
        tls => (Tls::required_if(tls), router),
    };
    let accept = connections::accept(listener, tls, router, login::is_produce);
    tasks.spawn("http listener", accept);
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn readyz_reports_the_progress_of_a_recovery() {
        let pages = Pages {
            health: Health::new(),
            recovery: Arc::default(),
            node: Arc::default(),
        };
        pages.health.enter(Stage::Recovering);
        pages.recovery.journal_bytes.store(4096, Ordering::Relaxed);
        pages.recovery.logs_total.store(7, Ordering::Relaxed);
        pages.recovery.logs_done.store(2, Ordering::Relaxed);
        let (code, body) = readyz(State(pages)).await;
        assert_eq!(code, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(
            body,
            "recovering logs, 4096 journal bytes read, 2 of 7 logs recovered\n"
        );
    }
}
