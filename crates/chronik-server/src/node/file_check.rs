//! Checks a configuration's secrets, its first admin and its TLS and single sign-on files without a running node, for
//! `chronik config check`.
//!
//! Out of scope: the trust stores of clients and of other nodes. The check assumes that the other nodes have the same
//! trust store as this node.

use crate::diagnostics::Receivers;
use chronik_io::Clock;
use chronik_io::fs::Disk;
use chronik_security::oidc;
use chronik_security::sasl::AdminSecret;
use chronik_security::tls::{NodeTls, TlsListener, unix_seconds};
use chronik_settings::{INTERNAL_LISTENER, NodeConfig};
use chronik_types::AnyError;

use super::listeners::advertised_internal;
use crate::resources::data_dir::DataDir;

/// Loads all key stores and trust stores as at startup, and returns a warning for each certificate that is likely to be
/// refused. Fails also if a new node would refuse a secret, or would lock everyone out. Blocks on the file system.
pub fn check_files(
    config: &NodeConfig,
    disk: &dyn Disk,
    clock: &Clock,
) -> Result<Vec<String>, AnyError> {
    Receivers::of(config, &chronik_http::Proxies::NONE)?;
    if let Some(oidc) = config.oidc() {
        oidc::check_files(disk, &oidc)?;
    }
    let tls = NodeTls::load(config)?;
    let now = unix_seconds(clock);
    let warning = |listener: &TlsListener| {
        let why = check_certificate(config, listener, now).err()?;
        let name = &listener.name;
        Some(format!("the certificate of the listener {name} {why}"))
    };
    let listeners = tls.listeners().iter();
    let mut warnings: Vec<_> = listeners.filter_map(|listener| warning(listener)).collect();
    AdminSecret::read(disk, &config.sasl)?;
    let is_in_cluster = DataDir::is_in_cluster(disk, &config.data_dir);
    config.check_new_secrets(is_in_cluster)?;
    match config.missing_admin().filter(|_| !is_in_cluster) {
        Some(missing) if missing.is_admin_named => warnings.push(missing.message),
        Some(missing) => return Err(missing.message.into()),
        None => {}
    }
    Ok(warnings)
}

fn check_certificate(
    config: &NodeConfig,
    listener: &TlsListener,
    now: u64,
) -> Result<(), AnyError> {
    let stores = listener.context.stores();
    // For a wildcard address, the certificate's host name is not checked. With such an address, the node advertises the
    // host name of the machine that it runs on, and this check may run on a different machine.
    if listener.name == INTERNAL_LISTENER {
        let endpoint = config.internal.as_ref();
        let endpoint = endpoint.map(|own| advertised_internal(config, own));
        let host = endpoint
            .filter(|own| !own.is_wildcard())
            .map(|own| own.host);
        return Ok(stores.check_peer(stores.chain(), host.as_deref(), now)?);
    }
    let own = config
        .listeners
        .iter()
        .find(|own| own.name == listener.name);
    let endpoint = own.map(|own| config.advertised_endpoint(own));
    let host = endpoint.filter(|own| !own.is_wildcard());
    Ok(stores.check_own(host.map(|own| own.host.as_str()), now)?)
}
