//! Applies the files of `chronik.apply` through the node, and reports the outcome in the node's log and readiness.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use chronik_cli::{AppliedAtStart, Failure, Outcome, OwnNode, StartupFiles};
use chronik_io::ExitCode;
use chronik_io::task::BoxFuture;
use chronik_registry_client::Registry;
use chronik_server::{FilesStatus, MetadataImage, Node, StartupAccess};
use chronik_types::words::some_of;
use chronik_types::{AnyError, NodeId};
use tokio::sync::Notify;

use crate::registry::BuiltIn;

/// The longest time that the node delays its readiness while the files are being applied. The delay is limited because
/// applying the files may need other nodes, and those nodes may not be started until this node is ready.
const READINESS_WAIT_MAX: Duration = Duration::from_secs(30);

/// Applies the files to a running node, and notifies `ready` once the node may report that it is ready.
pub(crate) async fn run(node: &Node, files: Option<StartupFiles>, ready: &Arc<Notify>) -> Outcome {
    let Some(files) = files else {
        ready.notify_one();
        return Ok(());
    };
    let local_node = Arc::new(LocalNode {
        node: node.startup_access(),
        ready: Arc::clone(ready),
    });
    let mut applying = files.apply(local_node.clone());
    let result = tokio::select! {
        result = &mut applying => result,
        () = tokio::time::sleep(READINESS_WAIT_MAX), if !files.are_required => {
            local_node.announce(FilesStatus::NotApplied);
            applying.await
        }
    };
    match result {
        Ok(AppliedAtStart { changes, drift }) if drift.is_empty() => {
            local_node.announce_match(changes);
            return Ok(());
        }
        Ok(AppliedAtStart { changes, drift }) => {
            tracing::warn!(
                event = "files_drifted",
                changes,
                drift = some_of(drift),
                "the cluster differs from the files of chronik.apply, of which a start applies only the changes; \
                 update the files, or enforce them with `chronik apply`"
            );
            local_node.announce(FilesStatus::Drifted);
        }
        Err(cause) if files.are_required => return Err(Failure::new(ExitCode::Usage, cause)),
        Err(error) => {
            tracing::error!(
                event = "files_not_applied",
                error,
                "cannot apply the files of chronik.apply; the node serves without them"
            );
            local_node.announce(FilesStatus::NotApplied);
        }
    }
    files.until_matching(local_node.clone()).await;
    local_node.announce_match(0);
    Ok(())
}

struct LocalNode {
    node: StartupAccess,
    ready: Arc<Notify>,
}

impl LocalNode {
    fn announce(&self, status: FilesStatus) {
        self.node.report(status);
        self.ready.notify_one();
    }

    fn announce_match(&self, changes: usize) {
        tracing::info!(
            event = "files_applied",
            changes,
            "the cluster matches the files of chronik.apply"
        );
        self.announce(FilesStatus::Applied);
    }
}

impl OwnNode for LocalNode {
    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        self.node.client.send(to, request)
    }

    fn registry(&self) -> Option<Registry> {
        let client = &self.node.client;
        client
            .has_registry()
            .then(|| Registry::new(Arc::new(BuiltIn(Arc::clone(client)))))
    }

    fn has_password(&self, user: &str, mechanism: i8, password: &str) -> BoxFuture<'static, bool> {
        self.node.has_password(user, mechanism, password)
    }

    fn current_image(&self) -> BoxFuture<'_, Option<Arc<MetadataImage>>> {
        Box::pin(self.node.current_image())
    }

    fn other_backups(&self) -> BoxFuture<'_, Result<Vec<MetadataImage>, AnyError>> {
        Box::pin(self.node.other_backups())
    }

    fn postpone(&self, cause: &str) {
        self.log_retry(cause);
        self.announce(FilesStatus::NotApplied);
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
