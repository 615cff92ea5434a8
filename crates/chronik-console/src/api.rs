//! The JSON API. [`ROUTES`] is the only list of routes, and every handler is called through [`Api::serve`].
//!
//! `web/src/openapi.ts` describes each route, and a test compares it with [`ROUTES`]. Upholds invariant I14: the size
//! of request bodies, the number of concurrent requests and their duration are limited.

mod alerts;
mod backup;
mod bodies;
mod client_metrics;
mod groups;
mod history;
mod manual;
mod operations;
mod overview;
mod rebalances;
mod records;
mod rights;
mod security;
mod security_check;
mod settings;
mod single_sign_on;
mod subjects;
mod topics;
mod trash;
mod why;

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use chronik_io::Clock;
use chronik_io::task::BoxFuture;
use chronik_manual::Manual;
use chronik_registry_client::Registry;
use chronik_types::NodeId;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::error::ApiError;
use crate::guard::{ListenerSecurity, Options};
use crate::limits::Limits;
use crate::node::{LoginError, Node, User};
use crate::registry::{RegistryAccess, Right};
use crate::response;

const PREFIX: &str = "/api/v1";
const BODY_BYTES_MAX: usize = 64 << 10;
/// The body size limit of `LARGE_BODY_ROUTES`. It fits a Base64-encoded record of Kafka's default maximum size.
const LARGE_BODY_BYTES_MAX: usize = 2 << 20;
/// The routes whose body holds a record, a schema or a list of partitions.
const LARGE_BODY_ROUTES: [&str; 9] = [
    "/topics/{topic}/trim",
    "/topics/{topic}/records",
    "/topics/{topic}/scan",
    "/topics/{topic}/export",
    "/topics/{topic}/copy",
    "/subject/check",
    "/subject/versions",
    "/group/reset-preview",
    "/group/offsets",
];
/// The time limit for receiving the request body, and separately for running the handler.
const STEP_TIMEOUT: Duration = Duration::from_secs(18);

type Outcome = Result<Value, ApiError>;

/// What a route does.
#[derive(Clone, Copy)]
enum Action {
    /// A step of single sign-on, which needs no logged-in user.
    SignOn(single_sign_on::Step),
    LogIn,
    LogOut,
    Read(Handler),
    /// A handler that changes the cluster. It is refused if the console is in read-only mode for the requesting client.
    Change(Handler),
}

type Handler = for<'a> fn(&'a Call) -> BoxFuture<'a, Outcome>;

macro_rules! route {
    ($method:literal $path:literal $action:ident $handler:path) => {
        (
            $method,
            $path,
            Action::$action(|call| Box::pin($handler(call))),
        )
    };
}

