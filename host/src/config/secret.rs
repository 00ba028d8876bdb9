//! Text that no log, message or listing may show.

use std::fmt;

/// Stands in the place of a secret wherever one would be shown.
pub const HIDDEN: &str = "(hidden)";

/// A token or a password. It has no `Display`, and `Debug` and `Serialize` write [`HIDDEN`].
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Hides this text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text itself. Only for sending it to the server that asks for it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// True if the text is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether `given` is the secret. The time that this takes depends only on the lengths.
    pub fn matches(&self, given: &[u8]) -> bool {
        let own = self.0.as_bytes();
        let pairs = own.iter().zip(given.iter().chain(std::iter::repeat(&0)));
        let different = pairs.fold(0u8, |different, (own, given)| different | (own ^ given));
        std::hint::black_box(different) == 0 && own.len() == given.len()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_matches_itself_only_and_is_not_shown() {
        let secret = Secret::new("tok\u{e9}n");
        assert!(secret.matches("tok\u{e9}n".as_bytes()));
        for other in ["", "tok", "tok\u{e9}n ", "tok\u{e9}n\0", "TOK\u{e9}N"] {
            assert!(!secret.matches(other.as_bytes()), "{other:?}");
        }
        assert_eq!(format!("{secret:?}"), HIDDEN);
        assert_eq!(toml::Value::try_from(&secret), Ok(HIDDEN.into()));
    }
}
