//! Compares JSON numbers exactly, whatever their size: a double cannot tell large ids apart.

use std::cmp::Ordering;

/// A number as `0.DIGITS` times ten to the power of `exponent`.
pub(crate) struct Decimal<'a> {
    /// -1, 0 or 1.
    sign: i8,
    /// Together they are the digits, without leading zeros.
    digits: [&'a str; 2],
    exponent: i64,
}

impl<'a> Decimal<'a> {
    /// `None` unless the text is a number in JSON's syntax.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (whole, rest) = split_digits(text)?;
        if whole.len() > 1 && whole.starts_with('0') {
            return None;
        }
        let (fraction, rest) = match rest.strip_prefix('.') {
            Some(rest) => split_digits(rest)?,
            None => ("", rest),
        };
        let power: i32 = match rest {
            "" => 0,
            _ => rest.strip_prefix(['e', 'E'])?.parse().ok()?,
        };
        let (digits, point) = match whole {
            "0" => {
                let digits = fraction.trim_start_matches('0');
                (["", digits], digits.len() as i64 - fraction.len() as i64)
            }
            _ => ([whole, fraction], whole.len() as i64),
        };
        Some(Self {
            sign: if digits == ["", ""] { 0 } else { sign },
            digits,
            exponent: point + i64::from(power),
        })
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        if self.sign != other.sign || self.sign == 0 {
            return self.sign.cmp(&other.sign);
        }
        let length = |of: &Self| of.digits[0].len() + of.digits[1].len();
        let length = length(self).max(length(other));
        let by_digits = || self.padded(length).cmp(other.padded(length));
        let magnitude = self.exponent.cmp(&other.exponent).then_with(by_digits);
        match self.sign {
            1 => magnitude,
            _ => magnitude.reverse(),
        }
    }

    fn padded(&self, length: usize) -> impl Iterator<Item = u8> {
        let digits = self.digits[0].bytes().chain(self.digits[1].bytes());
        digits.chain(std::iter::repeat(b'0')).take(length)
    }
}

/// One or more digits, and the rest.
fn split_digits(text: &str) -> Option<(&str, &str)> {
    let count = text.bytes().take_while(u8::is_ascii_digit).count();
    (count > 0).then(|| text.split_at(count))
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
                let order = Decimal::parse(text)
                    .unwrap()
                    .compare(&Decimal::parse(other).unwrap());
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
            assert!(Decimal::parse(text).is_none(), "{text}");
        }
    }
}