/// Method, path below the prefix, and action.
const ROUTES: &[(&str, &str, Action)] = &[
    (
        "GET",
        "/oidc",
        Action::SignOn(single_sign_on::Step::Describe),
    ),
    (
        "POST",
        "/oidc/login",
        Action::SignOn(single_sign_on::Step::Begin),
    ),
    (
        "POST",
        "/oidc/session",
        Action::SignOn(single_sign_on::Step::Finish),
    ),
    ("POST", "/session", Action::LogIn),
    ("DELETE", "/session", Action::LogOut),
    route!("GET" "/session" Read overview::session),
    route!("GET" "/rights" Read rights::list),
    route!("GET" "/cluster" Read overview::cluster),
    route!("GET" "/connection" Read overview::connection),
    route!("GET" "/manual" Read manual::page),
    route!("GET" "/manual/search" Read manual::search),
    route!("GET" "/alerts" Read alerts::list),
    route!("POST" "/alerts/test" Change alerts::test),
    route!("PUT" "/alerts/mutes" Change alerts::mute),
    route!("POST" "/operations/preview" Read operations::preview),
    route!("POST" "/operations" Change operations::submit),
    route!("GET" "/traffic" Read overview::traffic),
    route!("GET" "/traffic/history" Read history::traffic),
    route!("GET" "/traffic/topics" Read overview::topic_traffic),
    route!("GET" "/backup" Read backup::status),
    route!("GET" "/backup/deleted-topics" Read backup::deleted_topics),
    route!("GET" "/trash" Read trash::list),
    route!("POST" "/trash/undo" Change trash::undo),
    route!("GET" "/settings" Read settings::of_nodes),
    route!("POST" "/settings/preview" Read settings::preview_for_nodes),
    route!("PATCH" "/settings" Change settings::alter_for_nodes),
    route!("GET" "/topics" Read topics::list),
    route!("POST" "/topics" Change topics::create),
    route!("GET" "/topics/{topic}" Read topics::describe),
    route!("PATCH" "/topics/{topic}" Change topics::alter),
    route!("DELETE" "/topics/{topic}" Change topics::delete),
    route!("GET" "/topics/{topic}/delete-preview" Read topics::preview_deletion),
    route!("GET" "/topics/{topic}/growth-preview" Read topics::preview_growth),
    route!("GET" "/topics/{topic}/configs" Read settings::of_topic),
    route!("POST" "/topics/{topic}/configs/preview" Read settings::preview_for_topic),
    route!("GET" "/topics/{topic}/import" Read topics::import),
    route!("GET" "/topics/{topic}/table" Read topics::table),
    route!("GET" "/topics/{topic}/table-columns" Read topics::table_columns),
    route!("POST" "/topics/{topic}/trim-preview" Read topics::preview_trim),
    route!("POST" "/topics/{topic}/trim" Change topics::trim),
    route!("POST" "/topics/{topic}/scan" Read records::scan),
    route!("POST" "/topics/{topic}/export" Read records::export),
    route!("POST" "/topics/{topic}/copy" Change records::copy),
    route!("POST" "/topics/{topic}/records" Change records::produce),
    route!("GET" "/subjects" Read subjects::list),
    route!("GET" "/subject" Read subjects::describe),
    route!("DELETE" "/subject" Change subjects::delete),
    route!("GET" "/subject/schema" Read subjects::schema),
    route!("GET" "/subject/comparison" Read subjects::compare),
    route!("POST" "/subject/check" Read subjects::check),
    route!("POST" "/subject/versions" Change subjects::register),
    route!("PUT" "/subject/compatibility" Change subjects::set_compatibility),
    route!("GET" "/groups" Read groups::list),
    route!("GET" "/group" Read groups::describe),
    route!("GET" "/group/share-configs" Read groups::share_configs),
    route!("GET" "/group/history" Read history::group),
    route!("DELETE" "/group" Change groups::delete),
    route!("POST" "/group/reset-preview" Read groups::preview_reset),
    route!("PUT" "/group/offsets" Change groups::set_offsets),
    route!("POST" "/group/jobs" Read records::list_jobs),
    route!("POST" "/group/jobs/retry" Change records::retry_jobs),
    route!("POST" "/group/jobs/discard" Change records::discard_jobs),
    route!("GET" "/replicas" Read why::replicas),
    route!("GET" "/transactions" Read why::transactions),
    route!("GET" "/denials" Read why::denials),
    route!("GET" "/clients" Read why::clients),
    route!("GET" "/client-usage" Read why::client_usage),
    route!("GET" "/events" Read why::events),
    route!("GET" "/client-metrics" Read client_metrics::list),
    route!("GET" "/client-metrics/instance" Read client_metrics::describe),
    route!("GET" "/users" Read security::users),
    route!("POST" "/users" Change security::create_user),
    route!("PUT" "/users" Change security::set_user),
    route!("DELETE" "/users" Change security::delete_user),
    route!("GET" "/acls" Read security::acls),
    route!("POST" "/acls" Change security::create_acls),
    route!("POST" "/acls/preset" Change security::create_preset),
    route!("DELETE" "/acls" Change security::delete_acls),
    route!("GET" "/security-check" Read security_check::run),
    route!("GET" "/quotas" Read security::quotas),
    route!("PUT" "/quotas" Change security::set_quota),
];

/// The state that API requests share.
pub(crate) struct Api {
    pub(crate) options: Options,
    node: Arc<dyn Node>,
    limits: Limits,
    clock: Clock,
}

