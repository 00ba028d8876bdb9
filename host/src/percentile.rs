//! Exact percentiles of measured values. Benchmarks compare fractions and small differences, which a histogram would round away.

/// Returns the smallest value that `percent` of the values do not exceed (the nearest rank). 0 gives the minimum, 50 the
/// median, 100 the maximum. NaN counts as the largest value. `None` if there are no values.
pub fn percentile<T: Copy + PartialOrd>(values: &[T], percent: usize) -> Option<T> {
    let is_nan = |value: &T| value.partial_cmp(value).is_none();
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(|a, b| a.partial_cmp(b).unwrap_or_else(|| is_nan(a).cmp(&is_nan(b))));
    let rank = (sorted.len() * percent.min(100)).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_value_at_the_nearest_rank() {
        let values: Vec<u32> = (1..=200).rev().collect();
        for (percent, value) in [(0, 1), (50, 100), (99, 198), (100, 200), (101, 200)] {
            assert_eq!(percentile(&values, percent), Some(value), "{percent} %");
        }
        assert_eq!(percentile(&[1], 99), Some(1));
        assert_eq!(percentile::<u32>(&[], 99), None);
        assert_eq!(percentile(&[f64::NAN, 2.0, 1.0], 50), Some(2.0));
    }
}
