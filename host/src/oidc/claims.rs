//! Checks a token, and reads its user. Pure.

use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use plimsoll_proto::access::{TOKEN_BYTES_MAX, check_name};
use plimsoll_proto::v1::TokenIssuer;
use serde_json::Value;

/// The clocks of a provider and a server may differ by this much.
const SKEW: Duration = Duration::from_secs(30);
/// After this time, a client must show its token again.
const LIFETIME_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Reason for which a token is refused. No text has a part of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts tell it")]
pub enum TokenError {
    #[error("tokens are accepted only on encrypted connections")]
    NotEncrypted,
    #[error("the token is longer than 15 KiB")]
    TooLong,
    #[error("the token is no JWT with the signature of a private key")]
    Malformed,
    #[error("the cluster does not know the issuer of the token; `plimsoll auth show` lists the issuers")]
    Issuer,
    #[error("the issuer does not list the key of the token")]
    Key,
    #[error("the signature of the token is wrong")]
    Signature,
    #[error("the token is for another audience")]
    Audience,
    #[error("the token has no expiry, or one of its times is no number")]
    Times,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet; compare the clocks of the server and the issuer")]
    Early,
    #[error("the token has no valid name in the claim for its user")]
    User,
    #[error("the token has other things than names in the claim for its groups")]
    Groups,
    /// The token may be good. The client should try again.
    #[error("the server can't get the keys of the token's issuer; its log tells why")]
    NoKeys,
}

/// The owner of a good token. The names have the prefix of the issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenUser {
    /// Name of the user.
    pub name: String,
    /// Its groups.
    pub groups: Vec<String>,
    /// Time until the login ends. Never 0, which Kafka's clients read as "for ever".
    pub lifetime: Duration,
}

/// A token before its check. It only says which key to check it with.
pub(super) struct Unchecked<'a> {
    text: &'a str,
    algorithm: Algorithm,
    pub(super) issuer: String,
    pub(super) key_id: Option<String>,
}

impl<'a> Unchecked<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, TokenError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }
        let token = jsonwebtoken::dangerous::insecure_decode::<Value>(text).ok();
        let token = token
            .filter(|it| it.header.alg.family() != AlgorithmFamily::Hmac)
            .ok_or(TokenError::Malformed)?;
        let issuer = token.claims["iss"].as_str().ok_or(TokenError::Issuer)?.to_owned();
        Ok(Self { text, algorithm: token.header.alg, issuer, key_id: token.header.kid })
    }

    pub(super) fn check(
        &self,
        issuer: &TokenIssuer,
        key: &DecodingKey,
        wall_ms: u64,
    ) -> Result<TokenUser, TokenError> {
        super::signatures::install();
        let mut rules = Validation::new(self.algorithm);
        rules.set_issuer(&[&issuer.url]);
        rules.set_audience(&[&issuer.audience]);
        rules.set_required_spec_claims(&["iss", "aud"]);
        // The library would read the clock of the system.
        rules.validate_exp = false;
        let token =
            jsonwebtoken::decode::<Value>(self.text, key, &rules).map_err(|error| match error.kind() {
                ErrorKind::InvalidSignature => TokenError::Signature,
                ErrorKind::InvalidAudience | ErrorKind::MissingRequiredClaim(_) => TokenError::Audience,
                _ => TokenError::Malformed,
            })?;
        let claims = &token.claims;
        let lifetime = lifetime(claims, Duration::from_millis(wall_ms))?;
        let name = claim(claims, if issuer.user_claim.is_empty() { "sub" } else { &issuer.user_claim });
        let prefixed = |name: &Value| Some(format!("{}{}", issuer.prefix, name.as_str()?));
        let name = prefixed(name).filter(|name| *name != issuer.prefix && check_name(name).is_ok());
        // To skip a group would also skip its denials.
        let groups = match claim(claims, &issuer.groups_claim) {
            _ if issuer.groups_claim.is_empty() => Some(Vec::new()),
            Value::Null => Some(Vec::new()),
            Value::Array(groups) => groups.iter().map(prefixed).collect(),
            one => prefixed(one).map(|group| vec![group]),
        };
        Ok(TokenUser {
            name: name.ok_or(TokenError::User)?,
            groups: groups.ok_or(TokenError::Groups)?,
            lifetime,
        })
    }
}

/// Names of claims may be URLs, so a dot leads into an object only if no claim has the whole name.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |object, part| &object[part]))
}

fn lifetime(claims: &Value, now: Duration) -> Result<Duration, TokenError> {
    let time = |value: &Value| {
        value.as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).ok_or(TokenError::Times)
    };
    let expiry = time(&claims["exp"])?;
    if claims.get("nbf").map(time).transpose()?.is_some_and(|start| start > now + SKEW) {
        return Err(TokenError::Early);
    }
    let left = [expiry, expiry.saturating_add(SKEW)].map(|end| end.saturating_sub(now).min(LIFETIME_MAX));
    left.into_iter().find(|left| left.as_millis() > 0).ok_or(TokenError::Expired)
}
