//! The standby state of a shard that another node serves. The state is kept up to date from the local replica, so that
//! this node can take over at once.

use std::sync::Arc;

use chronik_io::{Env, task};
use chronik_types::TopicId;
use tokio::sync::oneshot;

use super::load::{Loaded, keep_warm};
use super::served_shard::ServedShard;
use crate::replica::partition::Partition;

/// The handle of a task that replays a shard's log on a follower. The task ends when the handle is dropped.
pub(super) struct Warm<S> {
    topic: TopicId,
    stop: oneshot::Sender<()>,
    /// Receives the replayed state once the task has stopped.
    state: oneshot::Receiver<Option<Loaded<S>>>,
}

impl<S: ServedShard> Warm<S> {
    pub(super) fn start(
        env: &Env,
        topic: TopicId,
        partition: Arc<Partition>,
        settings: &S::Settings,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let (state_sender, state) = oneshot::channel();
        let clock = env.clock.clone();
        let settings = settings.clone();
        task::spawn_owner(&env.exit, "standby coordinator", async move {
            let loaded = keep_warm::<S>(&clock, &partition, &settings, stopped).await;
            // The receiver is gone if the replica has been removed from this node.
            let _ = state_sender.send(loaded);
        });
        Self { topic, stop, state }
    }

    /// Whether the task is still running and replays a log of this topic.
    pub(super) fn follows(&self, topic: TopicId) -> bool {
        self.topic == topic && !self.stop.is_closed()
    }

    /// Stops the task, and returns the state that it has replayed.
    pub(super) async fn finish(self) -> Option<Loaded<S>> {
        drop(self.stop);
        self.state.await.ok().flatten()
    }
}
