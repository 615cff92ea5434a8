//! Percentiles and the median. Both return one of the measured values and never interpolate.

/// Returns the nearest-rank percentile: the smallest value such that at least `percent` percent of the values are less
/// than or equal to it. The values must be sorted. Returns `None` if there are no values.
pub fn percentile<T: Copy>(sorted: &[T], percent: f64) -> Option<T> {
    // Compute the rank in integers, because 0.07 * 100.0 is above 7.0 and would round up to the next rank.
    let parts = (percent * 1000.0).round() as usize;
    let rank = (sorted.len() * parts).div_ceil(100_000);
    sorted.get(rank.min(sorted.len()).max(1) - 1).copied()
}

/// Sorts the values and returns the middle one. For an even count, returns the larger of the two middle values.
///
/// # Panics
///
/// If there are no values.
pub fn median<T: PartialOrd + Copy>(values: &mut [T]) -> T {
    // NaN is not comparable, even with itself, and sorts last.
    let is_nan = |value: &T| value.partial_cmp(value).is_none();
    values.sort_by(|a, b| {
        a.partial_cmp(b)
            .unwrap_or_else(|| is_nan(a).cmp(&is_nan(b)))
    });
    values[values.len() / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_value_at_the_nearest_rank() {
        let sorted: Vec<u32> = (1..=1000).collect();
        for (percent, value) in [(0.0, 1), (50.0, 500), (99.9, 999), (100.0, 1000)] {
            assert_eq!(percentile(&sorted, percent), Some(value));
        }
        assert_eq!(percentile(&sorted[..100], 7.0), Some(7));
        assert_eq!(percentile(&sorted[..19], 95.0), Some(19));
        assert_eq!(percentile(&sorted[..0], 50.0), None);
    }

    #[test]
    fn the_median_is_the_middle_value_or_the_larger_of_two() {
        assert_eq!(median(&mut [9, 1, 5]), 5);
        assert_eq!(median(&mut [4.0, 1.0, 2.0, 3.0]), 3.0);
        assert_eq!(median(&mut [f64::NAN, 2.0, 1.0]), 2.0);
    }
}
