//! The progress of the node's start-up, for `/readyz`, the service manager and tests.
//!
//! Everything that start-up waits for is a [`Stage`], so that the node can always report what it is waiting for.

use std::fmt;

use chronik_types::Instant;
use tokio::sync::watch;

/// A stage of a node's lifecycle. The variants are in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stage {
    /// Opening the data directory.
    Starting,
    /// Recovering logs from the journal.
    Recovering,
    /// Waiting for a leader of the metadata log.
    Joining,
    /// Registering with the controller.
    Registering,
    /// Waiting for the metadata image to contain this node's registration.
    CatchingUp,
    /// Serving.
    Ready,
    /// Stopping.
    Stopping,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Starting => "opening the data directory",
            Self::Recovering => "recovering logs",
            Self::Joining => "waiting for a leader of the metadata quorum",
            Self::Registering => "registering with the controller",
            Self::CatchingUp => "catching up with the cluster metadata",
            Self::Ready => "ready",
            Self::Stopping => "stopping",
        })
    }
}

/// A node's progress in applying the files of `chronik.apply`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FilesStatus {
    /// The node serves requests, but `/readyz` waits until the files are applied.
    Pending,
    /// The files were rejected, or applying them takes too long. The node is ready without them.
    NotApplied,
    /// The changes that the files require are applied, but the cluster still differs from the files in other ways.
    Drifted,
    /// The files are applied, or there are none.
    Applied,
}

/// The current stage. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Health(watch::Sender<Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    stage: Stage,
    /// The furthest stage reached so far. A start-up that retries goes through earlier stages again. This field
    /// prevents those stages from being logged at INFO a second time.
    furthest: Stage,
    files: FilesStatus,
    cut_off_since: Option<Instant>,
}

impl Health {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Progress {
            stage: Stage::Starting,
            furthest: Stage::Starting,
            files: FilesStatus::Applied,
            cut_off_since: None,
        }))
    }

    /// Returns when this node stopped receiving metadata, or `None` if it is receiving metadata. While the node is cut
    /// off, other nodes may have replaced it without its knowledge.
    pub(crate) fn cut_off_since(&self) -> Option<Instant> {
        self.0.borrow().cut_off_since
    }

    pub(crate) fn set_cut_off_since(&self, since: Option<Instant>) {
        self.0
            .send_modify(|progress| progress.cut_off_since = since);
    }

    pub(crate) async fn until_cut_off(&self) {
        drop(
            self.0
                .subscribe()
                .wait_for(|progress| progress.cut_off_since.is_some())
                .await,
        );
    }

    /// Enters a stage, unless the node is already stopping.
    pub(crate) fn enter(&self, stage: Stage) {
        let mut is_first = false;
        let entered = self.0.send_if_modified(|now| {
            let changes = now.stage != stage && now.stage != Stage::Stopping;
            if changes {
                is_first = stage > now.furthest;
                now.stage = stage;
                now.furthest = now.furthest.max(stage);
            }
            changes
        });
        // `node.rs` and `chronik start` log their own lines for the ready and stopping stages.
        let should_log = is_first && stage < Stage::Ready;
        if entered && should_log {
            tracing::info!(event = "stage", "{stage}");
        } else if entered {
            tracing::debug!(event = "stage", "{stage}");
        }
    }

    pub(crate) fn set_files_status(&self, status: FilesStatus) {
        self.0.send_modify(|progress| progress.files = status);
    }

    pub(crate) fn files_status(&self) -> FilesStatus {
        self.0.borrow().files
    }

    /// The current stage.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.0.borrow().stage
    }

    /// Returns once `stage` is reached.
    pub async fn reached(&self, stage: Stage) {
        let mut watch = self.0.subscribe();
        // The wait cannot fail, because `self` holds the sender.
        let _ = watch.wait_for(|now| now.stage >= stage).await;
    }
}
