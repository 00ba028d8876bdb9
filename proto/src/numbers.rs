//! Conversions of counts and times that can't fail.

use std::time::Duration;

/// An integer type without negative values.
pub trait Unsigned: Copy {}

/// An integer type with a largest value.
pub trait Bounded {
    /// The largest value.
    const MAX: Self;
}

macro_rules! bounded {
    ($($integer:ty),*) => { $(impl Bounded for $integer { const MAX: Self = <$integer>::MAX; })* };
}
bounded!(u8, u16, u32, u64, usize, i8, i16, i32, i64);

impl Unsigned for u8 {}
impl Unsigned for u16 {}
impl Unsigned for u32 {}
impl Unsigned for u64 {}
impl Unsigned for u128 {}
impl Unsigned for usize {}

/// The value, or the largest `T` if it does not fit. A signed value is not accepted: its caller must say what a negative one means.
#[inline]
pub fn saturate<T: Bounded>(value: impl Unsigned + TryInto<T>) -> T {
    value.try_into().unwrap_or(T::MAX)
}

/// Whole milliseconds, or `u64::MAX` if there are more.
#[inline]
pub fn millis(time: Duration) -> u64 {
    saturate(time.as_millis())
}

/// Such as "1 topic" and "2 topics".
pub fn counted(number: impl TryInto<u64>, thing: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {thing}"),
        number => format!("{number} {thing}s"),
    }
}

/// A pause that has doubled `times` times, but at most `max`.
///
/// For the pure cores, which the simulation repeats: the crate `backoff` reads a clock. Retries use `host::retry`.
pub fn doubled(pause: Duration, times: u32, max: Duration) -> Duration {
    pause.saturating_mul(2_u32.saturating_pow(times)).min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_doubles_up_to_its_limit() {
        let seconds = |times| doubled(Duration::from_secs(10), times, Duration::from_secs(300)).as_secs();
        assert_eq!([0, 1, 4, 5, u32::MAX].map(seconds), [10, 20, 160, 300, 300]);
    }

    #[test]
    fn a_value_that_does_not_fit_becomes_the_largest() {
        assert_eq!([255_u64, 256].map(saturate::<u8>), [255; 2]);
        assert_eq!([7, u64::MAX].map(saturate::<i32>), [7, i32::MAX]);
        assert_eq!([Duration::from_micros(1999), Duration::MAX].map(millis), [1, u64::MAX]);
    }
}
