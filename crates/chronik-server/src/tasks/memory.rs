//! Releases memory that no client needs any more.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::{allocator, task};

use crate::broker::Broker;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        node.fetch_sessions.expire(node.env.clock.now());
        task::blocking(allocator::release_free_memory).await;
    }
}
