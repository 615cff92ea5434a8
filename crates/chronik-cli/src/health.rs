//! `chronik health`: a probe of one node, for containers that have neither a shell nor curl.
//!
//! The command finds the HTTP listener in the node's configuration file and environment variables, and needs no login.
//! Out of scope: the health of the whole cluster, which `chronik cluster status` reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_config::name;
use chronik_http::{Client, HttpError, Response, Url};
use chronik_settings::{Endpoint, HTTP_LISTENER, Setting, parse_endpoints};
use chronik_tls::rustls::ClientConfig;
use chronik_tls::{Store, TlsSettings};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{Failure, Outcome, cluster, config_sources, output};
use crate::args::{args_of, duration, parsed, positive_duration};
use crate::cluster_folder::CONFIG;
use crate::config_sources::NodeFileFlag;
use crate::service_user::CONFIG_DIR;
use crate::{failure, usage};

const LISTENER: &str = name::HTTP_LISTENER;
const POLL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
struct Options {
    /// Check only that the process responds
    #[arg(long, group = "check")]
    live: bool,
    /// Check that all replicas of the node are in sync
    #[arg(long, group = "check")]
    caught_up: bool,
    /// Check that the node can be stopped without interrupting the service
    #[arg(long, group = "check")]
    can_restart: bool,
    /// Repeat the check for up to this long until it succeeds
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
    /// Time limit for one check
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = positive_duration)]
    timeout: Duration,
    /// The node's HTTP listener [default: chronik.http.listener]
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Use HTTPS and trust this CA [default: with chronik.http.tls, the node's trust store]
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<String>,
}

pub(crate) fn command() -> Command {
    Command::new("health")
        .about("Check that the node on this machine is ready; a probe for containers")
        .after_help(
            "The address and the TLS settings come from the node's file and CHRONIK_* variables. Without --config, \
             /etc/chronik/chronik.toml counts if it is readable and turns on HTTPS.\n\
             Exit codes: 0 yes; 1 no, or the node does not respond.\n\
             Example: chronik health --wait 30s",
        )
        .args(args_of::<Options>())
        .args([
            config_sources::file_option().help("The node's configuration file"),
            output::json_flag(),
        ])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    cluster::run(report(args))
}

async fn report(args: &ArgMatches) -> Outcome {
    let probe = Probe::new(args)?;
    let wait = parsed::<Options>(args).wait;
    let deadline = Instant::now() + wait.unwrap_or_default();
    let (is_healthy, detail) = loop {
        let (is_healthy, detail) = probe.check().await;
        if is_healthy || Instant::now() + POLL > deadline {
            break (is_healthy, detail);
        }
        tokio::time::sleep(POLL).await;
    };
    if is_healthy || output::is_json(args) {
        let json = json!({ "check": probe.route, "healthy": is_healthy, "detail": detail });
        // Use an output that does not exit on a closed pipe, and ignore write errors. Otherwise a closed pipe could
        // turn a failed check into exit code 0.
        let mut out = output::Output::with_clean_up();
        let written = if output::is_json(args) {
            out.json(&json)
        } else {
            out.line(&detail)
        };
        let _ = written.and_then(|()| out.flush());
    }
    if is_healthy {
        Ok(())
    } else {
        Err(failure(detail))
    }
}

struct Probe {
    endpoint: Endpoint,
    route: &'static str,
    url: Url,
    client: Client,
}

