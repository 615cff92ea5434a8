//! `advertised.listeners` as a dynamic configuration of one broker.
//!
//! The stored value overrides the addresses in the broker's registration, listener by listener. Every node reads the
//! value from the metadata image, so all nodes advertise the same address.

use chronik_config::{Endpoint, name, parse_endpoints};
use chronik_controller::{AlterConfigOp, ConfigResource, MetadataImage};
use chronik_types::NodeId;

/// The setting's name.
pub const NAME: &str = name::ADVERTISED_LISTENERS;

/// The address that was set at run time for a listener of a broker.
pub fn dynamic(image: &MetadataImage, node: NodeId, listener: &str) -> Option<Endpoint> {
    let stored = image.config(&ConfigResource::Broker(node), NAME)?;
    let mut endpoints = parse_endpoints(stored).ok()?.into_iter();
    endpoints.find(|endpoint| endpoint.name == listener)
}

/// Validates a change of `advertised.listeners` for a broker that has these listeners.
pub fn check(op: &AlterConfigOp, listeners: &[Endpoint]) -> Result<(), String> {
    let text = match op {
        AlterConfigOp::Set(Some(text)) => text,
        // A null value is not checked here, because the controller rejects it later.
        AlterConfigOp::Set(None) | AlterConfigOp::Delete => return Ok(()),
        AlterConfigOp::Append(_) | AlterConfigOp::Subtract(_) => {
            return Err("set the whole list instead of appending or subtracting".to_owned());
        }
    };
    let endpoints = parse_endpoints(text).map_err(|error| error.to_string())?;
    if endpoints.is_empty() {
        return Err("the list is empty; delete the setting to use the static addresses".to_owned());
    }
    for (index, endpoint) in endpoints.iter().enumerate() {
        let name = &endpoint.name;
        if listeners.iter().all(|listener| listener.name != *name) {
            let names: Vec<_> = listeners.iter().map(|own| own.name.as_str()).collect();
            return Err(format!(
                "this broker has no listener {name}; it has {}",
                names.join(", ")
            ));
        }
        if endpoints[..index].iter().any(|other| other.name == *name) {
            return Err(format!("the listener {name} is listed twice"));
        }
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-:".contains(c);
        let is_host = endpoint.host.len() <= 255 && endpoint.host.chars().all(is_legal);
        if endpoint.is_wildcard() || endpoint.port == 0 || !is_host {
            return Err(format!(
                "clients cannot connect to {:?}; give a host name or an IP address, and a port",
                endpoint.address()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_addresses_of_the_brokers_own_listeners_are_accepted() {
        let listeners = parse_endpoints(":9092,HOST://:19092").unwrap();
        let set = |text: &str| check(&AlterConfigOp::Set(Some(text.to_owned())), &listeners);
        assert_eq!(set("host://[::1]:32768"), Ok(()));
        assert_eq!(set("a:1, HOST://b:2"), Ok(()));
        for (text, cause) in [
            ("", "is empty"),
            ("nowhere", "not a valid address"),
            ("SSL://a:1", "no listener SSL; it has PLAINTEXT, HOST"),
            ("a:1,b:2", "listed twice"),
            ("0.0.0.0:1", "cannot connect"),
            ("a:0", "cannot connect"),
            ("a b:1", "cannot connect"),
        ] {
            assert!(set(text).unwrap_err().contains(cause), "{text}");
        }
        assert!(check(&AlterConfigOp::Append(Some("a:1".into())), &listeners).is_err());
        assert_eq!(check(&AlterConfigOp::Delete, &listeners), Ok(()));
    }
}
