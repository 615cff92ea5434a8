//! The encodings whose code units are wider than a byte.

use super::NotText;

/// UTF-16 or UTF-32 in one byte order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Encoding {
    Utf16Le,
    Utf16Be,
    Utf32Le,
    Utf32Be,
}

impl Encoding {
    /// The encoding whose byte order mark begins the input.
    pub(super) const fn marked(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0xff, 0xfe, 0, 0, ..] => Some(Self::Utf32Le),
            [0, 0, 0xfe, 0xff, ..] => Some(Self::Utf32Be),
            [0xff, 0xfe, ..] => Some(Self::Utf16Le),
            [0xfe, 0xff, ..] => Some(Self::Utf16Be),
            _ => None,
        }
    }

    /// Guesses the encoding from the positions of the zero bytes, assuming that the first character is below U+0100.
    pub(super) const fn guessed(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [1..=255, 0, 0, 0, ..] => Some(Self::Utf32Le),
            [0, 0, 0, 1..=255, ..] => Some(Self::Utf32Be),
            [1..=255, 0, ..] => Some(Self::Utf16Le),
            [0, 1..=255, ..] => Some(Self::Utf16Be),
            _ => None,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Utf16Le | Self::Utf16Be => "UTF-16",
            Self::Utf32Le | Self::Utf32Be => "UTF-32",
        }
    }

    pub(super) const fn line_feed(self) -> &'static [u8] {
        match self {
            Self::Utf16Le => b"\n\0",
            Self::Utf16Be => b"\0\n",
            Self::Utf32Le => b"\n\0\0\0",
            Self::Utf32Be => b"\0\0\0\n",
        }
    }

    /// The size of a code unit in bytes, which is also the size of the byte order mark.
    pub(super) const fn width(self) -> usize {
        self.line_feed().len()
    }

    /// Decodes input that has no byte order mark. A single trailing line feed byte, as a Unix tool would append it, is
    /// dropped.
    pub(super) fn decode(self, bytes: &[u8]) -> Result<String, NotText> {
        let (whole, rest) = bytes.split_at(bytes.len() - bytes.len() % self.width());
        let mut text = String::with_capacity(whole.len() / self.width());
        let mut push = |c: Option<char>| c.map(|c| text.push(c)).is_some();
        let pairs = whole.as_chunks::<2>().0;
        let quads = whole.as_chunks::<4>().0;
        let is_valid = match self {
            Self::Utf16Le | Self::Utf16Be => {
                let units = pairs.iter().map(|unit| match self {
                    Self::Utf16Le => u16::from_le_bytes(*unit),
                    _ => u16::from_be_bytes(*unit),
                });
                char::decode_utf16(units).all(|c| push(c.ok()))
            }
            Self::Utf32Le => quads
                .iter()
                .all(|c| push(char::from_u32(u32::from_le_bytes(*c)))),
            Self::Utf32Be => quads
                .iter()
                .all(|c| push(char::from_u32(u32::from_be_bytes(*c)))),
        };
        if is_valid && matches!(rest, [] | [b'\n']) {
            Ok(text)
        } else {
            Err(NotText::after(text.as_bytes(), self.name()))
        }
    }
}
