//! Finds the protections of a node's cluster before the node opens a port (I26).
//!
//! A node that has joined a cluster has them in its data directory. A new node requests them from the other nodes. Out
//! of scope: a stored value that is outdated, and a wrong guess. The metadata publisher stops the node in those cases.

use std::time::Duration;

use bytes::Bytes;
use chronik_controller::protections::Protections;
use chronik_io::Env;
use chronik_io::fs::Disk;
use chronik_raft::Member;
use chronik_security::tls::NodeTls;
use chronik_settings::{ANY_NODE, InternalTls, NodeConfig};
use chronik_types::DirectoryId;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::construct::secret;
use crate::peer::{Channel, PeerApiKey, Peers};
use crate::resources::data_dir::DataDir;

/// How long a start waits for the other nodes, with TLS and again in plaintext.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Returns the protections in the node's data directory, or `None` if it belongs to no cluster yet.
pub fn stored_protections(config: &NodeConfig, disk: &dyn Disk) -> Option<Protections> {
    DataDir::read_protections(disk, &config.data_dir)
}

/// Returns the protections of the node's cluster, or `None` if no cluster is known to exist.
pub async fn find_protections(env: &Env, config: &NodeConfig) -> Option<Protections> {
    let stored = stored_protections(config, &*env.disk);
    let needs_others = match &stored {
        // An admin may have disabled the protection while this node was down.
        Some(stored) => config.clone().protect(Some(stored.clone())).is_err(),
        None => config.has_security_settings(),
    };
    if !needs_others {
        return stored;
    }
    // A node that is not set to connect with TLS cannot know whether the others use it, so it tries both ways. The
    // handshake reveals no secret, and a node that requires TLS refuses plaintext.
    let with_tls = NodeTls::load_for_peers(config).ok().map(Some);
    let in_plaintext = (config.internal_tls < InternalTls::Connect).then_some(None);
    for tls in with_tls.into_iter().chain(in_plaintext) {
        let member = Member {
            node_id: config.node_id,
            directory_id: DirectoryId::new(env.rng.uuid()),
        };
        let (_, cluster_id) = watch::channel(None);
        let rng = env.rng.clone();
        let clock = env.clock.clone();
        let peers = Peers::new(member, cluster_id, secret(config), rng, clock).with_tls(tls);
        if let Ok(Some(found)) = tokio::time::timeout(RESPONSE_MAX, request(&peers, config)).await {
            return found.or(stored);
        }
    }
    stored
}

/// Returns `None` if no node responds, and `Some(None)` if those that respond belong to no cluster yet.
async fn request(peers: &Peers, config: &NodeConfig) -> Option<Option<Protections>> {
    let voters = config.voters.iter().filter(|v| v.node_id != config.node_id);
    let mut calls = JoinSet::new();
    for address in voters.map(|voter| &voter.address).chain(&config.join) {
        let call = |key| peers.call(ANY_NODE, address, Channel::Control, key, Bytes::new());
        let protections = call(PeerApiKey::Protections);
        let clock = call(PeerApiKey::WallClock);
        calls.spawn(async move {
            match protections.await {
                Ok(text) if text.is_empty() => Some(None),
                Ok(text) => Some(Some(Protections::parse(&String::from_utf8_lossy(&text)))),
                // A node that responds only to the other request runs an older release, whose clusters have none.
                Err(_) => clock.await.ok().map(|_| Some(Protections::default())),
            }
        });
    }
    let mut found = None;
    while let Some(response) = calls.join_next().await {
        match response {
            Ok(Some(Some(protections))) => return Some(Some(protections)),
            Ok(Some(None)) => found = Some(None),
            Ok(None) | Err(_) => {}
        }
    }
    found
}
