//! Passwords of users. Servers keep only their verifiers.

use std::fmt;

use bytes::Bytes;
use ring::hmac;
use ring::rand::{SystemRandom, generate};

use super::{Credential, ITERATIONS, Mechanism};
use crate::invalid::Invalid;
use crate::v1;

const PASSWORD_CHARACTERS_MIN: usize = 8;
const PASSWORD_BYTES_MAX: usize = 256;

/// Checks the passwords of one user without knowing them. Kafka's tools can set another one for each mechanism.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verifier {
    /// One or two, in the order of their mechanisms.
    credentials: Vec<Credential>,
}

/// Shows only the name, also within other messages and Raft entries.
impl fmt::Debug for v1::User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Does not show the join token.
impl fmt::Debug for v1::RegisterRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegisterRequest")
            .field("spu_id", &self.spu_id)
            .field("address", &self.address)
            .field("volumes", &self.volumes)
            .finish_non_exhaustive()
    }
}

/// Shows no secret.
impl fmt::Debug for v1::Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("since_index", &self.since_index)
            .field("users", &self.users)
            .field("rules", &self.rules)
            .field("audit", &self.audit)
            .finish_non_exhaustive()
    }
}

/// Makes up salts for names that no user has, so that they look like those of users.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Decoys {
    secret: [u8; 32],
}

/// Shows nothing: the secret would tell which names exist.
impl fmt::Debug for Decoys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Decoys")
    }
}

impl Decoys {
    /// `None` if the message has no secret.
    pub(super) fn from_wire(secret: &[u8]) -> Result<Option<Self>, Invalid> {
        if secret.is_empty() {
            return Ok(None);
        }
        let secret = secret.try_into();
        let secret = secret.map_err(|_| Invalid::new("the secret for salts", "must have 32 bytes"))?;
        Ok(Some(Self { secret }))
    }

    pub(super) fn to_wire(&self) -> Bytes {
        Bytes::copy_from_slice(&self.secret)
    }

    pub(super) fn salt(&self, name: &str) -> [u8; 16] {
        let hash = keyed_hash(&self.secret, name);
        std::array::from_fn(|at| hash[at])
    }
}

/// Random bytes that nobody can guess, for salts and secrets. Numbers from `Host::random` are not made for that.
///
/// # Errors
/// [`Invalid`] if the system gives none.
pub fn secret_bytes<const N: usize>() -> Result<[u8; N], Invalid> {
    let bytes = generate::<[u8; N]>(&SystemRandom::new());
    bytes.map(|bytes| bytes.expose()).map_err(|_| Invalid::new("the system", "gives no random numbers"))
}

impl Verifier {
    /// A verifier of a new password, for both mechanisms. `salt` must come from [`secret_bytes`]: other random numbers look
    /// different from the salts of names that no user has.
    ///
    /// # Errors
    /// [`Invalid`] if the password is too short or too long, or has a control character.
    pub fn new(password: &str, salt: [u8; 16]) -> Result<Self, Invalid> {
        let fits =
            password.chars().count() >= PASSWORD_CHARACTERS_MIN && password.len() <= PASSWORD_BYTES_MAX;
        if !fits || password.contains(char::is_control) {
            let why = "must have at least 8 characters, at most 256 bytes, and no control characters";
            return Err(Invalid::new("the password", why));
        }
        let credentials = Mechanism::ALL.into_iter().map(|mechanism| {
            let salted = mechanism.salted_password(password, &salt, ITERATIONS);
            Credential::of_salted(mechanism, &salt, ITERATIONS.get(), &salted)
        });
        Ok(Self { credentials: credentials.collect::<Result<_, _>>()? })
    }

    /// A verifier with these credentials. Of two for the same mechanism, the first one counts. `None` without any.
    pub fn of(credentials: impl IntoIterator<Item = Credential>) -> Option<Self> {
        let mut credentials: Vec<Credential> = credentials.into_iter().collect();
        credentials.sort_by_key(Credential::mechanism);
        credentials.dedup_by_key(|credential| credential.mechanism());
        (!credentials.is_empty()).then_some(Self { credentials })
    }

    pub(super) fn from_wire(user: v1::User) -> Result<Self, Invalid> {
        let v1::User { name: _, salt, iterations, stored_key, server_key, sha512 } = user;
        let mechanism = Mechanism::Sha256.to_wire();
        let sha256 = v1::ScramCredential { mechanism, salt, iterations, stored_key, server_key };
        let given = Some(sha256).filter(|sha256| !sha256.stored_key.is_empty()).into_iter().chain(sha512);
        let credentials: Vec<Credential> = given.map(Credential::from_wire).collect::<Result<_, _>>()?;
        Self::of(credentials).ok_or(Invalid::new("a user", "has no password"))
    }

    /// The message for the user with this name.
    pub fn to_wire(&self, name: &str) -> v1::User {
        let wire = |mechanism| self.credential(mechanism).map(Credential::to_wire);
        let v1::ScramCredential { mechanism: _, salt, iterations, stored_key, server_key } =
            wire(Mechanism::Sha256).unwrap_or_default();
        v1::User {
            name: name.to_owned(),
            salt,
            iterations,
            stored_key,
            server_key,
            sha512: wire(Mechanism::Sha512),
        }
    }

    /// One credential for each mechanism that the user has.
    pub fn credentials(&self) -> &[Credential] {
        &self.credentials
    }

    /// The credential for a mechanism.
    pub fn credential(&self, mechanism: Mechanism) -> Option<&Credential> {
        self.credentials.iter().find(|credential| credential.mechanism() == mechanism)
    }

    /// The credential that was made from this password. Takes some milliseconds of CPU, so callers remember the answer.
    pub fn find(&self, password: &str) -> Option<&Credential> {
        self.credentials.iter().find(|credential| credential.is(password))
    }
}

/// Hash under which a process remembers a password that was right, without keeping the password.
pub fn keyed_hash(key: &[u8; 32], text: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref());
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verifier_knows_its_password_and_no_other() {
        for (password, other) in
            [("correct horse", "correct horsf"), ("Gr\u{fc}\u{df}e \u{1f511}!", "Gr\u{f6}\u{df}e \u{1f511}!")]
        {
            let verifier = Verifier::new(password, [7; 16]).expect("a good password");
            assert!(
                verifier.find(password).is_some()
                    && verifier.find(other).is_none()
                    && verifier.find("").is_none()
            );
            assert_eq!(format!("{verifier:?}"), "Verifier { credentials: [SCRAM-SHA-256, SCRAM-SHA-512] }");
        }
        for bad in ["short", &"\u{e4}".repeat(7), "line\nbreak", &"x".repeat(257)] {
            assert!(Verifier::new(bad, [7; 16]).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_user_may_have_either_mechanism_alone() {
        let both = Verifier::new("correct horse", [7; 16]).expect("a good password");
        for credential in both.credentials() {
            let one = Verifier::of([credential.clone()]).expect("one is enough");
            assert_eq!(one.find("correct horse"), Some(credential));
            assert_eq!(Verifier::from_wire(one.to_wire("app")), Ok(one));
        }
        assert!(Verifier::from_wire(v1::User::default()).is_err());
    }
}
