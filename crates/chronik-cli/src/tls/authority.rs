//! The CA of `chronik tls init` and `chronik cluster init`. All keys are ECDSA P-256.

use std::path::Path;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chronik_tls::rustls::pki_types::PrivateKeyDer;
use chronik_tls::rustls::pki_types::pem::PemObject as _;
use chronik_tls::{Certificate, Store, TlsSettings};
use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};

const NAME_PREFIX: &str = "Chronik CA ";
const DAY_SECONDS: u64 = 86_400;
const CA_DAYS: u64 = 3653;
/// How far the start of a certificate's validity is backdated, for machines whose clocks are behind.
const BACKDATED_SECONDS: u64 = 3600;

/// A CA's certificate and key.
pub(crate) struct Authority {
    der: Vec<u8>,
    issuer: Issuer<'static, KeyPair>,
    not_after: u64,
}

impl Authority {
    pub(crate) fn create() -> Result<Self, String> {
        let key = new_key()?;
        // Add a part of the public key to the name, because two CAs in one trust store must have different names.
        let unique = HEXLOWER.encode(&key.public_key_raw()[1..5]);
        let not_after = now() + CA_DAYS * DAY_SECONDS;
        let params = ca_params(&format!("{NAME_PREFIX}{unique}"), not_after);
        Ok(Self {
            der: params.self_signed(&key).map_err(failed)?.der().to_vec(),
            issuer: Issuer::new(params, key),
            not_after,
        })
    }

    /// Opens a CA that [`Self::create`] has made.
    pub(crate) fn open(certificate: &Path, key: &Path) -> Result<Self, String> {
        let settings = TlsSettings {
            keystore: Some(Store::File(certificate.into())),
            key: Some(Store::File(key.into())),
            ..TlsSettings::default()
        };
        let loaded = settings.load().map_err(|error| error.to_string())?;
        let der = loaded
            .chain()
            .first()
            .map(|der| der.to_vec())
            .unwrap_or_default();
        let ours = Certificate::parse(&der).and_then(|parsed| {
            let name = parsed.subject().strip_prefix("CN=")?.to_owned();
            let is_ours = name.starts_with(NAME_PREFIX) && !name.contains(',');
            let pem = crate::text_file::read(key, chronik_io::text::decode_config).ok()?;
            let key =
                KeyPair::try_from(&PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?).ok()?;
            is_ours.then(|| (name, key, parsed.not_after()))
        });
        let shown = certificate.display();
        let (name, key, not_after) = ours
            .ok_or_else(|| format!("{shown} was not created by Chronik; choose another --dir"))?;
        if not_after <= now() {
            return Err(format!(
                "{shown} has expired; create a new CA in another --dir (see `chronik docs security/replace-the-ca`)"
            ));
        }
        Ok(Self {
            der,
            issuer: Issuer::new(ca_params(&name, not_after), key),
            not_after,
        })
    }

    /// The time at which a certificate of `days` days would expire if it were issued now, in seconds since 1970. No
    /// certificate outlasts its CA.
    pub(crate) fn expiry_after(&self, days: u32) -> u64 {
        self.not_after.min(now() + u64::from(days) * DAY_SECONDS)
    }

    /// Whether the CA's own expiry shortens a certificate of `days` days.
    pub(crate) fn expires_within(&self, days: u32) -> bool {
        self.expiry_after(days) == self.not_after
    }

    /// Whether this CA is the issuer that a certificate names.
    pub(crate) fn is_issuer_of(&self, certificate: &Certificate<'_>) -> bool {
        Certificate::parse(&self.der).is_some_and(|own| own.subject() == certificate.issuer())
    }

    pub(crate) fn certificate_pem(&self) -> String {
        pem("CERTIFICATE", &self.der)
    }

    pub(crate) fn key_pem(&self) -> String {
        pem("PRIVATE KEY", self.issuer.key().serialized_der())
    }

    /// Returns a new key, its certificate and the CA's certificate, as PEM. With `hosts`, the certificate is for a
    /// node, which is both a server and a client of other nodes. Without `hosts`, it is for a client.
    pub(crate) fn issue(&self, name: &str, hosts: &[String], days: u32) -> Result<String, String> {
        let not_after = self.expiry_after(days);
        let mut params = named(
            CertificateParams::new(hosts).map_err(failed)?,
            name,
            not_after,
        );
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !hosts.is_empty() {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = new_key()?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        let own = pem("PRIVATE KEY", key.serialized_der()) + &pem("CERTIFICATE", certificate.der());
        Ok(own + &self.certificate_pem())
    }
}

fn new_key() -> Result<KeyPair, String> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn ca_params(name: &str, not_after: u64) -> CertificateParams {
    let mut params = named(CertificateParams::default(), name, not_after);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Sets the subject and the validity.
fn named(mut params: CertificateParams, name: &str, not_after: u64) -> CertificateParams {
    let at = |seconds| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = at(now().saturating_sub(BACKDATED_SECONDS));
    params.not_after = at(not_after);
    params
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines = der.chunks(48).map(|line| STANDARD.encode(line) + "\n");
    format!(
        "-----BEGIN {label}-----\n{}-----END {label}-----\n",
        lines.collect::<String>()
    )
}

fn failed(error: rcgen::Error) -> String {
    format!("cannot create a certificate: {error}")
}
