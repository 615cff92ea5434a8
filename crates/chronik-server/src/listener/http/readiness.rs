//! `/can-restart` and `/caught-up`: probes for rolling restarts, about this node or the node in the path.
//!
//! The probes need no login. If the response is "no", the reasons are included only for a user with Describe on the
//! cluster, because they contain topic names.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use chronik_controller::acl::Resource;
use chronik_types::NodeId;

use super::{MaybeViewer, Pages};
use crate::broker::node_reports::Scope;
use crate::broker::survey::Survey;
use crate::telemetry::health::Stage;

type Answer = (StatusCode, String);

pub(super) async fn can_restart(
    State(pages): State<Pages>,
    viewer: MaybeViewer,
    id: Option<Path<i32>>,
) -> Answer {
    answer(&pages, viewer, id, Survey::restart_blockers).await
}

pub(super) async fn caught_up(
    State(pages): State<Pages>,
    viewer: MaybeViewer,
    id: Option<Path<i32>>,
) -> Answer {
    answer(&pages, viewer, id, Survey::catch_up_blockers).await
}

async fn answer(
    pages: &Pages,
    viewer: MaybeViewer,
    id: Option<Path<i32>>,
    blockers: fn(&Survey, NodeId) -> Vec<String>,
) -> Answer {
    let stage = pages.health.stage();
    // Respond with "no" until the node is ready, because until then the metadata still describes the node's previous
    // process.
    let Some(node) = pages.node.get().filter(|_| stage == Stage::Ready) else {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("no: {stage}\n"));
    };
    let requested = id.map_or(node.config.node_id, |Path(id)| NodeId::new(id));
    let survey = Survey::take(node, Scope::None).await;
    if !survey.nodes().contains(&requested) {
        let text = format!("node {requested} is not part of the cluster\n");
        return (StatusCode::NOT_FOUND, text);
    }
    let blockers = blockers(&survey, requested);
    if blockers.is_empty() {
        (StatusCode::OK, "yes\n".to_owned())
    } else if viewer.is_some_and(|viewer| viewer.may_describe(Resource::CLUSTER)) {
        let text = format!("no: {}\n", blockers.join("; "));
        (StatusCode::SERVICE_UNAVAILABLE, text)
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no\n".to_owned())
    }
}
