//! The state of a shard that another node serves: kept up to date beside the replica of its log,
//! so that this node can take over at once.

use std::sync::Arc;

use chronik_io::{Env, task};
use chronik_types::TopicId;
use tokio::sync::oneshot;

use super::load::{Loaded, keep_warm};
use super::served_shard::ServedShard;
use crate::replica::partition::Partition;

/// A task that follows a shard's log. It ends when this is dropped.
pub(super) struct Warm<S> {
    topic: TopicId,
    stop: oneshot::Sender<()>,
    /// What it has, once it is stopped.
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
        let (give, state) = oneshot::channel();
        let (clock, settings) = (env.clock.clone(), settings.clone());
        task::spawn_owner(&env.exit, "standby coordinator", async move {
            let loaded = keep_warm::<S>(&clock, &partition, &settings, stopped).await;
            // The partition may have left this node.
            let _ = give.send(loaded);
        });
        Self { topic, stop, state }
    }

    /// Whether it follows a log of this topic; one that gave up follows none.
    pub(super) fn follows(&self, topic: TopicId) -> bool {
        self.topic == topic && !self.stop.is_closed()
    }

    /// Stops it, and takes over what it has.
    pub(super) async fn finish(self) -> Option<Loaded<S>> {
        drop(self.stop);
        self.state.await.ok().flatten()
    }
}
