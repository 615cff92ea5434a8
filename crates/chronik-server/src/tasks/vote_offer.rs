//! Requests voter status for a node that lists itself in `chronik.voters` and has joined an existing cluster.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::Operation;

use crate::broker::Broker;
use crate::telemetry::health::Stage;

const RETRY: Duration = Duration::from_millis(500);
const TIMEOUT_MS: i32 = 5_000;

/// Requests voter status if needed, and then waits for ever. Once the node has become a voter, this process never
/// requests voter status again. Another request could undo a later quorum recovery that removed the node from the
/// voters.
pub(crate) async fn run(node: Arc<Broker>) {
    let me = node.config.node_id;
    let clock = &node.env.clock;
    let is_listed = node.config.voters.iter().any(|voter| voter.node_id == me);
    if is_listed && node.config.join.is_empty() {
        node.health.reached(Stage::Ready).await;
        while is_undecided(&node) {
            if !would_weaken_quorum(&node) {
                node.operate(Operation::OfferVote(me), false, TIMEOUT_MS)
                    .await;
            }
            clock.sleep_until(clock.now() + RETRY).await;
        }
    }
    std::future::pending().await
}

/// Whether this node is not a voter, and no operator has decided whether it should be one.
fn is_undecided(node: &Broker) -> bool {
    let me = node.config.node_id;
    let intent = node.image().node_intent(me);
    let votes = node.quorum.voters().iter().any(|voter| voter.node_id == me);
    !votes && intent.vote.is_none() && intent.takes_replicas()
}

/// Whether adding this node as a voter would make the quorum less available. A quorum of two stops when either voter
/// fails. So if `chronik.voters` lists three or more nodes, a second voter is added only when a third voter can be
/// added too.
fn would_weaken_quorum(node: &Broker) -> bool {
    let listed = &node.config.voters;
    let image = node.image();
    let running = listed.iter().filter(|voter| image.is_active(voter.node_id));
    node.quorum.voters().len() == 1 && running.count() < listed.len().min(3)
}
