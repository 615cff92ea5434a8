//! Whether a cluster applies the ACLs of `Group:` principals.

use chronik_client::{Client, ClientError, ConfigTarget};
use chronik_settings::oidc::ISSUER;
use chronik_settings::sasl::GROUPS_CLAIM;
use chronik_types::{ChronikVersion, NodeId};

use crate::cluster;
use crate::output::node_ids;

/// Why such an ACL matches no client.
pub(crate) fn requirement() -> String {
    format!(
        "groups need {GROUPS_CLAIM} and level {} of {}, or single sign-on",
        ChronikVersion::GroupAcls as i16,
        ChronikVersion::NAME
    )
}

/// The running nodes on which no client is in a group.
pub(crate) async fn nodes_without(client: &Client) -> Result<Vec<NodeId>, ClientError> {
    let level = client.finalised_level(ChronikVersion::NAME).await?;
    let has_level = level >= ChronikVersion::GroupAcls as i16;
    let supplies_groups = |name: &str| {
        name == GROUPS_CLAIM || (name == ISSUER && level >= ChronikVersion::SingleSignOn as i16)
    };
    let mut nodes = Vec::new();
    for node in client.cluster().brokers.keys() {
        let entries = if has_level {
            client
                .describe_configs(&ConfigTarget::Broker(*node))
                .await?
        } else {
            Vec::new()
        };
        let mut values = entries
            .into_iter()
            .filter(|entry| supplies_groups(&entry.name))
            .filter_map(|entry| entry.value);
        if values.all(|value| value.trim().is_empty()) {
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
