//! The check that stops pages of other web sites from using a node's HTTP listeners.
//!
//! A web page can send requests to any address that its browser can reach. Normally, the Origin header shows that a
//! request comes from another site. With DNS rebinding, the page's own host name resolves to the listener, so the
//! origin appears to match. In that case, the request is detected by the unknown name in its Host header.

use std::fmt;
use std::net::IpAddr;

use hyper::header::{CONNECTION, HOST, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, StatusCode};

/// A request with one of these headers came through a proxy, or claims that it did.
const PROXY_HEADERS: [&str; 3] = ["forwarded", "x-forwarded-for", "x-real-ip"];
/// A name that ends in one of these labels cannot be registered in the public DNS.
const PRIVATE_DOMAINS: [&str; 11] = [
    "arpa",
    "consul",
    "corp",
    "home",
    "internal",
    "lan",
    "local",
    "localdomain",
    "localhost",
    "svc",
    "test",
];

/// Which values of the Host header a route accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hosts {
    /// Any value, or no Host header.
    Any,
    /// The values of [`Hosts::Known`], plus the cases that a web page cannot cause: the Host header is missing, the
    /// name is not in the public DNS, or a reverse proxy forwarded the request.
    KnownOrPrivate,
    /// IP addresses, `localhost` and the names that the [`Guard`] was created with.
    Known,
}

/// Why a request is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The Host header is missing or malformed.
    NoHost,
    /// The Host header has this name, which is not one of the listener's accepted host names.
    Host(String),
    /// The request comes from a page of another origin.
    Origin,
}

impl Refusal {
    /// The status of the response.
    pub const fn status(&self) -> StatusCode {
        match self {
            Self::NoHost => StatusCode::BAD_REQUEST,
            Self::Host(_) | Self::Origin => StatusCode::FORBIDDEN,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoHost => f.write_str("the Host header is missing or malformed"),
            Self::Host(name) => write!(
                f,
                "the node is not served under the name {name}; add it to chronik.console.hosts"
            ),
            Self::Origin => f.write_str(
                "the request comes from another origin; a proxy must keep the Host header",
            ),
        }
    }
}

/// Checks the Host and Origin headers of requests.
#[derive(Clone, Default, Debug)]
pub struct Guard {
    names: Vec<String>,
}

impl Guard {
    /// Creates a guard that accepts the node's host names in `names`. The name `*` matches any host name.
    pub const fn new(names: Vec<String>) -> Self {
        Self { names }
    }

    /// Refuses a request for a host that the route does not accept, or from another origin.
    pub fn check(&self, headers: &HeaderMap, hosts: Hosts) -> Result<(), Refusal> {
        let authority = authority(headers);
        let is_exempt = match hosts {
            Hosts::Any => true,
            Hosts::KnownOrPrivate => !headers.contains_key(HOST) || comes_from_proxy(headers),
            Hosts::Known => false,
        };
        if !is_exempt {
            let host = authority.as_ref().ok_or(Refusal::NoHost)?.host();
            if !(self.is_known(host) || (hosts == Hosts::KnownOrPrivate && is_private(host))) {
                return Err(Refusal::Host(host.to_owned()));
            }
        }
        let Some(origin) = headers.get(ORIGIN) else {
            return Ok(());
        };
        let origin = origin.to_str().ok().and_then(|text| text.split_once("://"));
        match origin.zip(authority) {
            Some(((_, origin), own)) if origin.eq_ignore_ascii_case(own.as_str()) => Ok(()),
            _ => Err(Refusal::Origin),
        }
    }

    fn is_known(&self, host: &str) -> bool {
        let is_listed = |name: &String| name == "*" || name.eq_ignore_ascii_case(host);
        ip(host).is_some() || is_loopback(host) || self.names.iter().any(is_listed)
    }
}

/// Whether a request's Host is a loopback host and the request has no proxy header.
pub fn is_addressed_locally(headers: &HeaderMap) -> bool {
    authority(headers).is_some_and(|authority| is_loopback(authority.host()))
        && !has_proxy_header(headers)
}

