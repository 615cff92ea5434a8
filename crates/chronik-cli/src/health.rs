//! `chronik health`: a probe of one node, for containers that have neither a shell nor curl.
//!
//! It finds the HTTP listener in the node's own file and variables, and needs no login.
//! Absent: the health of the whole cluster, which `chronik cluster status` reports.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use chronik_settings::{Endpoint, HTTP_LISTENER, Setting, parse_endpoints};
use chronik_tls::rustls::pki_types::ServerName;
use chronik_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use chronik_tls::{Store, TlsSettings};
use clap::{ArgGroup, ArgMatches, Command};
use serde_json::json;

use super::load_test::{duration, failure, flag, option, positive_duration, usage, value};
use super::{Failure, Outcome, given, output};

const LISTENER: &str = "chronik.http.listener";
const POLL: Duration = Duration::from_millis(200);
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// The flags that choose another check than readiness, with their routes.
const CHECKS: [(&str, &str, &str); 3] = [
    ("live", "/livez", "Check only that the process responds"),
    (
        "caught-up",
        "/caught-up",
        "Check that all replicas of the node are in sync",
    ),
    (
        "can-restart",
        "/can-restart",
        "Check that the node can be stopped without interrupting the service",
    ),
];

pub(crate) fn command() -> Command {
    Command::new("health")
        .about("Check that the node on this machine is ready; a probe for containers")
        .after_help(
            "The address and the TLS settings come from the node's file and CHRONIK_* variables.\n\
             Exit codes: 0 yes; 1 no, or the node does not respond.\n\
             Example: chronik health --wait 30s",
        )
        .args(CHECKS.map(|(name, _, help)| flag(name, help)))
        .group(ArgGroup::new("check").args(CHECKS.map(|(name, ..)| name)))
        .args([
            option("wait", "DURATION", "Repeat the check for up to this long until it succeeds")
                .value_parser(duration),
            option("timeout", "DURATION", "Time limit for one check")
                .default_value("5s")
                .value_parser(positive_duration),
            option(
                "http",
                "HOST:PORT",
                "The node's HTTP listener [default: chronik.http.listener]",
            ),
            option(
                "tls-ca",
                "FILE",
                "Use HTTPS and trust this CA [default: with chronik.http.tls, the node's trust store]",
            ),
            given::file_option().help("The node's configuration file"),
            output::json_flag(),
        ])
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let probe = Probe::new(args)?;
    let timeout = value(args, "timeout");
    let patience = args.get_one::<Duration>("wait").copied();
    let deadline = Instant::now() + patience.unwrap_or_default();
    let (is_healthy, detail) = loop {
        let (is_healthy, detail) = probe.check(timeout);
        if is_healthy || Instant::now() + POLL > deadline {
            break (is_healthy, detail);
        }
        std::thread::sleep(POLL);
    };
    if is_healthy || args.get_flag("json") {
        let json = json!({ "check": probe.route, "healthy": is_healthy, "detail": detail });
        // A closed pipe must not turn a failed check into the exit code 0.
        let mut out = output::Output::with_clean_up();
        let written = match args.get_flag("json") {
            true => out.json(&json),
            false => out.line(&detail),
        };
        let _ = written.and_then(|()| out.flush());
    }
    match is_healthy {
        true => Ok(()),
        false => Err(failure(detail)),
    }
}

#[derive(Clone)]
struct Probe {
    endpoint: Endpoint,
    route: &'static str,
    tls: Option<Arc<ClientConfig>>,
}

impl Probe {
    fn new(args: &ArgMatches) -> Result<Self, Failure> {
        let settings = given::read_unvalidated(args.get_one("config").map(String::as_str))?;
        let default = Setting::by_name(LISTENER).map_or("", |setting| setting.default);
        let address = args.get_one("http").or_else(|| settings.get(LISTENER));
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
        let chosen = CHECKS.iter().find(|(name, ..)| args.get_flag(name));
        Ok(Self {
            tls: tls(&settings, args.get_one("tls-ca"), &endpoint)?,
            route: chosen.map_or("/readyz", |(_, route, _)| *route),
            endpoint,
        })
    }

    /// Whether the node responds with 200, and its reason or the error.
    fn check(&self, timeout: Duration) -> (bool, String) {
        // The thread bounds the name lookup too, which has no timeout of its own.
        let (sender, response) = mpsc::channel();
        let probe = self.clone();
        std::thread::spawn(move || sender.send(probe.get(timeout)));
        let endpoint = &self.endpoint;
        match response.recv_timeout(timeout) {
            Ok(Ok(text)) => parse(&text).unwrap_or_else(|| {
                let why = "is not the node's HTTP listener, or uses HTTPS (--tls-ca FILE)";
                (false, format!("{endpoint} {why}"))
            }),
            Ok(Err(error)) => (
                false,
                format!("cannot reach the node at {endpoint}: {error}"),
            ),
            Err(_) => (
                false,
                format!("the node at {endpoint} did not respond within {timeout:?}"),
            ),
        }
    }

    fn get(&self, timeout: Duration) -> io::Result<String> {
        let socket = TcpStream::connect(self.endpoint.address())?;
        // Ends the thread after the caller has given up.
        socket.set_read_timeout(Some(timeout * 2))?;
        let Some(config) = &self.tls else {
            return self.exchange(socket);
        };
        let name = ServerName::try_from(self.endpoint.host.clone()).map_err(io::Error::other)?;
        let session = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        self.exchange(StreamOwned::new(session, socket))
    }

    fn exchange(&self, mut stream: impl Read + Write) -> io::Result<String> {
        let (route, host) = (self.route, &self.endpoint);
        let request = format!("GET {route} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut response = Vec::new();
        match stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response) {
            // The end of a TLS connection need not be announced.
            Err(error) if response.is_empty() => Err(error),
            _ => Ok(String::from_utf8_lossy(&response).into_owned()),
        }
    }
}

fn tls(
    settings: &BTreeMap<String, String>,
    ca: Option<&String>,
    endpoint: &Endpoint,
) -> Result<Option<Arc<ClientConfig>>, Failure> {
    let is_on = settings.get("chronik.http.tls");
    if ca.is_none() && !is_on.is_some_and(|text| text.trim().eq_ignore_ascii_case("true")) {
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
    // A node's certificate names its advertised hosts, and rarely the loopback address.
    tls.skip_host_name_check = endpoint.is_loopback();
    let config = tls.client_config();
    config.map(Some).map_err(|error| usage(error.to_string()))
}

/// Whether the status is 200, and the first line of the body.
fn parse(response: &str) -> Option<(bool, String)> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/")?.split_whitespace().nth(1)?;
    let detail = body.lines().next().filter(|line| !line.is_empty());
    let detail = detail.map_or_else(|| format!("HTTP status {status}"), str::to_owned);
    Some((status == "200", detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_status_200_is_healthy() {
        let ready = parse("HTTP/1.1 200 OK\r\na: b\r\n\r\nready\n");
        assert_eq!(ready, Some((true, "ready".to_owned())));
        let starting = parse("HTTP/1.1 503 Unavailable\r\n\r\nrecovering logs\n");
        assert_eq!(starting, Some((false, "recovering logs".to_owned())));
        let other = parse("HTTP/1.1 404 Not Found\r\n\r\n");
        assert_eq!(other, Some((false, "HTTP status 404".to_owned())));
        assert_eq!(parse(""), None);
    }
}
