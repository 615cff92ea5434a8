//! Checks that a connection has reached the cluster and the node that its address is meant for.
//!
//! An advertised address can lead to the wrong broker, for example behind a tunnel or a port mapping. The client
//! therefore sends the expected cluster id and node id in ApiVersions, and the broker checks them before the login
//! (KIP-1242).
//! Out of scope: checking the node id of older brokers. For those, only the cluster id is checked, with a Metadata
//! request after the login.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_protocol::ApiKey;
use chronik_protocol::generated::MetadataRequest;
use chronik_types::{ErrorCode, NodeId};

use super::{Connection, versions};
use crate::error::ClientError;
use crate::metadata::Cluster;

/// The first version of ApiVersions that carries the cluster id and the node id.
const VERSION_WITH_IDS: i16 = 5;

/// The cluster id and node addresses that a client has learned. Clones share this state, and the default value accepts
/// any broker.
#[derive(Clone, Debug, Default)]
pub struct Identities(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The cluster id from the first response. It never changes afterwards.
    cluster: Option<String>,
    /// The nodes that advertise each address.
    nodes: BTreeMap<String, BTreeSet<NodeId>>,
}

/// The ids that have been verified on one connection.
#[derive(Debug, Default)]
pub(super) struct Confirmed {
    cluster: bool,
    node: Option<NodeId>,
}

impl Identities {
    pub(crate) fn learn(&self, cluster: &Cluster) {
        let mut known = self.0.lock();
        known.cluster = known
            .cluster
            .take()
            .or_else(|| cluster.id.clone().filter(|id| !id.is_empty()));
        known.nodes.clear();
        for (node, broker) in &cluster.brokers {
            known
                .nodes
                .entry(broker.addr.clone())
                .or_default()
                .insert(*node);
        }
    }

    fn at(&self, addr: &str) -> Option<(String, BTreeSet<NodeId>)> {
        let known = self.0.lock();
        Some((
            known.cluster.clone()?,
            known.nodes.get(addr).cloned().unwrap_or_default(),
        ))
    }
}

impl Connection {
    fn expected(&self) -> Option<(String, BTreeSet<NodeId>)> {
        let options = &self.0.shared.options;
        options
            .identities
            .at(self.addr())
            .filter(|_| options.transport.is_none())
    }

    /// Fails unless the connection has reached the node that advertises the connection's address. Once the node is
    /// confirmed, later calls send no request.
    pub(crate) async fn check_node(&self) -> Result<(), ClientError> {
        let Some((cluster, nodes)) = self.expected() else {
            return Ok(());
        };
        for node in nodes {
            let is_older = self
                .pick(ApiKey::ApiVersions)
                .is_ok_and(|version| version < VERSION_WITH_IDS);
            if is_older || self.0.shared.lock().confirmed.node == Some(node) {
                continue;
            }
            match versions::ask(self, Some((&cluster, node))).await {
                Err(error) if error.code() == Some(ErrorCode::RebootstrapRequired) => {
                    let found = self.find_cluster(&cluster).await;
                    return Err(ClientError::WrongBroker {
                        addr: self.addr().to_owned(),
                        node: Some(node),
                        cluster,
                        found,
                    });
                }
                ranges => self.0.shared.lock().ranges = Some(Arc::new(ranges?)),
            }
            if self
                .pick(ApiKey::ApiVersions)
                .is_ok_and(|version| version >= VERSION_WITH_IDS)
            {
                self.0.shared.lock().confirmed = Confirmed {
                    cluster: true,
                    node: Some(node),
                };
            }
        }
        Ok(())
    }

    /// Finds the broker's cluster id for the error message. Returns `None` if that would need a login, because
    /// credentials are never sent to the wrong broker.
    async fn find_cluster(&self, expected: &str) -> Option<String> {
        if self.0.shared.lock().confirmed.cluster {
            return Some(expected.to_owned());
        }
        if self.0.shared.options.security.sasl.is_some() {
            return None;
        }
        self.cluster_id().await.ok()?
    }

    /// Fails if the broker belongs to another cluster. Once the cluster is confirmed, later calls send no request.
    pub(super) async fn check_cluster(&self) -> Result<(), ClientError> {
        let is_confirmed = self.0.shared.lock().confirmed.cluster;
        if let Some((cluster, nodes)) = self.expected().filter(|_| !is_confirmed) {
            let found = self.cluster_id().await?;
            if found.as_ref().is_some_and(|found| *found != cluster) {
                return Err(ClientError::WrongBroker {
                    addr: self.addr().to_owned(),
                    node: nodes.first().copied(),
                    cluster,
                    found,
                });
            }
        }
        self.0.shared.lock().confirmed.cluster = true;
        Ok(())
    }

    async fn cluster_id(&self) -> Result<Option<String>, ClientError> {
        self.ensure_versions().await?;
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..MetadataRequest::default()
        };
        Ok(self
            .ask(&request)
            .await?
            .cluster_id
            .map(|id| id.to_string())
            .filter(|id| !id.is_empty()))
    }
}
