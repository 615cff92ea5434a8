//! Addresses as people write them: `HOST:PORT`, `NAME=HOST:PORT` or Kafka's `NAME://HOST:PORT`,
//! with IPv6 in brackets.

use std::fmt;

/// A named address. The host is a name or an IP address, without brackets. An empty host means every address of the
/// machine, both IPv4 and IPv6.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Endpoint {
    /// Listener name, `PLAINTEXT` unless given.
    pub name: String,
    /// Host name or IP address.
    pub host: String,
    /// Port; 0 lets the system choose.
    pub port: u16,
}

/// Why a text is not accepted as an address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum InvalidEndpoint {
    /// The text cannot be parsed.
    NotAnAddress(String),
}

impl fmt::Display for InvalidEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAnAddress(text) => write!(
                f,
                "{text:?} is not a valid address; expected HOST:PORT, NAME=HOST:PORT or [IPV6]:PORT"
            ),
        }
    }
}

impl std::error::Error for InvalidEndpoint {}

impl Endpoint {
    /// The name of a listener that was not given one.
    pub const DEFAULT_NAME: &str = "PLAINTEXT";
    /// The names of Kafka's security protocols other than `PLAINTEXT`.
    pub const SECURED_NAMES: [&str; 3] = ["SSL", "SASL_PLAINTEXT", "SASL_SSL"];

    /// Parses one address.
    pub fn parse(text: &str) -> Result<Self, InvalidEndpoint> {
        let invalid = || InvalidEndpoint::NotAnAddress(text.to_owned());
        let (name, address) = text
            .split_once("://")
            .or_else(|| text.split_once('='))
            .unwrap_or((Self::DEFAULT_NAME, text));
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let inner = rest.strip_suffix(']').ok_or_else(invalid)?;
                inner.parse::<std::net::Ipv6Addr>().map_err(|_| invalid())?;
                inner
            }
            None if host.contains(':') => return Err(invalid()),
            None => host,
        };
        let legal_name = !name.is_empty()
            && name
                .bytes()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'-' | b'.'));
        if !legal_name {
            return Err(invalid());
        }
        Ok(Self {
            name: name.to_ascii_uppercase(),
            host: host.to_owned(),
            port,
        })
    }

    /// Returns `HOST:PORT` for the resolver. An empty host becomes the wildcard `[::]`.
    pub fn address(&self) -> String {
        match self.host.as_str() {
            "" => format!("[::]:{}", self.port),
            host if host.contains(':') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        }
    }

    /// Returns `NAME://HOST:PORT`, as Kafka writes it. An empty host stays empty.
    pub fn named_address(&self) -> String {
        match self.host.as_str() {
            "" => format!("{}://:{}", self.name, self.port),
            _ => format!("{}://{}", self.name, self.address()),
        }
    }

    /// Whether only this machine can reach the address.
    pub fn is_loopback(&self) -> bool {
        let ip = self.host.parse::<std::net::IpAddr>();
        self.host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    }

    /// Whether the host stands for every address of the machine.
    pub fn is_wildcard(&self) -> bool {
        matches!(self.host.as_str(), "" | "0.0.0.0" | "::")
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address())
    }
}

/// Parses a comma-separated list of addresses. Empty parts are skipped.
pub fn parse_endpoints(text: &str) -> Result<Vec<Endpoint>, InvalidEndpoint> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(Endpoint::parse)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_three_spellings_are_read() {
        let plain = Endpoint::parse("127.0.0.1:9092").unwrap();
        assert_eq!(plain.name, "PLAINTEXT");
        assert_eq!(plain.address(), "127.0.0.1:9092");
        let named = Endpoint::parse("external=broker.example:19092").unwrap();
        assert_eq!((named.name.as_str(), named.port), ("EXTERNAL", 19092));
        let kafka = Endpoint::parse("PLAINTEXT://[::1]:9092").unwrap();
        assert_eq!(
            (kafka.host.as_str(), kafka.address().as_str()),
            ("::1", "[::1]:9092")
        );
    }

    #[test]
    fn an_empty_host_means_every_ipv4_and_ipv6_address() {
        for (text, address) in [
            ("PLAINTEXT://:9092", "[::]:9092"),
            (":9092", "[::]:9092"),
            ("[::]:9092", "[::]:9092"),
            ("0.0.0.0:9092", "0.0.0.0:9092"),
        ] {
            let endpoint = Endpoint::parse(text).unwrap();
            assert!(endpoint.is_wildcard(), "{text}");
            assert_eq!(endpoint.address(), address, "{text}");
        }
    }

    #[test]
    fn an_address_is_written_as_kafka_does() {
        for (text, named) in [
            ("127.0.0.1:9092", "PLAINTEXT://127.0.0.1:9092"),
            ("lab=[::1]:9092", "LAB://[::1]:9092"),
            (":9092", "PLAINTEXT://:9092"),
        ] {
            assert_eq!(Endpoint::parse(text).unwrap().named_address(), named);
        }
    }

    #[test]
    fn an_invalid_address_is_rejected_and_quoted_in_the_error() {
        for bad in [
            "9092",
            "host:",
            "host:99999",
            "::1:9092",
            "[::1:9092",
            "a b=h:1",
            "",
        ] {
            let error = Endpoint::parse(bad).unwrap_err();
            assert!(error.to_string().contains(bad), "{error}");
        }
    }
}
