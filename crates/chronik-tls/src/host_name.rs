//! Checks whether a certificate names a host. As in Java, the common name is used if the certificate has no DNS name.

use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use x509_cert::ext::pkix::name::GeneralName;

use crate::certificate::{Certificate, ip_address};

/// Checks the host name with webpki, which uses only the subject alternative names. Unlike the common name, those names
/// are covered by a CA's name constraints.
pub(crate) fn verify_strictly(
    der: &CertificateDer<'_>,
    name: &ServerName<'_>,
) -> Result<(), Error> {
    verify_server_name(&ParsedCertificate::try_from(der)?, name)
}

/// Like [`verify_strictly`], but also checks the common name, and the names of a certificate that webpki cannot parse.
pub(crate) fn verify(der: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let Err(strict) = verify_strictly(der, name) else {
        return Ok(());
    };
    let certificate = Certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
    let alternatives = certificate.alternative_names().ok_or(strict)?;
    let mut hosts = Vec::new();
    let mut addresses = Vec::new();
    for alternative in &alternatives {
        match alternative {
            GeneralName::DnsName(host) => hosts.push(host.to_string()),
            GeneralName::IpAddress(bytes) => addresses.extend(ip_address(bytes.as_bytes())),
            _ => {}
        }
    }
    if hosts.is_empty() {
        hosts.extend(certificate.common_name());
    }
    let is_named = match name {
        ServerName::DnsName(host) => hosts.iter().any(|own| covers(own, host.as_ref())),
        ServerName::IpAddress(address) => addresses.contains(&IpAddr::from(*address)),
        _ => false,
    };
    if is_named {
        return Ok(());
    }
    hosts.extend(addresses.iter().map(IpAddr::to_string));
    Err(Error::from(CertificateError::NotValidForNameContext {
        expected: name.to_owned(),
        presented: hosts,
    }))
}

/// Whether `pattern` matches `host`. A leading `*` matches one label.
fn covers(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.").zip(host.split_once('.')) {
        Some((domain, (_, rest))) => domain.contains('.') && domain.eq_ignore_ascii_case(rest),
        None => pattern.eq_ignore_ascii_case(host),
    }
}
