//! Where a node listens, and what clients and other nodes are told of that.

use std::net::SocketAddr;

use chronik_io::net::TcpListener;
use chronik_settings::{Endpoint, NodeConfig};

use super::StartError;
use crate::net::bind::bind;

/// The Kafka listeners and their addresses, in the order of the settings.
pub(super) async fn for_clients(
    config: &NodeConfig,
) -> Result<(Vec<TcpListener>, Vec<SocketAddr>), StartError> {
    let mut bound = Vec::new();
    for endpoint in &config.listeners {
        bound.push(bind(endpoint).await.map_err(StartError::Bind)?);
    }
    Ok(bound.into_iter().unzip())
}

/// The internal listener, and what other nodes are told. A node of its own opens it only where it was
/// asked to, for those that are to join it.
pub(super) async fn for_nodes(
    config: &NodeConfig,
    has_others: bool,
) -> Result<Option<(TcpListener, Endpoint)>, StartError> {
    let is_wanted = has_others || config.given("chronik.internal.listener").is_some();
    let Some(endpoint) = config.internal.as_ref().filter(|_| is_wanted) else {
        return Ok(None);
    };
    if config.cluster_secret.is_empty() && !endpoint.is_loopback() {
        return Err(StartError::NoSecret(endpoint.clone()));
    }
    // Only the metadata shows the other nodes, so the check of the settings has not warned.
    if config.cluster_secret.is_empty()
        && config.restricts_clients()
        && !config.has_internal_listener()
    {
        let warning = NodeConfig::NO_CLUSTER_SECRET;
        tracing::warn!(event = "settings", "{warning}");
    }
    let (listener, address) = bind(endpoint).await.map_err(StartError::Bind)?;
    Ok(Some((
        listener,
        internal_address(config, endpoint, address),
    )))
}

/// What clients are told: the advertised address of the same name, or the one listened on. A
/// wildcard is no address, so the host's name stands in for it.
pub(super) fn advertised(config: &NodeConfig, bound: &[SocketAddr]) -> Vec<Endpoint> {
    let listeners = config.listeners.iter().zip(bound);
    listeners
        .map(|(listener, bound)| {
            let mut endpoint = config.told_of(listener).clone();
            if endpoint.port == 0 {
                endpoint.port = bound.port();
            }
            if endpoint.is_wildcard() {
                endpoint.host = chronik_io::host_name();
                tracing::warn!(event = "advertised_guess", listener = %listener.name, advertised = %endpoint, "a wildcard listener has no advertised address, so the host name is advertised; set advertised.listeners to override it");
            }
            endpoint
        })
        .collect()
}

pub(super) fn log_addresses(
    config: &NodeConfig,
    kafka: &[SocketAddr],
    http: Option<SocketAddr>,
    registry: Option<SocketAddr>,
) {
    for (listener, address) in config.listeners.iter().zip(kafka) {
        let protocol = config.protocol_of(&listener.name);
        tracing::info!(event = "listening", kafka = %address, listener = %listener.name, %protocol, "listening for Kafka clients");
        if !address.ip().is_loopback() && config.is_anonymous(&listener.name) {
            tracing::warn!(event = "open_listener", kafka = %address, listener = %listener.name, %protocol, "a listener that other machines can reach accepts clients without authentication; see docs/security.md");
        }
    }
    if let Some(address) = registry {
        tracing::info!(event = "listening", registry = %address, "listening for schema registry clients");
    }
    if let Some(address) = http {
        tracing::info!(event = "listening", http = %address, "listening for health checks");
    }
}

/// The configured address for other nodes: the advertised one, or the one in the list of voters, or
/// the listener's own.
pub(super) fn advertised_internal(config: &NodeConfig, listener: &Endpoint) -> Endpoint {
    let advertised = Endpoint::parse(config.text("chronik.internal.advertised.listener")).ok();
    let listed = config.voters.iter().find(|v| v.node_id == config.node_id);
    let listed = listed.and_then(|voter| Endpoint::parse(&voter.address).ok());
    advertised.or(listed).unwrap_or_else(|| listener.clone())
}

/// The same with the bound port, and with the host name in place of a wildcard.
fn internal_address(config: &NodeConfig, listener: &Endpoint, bound: SocketAddr) -> Endpoint {
    let mut endpoint = advertised_internal(config, listener);
    if endpoint.port == 0 {
        endpoint.port = bound.port();
    }
    if endpoint.is_wildcard() {
        endpoint.host = chronik_io::host_name();
    }
    endpoint
}
