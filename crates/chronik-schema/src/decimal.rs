//! Exact decimals: decimal digits on one side, big-endian two's complement on the other.

use crate::json::Json;

/// Conversion takes quadratic time. This holds any number of 1,232 digits.
const BYTES_MAX: usize = 512;
pub(crate) const DIGITS_MAX: usize = 1232;

/// The value is `digits` times ten to the power of minus `scale`.
pub(crate) struct Decimal {
    is_negative: bool,
    /// Has no leading zeros, so it is empty for zero.
    digits: String,
    pub scale: i32,
}

impl Decimal {
    /// Fails beyond [`DIGITS_MAX`].
    pub(crate) fn from_bytes(bytes: &[u8], scale: i32) -> Option<Self> {
        let mut magnitude = without_padding(bytes).to_vec();
        if magnitude.len() > BYTES_MAX {
            return None;
        }
        let is_negative = is_negative(&magnitude);
        if is_negative {
            negate(&mut magnitude);
        }
        // Groups of 16 digits, the least significant first.
        const GROUP: u64 = 10_u64.pow(16);
        let mut groups: Vec<u64> = Vec::new();
        for byte in magnitude {
            let mut carry = u64::from(byte);
            for group in &mut groups {
                let value = *group * 256 + carry;
                (*group, carry) = (value % GROUP, value / GROUP);
            }
            groups.extend((carry > 0).then_some(carry));
        }
        let groups = groups.iter().rev().map(|group| format!("{group:016}"));
        let digits = groups.collect::<String>();
        Self::new(is_negative, &digits, scale)
    }

    /// Reads a JSON number, or a string that holds one.
    pub(crate) fn from_json(json: &Json) -> Option<Self> {
        let (Json::Number(text) | Json::String(text)) = json else {
            return None;
        };
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if whole.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let scale = (fraction.len() as i64).checked_sub(exponent.parse().ok()?)?;
        Self::new(text.starts_with('-'), &digits, scale.try_into().ok()?)
    }

    fn new(is_negative: bool, digits: &str, scale: i32) -> Option<Self> {
        let digits = digits.trim_start_matches('0');
        (digits.len() <= DIGITS_MAX).then(|| Self {
            is_negative: is_negative && !digits.is_empty(),
            digits: digits.to_owned(),
            scale,
        })
    }

    pub(crate) fn precision(&self) -> usize {
        self.digits.len()
    }

    /// The same value with another scale; fails if that would round it.
    pub(crate) fn rescale(mut self, scale: i32) -> Option<Self> {
        let shift = i64::from(scale) - i64::from(self.scale);
        if !self.digits.is_empty() {
            let length = usize::try_from(self.digits.len() as i64 + shift).ok()?;
            if length > DIGITS_MAX || length < self.digits.trim_end_matches('0').len() {
                return None;
            }
            self.digits.truncate(length);
            self.digits += &"0".repeat(length - self.digits.len());
        }
        Some(Self { scale, ..self })
    }

    /// The shortest encoding, or one of `size` bytes if the value fits.
    pub(crate) fn to_bytes(&self, size: Option<usize>) -> Option<Vec<u8>> {
        let mut words = vec![0_u64; self.digits.len() / 19 + 2];
        for group in self.digits.as_bytes().chunks(19) {
            let append = |value: u128, digit: &u8| value * 10 + u128::from(digit - b'0');
            let mut carry = group.iter().fold(0, append);
            let factor = 10_u128.pow(group.len() as u32);
            for word in words.iter_mut().rev() {
                let value = u128::from(*word) * factor + carry;
                (*word, carry) = (value as u64, value >> 64);
            }
        }
        let mut bytes: Vec<u8> = words.into_iter().flat_map(u64::to_be_bytes).collect();
        if self.is_negative {
            negate(&mut bytes);
        }
        let bytes = without_padding(&bytes);
        let padding = size.map_or(Some(0), |size| size.checked_sub(bytes.len()))?;
        let sign = if self.is_negative { 0xff } else { 0 };
        Some([&vec![sign; padding], bytes].concat())
    }

    /// A number, or a string where JSON parsers would refuse the number as too large.
    pub(crate) fn to_json(&self) -> Json {
        let sign = if self.is_negative { "-" } else { "" };
        let scale = usize::try_from(self.scale).ok();
        let text = match scale.filter(|scale| *scale <= DIGITS_MAX) {
            Some(0) => format!("{sign}{:0>1}", self.digits),
            Some(scale) => {
                let digits = format!("{:0>width$}", self.digits, width = scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                format!("{sign}{whole}.{fraction}")
            }
            None => format!("{sign}{:0>1}e{}", self.digits, -i64::from(self.scale)),
        };
        match self.digits.len() as i64 - i64::from(self.scale) {
            ..=300 => Json::Number(text),
            _ => Json::String(text),
        }
    }
}

/// Whether the number has at most `precision` digits. Allocates only beyond 128 bits.
pub(crate) fn has_precision(bytes: &[u8], precision: usize) -> bool {
    let bytes = without_padding(bytes);
    if bytes.len() > 16 {
        return Decimal::from_bytes(bytes, 0).is_some_and(|value| value.precision() <= precision);
    }
    let sign = -i128::from(is_negative(bytes));
    let append = |value: i128, byte: &u8| value << 8 | i128::from(*byte);
    let magnitude = bytes.iter().fold(sign, append).unsigned_abs();
    let digits = magnitude.checked_ilog10().map_or(0, |log| log + 1);
    digits as usize <= precision
}

fn is_negative(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|byte| *byte >= 0x80)
}

/// Removes the leading bytes that only repeat the sign.
fn without_padding(mut bytes: &[u8]) -> &[u8] {
    while let [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}