/// The input of a handler.
struct Call {
    user: Arc<dyn User>,
    cluster: Cluster,
    /// `None` if no schema registry is configured.
    registry_access: Option<RegistryAccess>,
    clock: Clock,
    read_only_reason: Option<&'static str>,
    listener: ListenerSecurity,
    manual: Manual,
    /// The `{topic}` of the path; empty if the route has none.
    topic: String,
    query: String,
    body: Bytes,
}

impl Api {
    pub(crate) fn new(node: Arc<dyn Node>, options: Options) -> Self {
        Self {
            options,
            node,
            limits: Limits::new(),
            clock: Clock::real(),
        }
    }

    pub(crate) async fn serve(&self, head: &Parts, body: Body) -> Result<Response, ApiError> {
        let (action, topic, body_bytes_max) = find_route(head.method.as_str(), head.uri.path())?;
        let client = self.node.client_address(head);
        let client = client.ok_or_else(|| ApiError::unavailable("the client has no address"))?;
        let authorization = head.headers.get(AUTHORIZATION);
        let authorization = authorization.and_then(|value| value.to_str().ok());
        let token = authorization.and_then(|value| value.strip_prefix("Session "));
        let user = match (token, action) {
            (_, Action::SignOn(step)) => {
                let body = read_body(body, body_bytes_max).await?;
                return Ok(response::json(head, &step.serve(self, head, &body).await?));
            }
            (Some(token), Action::LogOut) => {
                self.node.end_session(head, token).await?;
                return Ok(response::json(head, &json!({})));
            }
            (Some(token), _) => self.node.resume_session(head, token).await?,
            (None, _) => self.node.log_in(head).await?,
        };
        self.options
            .check_access(user.is_authenticated(), client, &head.headers)?;
        let read_only_reason =
            self.options
                .read_only_reason(user.is_authenticated(), client, &head.headers);
        let handler = match (action, read_only_reason) {
            (Action::SignOn(_), _) => unreachable!("it is served before the login"),
            (Action::LogIn, _) => {
                let token = user.begin_session().await.ok_or(LoginError::Required)?;
                return Ok(response::json(head, &json!({ "token": token })));
            }
            (Action::LogOut, _) => return Ok(response::json(head, &json!({}))),
            (Action::Change(_), Some(reason)) => {
                let text = format!("the console is read-only: {reason}");
                return Err(ApiError::new(StatusCode::FORBIDDEN, "READ_ONLY", text));
            }
            (Action::Read(handler) | Action::Change(handler), _) => handler,
        };
        // Read the body while holding only the per-user permit, and take the global permit afterwards. A slow upload
        // then delays only other requests of the same user.
        let _user_permit = self
            .limits
            .acquire_user_permit(user.principal(), client.ip())
            .await?;
        let body = read_body(body, body_bytes_max).await?;
        let _permit = self.limits.acquire_permit().await?;
        let handled = async {
            let call = Call {
                cluster: Cluster::connect(Arc::clone(&user)).await?,
                registry_access: RegistryAccess::new(&user, self.options.registry.as_ref()),
                user,
                clock: self.clock.clone(),
                read_only_reason,
                listener: self.options.listener.clone(),
                manual: self.options.manual,
                topic,
                query: head.uri.query().unwrap_or_default().to_owned(),
                body,
            };
            handler(&call).await
        };
        let timeout_message = "the cluster did not respond in time; a change may still take effect";
        let outcome = timeout(STEP_TIMEOUT, Box::pin(handled)).await;
        let value = outcome.map_err(|_| ApiError::unavailable(timeout_message))??;
        response::large_json(head, value, &self.limits).await
    }
}