impl Probe {
    fn new(args: &ArgMatches) -> Result<Self, Failure> {
        let options: Options = parsed(args);
        let NodeFileFlag { node_file } = parsed(args);
        let file = node_file.as_deref();
        let mut settings = config_sources::read_unvalidated(file)?;
        if file.is_none() && options.http.is_none() && !settings.contains_key(LISTENER) {
            // Use the installed service's file if it turns on HTTPS. Only root and the service can read that file.
            let installed =
                config_sources::read_unvalidated(Some(&format!("{CONFIG_DIR}/{CONFIG}")));
            settings = installed.ok().filter(has_https).unwrap_or(settings);
        }
        let default = Setting::by_name(LISTENER).map_or("", |setting| setting.default);
        let address = options.http.as_ref().or_else(|| settings.get(LISTENER));
        let endpoints = parse_endpoints(address.map_or(default, String::as_str));
        let endpoint = endpoints.map_err(|error| usage(error.to_string()))?.pop();
        let mut endpoint = endpoint.ok_or_else(|| {
            usage("the node has no HTTP listener: set chronik.http.listener, or pass --http HOST:PORT")
        })?;
        if endpoint.is_wildcard() {
            let loopback = if endpoint.host == "::" {
                "::1"
            } else {
                "127.0.0.1"
            };
            endpoint.host = loopback.to_owned();
        }
        let route = match (options.live, options.caught_up, options.can_restart) {
            (true, ..) => "/livez",
            (_, true, _) => "/caught-up",
            (.., true) => "/can-restart",
            _ => "/readyz",
        };
        let client = Client {
            proxies: chronik_http::Proxies::NONE,
            tls: tls(&settings, options.tls_ca.as_ref(), &endpoint)?,
            timeout: options.timeout,
        };
        let scheme = client.tls.as_ref().map_or("http", |_| "https");
        let url = Url::parse(&format!("{scheme}://{}{route}", endpoint.address()));
        Ok(Self {
            url: url.ok_or_else(|| usage(format!("{endpoint} is not a valid address")))?,
            endpoint,
            route,
            client,
        })
    }

    /// Returns whether the node responds with 200, together with the node's reason or the error.
    async fn check(&self) -> (bool, String) {
        let endpoint = &self.endpoint;
        let detail = match self.client.get(&self.url).await {
            Ok(response) => return summarize(&response),
            Err(HttpError::Io(error)) => format!("cannot reach the node at {endpoint}: {error}"),
            Err(HttpError::TimedOut(limit)) => {
                format!("the node at {endpoint} did not respond within {limit:?}")
            }
            Err(HttpError::NotHttp | HttpError::TooLarge(_) | HttpError::Redirect(_)) => {
                format!("{endpoint} is not the node's HTTP listener, or uses HTTPS (--tls-ca FILE)")
            }
        };
        (false, detail)
    }
}

fn has_https(settings: &BTreeMap<String, String>) -> bool {
    settings
        .get(name::HTTP_TLS)
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn tls(
    settings: &BTreeMap<String, String>,
    ca: Option<&String>,
    endpoint: &Endpoint,
) -> Result<Option<Arc<ClientConfig>>, Failure> {
    if ca.is_none() && !has_https(settings) {
        return Ok(None);
    }
    let prefix = format!("listener.name.{}.", Setting::scope(HTTP_LISTENER));
    let node = TlsSettings::from_properties(|name| {
        let own = settings.get(&format!("{prefix}{name}"));
        let value = own.or_else(|| settings.get(name)).map(String::as_str);
        value.filter(|_| name.starts_with("ssl.truststore."))
    });
    let mut tls = node.map_err(|error| usage(error.to_string()))?;
    if let Some(ca) = ca {
        tls.truststore = Some(Store::File(ca.into()));
    }
    // Skip the host name check on loopback, because a node's certificate names its advertised hosts and rarely the
    // loopback address.
    tls.skip_host_name_check = endpoint.is_loopback();
    let config = tls.client_config();
    config.map(Some).map_err(|error| usage(error.to_string()))
}

/// Returns whether the status is 200, together with the first line of the body.
fn summarize(response: &Response) -> (bool, String) {
    let status = response.status;
    let body = String::from_utf8_lossy(&response.body);
    let detail = body.lines().next().filter(|line| !line.is_empty());
    let detail = detail.map_or_else(|| format!("HTTP status {status}"), str::to_owned);
    (status == 200, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_status_200_is_healthy() {
        for (status, body, is_healthy, detail) in [
            (200, "ready\n", true, "ready"),
            (503, "recovering logs\n", false, "recovering logs"),
            (404, "", false, "HTTP status 404"),
        ] {
            let summary = summarize(&Response {
                status,
                body: body.into(),
                location: None,
                retry_after: None,
            });
            assert_eq!(summary, (is_healthy, detail.to_owned()));
        }
    }
}
