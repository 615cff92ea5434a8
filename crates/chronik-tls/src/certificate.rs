//! The fields of an X.509 certificate that principals, metrics and verification need.
//!
//! The `x509-cert` crate decodes the times and extensions. The issuer, the subject and the signed part of the
//! certificate stay encoded, because that crate would reorder the attributes of a name, which would change the
//! principal.

use std::net::IpAddr;

use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH,
};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{ExtendedKeyUsage, KeyUsage, SubjectAltName};
use x509_cert::time::Time;

use crate::der::{self, BOOLEAN, CONTEXT, Der, INTEGER, OCTET_STRING, SEQUENCE};
use crate::distinguished_name;
use crate::pss::Pss;

/// Whether a certificate identifies the server or the client.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Server,
    Client,
}

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// The signed part.
    pub(crate) signed: &'a [u8],
    pub(crate) signature_algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
    /// The encoded SubjectPublicKeyInfo.
    pub(crate) key_info: &'a [u8],
    pub(crate) key_algorithm: &'a [u8],
    pub(crate) key: &'a [u8],
    is_ca: bool,
    /// The maximum number of intermediate certificates that may follow this CA in a path.
    path_length_max: Option<u32>,
    alternative_names: Option<&'a [u8]>,
    authority_key_identifier: &'a [u8],
    key_usage: Option<&'a [u8]>,
    extended_key_usage: Option<&'a [u8]>,
    pub(crate) has_name_constraints: bool,
    pub(crate) has_unknown_critical_extension: bool,
    /// Whether the certificate marks its policies or key identifiers as critical.
    has_critical_annotation: bool,
}

