//! Reads TOML files in which unknown keys are errors.

use std::path::Path;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ByteSize, ConfigError, HIDDEN, Secret, Span};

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

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(HIDDEN)
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The usual error quotes the value.
        String::deserialize(deserializer)
            .map(Self::new)
            .map_err(|_| D::Error::custom("expected text in quotes"))
    }
}

/// Returns the values of a TOML file, if they are valid for `T`. Give that type `#[serde(deny_unknown_fields)]`.
///
/// Call this once for each file: a pipe is empty the second time, and an empty file is valid.
///
/// # Errors
/// [`ConfigError`] names the file and the line of the mistake.
pub fn load_toml<T: DeserializeOwned>(path: &Path) -> Result<toml::Table, ConfigError> {
    let shown = path.display().to_string();
    let malformed = |why: String| ConfigError::Malformed { path: shown.clone(), why };
    let text = crate::text::read(path).map_err(|error| match error.kind() {
        std::io::ErrorKind::InvalidData => malformed(error.to_string()),
        _ => ConfigError::Unreadable { path: shown.clone(), why: error.to_string() },
    })?;
    // Only the parser of the text knows in which line a wrong value stands.
    let values = toml::from_str::<T>(&text).and_then(|_| toml::from_str(&text));
    values.map_err(|error| malformed(mistake(&text, &error)))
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
            load_toml::<Settings>(&path).map(|values| values.try_into::<Settings>().expect("valid").rack)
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
