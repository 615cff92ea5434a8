//! A host of a generated cluster, and the addresses that its node uses.

use std::net::IpAddr;
use std::path::Path;

use chronik_settings::Endpoint;
use chronik_tls::Certificate;
use chronik_tls::rustls::pki_types::CertificateDer;
use chronik_tls::rustls::pki_types::pem::PemObject as _;

use crate::config_sources::kafka::items;
use crate::tls::{self, Authority};

pub(crate) const KAFKA_PORT: u16 = 9092;
pub(crate) const INTERNAL_PORT: u16 = 9192;
pub(crate) const HTTP_PORT: u16 = 9080;

#[derive(Clone, Debug)]
pub(crate) struct Host {
    /// The host name or IP address that the node advertises.
    pub(crate) name: String,
    /// Further names and addresses for the node's certificate.
    pub(crate) aliases: Vec<String>,
}

impl Host {
    /// Parses `HOST` or `HOST,ALIAS,...`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut names = items(text)
            .map(tls::host)
            .collect::<Result<Vec<_>, _>>()?
            .into_iter();
        let host = Self {
            name: names
                .next()
                .ok_or("expected a host name or an IP address")?,
            aliases: names.collect(),
        };
        if host.name.starts_with('*') || host.endpoint(KAFKA_PORT).is_wildcard() {
            return Err(format!("clients cannot connect to {}", host.name));
        }
        if let Some(name) = host
            .aliases
            .iter()
            .chain([&host.name])
            .find(|name| name.contains('_'))
        {
            return Err(format!(
                "Java's TLS refuses a host name with an underscore, such as {name}; use a hyphen, or the IP address"
            ));
        }
        Ok(host)
    }

    /// Fails if the certificate in an existing key store lacks one of the further names.
    pub(crate) fn check_aliases(&self, key_store: &Path) -> Result<(), String> {
        if self.aliases.is_empty() {
            return Ok(());
        }
        let text = crate::text_file::read(key_store, chronik_io::text::decode_config)?;
        let der = CertificateDer::from_pem_slice(text.as_bytes()).ok();
        let certificate = der.as_ref().and_then(|der| Certificate::parse(der));
        let named = certificate
            .map(|certificate| certificate.hosts())
            .unwrap_or_default();
        let canonical = |name: &String| {
            name.parse()
                .map_or_else(|_| name.clone(), |ip: IpAddr| ip.to_string())
        };
        match self
            .aliases
            .iter()
            .find(|name| !named.contains(&canonical(name)))
        {
            Some(name) => Err(format!(
                "{} does not name {name}, and is never overwritten; delete it, repeat this command, and install the \
                 folder again",
                key_store.display()
            )),
            None => Ok(()),
        }
    }

    /// The name of the host's folder. An IPv6 address loses its colons, which `scp` would take for a host's.
    pub(crate) fn folder_name(&self) -> String {
        self.name.replace(':', "_")
    }

    pub(crate) fn address(&self, port: u16) -> String {
        self.endpoint(port).address()
    }

    /// The address to listen on. It is the wildcard, because the host's name may resolve to another address on the host
    /// itself, and a public address may be translated. Loopback addresses stay, so that nodes can share a machine.
    pub(crate) fn listen_address(&self, port: u16) -> String {
        if self.endpoint(port).is_loopback() {
            self.address(port)
        } else {
            format!(":{port}")
        }
    }

    /// Returns a new key store. The certificate also names loopback, for probes and SSH tunnels.
    pub(crate) fn key_store(&self, authority: &Authority) -> Result<String, String> {
        let mut names = vec![self.name.clone()];
        for name in self
            .aliases
            .iter()
            .map(String::as_str)
            .chain(["localhost", "127.0.0.1"])
        {
            if !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
        authority.issue(&self.name, &names, tls::DAYS)
    }

    fn endpoint(&self, port: u16) -> Endpoint {
        Endpoint {
            name: Endpoint::DEFAULT_NAME.to_owned(),
            host: self.name.clone(),
            port,
        }
    }
}
