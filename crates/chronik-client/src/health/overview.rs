//! A snapshot of everything that the nodes report about the cluster.
//!
//! The lists of nodes and topics are read from the leader of the metadata log if that leader is reachable, because the
//! leader has the newest metadata. Each node also reports how current its metadata is, how full its disk is, and
//! whether it can use its logs. A node that times out is left out. A node that belongs to another cluster gets no
//! further requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_types::{ErrorCode, NodeId, PartitionId, TRANSACTION_STATE, Timestamp};
use tokio::task::JoinSet;

use super::TablesStatus;
use crate::diagnostics::Reported;
use crate::{
    Client, ClientError, NodeDisk, NodeImage, NodeState, OpenTransaction, Operations, Quorum,
    QuorumReplica, RegisteredNode, ReplicatedTopic, ShareDelivery,
};

/// How long a node may take to report its own state.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for describing the quorum through another node, after the first attempt has failed.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(1500);

/// The nodes' reports about a cluster.
#[derive(Clone, Debug)]
pub struct Overview {
    pub cluster_id: String,
    /// The quorum, or why it is not known.
    pub quorum: Result<Quorum, String>,
    pub nodes: BTreeMap<NodeId, Node>,
    pub topics: BTreeMap<String, ReplicatedTopic>,
    /// The bootstrap addresses that lead to a different cluster, each with the id of that cluster.
    pub foreign_addresses: BTreeMap<String, String>,
    /// The state of administrative operations such as drains, replica moves and upgrades. It is `None` if no responding
    /// node runs a release that can describe them.
    pub operations: Option<Operations>,
    /// The open transactions of the partitions that could be checked.
    pub transactions: Vec<OpenTransaction>,
    pub tables: TablesStatus,
    /// The findings that the nodes report themselves.
    pub reported: Reported,
    /// This machine's wall-clock time when the overview was taken.
    pub taken_at: Timestamp,
}

/// A node that is a registered broker, a member of the quorum, or both.
#[derive(Clone, Debug, Default)]
pub struct Node {
    pub registered: Option<RegisteredNode>,
    pub replica: Option<QuorumReplica>,
    /// The node's report of its own state, or the error if the request failed.
    pub image: Option<Result<NodeImage, String>>,
    /// Why the node is not ready, if it was reached and did not confirm its readiness.
    pub not_ready: Option<String>,
    /// The node's cluster id, if the node belongs to another cluster.
    pub foreign_cluster_id: Option<String>,
    pub disk: Option<NodeDisk>,
    /// The partitions whose logs are offline on this node.
    pub offline: Partitions,
    /// The share groups that fail to write to their dead-letter topic.
    pub dead_letter_faults: Vec<ShareDelivery>,
}

/// Turns an error into the text for a user.
type ErrorFormatter = fn(&ClientError) -> String;

/// Partitions by topic.
type Partitions = BTreeMap<String, Vec<PartitionId>>;