fn has_proxy_header(headers: &HeaderMap) -> bool {
    PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Whether the request really comes from a proxy: it has a proxy header, and no `Connection: keep-alive` header. A web
/// page can add a proxy header, but it cannot remove the `Connection: keep-alive` header that its browser sends.
fn comes_from_proxy(headers: &HeaderMap) -> bool {
    let lists = headers
        .get_all(CONNECTION)
        .iter()
        .flat_map(|value| value.to_str());
    let mut options = lists.flat_map(|list| list.split(','));
    has_proxy_header(headers)
        && !options.any(|option| option.trim().eq_ignore_ascii_case("keep-alive"))
}

fn authority(headers: &HeaderMap) -> Option<Authority> {
    let text = headers.get(HOST)?.to_str().ok()?;
    text.parse().ok().filter(|_| !text.contains('@'))
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip(host).is_some_and(|ip| ip.is_loopback())
}

fn is_private(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    name.rsplit_once('.').is_none_or(|(_, last)| {
        let mut domains = PRIVATE_DOMAINS.into_iter();
        domains.any(|domain| domain.eq_ignore_ascii_case(last))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one character each for `Known`, `KnownOrPrivate` and `Any`: `+` if the request passes, or else the first
    /// letter of the refusal.
    fn verdicts(headers: &[(&'static str, &str)]) -> String {
        let guard = Guard::new(vec!["kafka.example".to_owned()]);
        let header = |(name, value): &(&'static str, &str)| {
            let name = hyper::header::HeaderName::from_static(name);
            (name, value.parse().unwrap())
        };
        let headers = headers.iter().map(header).collect();
        let verdict = |hosts| match guard.check(&headers, hosts) {
            Ok(()) => '+',
            Err(Refusal::NoHost) => 'N',
            Err(Refusal::Host(_)) => 'H',
            Err(Refusal::Origin) => 'O',
        };
        String::from_iter([Hosts::Known, Hosts::KnownOrPrivate, Hosts::Any].map(verdict))
    }

    #[test]
    fn a_public_host_name_is_refused_unless_it_is_configured() {
        for (host, expected) in [
            ("localhost:1", "+++"),
            ("[::1]:9080", "+++"),
            ("10.0.0.1", "+++"),
            ("KAFKA.example:443", "+++"),
            ("schema_registry:8081", "H++"),
            ("host.docker.internal:8081", "H++"),
            ("kafka.prod.svc.cluster.local.", "H++"),
            ("other.example", "HH+"),
            ("other.example.", "HH+"),
            ("localhost.example", "HH+"),
            ("127.0.0.1.example", "HH+"),
        ] {
            assert_eq!(verdicts(&[("host", host)]), expected, "{host}");
            let origin = format!("https://{host}");
            assert_eq!(verdicts(&[("host", host), ("origin", &origin)]), expected);
        }
        assert_eq!(verdicts(&[]), "N++");
        assert_eq!(verdicts(&[("host", "a@localhost")]), "NN+");
    }

    #[test]
    fn a_proxy_may_pass_on_any_name_but_a_browser_cannot_pose_as_one() {
        let host = ("host", "other.example");
        let proxy = ("x-forwarded-for", "10.0.0.1");
        assert_eq!(verdicts(&[host, proxy]), "H++");
        assert_eq!(verdicts(&[host, proxy, ("connection", "upgrade")]), "H++");
        assert_eq!(
            verdicts(&[host, proxy, ("connection", "keep-alive")]),
            "HH+"
        );
    }

    #[test]
    fn another_origin_is_refused_everywhere() {
        for origin in ["null", "http://localhost:2", "http://other.example"] {
            assert_eq!(
                verdicts(&[("host", "localhost:1"), ("origin", origin)]),
                "OOO"
            );
            assert_eq!(verdicts(&[("origin", origin)]), "NOO");
        }
    }
}
