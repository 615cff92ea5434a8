//! Exact decimal numbers of any size, which are needed because a double cannot distinguish large ids.

use std::cmp::Ordering;
use std::fmt;

/// The maximum length in bytes that [`Decimal::from_bytes`] accepts, because the conversion takes quadratic time. Any
/// number with [`Decimal::DIGITS_MAX`] digits fits in this length.
const BYTES_MAX: usize = 512;

/// A decimal number with the value `digits` times ten to the power of minus `scale`. `1.0` and `1` are equal only after
/// [`Self::reduced`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal {
    /// Whether the number is negative. Always false for zero.
    is_negative: bool,
    /// Has no leading zeros, so it is empty for zero.
    digits: String,
    scale: i64,
}

impl Decimal {
    /// The maximum number of digits for a conversion from or to bytes.
    pub const DIGITS_MAX: usize = 1232;

    fn new(is_negative: bool, digits: &str, scale: i64) -> Self {
        let digits = digits.trim_start_matches('0').to_owned();
        let is_negative = is_negative && !digits.is_empty();
        Self {
            is_negative,
            digits,
            scale,
        }
    }

    /// Parses JSON's number syntax, and also forms such as `007` and `1.`. Returns `None` if the exponent is beyond
    /// 2^32.
    pub fn parse(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut bytes = whole.bytes().chain(fraction.bytes());
        if whole.is_empty() || !bytes.all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let exponent = exponent.parse::<i64>().ok();
        let scale =
            fraction.len() as i64 - exponent.filter(|power| power.unsigned_abs() <= 1 << 32)?;
        Some(Self::new(
            text.starts_with('-'),
            &[whole, fraction].concat(),
            scale,
        ))
    }

    /// Parses only JSON's number syntax, with an exponent of at most 32 bits.
    pub fn parse_json(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        exponent.parse::<i32>().ok()?;
        match mantissa.trim_start_matches('-').as_bytes() {
            [b'0', b'0'..=b'9', ..] | [.., b'.'] => None,
            _ => Self::parse(text),
        }
    }