impl<'a> Certificate<'a> {
    /// `None` if the bytes are not a DER certificate.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        Self::read(der).ok()
    }

    /// The subject as Kafka writes it in a principal, such as `CN=alice,OU=dev,O=Example`.
    pub fn subject(&self) -> String {
        distinguished_name::format(self.subject).expect("parsing has checked the subject")
    }

    /// The issuer, in the same form as the subject; empty if it is malformed.
    pub fn issuer(&self) -> String {
        distinguished_name::format(self.issuer).unwrap_or_default()
    }

    /// The encoded extension that distinguishes two issuers with the same name; empty if the certificate has none.
    pub fn authority_key_identifier(&self) -> &'a [u8] {
        self.authority_key_identifier
    }

    /// The subject's common name.
    pub fn common_name(&self) -> Option<String> {
        distinguished_name::common_name(self.subject)
    }

    /// The DNS names and IP addresses among the subject's alternative names.
    pub fn hosts(&self) -> Vec<String> {
        let names = self.alternative_names().unwrap_or_default();
        let hosts = names.iter().filter_map(|name| match name {
            GeneralName::DnsName(host) => Some(host.to_string()),
            GeneralName::IpAddress(bytes) => {
                ip_address(bytes.as_bytes()).map(|address| address.to_string())
            }
            _ => None,
        });
        hosts.collect()
    }

    /// The start and the end of its validity, in milliseconds since 1970.
    pub fn validity_ms(&self) -> [i64; 2] {
        [self.not_before, self.not_after]
            .map(|seconds| i64::try_from(seconds.saturating_mul(1000)).unwrap_or(i64::MAX))
    }

    /// The start of its validity, in seconds since 1970.
    pub fn not_before(&self) -> u64 {
        self.not_before
    }

    /// The end of its validity, in seconds since 1970.
    pub fn not_after(&self) -> u64 {
        self.not_after
    }

    /// Whether this certificate may sign others when it is in a trust store. A version 1 root is accepted, because it
    /// has no extension in which to declare itself a CA.
    pub(crate) fn may_issue(&self) -> bool {
        self.is_ca || (self.is_version_1 && self.issuer == self.subject)
    }

    /// Whether this certificate may be an intermediate CA with `depth` further intermediates between it and the peer.
    pub(crate) fn may_issue_below(&self, depth: u32) -> bool {
        let may_sign = |der| KeyUsage::from_der(der).is_ok_and(|usage| usage.key_cert_sign());
        self.is_ca
            && self.path_length_max.is_none_or(|max| depth <= max)
            && self.key_usage.is_none_or(may_sign)
    }

    /// Whether the certificate has a property that Java accepts but webpki rejects. See [`crate::path`] for the list.
    /// `is_peer` is true for the peer's own certificate, and false for an intermediate.
    pub(crate) fn has_java_only_form(&self, is_peer: bool) -> bool {
        let usages = self.extended_key_usage.map(ExtendedKeyUsage::from_der);
        let usages = usages.and_then(Result::ok);
        (is_peer && (self.is_version_1 || self.is_ca))
            || self.has_critical_annotation
            || usages.is_some_and(|usages| usages.0.contains(&ANY_EXTENDED_KEY_USAGE))
            || Pss::parse(self.signature_algorithm).is_some()
    }

    /// Whether its extended key usage, if it has one, includes the purpose.
    pub(crate) fn allows(&self, purpose: Purpose) -> bool {
        let wanted = match purpose {
            Purpose::Server => [ID_KP_SERVER_AUTH, ANY_EXTENDED_KEY_USAGE],
            Purpose::Client => [ID_KP_CLIENT_AUTH, ANY_EXTENDED_KEY_USAGE],
        };
        self.extended_key_usage.is_none_or(|der| {
            let usages = ExtendedKeyUsage::from_der(der);
            usages.is_ok_and(|usages| usages.0.iter().any(|usage| wanted.contains(usage)))
        })
    }

    /// The subject's alternative names; `None` if they cannot be decoded.
    pub(crate) fn alternative_names(&self) -> Option<Vec<GeneralName>> {
        match self.alternative_names {
            Some(der) => Some(SubjectAltName::from_der(der).ok()?.0),
            None => Some(Vec::new()),
        }
    }

    fn read(der: &'a [u8]) -> der::Result<Self> {
        let mut outer = Der(der).sequence()?;
        let signed = outer.element(SEQUENCE)?;
        let mut fields = Der(signed.content);
        let version = fields.optional(CONTEXT)?;
        fields.take(INTEGER)?;
        fields.take(SEQUENCE)?;
        let issuer = fields.take(SEQUENCE)?;
        let mut validity = fields.sequence()?;
        let subject = fields.take(SEQUENCE)?;
        distinguished_name::format(subject)?;
        let key_info = fields.element(SEQUENCE)?;
        let mut key = Der(key_info.content);
        let mut certificate = Self {
            signed: signed.encoded,
            signature_algorithm: outer.take(SEQUENCE)?,
            signature: outer.bits()?,
            is_version_1: version.is_none() && fields.is_empty(),
            issuer,
            subject,
            not_before: time(&mut validity)?,
            not_after: time(&mut validity)?,
            key_info: key_info.encoded,
            key_algorithm: key.take(SEQUENCE)?,
            key: key.bits()?,
            is_ca: false,
            path_length_max: None,
            alternative_names: None,
            authority_key_identifier: &[],
            key_usage: None,
            extended_key_usage: None,
            has_name_constraints: false,
            has_unknown_critical_extension: false,
            has_critical_annotation: false,
        };
        while !fields.is_empty() {
            let field = fields.any()?;
            if field.tag == CONTEXT + 3 {
                certificate.read_extensions(Der(field.content).sequence()?)?;
            }
        }
        Ok(certificate)
    }

    fn read_extensions(&mut self, mut extensions: Der<'a>) -> der::Result<()> {
        let is_true = |flag: Option<&[u8]>| matches!(flag, Some([1..=255]));
        while !extensions.is_empty() {
            let mut extension = extensions.sequence()?;
            let oid = extension.oid()?;
            let is_critical = is_true(extension.optional(BOOLEAN)?);
            let value = extension.take(OCTET_STRING)?;
            self.has_critical_annotation |=
                is_critical && matches!(oid.as_str(), "2.5.29.14" | "2.5.29.32" | "2.5.29.35");
            match oid.as_str() {
                "2.5.29.15" => self.key_usage = Some(value),
                "2.5.29.17" => self.alternative_names = Some(value),
                "2.5.29.19" => {
                    let mut fields = Der(value).sequence()?;
                    self.is_ca = is_true(fields.optional(BOOLEAN)?);
                    self.path_length_max = fields.number().ok();
                }
                "2.5.29.30" => self.has_name_constraints = true,
                "2.5.29.35" => self.authority_key_identifier = value,
                "2.5.29.37" => self.extended_key_usage = Some(value),
                // Ignore key identifiers, CRL locations and policies, even if they are marked critical, because they do
                // not affect any check that this crate makes.
                "2.5.29.14" | "2.5.29.31" | "2.5.29.32" => {}
                _ => self.has_unknown_critical_extension |= is_critical,
            }
        }
        Ok(())
    }
}

/// Reads a time as seconds since 1970. An invalid time, or one before 1970, becomes 0. A certificate with such an end
/// time therefore counts as expired.
fn time(validity: &mut Der<'_>) -> der::Result<u64> {
    let time = Time::from_der(validity.any()?.encoded);
    Ok(time.map_or(0, |time| time.to_unix_duration().as_secs()))
}

/// Decodes the address in an alternative name.
pub(crate) fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_time_become_seconds_since_1970() {
        for (tag, text, seconds) in [
            (0x17, "240229120000Z", 1_709_208_000),
            (0x18, "21000301000001Z", 4_107_542_401),
            (0x18, "00010101000000Z", 0),
            (0x17, "241301000000Z", 0),
        ] {
            let encoded = [&[tag, text.len() as u8], text.as_bytes()].concat();
            assert_eq!(time(&mut Der(&encoded)), Ok(seconds), "{text}");
        }
    }
}