impl Call {
    fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        parse_body(&self.body)
    }

    fn parameter(&self, name: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(self.query.as_bytes());
        let pair = pairs.find(|(key, _)| key == name);
        pair.map(|(_, value)| value.into_owned())
    }

    fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let number = self.parameter(name).map(|text| text.parse()).transpose();
        number.map_err(|_| ApiError::invalid(format!("`{name}` is not a valid number")))
    }

    fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.parameter(name).as_deref() {
            Some("true") => Ok(true),
            Some("false") | None => Ok(false),
            Some(_) => Err(ApiError::invalid(format!("`{name}` must be true or false"))),
        }
    }

    fn registry(&self) -> Result<Registry, ApiError> {
        let access = self.registry_access.as_ref().ok_or_else(|| {
            let text = "no schema registry is configured; set chronik.console.registry.url, or start the node with \
                        --registry; an existing topic _schemas also needs chronik.registry.owned=true";
            ApiError::new(StatusCode::NOT_FOUND, "NO_REGISTRY", text)
        })?;
        Ok(Registry::new(Arc::clone(&access.transport)))
    }

    fn may_read_subject(&self, subject: &str) -> bool {
        Right::Read.is_granted(&*self.user, subject)
    }

    /// Returns the query parameter `name`, which names a group, a subject or a user. These names are passed in the
    /// query because some of them cannot be written as a URL path segment.
    fn name(&self) -> Result<String, ApiError> {
        let name = self.parameter("name");
        name.ok_or_else(|| ApiError::invalid("the query parameter `name` is missing"))
    }
}

fn parse_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
}

async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    match timeout(STEP_TIMEOUT, axum::body::to_bytes(body, bytes_max)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(_)) | Err(_) => Err(ApiError::invalid(format!(
            "the request body is incomplete or larger than {bytes_max} bytes"
        ))),
    }
}

/// Returns the action of a request, the topic in its path, and the size limit of its body.
fn find_route(method: &str, path: &str) -> Result<(Action, String, usize), ApiError> {
    let path = path.strip_prefix(PREFIX).unwrap_or_default();
    let (pattern, topic) = match path.strip_prefix("/topics/") {
        Some(rest) => {
            let (topic, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (format!("/topics/{{topic}}{rest}"), decode(topic)?)
        }
        None => (path.to_owned(), String::new()),
    };
    let mut routes = ROUTES.iter().filter(|route| route.1 == pattern).peekable();
    if routes.peek().is_none() {
        let text = format!("no such route; {PREFIX}/openapi.json lists them");
        return Err(ApiError::new(StatusCode::NOT_FOUND, "NO_SUCH_ROUTE", text));
    }
    let route = routes.find(|route| route.0 == method).ok_or_else(|| {
        let text = format!("this route has no method {method}");
        ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "NO_SUCH_METHOD", text)
    })?;
    let body_bytes_max = if LARGE_BODY_ROUTES.contains(&route.1) {
        LARGE_BODY_BYTES_MAX
    } else {
        BODY_BYTES_MAX
    };
    Ok((route.2, topic, body_bytes_max))
}

fn decode(text: &str) -> Result<String, ApiError> {
    let decoded = percent_decode_str(text).decode_utf8();
    let decoded = decoded.map_err(|_| ApiError::invalid("a name in the URL is not UTF-8"))?;
    Ok(decoded.into_owned())
}

/// A response that is a list.
#[derive(Serialize)]
struct Items<T> {
    items: Vec<T>,
}

fn respond(response: impl Serialize) -> Outcome {
    Ok(json!(response))
}

fn node_ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.get()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_openapi_description_has_exactly_the_routes_and_marks_the_changes() {
        let description: Value = serde_json::from_slice(crate::response::OPENAPI).unwrap();
        let mut described = BTreeSet::new();
        // The produce requests have their own server URL.
        let paths = description["paths"].as_object().unwrap().iter();
        for (path, methods) in paths.filter(|(_, methods)| methods["servers"].is_null()) {
            for (method, operation) in methods.as_object().unwrap() {
                let is_change = operation["x-change"] == true;
                described.insert((method.to_uppercase(), path.clone(), is_change));
            }
        }
        let served = ROUTES.iter().map(|(method, path, action)| {
            let is_change = matches!(action, Action::Change(_));
            (method.to_string(), path.to_string(), is_change)
        });
        assert_eq!(described, served.collect());
    }
}
