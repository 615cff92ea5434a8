//! Binds a node's listeners, and determines the addresses that it advertises to clients and other nodes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use chronik_config::name;
use chronik_controller::protections::Protection;
use chronik_io::net::TcpListener;
use chronik_settings::{Endpoint, InternalTls, NodeConfig};

use super::StartError;
use crate::net::bind::bind;

/// The loopback addresses to which `/etc/hosts` commonly resolves a machine's own name. Debian uses 127.0.1.1.
const OWN_NAME_ADDRESSES: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1)),
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
];

/// Binds the Kafka listeners, and returns them with their addresses in the order of the settings.
pub(super) async fn bind_kafka(
    config: &NodeConfig,
) -> Result<(Vec<TcpListener>, Vec<SocketAddr>), StartError> {
    let mut bound = Vec::new();
    for endpoint in &config.listeners {
        bound.push(bind(endpoint).await.map_err(StartError::Bind)?);
    }
    Ok(bound.into_iter().unzip())
}

/// Binds the internal listener, and returns the listener with its advertised address. A single node has no internal
/// listener by default. It binds the listener only if the listener is configured explicitly, which allows other nodes
/// to join.
pub(super) async fn bind_internal(
    config: &NodeConfig,
    has_others: bool,
) -> Result<Option<(TcpListener, Endpoint)>, StartError> {
    let is_wanted = has_others || config.given(name::INTERNAL_LISTENER).is_some();
    let Some(endpoint) = config.internal.as_ref().filter(|_| is_wanted) else {
        return Ok(None);
    };
    // The settings alone showed a single node, so TLS between nodes was not inferred.
    if config.protections.has(Protection::InternalTls)
        && config.internal_tls != InternalTls::Require
    {
        let why =
            "the cluster requires internal-tls of every node; set chronik.internal.tls=require";
        return Err(StartError::Tls(why.to_owned()));
    }
    if config.cluster_secret.is_empty() && !endpoint.is_loopback() {
        return Err(StartError::NoSecret(endpoint.clone()));
    }
    // The validation of the settings logs this warning too, but only if the settings show that the node is in a
    // cluster. In this case only the metadata log shows the other nodes, so the warning is logged here.
    if config.cluster_secret.is_empty()
        && config.restricts_clients()
        && !config.has_internal_listener()
    {
        let warning = NodeConfig::NO_CLUSTER_SECRET;
        tracing::warn!(event = "settings", "{warning}");
    }
    let (mut listener, mut address) = bind(endpoint).await.map_err(StartError::Bind)?;
    // Other machines could not reach this address, so listen on all interfaces, as a voter with a host name does.
    if OWN_NAME_ADDRESSES.contains(&address.ip()) && !endpoint.is_loopback() {
        drop(listener);
        let wildcard = Endpoint {
            host: String::new(),
            ..endpoint.clone()
        };
        (listener, address) = bind(&wildcard).await.map_err(StartError::Bind)?;
    }
    Ok(Some((
        listener,
        internal_address(config, endpoint, address),
    )))
}

/// Returns the addresses that are advertised to clients. Each listener advertises the address of the advertised
/// listener with the same name. If there is none, the listener advertises its own address. A wildcard address is
/// replaced by the host name, because clients cannot connect to a wildcard.
pub(super) fn advertised(config: &NodeConfig, bound: &[SocketAddr]) -> Vec<Endpoint> {
    let listeners = config.listeners.iter().zip(bound);
    listeners
        .map(|(listener, bound)| {
            let mut endpoint = config.advertised_endpoint(listener).clone();
            if endpoint.port == 0 {
                endpoint.port = bound.port();
            }
            if endpoint.is_wildcard() {
                endpoint.host = chronik_io::host_name();
                tracing::warn!(
                    event = "advertised_guess",
                    listener = %listener.name,
                    advertised = %endpoint,
                    "a wildcard listener has no advertised address, so the host name is advertised; set \
                     advertised.listeners to override it"
                );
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
        tracing::info!(
            event = "listening",
            kafka = %address,
            listener = %listener.name,
            %protocol,
            "listening for Kafka clients"
        );
        if !address.ip().is_loopback() && config.is_anonymous(&listener.name) {
            tracing::warn!(
                event = "open_listener",
                kafka = %address,
                listener = %listener.name,
                %protocol,
                "a listener that other machines can reach accepts clients without authentication; see \
                 `chronik docs security`"
            );
        }
    }
    let inferred = config.inferred_settings().join(",");
    if !inferred.is_empty() {
        tracing::info!(
            event = "security_inferred",
            settings = inferred,
            "these settings are not set, and are turned on for the cluster's admin or its TLS; see \
             `chronik docs security`"
        );
    }
    if let Some(address) = registry {
        tracing::info!(event = "listening", registry = %address, "listening for schema registry clients");
    }
    if let Some(address) = http {
        tracing::info!(event = "listening", http = %address, "listening for health checks");
    }
}

/// The configured address at which other nodes reach this one: the advertised address, or else its entry in the list of
/// voters, or else the address that the settings imply for a wildcard listener, or else the listener's own address.
pub(super) fn advertised_internal(config: &NodeConfig, listener: &Endpoint) -> Endpoint {
    let advertised = Endpoint::parse(config.text(name::INTERNAL_ADVERTISED_LISTENER)).ok();
    let listed = config.voters.iter().find(|v| v.node_id == config.node_id);
    let listed = listed.and_then(|voter| Endpoint::parse(&voter.address).ok());
    let derived = || {
        config
            .internal_advertised
            .clone()
            .filter(|_| listener.is_wildcard())
    };
    advertised
        .or(listed)
        .or_else(derived)
        .unwrap_or_else(|| listener.clone())
}

/// The address of [`advertised_internal`], with the bound port in place of port 0 and the host name in place of a
/// wildcard.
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
