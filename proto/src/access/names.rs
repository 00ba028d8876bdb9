//! Names of users.

use crate::invalid::Invalid;

/// Longest name. The 64 characters of a certificate's common name always fit.
pub const NAME_BYTES_MAX: usize = 256;

/// Checks the name of a user. Names are compared byte by byte.
///
/// # Errors
/// [`Invalid`] if it is empty or too long, or if a reader could take it for another name or for a pattern.
pub fn check_name(name: &str) -> Result<(), Invalid> {
    let wrong = |why| Err(Invalid::new("a user name", why));
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return wrong("must have 1 to 256 bytes");
    }
    if name.trim() != name || name.chars().any(is_invisible) {
        return wrong("must have no invisible characters, and no space at its beginning or end");
    }
    if name.contains('*') {
        return wrong("must not contain '*'");
    }
    Ok(())
}

/// Checks the name of a user with a password.
///
/// # Errors
/// As [`check_name`], and for a colon: in the header of a gRPC request, the password begins behind the first one.
pub fn check_login_name(name: &str) -> Result<(), Invalid> {
    check_name(name)?;
    if name.contains(':') {
        return Err(Invalid::new("the name of a user with a password", "must not contain ':'"));
    }
    Ok(())
}

/// True for the characters that change the direction of text (Unicode's property `Bidi_Control`).
pub fn changes_direction(letter: char) -> bool {
    matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Control characters, line separators, and those that have no width or change the direction of the text.
fn is_invisible(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_any_text_that_reads_as_it_is() {
        for good in ["app", "Jane Doe", "O'Brien, Zo\u{eb}", "\u{5f20}\u{4f1f}", "a=b", &"x".repeat(256)] {
            assert_eq!(check_login_name(good), Ok(()), "{good}");
        }
        for bad in
            ["", "*", "app*", " app", "app ", "a\nb", "a\0", "a\u{202e}b", "a\u{200b}", &"x".repeat(257)]
        {
            assert!(check_name(bad).is_err(), "{bad:?}");
        }
        assert!(check_name("system:app").is_ok() && check_login_name("system:app").is_err());
    }
}
