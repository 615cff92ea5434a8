//! Applies the built-in registry's access rules to an external registry, which all users reach through one shared
//! login.
//!
//! Invariants: any request that this module does not explicitly allow is refused. A schema is returned only if the user
//! may read a subject that contains it. Out of scope: filtering lists of names, which would break their paging. The API
//! handlers filter those lists.

use chronik_io::task::BoxFuture;
use chronik_registry_client::{Request, Response, Transport, escape};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;

use super::Right;

/// The maximum number of contexts in which a GUID is searched.
const CONTEXTS_MAX: usize = 8;

/// Whether the user has a right on a subject.
type Rights = dyn Fn(Right, &str) -> bool + Send + Sync;

pub(super) struct Guarded {
    registry: Box<dyn Transport>,
    rights: Box<Rights>,
}

#[derive(Deserialize)]
struct Named {
    subject: String,
}

#[derive(Deserialize)]
struct IdInContext {
    context: String,
    id: i32,
}

impl Transport for Guarded {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        Box::pin(async move {
            let target = request.path.clone();
            let (path, query) = target.split_once('?').unwrap_or((&target, ""));
            let segments: Vec<_> = path.split('/').skip(1).collect();
            let (right, subject) = match (request.method, &segments[..]) {
                (
                    "GET",
                    ["subjects"]
                    | ["schemas", "ids", _, "versions"]
                    | ["schemas", "guids", _, "ids"],
                ) => {
                    return self.registry.send(request).await;
                }
                ("GET", ["schemas", "ids", _]) => return self.by_id(path, query).await,
                ("GET", ["schemas", "guids", _]) => return self.by_guid(path).await,
                ("GET", ["subjects" | "config", subject, ..])
                | ("POST", ["compatibility", "subjects", subject, ..] | ["subjects", subject]) => {
                    (Right::Read, subject)
                }
                ("POST", ["subjects", subject, "versions"]) => (Right::Register, subject),
                ("PUT", ["config", subject]) => (Right::Configure, subject),
                ("DELETE", ["subjects", subject, ..]) => (Right::Delete, subject),
                _ => {
                    return Ok(refusal(
                        403,
                        40301,
                        "the console does not send this request",
                    ));
                }
            };
            let subject = percent_decode_str(subject).decode_utf8_lossy();
            if !self.may(right, &subject) {
                return Ok(denial(right, &subject));
            }
            let response = self.registry.send(request).await?;
            // The subject in the response is checked too, because the requested subject can be an alias of another one.
            Ok(match serde_json::from_slice::<Named>(&response.body) {
                Ok(named) if !self.may(Right::Read, &named.subject) => {
                    denial(Right::Read, &named.subject)
                }
                Ok(_) | Err(_) => response,
            })
        })
    }
}

impl Guarded {
    pub(super) fn new(registry: Box<dyn Transport>, rights: Box<Rights>) -> Self {
        Self { registry, rights }
    }

    fn may(&self, right: Right, subject: &str) -> bool {
        (self.rights)(right, subject)
    }

    async fn by_id(&self, path: &str, query: &str) -> Result<Response, String> {
        let response = self.get(format!("{path}?{query}")).await?;
        let named = serde_json::from_slice::<Named>(&response.body);
        if response.status != 200 || named.is_ok_and(|named| self.may(Right::Read, &named.subject))
        {
            return Ok(response);
        }
        Ok(self.refusal_of_id(path, query).await?.unwrap_or(response))
    }

    async fn by_guid(&self, path: &str) -> Result<Response, String> {
        let ids = self.get(format!("{path}/ids")).await?;
        if ids.status != 200 {
            return Ok(ids);
        }
        let ids: Vec<IdInContext> = serde_json::from_slice(&ids.body).unwrap_or_default();
        let mut refusal = not_found();
        for IdInContext { context, id } in ids.iter().take(CONTEXTS_MAX) {
            let query = format!("subject={}", escape(&format!(":{context}:")));
            match self
                .refusal_of_id(&format!("/schemas/ids/{id}"), &query)
                .await?
            {
                Some(response) => refusal = response,
                None => return self.get(path.to_owned()).await,
            }
        }
        Ok(refusal)
    }

