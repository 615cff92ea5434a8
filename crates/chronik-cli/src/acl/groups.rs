//! Whether a cluster applies the ACLs of `Group:` principals.

use chronik_client::{Client, ClientError, ConfigTarget};
use chronik_settings::sasl::GROUPS_CLAIM;
use chronik_types::{ChronikVersion, NodeId};

use crate::cluster;
use crate::output::node_ids;

/// Why such an ACL matches no client.
pub(crate) fn requirement() -> String {
    format!(
        "groups need {GROUPS_CLAIM} and level {} of {}",
        ChronikVersion::GroupAcls as i16,
        ChronikVersion::NAME
    )
}

/// The running nodes on which no client is in a group.
pub(crate) async fn nodes_without(client: &Client) -> Result<Vec<NodeId>, ClientError> {
    let has_level =
        client.finalised_level(ChronikVersion::NAME).await? >= ChronikVersion::GroupAcls as i16;
    let mut nodes = Vec::new();
    for node in client.cluster().brokers.keys() {
        let entries = if has_level {
            client
                .describe_configs(&ConfigTarget::Broker(*node))
                .await?
        } else {
            Vec::new()
        };
        let claim = entries
            .into_iter()
            .find(|entry| entry.name == GROUPS_CLAIM)
            .and_then(|entry| entry.value);
        if claim.is_none_or(|claim| claim.trim().is_empty()) {
            nodes.push(*node);
        }
    }
    Ok(nodes)
}

/// `None` if every running node applies them.
pub(crate) async fn warning(client: &Client) -> Option<String> {
    match nodes_without(client).await {
        Ok(nodes) if nodes.is_empty() => None,
        Ok(nodes) => Some(format!(
            "ACLs of groups match no client on node {}: {}",
            node_ids(nodes),
            requirement()
        )),
        Err(error) => Some(format!(
            "cannot check whether the nodes apply ACLs of groups: {}",
            cluster::words(&error)
        )),
    }
}
