//! The fields of an X.509 certificate that principals, metrics and [`crate::verify`] need.

use crate::der::{self, BOOLEAN, CONTEXT, Der, INTEGER, OCTET_STRING, SEQUENCE};
use crate::distinguished_name;
use crate::error::StoreError;

/// A parsed certificate. Parsing verifies nothing.
#[derive(Clone, Copy, Debug)]
pub struct Certificate<'a> {
    /// The signed part.
    pub(crate) signed: &'a [u8],
    pub(crate) signature_algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
    /// The encoded SubjectPublicKeyInfo.
    pub(crate) key_info: &'a [u8],
    pub(crate) key_algorithm: &'a [u8],
    pub(crate) key: &'a [u8],
    pub(crate) is_ca: bool,
    pub(crate) has_alternative_names: bool,
    pub(crate) has_name_constraints: bool,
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

    /// The subject's common name.
    pub fn common_name(&self) -> Option<String> {
        distinguished_name::common_name(self.subject)
    }

    /// The start of its validity, in seconds since 1970.
    pub fn not_before(&self) -> u64 {
        self.not_before
    }

    /// The end of its validity, in seconds since 1970.
    pub fn not_after(&self) -> u64 {
        self.not_after
    }

    /// Whether it may sign other certificates. A root of version 1 cannot say so.
    pub(crate) fn may_issue(&self) -> bool {
        self.is_ca || (self.is_version_1 && self.issuer == self.subject)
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
            has_alternative_names: false,
            has_name_constraints: false,
        };
        while !fields.is_empty() {
            let field = fields.any()?;
            if field.tag == CONTEXT + 3 {
                certificate.read_extensions(Der(field.content).sequence()?)?;
            }
        }
        Ok(certificate)
    }

    fn read_extensions(&mut self, mut extensions: Der<'_>) -> der::Result<()> {
        while !extensions.is_empty() {
            let mut extension = extensions.sequence()?;
            let oid = extension.oid()?;
            extension.optional(BOOLEAN)?;
            let mut value = extension.enter(OCTET_STRING)?;
            match oid.as_str() {
                "2.5.29.17" => self.has_alternative_names = true,
                "2.5.29.19" => {
                    let flag = value.sequence()?.optional(BOOLEAN)?;
                    self.is_ca = matches!(flag, Some([1..=255]));
                }
                "2.5.29.30" => self.has_name_constraints = true,
                _ => {}
            }
        }
        Ok(())
    }
}

/// A UTCTime or GeneralizedTime in seconds since 1970; earlier times are 0.
fn time(validity: &mut Der<'_>) -> der::Result<u64> {
    let element = validity.any()?;
    let digits = element.content.strip_suffix(b"Z").unwrap_or_default();
    if !digits.iter().all(u8::is_ascii_digit) {
        return Err(StoreError::Malformed);
    }
    let pairs = digits.as_chunks::<2>().0.iter();
    let pairs: Vec<_> = pairs
        .map(|[a, b]| i64::from((a - b'0') * 10 + (b - b'0')))
        .collect();
    let (year, rest) = match (element.tag, pairs.as_slice()) {
        (0x17, [year @ ..50, rest @ ..]) => (2000 + year, rest),
        (0x17, [year, rest @ ..]) => (1900 + year, rest),
        (0x18, [century, year, rest @ ..]) => (century * 100 + year, rest),
        _ => return Err(StoreError::Malformed),
    };
    let &[month @ 1..=12, day @ 1..=31, hour, minute, second] = rest else {
        return Err(StoreError::Malformed);
    };
    // Years begin in March here, so that the leap day comes last.
    let (year, month) = (year - i64::from(month < 3), (month + 9) % 12);
    let leap_days = year / 4 - year / 100 + year / 400;
    let days = year * 365 + leap_days + (153 * month + 2) / 5 + day - 719_469;
    Ok(u64::try_from(((days * 24 + hour) * 60 + minute) * 60 + second).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_time_become_seconds_since_1970() {
        for (tag, text, seconds) in [
            (0x17, "700101000000Z", Some(0)),
            (0x17, "240229120000Z", Some(1_709_208_000)),
            (0x18, "21000301000001Z", Some(4_107_542_401)),
            (0x17, "241301000000Z", None),
            (0x17, "2401010000Z", None),
        ] {
            let encoded = der::encode(tag, text.as_bytes());
            assert_eq!(time(&mut Der(&encoded)).ok(), seconds, "{text}");
        }
    }
}
