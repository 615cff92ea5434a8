//! The addresses that `chronik start --dev` and `--json` print once the node is ready.

use std::net::{Ipv4Addr, SocketAddr};

use chronik_io::task::LocalBoxFuture;
use chronik_settings::NodeConfig;
use clap::ArgMatches;
use serde_json::json;

use super::super::output::Output;
use super::Options;
use super::demo::{self, Demo};
use crate::args::parsed;
use crate::{Failure, UNOPTIMISED, failure};

/// The parts of the printed summary that are known before the node starts.
pub struct Summary {
    is_wanted: bool,
    as_json: bool,
    has_demo: bool,
    node_id: i32,
    data_dir: String,
    is_temporary: bool,
    http_scheme: &'static str,
}

impl Summary {
    pub(super) fn new(args: &ArgMatches, config: &NodeConfig, is_temporary: bool) -> Self {
        let options: Options = parsed(args);
        Self {
            is_wanted: options.dev || options.json,
            as_json: options.json,
            has_demo: options.demo,
            node_id: config.node_id.get(),
            data_dir: config.data_dir.display().to_string(),
            is_temporary,
            http_scheme: if config.http_tls { "https" } else { "http" },
        }
    }

    /// Prints the addresses that the node listens on and runs the demo, each only if the command line requests it. The
    /// future completes only if the demo cannot be set up.
    pub fn announce(
        &self,
        kafka: &[SocketAddr],
        http: Option<SocketAddr>,
        registry: Option<SocketAddr>,
    ) -> LocalBoxFuture<'_, Failure> {
        let kafka: Vec<_> = kafka.iter().copied().map(local).collect();
        let url = |address| format!("{}://{}", self.http_scheme, local(address));
        let http = http.map(url);
        let registry = registry.map(url);
        Box::pin(async move {
            let mut demo = None;
            if self.has_demo {
                match Demo::set_up(&kafka, registry.as_deref().unwrap_or_default()).await {
                    Ok(ready) => demo = Some(ready),
                    Err(cause) => {
                        return failure(format!(
                            "cannot create the demo's data, which needs a node without TLS and logins: {cause}"
                        ));
                    }
                }
            }
            if self.is_wanted {
                self.print(&kafka, http.as_deref(), registry);
            }
            if let Some(demo) = demo {
                let Err(cause) = demo.run().await;
                eprintln!("chronik: warning: the demo writes no more orders: {cause}");
            }
            std::future::pending().await
        })
    }

    fn print(&self, kafka: &[String], http: Option<&str>, registry: Option<String>) {
        let mut out = Output::with_clean_up();
        let written = if self.as_json {
            out.json(&json!({
                "node_id": self.node_id,
                "kafka": kafka,
                "http": http,
                "registry": registry,
                "data_dir": self.data_dir,
                "temporary": self.is_temporary,
            }))
        } else {
            out.line(&self.text(kafka, http, registry))
        };
        // Ignore a write error, so that the node keeps running if standard output is closed.
        let _ = written.and_then(|()| out.flush());
    }

    fn text(&self, kafka: &[String], http: Option<&str>, registry: Option<String>) -> String {
        let temporary_note = if self.is_temporary {
            " (deleted when the node stops)"
        } else {
            ""
        };
        let suggestions = self
            .has_demo
            .then(|| demo::suggestions(&kafka.join(","), http, registry.as_deref()));
        let registry = registry.map(|url| format!("\n  Schema registry  {url}"));
        let mut lines = vec![format!(
            "Chronik is ready. Ctrl-C stops it.\n  Kafka  {}\n  HTTP   {}\n  Data   {}{temporary_note}{}",
            kafka.join(", "),
            http.unwrap_or("disabled"),
            self.data_dir,
            registry.unwrap_or_default()
        )];
        lines.extend(UNOPTIMISED.map(|notice| format!("Note: {notice}.")));
        lines.extend(suggestions);
        lines.join("\n")
    }
}

/// Returns the address that a client on this machine connects to. A wildcard address becomes `127.0.0.1`, because a
/// wildcard listener accepts both IPv4 and IPv6.
fn local(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.to_string()
}
