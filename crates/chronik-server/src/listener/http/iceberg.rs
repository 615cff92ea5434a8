//! `/iceberg`: passes a logged-in user's request to the Iceberg REST catalog.

use axum::Extension;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use chronik_controller::TopicImage;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_io::task;
use serde_json::json;

use super::MaybeViewer;
use super::login::Viewer;
use crate::tables::{CatalogResponse, TableViewer};

const ROUTE: &str = "/iceberg";

pub(super) async fn respond(viewer: MaybeViewer, method: Method, uri: Uri) -> Response {
    let (status, json) = serve(viewer, &method, &uri).await;
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(CONTENT_TYPE, "application/json")], json).into_response()
}

async fn serve(viewer: MaybeViewer, method: &Method, uri: &Uri) -> CatalogResponse {
    let Some(Extension(viewer)) = viewer else {
        return error(503, "ServiceUnavailableException", "the node is starting");
    };
    let Some(engine) = &viewer.node.tables.engine else {
        return error(
            404,
            "NotFoundException",
            "the node has no chronik.table.url",
        );
    };
    // Respond with 503 until the node has metadata. The list of tables would otherwise be empty, and a client would
    // conclude that its tables are gone.
    if !viewer.node.knows_its_cluster().await {
        return error(
            503,
            "ServiceUnavailableException",
            "the node has no metadata yet",
        );
    }
    let target = uri.path_and_query().map_or("", |target| target.as_str());
    let target = target.strip_prefix(ROUTE).unwrap_or(target);
    let response = task::isolated(engine.serve_catalog(method.as_str(), target, &viewer)).await;
    response.unwrap_or_else(|| error(500, "InternalServerError", "the node's log has the cause"))
}

fn error(status: u16, kind: &str, message: &str) -> CatalogResponse {
    let error = json!({"error": {"message": message, "type": kind, "code": status}});
    (status, error.to_string())
}

impl TableViewer for Viewer {
    fn tables(&self, only: Option<&str>) -> Vec<String> {
        let image = self.node.image();
        let visible = |topic: &TopicImage| {
            let name = topic.name.as_str();
            (image.table(topic).is_some() && self.may_describe(Resource::topic(name)))
                .then(|| name.to_owned())
        };
        match only {
            Some(name) => image
                .live_topic(name)
                .and_then(visible)
                .into_iter()
                .collect(),
            None => image.live_topics().filter_map(visible).collect(),
        }
    }

    fn may_read(&self, topic: &str) -> bool {
        let read = AclOperation::Read;
        let topic = Resource::topic(topic);
        self.node
            .authorize(self.caller(), ROUTE, read, topic)
            .is_ok()
    }
}
