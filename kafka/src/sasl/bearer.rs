//! The messages of OAUTHBEARER (RFC 7628). Pure.

use plimsoll_host::oidc::TokenError;

use super::Wrong;

pub(super) const NAME: &str = "OAUTHBEARER";

/// The first message of a client: `n,[a=NAME],^Aauth=Bearer TOKEN^A[KEY=VALUE^A]...^A`. Other keys are ignored.
pub(crate) struct Offer<'a> {
    /// Empty if the client wants to be the user of the token.
    pub(crate) acts_for: String,
    pub(crate) token: &'a str,
}

impl<'a> Offer<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Wrong> {
        let (head, pairs) =
            text.strip_suffix("\x01\x01").and_then(|it| it.split_once(",\x01")).ok_or(Wrong::Malformed)?;
        let acts_for = if head == "n," { "" } else { head.strip_prefix("n,a=").ok_or(Wrong::Binding)? };
        let login = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth=")?.split_once(' '));
        let (_, token) =
            login.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).ok_or(Wrong::Malformed)?;
        Ok(Self { acts_for: acts_for.replace("=2C", ",").replace("=3D", "="), token: token.trim() })
    }
}

/// The answer to a bad token. Some clients show only this. No reason has a character that JSON would escape.
pub(super) fn objection(why: TokenError) -> String {
    format!(r#"{{"status":"invalid_token","error_description":"{why}"}}"#)
}
