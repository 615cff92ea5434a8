//! Asks the brokers of a cluster for the address of its registry.
//!
//! The registry's port is never guessed. A guess could reach another cluster's registry, which maps the same ids to
//! different schemas.

use std::time::Duration;

use chronik_client::each_node::Unavailable;
use chronik_client::{ClientError, ConfigEntry, ConfigTarget};
use chronik_config::name;
use chronik_findings::report::{Query, RegistryListener};
use chronik_settings::Endpoint;

use crate::connection::Target;
use crate::{Failure, cluster, failure};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const NO_REGISTRY: &str =
    "the cluster has no schema registry; start its nodes with --registry";
const URLS_MAX: usize = 3;

/// The registry listener of one broker.
pub(super) struct Found {
    pub(super) url: String,
    /// Whether the Kafka login may be sent to this registry. It may if both the registry and the brokers use TLS, or if
    /// the registry is on loopback.
    pub(super) may_receive_login: bool,
}

/// How the command reaches the brokers.
#[derive(Clone, Copy)]
struct Path {
    is_loopback: bool,
    has_tls: bool,
}

/// Returns the cluster's id and its registries. The list is empty if no broker runs a registry.
pub(super) async fn find(target: &Target) -> Result<(Option<String>, Vec<Found>), Failure> {
    let client = cluster::connect_within(target, TIMEOUT).await?;
    let is_loopback =
        |address: &String| Endpoint::parse(address).is_ok_and(|own| own.is_loopback());
    let path = Path {
        is_loopback: target.addresses.iter().all(is_loopback),
        has_tls: target.security.tls.is_some(),
    };
    let mut found = Vec::new();
    let mut reason = None;
    for (id, broker) in &client.cluster().brokers {
        // An application's user may not read a broker's settings, but may request the registry's address.
        let settings = client.describe_configs(&ConfigTarget::Broker(*id)).await;
        if settings.as_deref().is_ok_and(has_no_registry) {
            continue;
        }
        // The settings do not show HTTPS if the cluster implies it.
        let query = vec![(*id, Query::Registry)];
        let mut listeners = client
            .diagnose::<Option<RegistryListener>>(query, &mut Unavailable::default())
            .await;
        match (listeners.remove(id), settings) {
            (Some(None), _) => {}
            (Some(Some(listener)), _) => match locate(&listener, &broker.addr, path) {
                Ok(registry) => found.extend(registry),
                Err(why) => reason = Some(why),
            },
            (None, Ok(_)) => {
                reason = Some(format!(
                    "node {id} did not report the address of its schema registry"
                ));
            }
            (None, Err(error)) => {
                let cause = cluster::words(&error);
                reason = Some(format!(
                    "cannot find the cluster's schema registry ({cause})"
                ));
                if matches!(error.root(), ClientError::Refused { .. }) {
                    break;
                }
            }
        }
        if found.len() == URLS_MAX {
            break;
        }
    }
    if let Some(reason) = reason.filter(|_| found.is_empty()) {
        return Err(not_found(&reason));
    }
    Ok((client.cluster().id.clone(), found))
}

pub(super) fn not_found(reason: &str) -> Failure {
    failure(format!(
        "{reason}; to name a registry, pass --registry-url URL"
    ))
}

fn has_no_registry(settings: &[ConfigEntry]) -> bool {
    let listener = settings
        .iter()
        .find(|entry| entry.name == name::REGISTRY_LISTENER);
    listener
        .and_then(|entry| entry.value.as_deref())
        .is_none_or(str::is_empty)
}

/// Derives the URL of a broker's registry. `advertised` is the broker's advertised address. Returns `None` if an
/// address is invalid.
fn locate(
    registry: &RegistryListener,
    advertised: &str,
    path: Path,
) -> Result<Option<Found>, String> {
    let (Ok(listener), Ok(broker)) = (
        Endpoint::parse(&registry.address),
        Endpoint::parse(advertised),
    ) else {
        return Ok(None);
    };
    if listener.port == 0 {
        return Err(
            "the port of the cluster's schema registry was chosen by the system".to_owned(),
        );
    }
    if listener.is_loopback() && !path.is_loopback {
        return Err(format!(
            "the schema registry of {advertised} listens only on loopback"
        ));
    }
    let endpoint = Endpoint {
        host: if registry.is_beside_kafka {
            broker.host
        } else {
            listener.host.clone()
        },
        ..listener.clone()
    };
    let is_https = registry.is_https;
    let scheme = if is_https { "https" } else { "http" };
    Ok(Some(Found {
        url: format!("{scheme}://{}", endpoint.address()),
        may_receive_login: (is_https && path.has_tls)
            || (listener.is_loopback() && endpoint.is_loopback()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn located(listener: &str, is_https: bool, advertised: &str, has_tls: bool) -> String {
        let registry = RegistryListener {
            address: listener.to_owned(),
            is_beside_kafka: !listener.starts_with("10.0.0.2"),
            is_https,
        };
        let path = Path {
            is_loopback: advertised.starts_with("localhost"),
            has_tls,
        };
        match locate(&registry, advertised, path) {
            Ok(Some(found)) => format!("{} {}", found.url, found.may_receive_login),
            Ok(None) => "none".to_owned(),
            Err(reason) => reason,
        }
    }

    #[test]
    fn the_kafka_login_goes_only_over_tls_or_to_a_listener_on_loopback() {
        for (listener, is_https, advertised, has_tls, expected) in [
            (
                "127.0.0.1:8081",
                false,
                "localhost:1",
                false,
                "http://localhost:8081 true",
            ),
            (
                "0.0.0.0:8081",
                false,
                "localhost:1",
                false,
                "http://localhost:8081 false",
            ),
            ("0.0.0.0:8081", true, "k:1", true, "https://k:8081 true"),
            ("0.0.0.0:8081", true, "k:1", false, "https://k:8081 false"),
            ("10.0.0.1:8081", false, "k:1", true, "http://k:8081 false"),
            (
                "10.0.0.2:8081",
                false,
                "k:1",
                true,
                "http://10.0.0.2:8081 false",
            ),
            ("", false, "k:1", true, "none"),
            (
                "127.0.0.1:8081",
                true,
                "k:1",
                true,
                "the schema registry of k:1 listens only on loopback",
            ),
        ] {
            assert_eq!(located(listener, is_https, advertised, has_tls), expected);
        }
    }
}