    /// Returns the error response for a schema id, or `None` if the user may read one of the subjects that have the id.
    async fn refusal_of_id(&self, path: &str, query: &str) -> Result<Option<Response>, String> {
        let holders = self
            .get(format!("{path}/versions?deleted=true&{query}"))
            .await?;
        if holders.status != 200 {
            return Ok(Some(holders));
        }
        let holders: Vec<Named> = serde_json::from_slice(&holders.body).unwrap_or_default();
        let may_read = holders
            .iter()
            .any(|named| self.may(Right::Read, &named.subject));
        Ok((!may_read).then(not_found))
    }

    async fn get(&self, path: String) -> Result<Response, String> {
        let request = Request {
            method: "GET",
            path,
            body: None,
        };
        self.registry.send(request).await
    }
}

fn denial(right: Right, subject: &str) -> Response {
    let text = format!("this needs the {}", right.permission(subject));
    refusal(403, 40301, &text)
}

fn not_found() -> Response {
    refusal(404, 40403, "Schema not found")
}

fn refusal(status: u16, code: u32, message: &str) -> Response {
    let body = json!({ "error_code": code, "message": message });
    Response {
        status,
        body: body.to_string().into_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use chronik_io::task::block_on;

    use super::*;
    use crate::registry::topic_of;

    /// A transport with fixed responses. Like older registries, it does not report the subject of an id.
    struct Canned;

    impl Transport for Canned {
        fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
            let body = match request.path.split('?').next().unwrap() {
                "/schemas/ids/1/versions" => {
                    json!([{ "subject": "theirs-key" }, { "subject": "mine-key" }])
                }
                "/schemas/ids/2/versions" => json!([{ "subject": "theirs-key" }]),
                "/schemas/guids/a/ids" => json!([{ "context": ".", "id": 1 }]),
                "/schemas/guids/b/ids" => json!([{ "context": ".", "id": 2 }]),
                "/subjects/mine-key/versions/9" => {
                    json!({ "subject": "theirs-key", "schema": "s" })
                }
                _ => json!({ "schema": "s" }),
            };
            let body = body.to_string().into_bytes();
            Box::pin(async { Ok(Response { status: 200, body }) })
        }
    }

    #[test]
    fn only_requests_within_the_users_rights_return_a_schema() {
        let rights = |right: Right, subject: &str| {
            topic_of(subject) == Some("mine") && matches!(right, Right::Read | Right::Register)
        };
        let guarded = Guarded::new(Box::new(Canned), Box::new(rights));
        for (method, path, status) in [
            ("GET", "/schemas/ids/1?subject=mine-key", 200),
            ("GET", "/schemas/ids/2?subject=mine-key", 404),
            ("GET", "/schemas/ids/3", 404),
            ("GET", "/schemas/guids/a", 200),
            ("GET", "/schemas/guids/b", 404),
            ("GET", "/subjects/%3A.eu%3Amine-value/versions/1", 200),
            (
                "GET",
                "/subjects/%3A.%3A%3A.eu%3Amine-value/versions/1",
                403,
            ),
            ("GET", "/subjects/theirs-value/versions/1", 403),
            ("GET", "/subjects/mine-key/versions/9", 403),
            ("POST", "/subjects/mine-key/versions", 200),
            ("POST", "/compatibility/subjects/theirs/versions", 403),
            ("DELETE", "/subjects/mine-key", 403),
            ("PUT", "/config/mine-key", 403),
            ("PUT", "/config", 403),
            ("GET", "/schemas?latestOnly=true", 403),
        ] {
            let request = Request {
                method,
                path: path.to_owned(),
                body: None,
            };
            let response = block_on(guarded.send(request)).unwrap();
            assert_eq!(response.status, status, "{method} {path}");
        }
    }
}