impl Overview {
    /// Queries the cluster. `bootstrap` lists the bootstrap addresses that the user gave.
    pub async fn take(
        client: &Client,
        bootstrap: &[String],
        format_error: ErrorFormatter,
    ) -> Result<Self, ClientError> {
        let quorum = match client.describe_quorum().await {
            // Fail on an authorization error. If it were treated like other quorum errors, the cluster would appear to
            // have no controller.
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(error);
            }
            quorum => quorum,
        };
        let registered = client.describe_nodes(None).await?;
        let quorum = match quorum {
            // The queried node may be cut off from a working cluster, so the other nodes are tried.
            Err(error) => quorum_of_any(client, &registered).await.ok_or(error),
            found => found,
        };
        let leader = quorum.as_ref().ok().and_then(|quorum| {
            let leader = registered.get(&quorum.leader)?;
            Some(leader.addr.clone())
        });
        let (registered, topics) = match newest(client, leader.as_deref()).await {
            Some(newest) => newest,
            None => (registered, client.describe_replicas(None).await?),
        };
        let known = registered.values().map(|node| node.addr.clone()).collect();
        let (mut nodes, foreign_addresses, transactions, tables) = tokio::join!(
            query_nodes(client, registered, &topics, format_error),
            foreign_addresses(client, bootstrap, known),
            open_transactions(client, &topics),
            client.tables(None, false)
        );
        let responding = nodes
            .values()
            .filter(|node| matches!(node.image, Some(Ok(_))));
        let responding = responding.filter_map(|node| Some(&node.registered.as_ref()?.addr));
        let mut addresses: Vec<_> = responding.collect();
        addresses.sort_by_key(|addr| Some(*addr) != leader.as_ref());
        // If no node responded, fall back to the bootstrap addresses, because the advertised addresses may be
        // unreachable from this machine.
        if nodes.values().all(Node::is_silent) {
            addresses.extend(
                bootstrap
                    .iter()
                    .filter(|addr| !foreign_addresses.contains_key(*addr)),
            );
        }
        let operations = operations(client, &addresses).await;
        let responding = nodes.iter().filter(|(_, node)| {
            matches!(node.image, Some(Ok(_)))
                && node
                    .registered
                    .as_ref()
                    .is_some_and(|registered| !registered.fenced)
        });
        let responding = responding.map(|(id, _)| *id).collect();
        let reported = Box::pin(client.findings_of(responding, None)).await;
        for replica in quorum.iter().flat_map(|quorum| &quorum.replicas) {
            let node = nodes.entry(replica.node).or_default();
            // The quorum lists a node twice if the node has a new data directory. Prefer the entry that the controller
            // has heard from.
            let is_heard = |known: &QuorumReplica| known.heard_ago.is_some();
            if !node.replica.as_ref().is_some_and(is_heard) {
                node.replica = Some(replica.clone());
            }
        }
        Ok(Self {
            cluster_id: client.cluster().id.clone().unwrap_or_default(),
            quorum: quorum.map_err(|error| format_error(&error)),
            nodes,
            topics,
            foreign_addresses,
            operations,
            transactions,
            reported,
            tables,
            taken_at: client.clock().wall(),
        })
    }

    /// A node's version, and its maintenance and drain state.
    pub fn state_of(&self, id: NodeId) -> Option<&NodeState> {
        self.operations.as_ref()?.nodes.get(&id)
    }

    /// Whether the cluster runs Chronik, as opposed to Apache Kafka.
    pub fn is_chronik(&self) -> bool {
        let mut nodes = self.nodes.values();
        nodes.any(|node| matches!(node.image, Some(Ok(_))))
    }
}

type NodesAndTopics = (
    BTreeMap<NodeId, RegisteredNode>,
    BTreeMap<String, ReplicatedTopic>,
);

/// Sends DescribeQuorum to all nodes concurrently, and returns the first response that names a leader.
async fn quorum_of_any(
    client: &Client,
    nodes: &BTreeMap<NodeId, RegisteredNode>,
) -> Option<Quorum> {
    let mut requests = JoinSet::new();
    for addr in nodes.values().map(|node| node.addr.clone()) {
        // Use separate connections, so that a request that times out does not delay the next request to the same node.
        let client = client.with_own_connections();
        requests.spawn(async move {
            tokio::time::timeout(QUORUM_TIMEOUT, client.quorum_at(&addr))
                .await
                .ok()?
                .ok()
        });
    }
    loop {
        if let Ok(Some(quorum)) = requests.join_next().await? {
            return Some(quorum);
        }
    }
}

/// The nodes and topics according to the leader of the metadata log, if it is reachable from here.
async fn newest(client: &Client, leader: Option<&str>) -> Option<NodesAndTopics> {
    leader?;
    let nodes = client.describe_nodes(leader).await.ok()?;
    let topics = client.describe_replicas(leader).await.ok()?;
    Some((nodes, topics))
}