    /// Converts from big-endian two's complement. Returns `None` for more than [`Self::DIGITS_MAX`] digits.
    pub fn from_bytes(bytes: &[u8], scale: i32) -> Option<Self> {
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
                *group = value % GROUP;
                carry = value / GROUP;
            }
            groups.extend((carry > 0).then_some(carry));
        }
        let groups = groups.iter().rev().map(|group| format!("{group:016}"));
        let digits = groups.collect::<String>();
        Some(Self::new(is_negative, &digits, scale.into()))
            .filter(|value| value.precision() <= Self::DIGITS_MAX)
    }

    /// Whether a number in two's complement has at most `precision` digits. Allocates only beyond 128 bits.
    pub fn has_precision(bytes: &[u8], precision: usize) -> bool {
        let bytes = without_padding(bytes);
        if bytes.len() > 16 {
            return Self::from_bytes(bytes, 0).is_some_and(|value| value.precision() <= precision);
        }
        let sign = -i128::from(is_negative(bytes));
        let append = |value: i128, byte: &u8| value << 8 | i128::from(*byte);
        let magnitude = bytes.iter().fold(sign, append).unsigned_abs();
        let digits = magnitude.checked_ilog10().map_or(0, |log| log + 1);
        digits as usize <= precision
    }

    /// The number of its digits.
    pub const fn precision(&self) -> usize {
        self.digits.len()
    }

    /// The number of its digits after the point.
    pub const fn scale(&self) -> i64 {
        self.scale
    }

    /// The same value with another scale; fails if that would round it.
    pub fn rescale(mut self, scale: i32) -> Option<Self> {
        let shift = i64::from(scale) - self.scale;
        if !self.digits.is_empty() {
            let length = usize::try_from(self.digits.len() as i64 + shift).ok()?;
            if length > Self::DIGITS_MAX || length < self.digits.trim_end_matches('0').len() {
                return None;
            }
            self.digits.truncate(length);
            self.digits += &"0".repeat(length - self.digits.len());
        }
        self.scale = scale.into();
        Some(self)
    }

    /// Removes trailing zeros, so that numbers with the same value have the same representation.
    #[must_use]
    pub fn reduced(mut self) -> Self {
        let length = self.digits.trim_end_matches('0').len();
        self.scale = match length {
            0 => 0,
            _ => self.scale - (self.digits.len() - length) as i64,
        };
        self.digits.truncate(length);
        self
    }

    /// Compares two numbers by value, regardless of their scales.
    pub fn compare(&self, other: &Self) -> Ordering {
        fn magnitude(of: &Decimal) -> Option<(i64, &str)> {
            let point = of.digits.len() as i64 - of.scale;
            (!of.digits.is_empty()).then(|| (point, of.digits.trim_end_matches('0')))
        }
        match (self.is_negative, other.is_negative) {
            (false, false) => magnitude(self).cmp(&magnitude(other)),
            (true, true) => magnitude(other).cmp(&magnitude(self)),
            (own, others) => others.cmp(&own),
        }
    }

    /// Whether `self` is a multiple of `divisor`. Both must be reduced. A number with more than 19 digits counts only
    /// as a multiple of itself.
    pub fn is_multiple_of(&self, divisor: &Self) -> bool {
        let digits = |number: &Self| format!("0{}", number.digits).parse::<u64>().map(u128::from);
        let (Ok(dividend), Ok(modulus @ 1..)) = (digits(self), digits(divisor)) else {
            return self == divisor;
        };
        // The dividend's digits are multiplied by ten for each unit of difference in scale. Each multiplication adds
        // only a factor of two and a factor of five, and a 64-bit divisor has fewer than 64 of either. More than 64
        // multiplications therefore cannot change the result.
        let zeros = (divisor.scale - self.scale).min(64);
        zeros >= 0 && (0..zeros).fold(dividend % modulus, |rest, _| rest * 10 % modulus) == 0
    }

    /// Encodes the unscaled value as big-endian two's complement, in the fewest bytes or in exactly `size` bytes.
    /// Returns `None` if it does not fit in `size`.
    pub fn to_bytes(&self, size: Option<usize>) -> Option<Vec<u8>> {
        let mut words = vec![0_u64; self.digits.len() / 19 + 2];
        for group in self.digits.as_bytes().chunks(19) {
            let append = |value: u128, digit: &u8| value * 10 + u128::from(digit - b'0');
            let mut carry = group.iter().fold(0, append);
            let factor = 10_u128.pow(group.len() as u32);
            for word in words.iter_mut().rev() {
                let value = u128::from(*word) * factor + carry;
                *word = value as u64;
                carry = value >> 64;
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

    /// Formats the number without an exponent, unless the scale is negative or exceeds [`Self::DIGITS_MAX`].
    pub fn plain(&self) -> String {
        let sign = if self.is_negative { "-" } else { "" };
        let scale = usize::try_from(self.scale).ok();
        match scale.filter(|scale| *scale <= Self::DIGITS_MAX) {
            Some(0) => format!("{sign}{:0>1}", self.digits),
            Some(scale) => {
                let digits = format!("{:0>width$}", self.digits, width = scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                format!("{sign}{whole}.{fraction}")
            }
            None => format!("{sign}{:0>1}e{}", self.digits, -self.scale),
        }
    }
}

/// Formats the number as Java's `BigDecimal` does, which is how Confluent's Schema Registry stores numbers.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let digits = if self.digits.is_empty() {
            "0"
        } else {
            &self.digits
        };
        let magnitude = digits.len() as i64 - 1 - self.scale;
        if self.scale == 0 {
            write!(f, "{sign}{digits}")
        } else if self.scale < 0 || magnitude < -6 {
            let (first, rest) = digits.split_at(1);
            let point = if rest.is_empty() { "" } else { "." };
            write!(f, "{sign}{first}{point}{rest}E{magnitude:+}")
        } else if magnitude >= 0 {
            let (whole, fraction) = digits.split_at(magnitude as usize + 1);
            write!(f, "{sign}{whole}.{fraction}")
        } else {
            let zeros = "0".repeat((-magnitude - 1) as usize);
            write!(f, "{sign}0.{zeros}{digits}")
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_exactly_in_any_notation() {
        let ascending = [
            &["-1e400"][..],
            &["-9223372036854775808"],
            &["-9223372036854775807"],
            &["-0.5", "-5e-1"],
            &["0", "-0", "0.000", "0e9"],
            &["0.001", "1e-3", "0.0010"],
            &["0.1"],
            &["0.10000000000000001"],
            &["100", "1e2", "1E+2", "100.00", "0.1e3"],
            &["9007199254740992"],
            &["9007199254740993"],
            &["18446744073709551615"],
        ];
        let ranked = || {
            (0..)
                .zip(ascending)
                .flat_map(|(rank, equal)| equal.iter().map(move |text| (rank, *text)))
        };
        for (rank, text) in ranked() {
            for (other_rank, other) in ranked() {
                let order = Decimal::parse_json(text)
                    .unwrap()
                    .compare(&Decimal::parse_json(other).unwrap());
                assert_eq!(order, i32::cmp(&rank, &other_rank), "{text} {other}");
            }
        }
    }

    #[test]
    fn other_text_is_no_number() {
        for text in [
            "",
            "-",
            "01",
            "1.",
            ".5",
            "+1",
            "1e",
            "1 ",
            "1,5",
            "1e99999999999",
            "NaN",
        ] {
            assert!(Decimal::parse_json(text).is_none(), "{text}");
        }
    }
}
