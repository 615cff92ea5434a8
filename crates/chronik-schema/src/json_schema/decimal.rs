//! A JSON number as its exact digits and exponent.

use std::fmt;

/// The value is `digits` times ten to the power of `exponent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decimal {
    /// False for zero.
    is_negative: bool,
    /// Not empty, and without leading zeros.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// `text` is a JSON number. The result is `None` if its exponent exceeds 32 bits.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        let digits = digits.trim_start_matches(['-', '0']);
        Some(Self {
            is_negative: text.starts_with('-') && !digits.is_empty(),
            digits: if digits.is_empty() { "0" } else { digits }.to_owned(),
            exponent: i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64,
        })
    }

    /// The form without trailing zeros, which equal numbers share.
    pub(super) fn reduced(mut self) -> Self {
        match self.digits.trim_end_matches('0').len() {
            0 => self.exponent = 0,
            length => {
                self.exponent += (self.digits.len() - length) as i64;
                self.digits.truncate(length);
            }
        }
        self
    }

    /// Both are reduced. A number with more than 19 digits is only a multiple of itself.
    pub(super) fn is_multiple_of(&self, divisor: &Self) -> bool {
        let digits = |number: &Self| number.digits.parse::<u64>().map(u128::from);
        let (Ok(dividend), Ok(modulus @ 1..)) = (digits(self), digits(divisor)) else {
            return self == divisor;
        };
        // A divisor of 64 bits has fewer than 64 factors of two or five.
        let zeros = (self.exponent - divisor.exponent).min(64);
        zeros >= 0 && (0..zeros).fold(dividend % modulus, |rest, _| rest * 10 % modulus) == 0
    }
}

/// The notation of Java's `BigDecimal`, in which Confluent's server stores a number.
impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let digits = self.digits.as_str();
        let magnitude = self.exponent + digits.len() as i64 - 1;
        if self.exponent == 0 {
            write!(f, "{sign}{digits}")
        } else if self.exponent > 0 || magnitude < -6 {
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