/// Returns the cluster's open transactions. If `__transaction_state` does not exist, the cluster has never had a
/// transaction, so the partitions are not queried.
async fn open_transactions(
    client: &Client,
    topics: &BTreeMap<String, ReplicatedTopic>,
) -> Vec<OpenTransaction> {
    if !topics.contains_key(TRANSACTION_STATE) {
        return Vec::new();
    }
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.open_transactions(None)).await {
        Ok(Ok(found)) => found.open,
        // Ignore the failure, because a separate finding reports any node that does not respond.
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Queries these addresses in order for the state of the cluster's operations, and returns the first successful
/// response.
async fn operations(client: &Client, addresses: &[&String]) -> Option<Operations> {
    let first = async {
        for addr in addresses {
            if let Ok(operations) = client.operations_at(addr).await {
                return Some(operations);
            }
        }
        None
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, first).await.ok()?
}

/// Queries all nodes concurrently, because a node that is down takes long to time out.
async fn query_nodes(
    client: &Client,
    nodes: BTreeMap<NodeId, RegisteredNode>,
    topics: &BTreeMap<String, ReplicatedTopic>,
    format_error: ErrorFormatter,
) -> BTreeMap<NodeId, Node> {
    let mut requests = JoinSet::new();
    for (id, registered) in nodes {
        let client = client.clone();
        let partitions_to_check = partitions_to_check(id, topics);
        requests.spawn(async move {
            (
                id,
                query_node(&client, registered, &partitions_to_check, format_error).await,
            )
        });
    }
    requests.join_all().await.into_iter().collect()
}

/// Finds the bootstrap addresses that lead to another cluster. The addresses of `known` nodes are skipped.
async fn foreign_addresses(
    client: &Client,
    bootstrap: &[String],
    known: BTreeSet<String>,
) -> BTreeMap<String, String> {
    let mut requests = JoinSet::new();
    for addr in bootstrap.iter().filter(|addr| !known.contains(*addr)) {
        let client = client.clone();
        let addr = addr.clone();
        requests.spawn(async move {
            let other = tokio::time::timeout(RESPONSE_TIMEOUT, other_cluster(&client, &addr)).await;
            // Ignore an address that does not respond, because the cluster was reached through another bootstrap
            // address.
            Some((addr, other.ok()?.ok()??))
        });
    }
    requests.join_all().await.into_iter().flatten().collect()
}

/// Returns the cluster id of the node at `addr`, or `None` if the node belongs to the cluster that the client is
/// connected to.
async fn other_cluster(client: &Client, addr: &str) -> Result<Option<String>, ClientError> {
    match client.connection(addr).await {
        Err(ClientError::WrongBroker {
            cluster,
            found: Some(found),
            ..
        }) if found != cluster => Ok(Some(found)),
        connected => connected.map(|_| None),
    }
}

/// Returns the partitions whose logs could be offline on a node. A log can be offline only if the node leads the
/// partition, or if the node's replica is not in the ISR.
fn partitions_to_check(id: NodeId, topics: &BTreeMap<String, ReplicatedTopic>) -> Partitions {
    let mut found = Partitions::new();
    for (name, topic) in topics {
        let partitions = topic.partitions.iter().filter(|(_, partition)| {
            let lags = partition.replicas.contains(&id) && !partition.isr.contains(&id);
            partition.leader == Some(id) || lags
        });
        let partitions: Vec<_> = partitions.map(|(partition, _)| *partition).collect();
        if !partitions.is_empty() {
            found.insert(name.clone(), partitions);
        }
    }
    found
}

async fn query_node(
    client: &Client,
    registered: RegisteredNode,
    partitions_to_check: &Partitions,
    format_error: ErrorFormatter,
) -> Node {
    let addr = registered.addr.clone();
    let mut node = Node {
        registered: Some(registered),
        ..Node::default()
    };
    let outcome = async {
        node.foreign_cluster_id = other_cluster(client, &addr).await?;
        if node.foreign_cluster_id.is_none() {
            // Mark the node as not ready, with a provisional reason. The reason stays in place if the next request
            // times out. That can happen when a node is busy opening many partitions.
            node.not_ready = Some("it accepts connections but does not respond".to_owned());
            // A server other than Chronik reports no metadata image.
            let image = client.node_image(&addr).await?;
            node.not_ready = image.as_ref().and_then(|image| image.pending_stage.clone());
            node.image = image.map(Ok);
            node.disk = client.node_disk(&addr).await?;
            node.offline = client.offline_replicas(&addr, partitions_to_check).await?;
            node.dead_letter_faults = client.dead_letter_faults(&addr).await?;
        }
        Ok::<_, ClientError>(())
    };
    let outcome = tokio::time::timeout(RESPONSE_TIMEOUT, outcome).await;
    let failed = match outcome {
        Ok(Ok(())) => return node,
        Ok(Err(error)) => {
            // Clear the provisional reason, because an error such as a missing permission says nothing about the node's
            // readiness.
            node.not_ready.take_if(|_| node.image.is_none());
            format_error(&error)
        }
        Err(_) => format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()),
    };
    node.image = Some(Err(failed));
    node
}
