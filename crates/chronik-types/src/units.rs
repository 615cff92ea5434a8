//! Parses durations and sizes with a unit, such as `1.5h` or `64 KiB`, for settings and flags alike.
//!
//! Case is ignored. `K`, `M` and `G` alone are refused, because they are powers of 1024 in Java and powers of 1000 in
//! Kubernetes, and `M` may also mean months.

use std::time::Duration;

/// The units of one quantity.
pub struct Units {
    /// For each unit, its names in lower case and its size in milliseconds or bytes.
    sizes: &'static [(&'static [&'static str], u128)],
    help: &'static str,
}

/// The units of a duration, in milliseconds.
pub const TIME: Units = Units {
    sizes: &[
        (&["ms"], 1),
        (&["s", "sec", "second", "seconds"], 1000),
        (&["m", "min", "minute", "minutes"], 60_000),
        (&["h", "hour", "hours"], 3_600_000),
        (&["d", "day", "days"], 86_400_000),
        (&["w", "week", "weeks"], 604_800_000),
    ],
    help: "ms, s, m, h, d or w",
};

/// The units of a size, in bytes.
pub const SIZE: Units = Units {
    sizes: &[
        (&["b"], 1),
        (&["kib", "ki"], 1 << 10),
        (&["mib", "mi"], 1 << 20),
        (&["gib", "gi"], 1 << 30),
        (&["tib", "ti"], 1 << 40),
        (&["kb"], 1000),
        (&["mb"], 1_000_000),
        (&["gb"], 1_000_000_000),
        (&["tb"], 1_000_000_000_000),
    ],
    help: "B, KiB, MiB, GiB, TiB, or KB, MB, GB, TB for powers of 1000",
};

impl Units {
    /// Parses a decimal number with a unit, and returns it as a whole multiple of `base` milliseconds or bytes.
    pub fn parse(&self, text: &str, base: u128) -> Result<u128, String> {
        let text = text.trim();
        let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.');
        let Some(digits @ 1..) = digits else {
            return Err(format!("expected a number with a unit: {}", self.help));
        };
        let (number, unit) = text.split_at(digits);
        scale(number, self.size_of(unit.trim_start())?, base)
            .ok_or_else(|| "is too large, or not a whole number in the smallest unit".to_owned())
    }

    /// The size of a unit in milliseconds or bytes.
    pub fn size_of(&self, unit: &str) -> Result<u128, String> {
        let lower = unit.to_ascii_lowercase();
        let mut sizes = self.sizes.iter().filter(|_| unit != "M");
        let found = sizes.find(|(names, _)| names.contains(&lower.as_str()));
        let size = found.map(|(_, size)| *size);
        size.ok_or_else(|| format!("unknown unit {unit:?}; use {}", self.help))
    }
}

/// Parses a duration such as `5s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let millis = TIME.parse(text, 1);
    let millis = millis.and_then(|millis| millis.try_into().map_err(|_| "is too long".to_owned()));
    let duration = millis.map(Duration::from_millis);
    duration.map_err(|why| format!("{text:?} is not a valid duration: {why}"))
}

/// Returns `number * size / base` for a decimal number, if the result is an integer.
fn scale(number: &str, size: u128, base: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let shift = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let dividend = digits.checked_mul(size)?;
    let divisor = shift.checked_mul(base)?;
    dividend.is_multiple_of(divisor).then(|| dividend / divisor)
}
