//! A reader for DER, the encoding of certificates, keys and PKCS#12 stores.
//!
//! ```text
//! tag u8, length (one byte below 0x80, or 0x80 + n and n bytes), content
//! ```
//! The reader keeps the encoded form of each element. It accepts two things that occur in real stores and that the
//! `der` crate rejects: object identifiers of any length, and every string type.
//! Out of scope: BER's indefinite lengths, and tags of more than one byte.

use crate::error::StoreError;

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The tag of a constructed `[0]`. Add `n` for `[n]`.
pub(crate) const CONTEXT: u8 = 0xa0;

pub(crate) type Result<T> = std::result::Result<T, StoreError>;

/// The elements that are left to read.
#[derive(Clone, Copy)]
pub(crate) struct Der<'a>(pub(crate) &'a [u8]);

/// One element.
#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// Tag, length and content.
    pub(crate) encoded: &'a [u8],
}

impl<'a> Der<'a> {
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The next element, whatever its tag.
    pub(crate) fn any(&mut self) -> Result<Element<'a>> {
        let (tag, length, rest) = match self.0 {
            [tag, length @ ..=0x7f, rest @ ..] => (*tag, usize::from(*length), rest),
            [tag, count @ 0x81..=0x84, rest @ ..] => {
                let split = rest.split_at_checked(usize::from(count - 0x80));
                let (digits, rest) = split.ok_or(StoreError::Malformed)?;
                let length = digits
                    .iter()
                    .fold(0, |n, digit| (n << 8) | usize::from(*digit));
                (*tag, length, rest)
            }
            _ => return Err(StoreError::Malformed),
        };
        let (content, rest) = rest.split_at_checked(length).ok_or(StoreError::Malformed)?;
        let encoded = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Ok(Element {
            tag,
            content,
            encoded,
        })
    }

    /// The next element, which must have this tag.
    pub(crate) fn element(&mut self, tag: u8) -> Result<Element<'a>> {
        let element = Some(self.any()?).filter(|element| element.tag == tag);
        element.ok_or(StoreError::Malformed)
    }

    /// The content of the next element, which must have this tag.
    pub(crate) fn take(&mut self, tag: u8) -> Result<&'a [u8]> {
        Ok(self.element(tag)?.content)
    }

    /// The content of the next element if it has this tag.
    pub(crate) fn optional(&mut self, tag: u8) -> Result<Option<&'a [u8]>> {
        let is_present = self.0.first() == Some(&tag);
        is_present.then(|| self.take(tag)).transpose()
    }

    /// Returns a reader for the elements inside the next element, which must have this tag.
    pub(crate) fn enter(&mut self, tag: u8) -> Result<Self> {
        self.take(tag).map(Self)
    }

    pub(crate) fn sequence(&mut self) -> Result<Self> {
        self.enter(SEQUENCE)
    }

    /// A bit string of whole bytes.
    pub(crate) fn bits(&mut self) -> Result<&'a [u8]> {
        let bits = self.take(BIT_STRING)?;
        bits.strip_prefix(&[0]).ok_or(StoreError::Malformed)
    }

    /// An integer of up to four bytes, read as unsigned.
    pub(crate) fn number(&mut self) -> Result<u32> {
        match self.take(INTEGER)? {
            digits if digits.len() > 4 => Err(StoreError::Malformed),
            digits => Ok(digits
                .iter()
                .fold(0, |n, digit| (n << 8) | u32::from(*digit))),
        }
    }

    /// An object identifier in dotted form.
    pub(crate) fn oid(&mut self) -> Result<String> {
        let mut text = String::new();
        let mut arc = 0_u128;
        for byte in self.take(OID)? {
            arc = arc.checked_mul(128).ok_or(StoreError::Malformed)? | u128::from(byte & 0x7f);
            if byte & 0x80 != 0 {
                continue;
            }
            let first = (arc / 40).min(2);
            text += &if text.is_empty() {
                format!("{first}.{}", arc - first * 40)
            } else {
                format!(".{arc}")
            };
            arc = 0;
        }
        Ok(text)
    }
}
