//! Connects the files of `chronik.apply` to the node, and reports the outcome in its log and its readiness.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_cli::{Failure, Outcome, OwnNode, StartupFiles};
use chronik_io::ExitCode;
use chronik_io::task::BoxFuture;
use chronik_registry_client::Registry;
use chronik_server::{FilesStatus, Node, StartupAccess};
use chronik_types::NodeId;
use tokio::sync::Notify;

use crate::registry::BuiltIn;

/// The files may need nodes that are started only once this one is ready.
const READINESS_WAIT_MAX: Duration = Duration::from_secs(30);

/// Applies the files to a node that serves, and notifies `ready` once the node may be announced.
pub(crate) async fn run(node: &Node, files: Option<StartupFiles>, ready: &Notify) -> Outcome {
    let Some(files) = files else {
        ready.notify_one();
        return Ok(());
    };
    let own = Arc::new(Own(node.startup_access()));
    let announce = |status| {
        own.0.report(status);
        ready.notify_one();
    };
    let mut applying = files.apply(own.clone());
    let result = tokio::select! {
        result = &mut applying => result,
        () = tokio::time::sleep(READINESS_WAIT_MAX), if !files.are_required => {
            announce(FilesStatus::NotApplied);
            applying.await
        }
    };
    match result {
        Ok(changes) => {
            tracing::info!(
                event = "files_applied",
                changes,
                "the cluster matches the files of chronik.apply"
            );
            announce(FilesStatus::Applied);
        }
        Err(cause) if files.are_required => return Err(Failure::new(ExitCode::Usage, cause)),
        Err(error) => {
            tracing::error!(
                event = "files_not_applied",
                error,
                "cannot apply the files of chronik.apply; the node serves without them"
            );
            announce(FilesStatus::NotApplied);
        }
    }
    Ok(())
}

struct Own(StartupAccess);

impl OwnNode for Own {
    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.0.client.send(to, request)
    }

    fn registry(&self) -> Option<Registry> {
        let client = &self.0.client;
        client
            .has_registry()
            .then(|| Registry::new(Arc::new(BuiltIn(Arc::clone(client)))))
    }

    fn has_password(&self, user: &str, mechanism: i8, password: &str) -> BoxFuture<'static, bool> {
        self.0.has_password(user, mechanism, password)
    }

    fn log(&self, line: &str) {
        tracing::info!(event = "files_plan", line, "from the plan of chronik.apply");
    }

    fn log_retry(&self, error: &str) {
        tracing::warn!(
            event = "files_postponed",
            error,
            "cannot apply the files of chronik.apply yet"
        );
    }
}
