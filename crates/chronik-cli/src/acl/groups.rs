//! Whether a cluster applies the ACLs of `Group:` principals.

use chronik_client::{Client, ClientError, ConfigTarget};
use chronik_config::name;
use chronik_config::name::OIDC_ISSUER;
use chronik_settings::sasl::{GROUPS_CLAIM, groups_requirement};
use chronik_types::NodeId;

use crate::cluster;
use crate::output::node_ids;

/// Returns the running nodes on which ACLs of `Group:` principals do not take effect. On such a node, either no client
/// has groups, or a listener ignores the groups in its clients' tokens.
pub(crate) async fn nodes_without_groups(client: &Client) -> Result<Vec<NodeId>, ClientError> {
    let mut nodes = Vec::new();
    for node in client.cluster().brokers.keys() {
        let entries = client
            .describe_configs(&ConfigTarget::Broker(*node))
            .await?;
        // Match by suffix, because the setting's name may have a listener prefix.
        let is_set = |name: &str| {
            entries.iter().any(|entry| {
                entry.name.ends_with(name)
                    && entry
                        .value
                        .as_ref()
                        .is_some_and(|value| !value.trim().is_empty())
            })
        };
        let has_only_sign_ons =
            is_set(OIDC_ISSUER) && !is_set(name::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL);
        if !is_set(GROUPS_CLAIM) && !has_only_sign_ons {
            nodes.push(*node);
        }
    }
    Ok(nodes)
}

/// Returns a warning about the nodes that do not apply group ACLs, or `None` if every running node applies them.
pub(crate) async fn warning(client: &Client) -> Option<String> {
    match nodes_without_groups(client).await {
        Ok(nodes) if nodes.is_empty() => None,
        Ok(nodes) => Some(format!(
            "ACLs of groups match no client on node {}: {}",
            node_ids(nodes),
            groups_requirement()
        )),
        Err(error) => Some(format!(
            "cannot check whether the nodes apply ACLs of groups: {}",
            cluster::words(&error)
        )),
    }
}
