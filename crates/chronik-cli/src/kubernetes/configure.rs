//! `chronik kubernetes configure`: adds the settings that come from the Kubernetes API to a pod's configuration.
//!
//! The command runs in an init container, so that the Chronik container needs no service account token. It fails if the
//! rack label or the external address is missing. Without the label, replicas would be placed wrongly; without the
//! address, the node would be unreachable from outside.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use chronik_config::name;
use chronik_io::text::decode_config;
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::api::{Api, address};
use crate::args::{args_of, duration, parsed};
use crate::output::{json_flag, note, result};
use crate::{Failure, Outcome, failure, text_file, usage};

const POLL: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
struct Options {
    /// The TOML file that all pods share, without tables
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// The file to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// The Kubernetes node that runs the pod
    #[arg(long, value_name = "NAME", requires = "rack_label")]
    node: Option<String>,
    /// The label of that node that becomes broker.rack
    #[arg(long, value_name = "LABEL", requires = "node")]
    rack_label: Option<String>,
    /// The pod's own Service, of type LoadBalancer or NodePort; its address is advertised for the listener EXTERNAL
    #[arg(long, value_name = "NAME", requires = "advertise")]
    service: Option<String>,
    /// The other advertised listeners
    #[arg(long, value_name = "LISTENERS", requires = "service")]
    advertise: Option<String>,
    /// The external host [default: that of the load balancer]
    #[arg(long, value_name = "HOST", requires = "service")]
    host: Option<String>,
    /// How long to wait for the load balancer's address
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    wait: Duration,
}

pub(super) fn command() -> Command {
    Command::new("configure")
        .about("Write a pod's configuration file, with its rack and its external address")
        .args(args_of::<Options>())
        .arg(json_flag())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let api = Api::of_this_pod()?;

    let mut settings = BTreeMap::new();
    if let Some((name, label)) = options.node.as_deref().zip(options.rack_label.as_deref()) {
        let node = api.get(&format!("nodes/{name}")).await?;
        let rack = node["metadata"]["labels"][label].as_str();
        let rack = rack.filter(|rack| !rack.is_empty()).ok_or_else(|| {
            failure(format!(
                "the Kubernetes node {name} has no label {label}; add it, or change the chart's rack.label"
            ))
        })?;
        settings.insert(name::BROKER_RACK, rack.to_owned());
    }
    if let Some((service, others)) = options.service.as_deref().zip(options.advertise.as_deref()) {
        let external =
            wait_for_address(&api, service, options.host.as_deref(), options.wait).await?;
        let listeners = format!("{others},EXTERNAL://{external}");
        settings.insert(name::ADVERTISED_LISTENERS, listeners);
    }
    let from = options.from.clone();
    let to = options.to.clone();
    let shared = text_file::read(from, decode_config).map_err(usage)?;
    // Quote names and values as JSON strings, which are also valid TOML strings.
    let lines = settings.iter();
    let lines = lines.map(|(name, setting)| format!("{} = {}", json!(name), json!(setting)));
    let added = lines.collect::<Vec<_>>().join("\n");
    std::fs::write(&to, format!("{shared}\n{added}\n"))
        .map_err(|error| failure(format!("cannot write {}: {error}", to.display())))?;
    result(args, &json!({ "settings": settings }), &added)
}

async fn wait_for_address(
    api: &Api,
    name: &str,
    host: Option<&str>,
    limit: Duration,
) -> Result<String, Failure> {
    let path = api.namespaced("services", name);
    let started = Instant::now();
    let mut is_first = true;
    loop {
        if let Some(address) = external_address(&api.get(&path).await?, host) {
            return Ok(address);
        }
        if started.elapsed() >= limit {
            return Err(failure(format!(
                "the Service {name} has no external address; see `kubectl describe service {name}`, or set the \
                 chart's external.host"
            )));
        }
        if std::mem::take(&mut is_first) {
            note(&format!("waiting for the address of the Service {name}"));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the Service's external `HOST:PORT`, or `None` if it has no externally reachable host or port yet. `host`
/// overrides the load balancer's host.
fn external_address(service: &Value, host: Option<&str>) -> Option<String> {
    let spec = &service["spec"];
    let port = match spec["type"].as_str() {
        Some("NodePort") => &spec["ports"][0]["nodePort"],
        _ => &spec["ports"][0]["port"],
    };
    // The host name is preferred, because a load balancer that has one may change its IP addresses.
    let ingress = &service["status"]["loadBalancer"]["ingress"][0];
    let hosts = [host, ingress["hostname"].as_str(), ingress["ip"].as_str()];
    let host = hosts.into_iter().flatten().find(|host| !host.is_empty())?;
    Some(address(host, port.as_u64()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_external_host_is_the_given_one_or_else_the_load_balancers() {
        let of = |kind: &str, ingress: Value, host| {
            let service = json!({
                "spec": { "type": kind, "ports": [{ "port": 9094, "nodePort": 31000 }] },
                "status": { "loadBalancer": { "ingress": ingress } },
            });
            external_address(&service, host).unwrap_or_default()
        };
        let both = json!([{ "ip": "192.0.2.1", "hostname": "lb.example" }]);
        assert_eq!(of("LoadBalancer", both.clone(), None), "lb.example:9094");
        assert_eq!(of("LoadBalancer", both, Some("a")), "a:9094");
        let ipv6 = json!([{ "ip": "2001:db8::1" }]);
        assert_eq!(of("LoadBalancer", ipv6, None), "[2001:db8::1]:9094");
        assert_eq!(of("LoadBalancer", Value::Null, None), "");
        assert_eq!(of("NodePort", Value::Null, Some("a")), "a:31000");
    }
}
