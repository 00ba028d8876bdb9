//! Reads configuration: sizes, durations, addresses, and TOML files in which unknown keys are errors.

mod address;
mod secret;

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

pub use address::Address;
pub use secret::{HIDDEN, Secret};

/// A size in bytes, written "64MiB", "10GB" or "512".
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

const SIZE_UNITS: [(&str, u64); 10] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("KB", 1_000),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("B", 1),
];

/// Microseconds of each unit. The whole unit must match, so the order does not matter.
const SPAN_UNITS: [(&str, u64); 7] = [
    ("min", 60_000_000),
    ("us", 1),
    ("ms", 1_000),
    ("s", 1_000_000),
    ("m", 60_000_000),
    ("h", 3_600_000_000),
    ("d", 86_400_000_000),
];

fn scaled(text: &str, units: &[(&str, u64)], bare: Option<u64>) -> Option<u64> {
    let text = text.trim();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().ok()?;
    let unit = unit.trim_start();
    let factor = if unit.is_empty() {
        bare?
    } else {
        units.iter().find(|(name, _)| *name == unit).map(|(_, f)| *f)?
    };
    number.checked_mul(factor)
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        scaled(text, &SIZE_UNITS, Some(1))
            .map(Self)
            .ok_or_else(|| format!("'{text}' is not a size; write it like 64MiB, 10GB or 512"))
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        scaled(text, &SPAN_UNITS, None).map(|micros| Self(Duration::from_micros(micros))).ok_or_else(|| {
            format!("'{text}' is not a length of time; write it like 500ms, 10s, 5min, 1h or 7d")
        })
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

macro_rules! as_text {
    ($name:ident) => {
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    };
}

as_text!(ByteSize);
as_text!(Span);

/// Reads a TOML file. Give the type `#[serde(deny_unknown_fields)]`.
///
/// # Errors
/// [`ConfigError`] names the file and the line of the mistake.
pub fn load_toml<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigError> {
    let shown = path.display().to_string();
    let file = std::fs::read(path)
        .map_err(|error| ConfigError::Unreadable { path: shown.clone(), why: error.to_string() })?;
    let malformed = |why: String| ConfigError::Malformed { path: shown, why };
    let text = match crate::text::decode(&file) {
        Ok(text) => text,
        Err(wrong) => return Err(malformed(wrong.to_string())),
    };
    toml::from_str(&text).map_err(|error| malformed(mistake(&text, &error)))
}

/// Names the line and its key. The parser's own message quotes the whole line, which may hold a secret.
fn mistake(text: &str, error: &toml::de::Error) -> String {
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else {
        return error.message().to_owned();
    };
    let above = before.matches('\n').count();
    let key = text.lines().nth(above).and_then(|line| line.split_once('=')).map(|(key, _)| key.trim());
    let key = key.filter(|key| key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')));
    let key = key.map_or_else(String::new, |key| format!(" ({key})"));
    format!("line {}{key}: {}", above + 1, error.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_a_file_names_line_and_key_but_not_the_value() {
        #[derive(Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Settings {
            #[serde(rename = "token")]
            _token: Secret,
        }
        for (text, named) in [
            ("\ntoken = \"4711", "line 2 (token): "),
            ("token = 4711", "line 1 (token): "),
            ("token = [\"4711\"]", "line 1 (token): "),
            ("tokn = \"4711\"", "line 1 (tokn): unknown field `tokn`"),
            ("token = [\n\"http://a/4711?b=c\" x]", "line 2: "),
        ] {
            let said = mistake(text, &toml::from_str::<Settings>(text).expect_err(text));
            assert!(said.starts_with(named) && !said.contains("4711"), "{text}: {said}");
        }
    }

    #[test]
    fn sizes() {
        for (text, bytes) in [("512", 512), ("64MiB", 64 << 20), ("10 GB", 10_000_000_000), ("1KiB", 1024)] {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        for bad in ["", "10XB", "-1", "MiB", "1.5GiB", "99999999999TiB", "ü"] {
            assert!(bad.parse::<ByteSize>().is_err(), "{bad}");
        }
        assert_eq!(ByteSize(64 << 20).to_string(), "64MiB");
        assert_eq!(ByteSize(1_610_612_736).to_string(), "1.5GiB");
    }

    #[test]
    fn spans() {
        for (text, ms) in
            [("500ms", 500), ("10s", 10_000), ("5min", 300_000), ("1h", 3_600_000), ("2m", 120_000)]
        {
            assert_eq!(text.parse(), Ok(Span(Duration::from_millis(ms))), "{text}");
        }
        for bad in ["", "5", "10 parsecs", "-1s"] {
            assert!(bad.parse::<Span>().is_err(), "{bad}");
        }
        assert_eq!(Span(Duration::from_millis(1500)).to_string(), "1500ms");
        assert_eq!(Span(Duration::from_secs(300)).to_string(), "5min");
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Settings {
            rack: String,
        }
        let path = std::env::temp_dir().join(format!("plimsoll-saved-{}.toml", std::process::id()));
        let text = "\u{feff}rack = \"Z\u{fc}rich\"\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let load = |file: &[u8]| {
            #[expect(clippy::disallowed_methods, reason = "a file of the test")]
            std::fs::write(&path, file).expect("a temporary file");
            load_toml::<Settings>(&path).map(|settings| settings.rack)
        };
        let loaded = [load(text.as_bytes()), load(&utf16), load(b"rack = \"Z\xfcrich\"")];
        #[expect(clippy::disallowed_methods, reason = "a file of the test")]
        std::fs::remove_file(&path).expect("it was written");
        let [marked, utf16, other] = loaded;
        assert_eq!((marked.as_deref(), utf16.as_deref()), (Ok("Z\u{fc}rich"), Ok("Z\u{fc}rich")));
        let why = other.expect_err("no mark tells its encoding").to_string();
        assert!(why.contains("line 1, byte 10: 0xFC is not UTF-8"), "{why}");
    }
}
