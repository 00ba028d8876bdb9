//! Reads configuration: sizes, durations, addresses, and TOML files in which unknown keys are errors.

mod address;
#[cfg(feature = "server")]
mod file;
mod secret;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

pub use address::Address;
#[cfg(feature = "server")]
pub use file::load_toml;
pub use secret::{HIDDEN, Secret};

/// A size in bytes, written "64MiB", "1.5GiB", "18Gi", "10GB" or "512".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ByteSize(pub u64);

/// A length of time, written "500ms", "10s", "5min", "1h" or "7d".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Span(pub Duration);

/// Reason for which a configuration can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("configuration file {path}: {why}")]
    Unreadable {
        /// The file.
        path: String,
        /// Error message of the operating system.
        why: String,
    },
    /// The file is not TOML of the expected shape, or has an unknown key.
    #[error("configuration file {path}: {why}")]
    Malformed {
        /// The file.
        path: String,
        /// The line, and the mistake in it.
        why: String,
    },
    /// A value is outside its range, or two values do not agree.
    #[error("configuration: {0}")]
    Invalid(String),
}

/// The libraries know further units, such as `m` for megabytes and `M` for months. People mean different things by those.
const SIZE_UNITS: [&str; 13] =
    ["Ki", "Mi", "Gi", "Ti", "KiB", "MiB", "GiB", "TiB", "KB", "kB", "MB", "GB", "TB"];
const SPAN_UNITS: [&str; 7] = ["us", "ms", "s", "m", "min", "h", "d"];

fn unit_of(text: &str) -> &str {
    text.trim().trim_start_matches(|c: char| c.is_ascii_digit()).trim_start()
}

fn bytes_of(text: &str) -> Option<u64> {
    let bytes = |text: &str| parse_size::parse_size(text.trim()).ok();
    let Some((whole, fraction)) = text.trim().split_once('.') else {
        return bytes(text)
            .filter(|_| matches!(unit_of(text), "" | "B") || SIZE_UNITS.contains(&unit_of(text)));
    };
    // Three digits could be thousands, so they are refused.
    let (digits, unit) = fraction.split_at(fraction.find(|c: char| !c.is_ascii_digit())?);
    let parts =
        [10, 100].get(digits.len().checked_sub(1)?).filter(|_| SIZE_UNITS.contains(&unit.trim_start()))?;
    // The library would round to the nearest byte. Rounded up, a printed size gives the same text again.
    bytes(&format!("{}{unit}", whole.parse::<u64>().ok()?))?.checked_add(bytes(fraction)?.div_ceil(*parts))
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        bytes_of(text)
            .map(Self)
            .ok_or_else(|| format!("'{text}' is not a size; write it like 64MiB, 10GB or 512"))
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let time =
            SPAN_UNITS.contains(&unit_of(text)).then(|| humantime::parse_duration(text).ok()).flatten();
        // A longer time would overflow when it is added to a clock.
        time.filter(|time| *time <= Duration::from_micros(u64::MAX)).map(Self).ok_or_else(|| {
            format!("'{text}' is not a length of time; write it like 500ms, 10s, 5min, 1h or 7d")
        })
    }
}

impl ByteSize {
    /// A size that prints as at least `bytes`. Use it for an amount that somebody must provide, because printing rounds down.
    pub fn at_least(bytes: u64) -> Self {
        let unit = 1u128 << (bytes.max(1).ilog2() / 10 * 10).min(40);
        let tenths = (u128::from(bytes) * 10).div_ceil(unit);
        Self(u64::try_from((tenths * unit).div_ceil(10)).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for ByteSize {
    /// The largest binary unit with at most one digit after the point.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (unit, shift) in [("TiB", 40u32), ("GiB", 30), ("MiB", 20), ("KiB", 10)] {
            let one = 1u64 << shift;
            if self.0 >= one {
                let tenths = u128::from(self.0) * 10 / u128::from(one);
                return if tenths.is_multiple_of(10) {
                    write!(f, "{}{unit}", tenths / 10)
                } else {
                    write!(f, "{}.{}{unit}", tenths / 10, tenths % 10)
                };
            }
        }
        write!(f, "{}B", self.0)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0.as_micros();
        for (unit, factor) in
            [("d", 86_400_000_000u128), ("h", 3_600_000_000), ("min", 60_000_000), ("s", 1_000_000)]
        {
            if micros >= factor && micros.is_multiple_of(factor) {
                return write!(f, "{}{unit}", micros / factor);
            }
        }
        if micros.is_multiple_of(1000) { write!(f, "{}ms", micros / 1000) } else { write!(f, "{micros}us") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_to_provide_is_rounded_up() {
        for (bytes, text) in
            [(0, "0B"), (1023, "1023B"), (1025, "1.1KiB"), (2 << 30, "2GiB"), ((2 << 30) - 1, "2GiB")]
        {
            assert_eq!(ByteSize::at_least(bytes).to_string(), text);
            assert!(text.parse::<ByteSize>().unwrap().0 >= bytes);
        }
        assert_eq!(ByteSize::at_least(u64::MAX), ByteSize(u64::MAX));
    }

    #[test]
    fn sizes() {
        for (text, bytes) in [
            ("512", 512),
            ("64MiB", 64 << 20),
            ("10 GB", 10_000_000_000),
            ("1KiB", 1024),
            ("18Gi", 18 << 30),
            ("1.25GiB", 5 << 28),
        ] {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        for bad in [
            "",
            "10XB",
            "-1",
            "MiB",
            "1.5",
            "1.5B",
            "1,5GiB",
            "1.500MB",
            "1.GiB",
            "99999999999TiB",
            "ü",
            "10m",
            "1Mb",
            "1e3",
        ] {
            assert!(bad.parse::<ByteSize>().is_err(), "{bad}");
        }
        assert_eq!(ByteSize(64 << 20).to_string(), "64MiB");
        assert_eq!(ByteSize(1_610_612_736).to_string(), "1.5GiB");
    }

    #[test]
    fn every_printed_size_can_be_typed() {
        for bytes in std::iter::successors(Some(0_u64), |bytes| bytes.checked_add(bytes / 7 + 1)) {
            let printed = ByteSize(bytes).to_string();
            assert_eq!(printed.parse::<ByteSize>().map(|size| size.to_string()), Ok(printed));
        }
    }

    #[test]
    fn spans() {
        for (text, ms) in
            [("500ms", 500), ("10s", 10_000), ("5min", 300_000), ("1h", 3_600_000), ("2m", 120_000)]
        {
            assert_eq!(text.parse(), Ok(Span(Duration::from_millis(ms))), "{text}");
        }
        for bad in ["", "5", "10 parsecs", "-1s", "5M", "1.500s", "s", "18446744073709551615s"] {
            assert!(bad.parse::<Span>().is_err(), "{bad}");
        }
        assert_eq!(Span(Duration::from_millis(1500)).to_string(), "1500ms");
        assert_eq!(Span(Duration::from_secs(300)).to_string(), "5min");
    }
}
