//! Passwords, as SCRAM-SHA-256 keeps them (RFC 5802 and 7677).

use std::fmt;
use std::num::NonZeroU32;

use bytes::Bytes;
use ring::rand::{SystemRandom, generate};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq as _;

use crate::invalid::Invalid;
use crate::v1;

/// Length of a password.
pub const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 8..=256;
/// Iterations of a new verifier. Clients of Kafka refuse fewer than 4096.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");
const ITERATIONS_MAX: u32 = 100_000;
const SALT_BYTES: std::ops::RangeInclusive<usize> = 8..=64;

/// Checks passwords without knowing them.
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    salt: Bytes,
    iterations: NonZeroU32,
    stored_key: [u8; 32],
    server_key: [u8; 32],
}

/// Shows nothing: whoever has the keys could pretend to be a server.
impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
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
        let hash = hash(&self.secret, name.as_bytes());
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
    /// A verifier for a new password. `salt` must come from [`secret_bytes`]: other random numbers look different from
    /// the salts of names that no user has.
    ///
    /// # Errors
    /// [`Invalid`] unless the password has 8 to 256 printable ASCII characters. Others have several encodings, and
    /// clients differ in them.
    pub fn new(password: &str, salt: [u8; 16]) -> Result<Self, Invalid> {
        let printable = password.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if !PASSWORD_BYTES.contains(&password.len()) || !printable {
            return Err(Invalid::new(
                "the password",
                "must have 8 to 256 letters, digits, spaces and signs of ASCII",
            ));
        }
        let salted = salted_password(password, &salt, ITERATIONS);
        Ok(Self {
            salt: Bytes::copy_from_slice(&salt),
            iterations: ITERATIONS,
            stored_key: stored_key(&salted),
            server_key: hash(&salted, b"Server Key"),
        })
    }

    pub(super) fn from_wire(user: v1::User) -> Result<Self, Invalid> {
        let key = |bytes: &[u8]| {
            bytes.try_into().map_err(|_| Invalid::new("a user", "has a key of a wrong length"))
        };
        let iterations = NonZeroU32::new(user.iterations).filter(|count| count.get() <= ITERATIONS_MAX);
        if !SALT_BYTES.contains(&user.salt.len()) {
            return Err(Invalid::new("a user", "has a salt of a wrong length"));
        }
        Ok(Self {
            stored_key: key(&user.stored_key)?,
            server_key: key(&user.server_key)?,
            salt: user.salt,
            iterations: iterations.ok_or(Invalid::new("a user", "has a wrong number of iterations"))?,
        })
    }

    /// The message for the user with this name.
    pub fn to_wire(&self, name: &str) -> v1::User {
        v1::User {
            name: name.to_owned(),
            salt: self.salt.clone(),
            iterations: self.iterations.get(),
            stored_key: Bytes::copy_from_slice(&self.stored_key),
            server_key: Bytes::copy_from_slice(&self.server_key),
        }
    }

    /// Salt that a client needs for its proof.
    pub fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// Iterations that a client needs for its proof.
    pub fn iterations(&self) -> u32 {
        self.iterations.get()
    }

    /// True if this is the password. Takes about a millisecond of CPU, so callers remember the answer.
    pub fn is(&self, password: &str) -> bool {
        if !PASSWORD_BYTES.contains(&password.len()) {
            return false;
        }
        let salted = salted_password(password, &self.salt, self.iterations);
        stored_key(&salted).ct_eq(&self.stored_key).into()
    }

    /// Checks the proof of a client for this exchange. Returns the signature by which the client knows the server.
    pub fn verify(&self, exchange: &[u8], proof: &[u8]) -> Option<[u8; 32]> {
        let proof: &[u8; 32] = proof.try_into().ok()?;
        let client_key = xor(proof, &hash(&self.stored_key, exchange));
        let stored_key = digest::digest(&digest::SHA256, &client_key);
        bool::from(stored_key.as_ref().ct_eq(&self.stored_key)).then(|| hash(&self.server_key, exchange))
    }
}

/// The salted form of a password. Takes about a millisecond.
pub fn salted_password(password: &str, salt: &[u8], iterations: NonZeroU32) -> [u8; 32] {
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// Proof by which a client shows for this exchange that it knows the password.
pub fn client_proof(salted: &[u8; 32], exchange: &[u8]) -> [u8; 32] {
    xor(&hash(salted, b"Client Key"), &hash(&stored_key(salted), exchange))
}

/// Hash under which a process remembers a password that was right, without keeping the password.
pub fn keyed_hash(key: &[u8; 32], password: &str) -> [u8; 32] {
    hash(key, password.as_bytes())
}

fn stored_key(salted: &[u8; 32]) -> [u8; 32] {
    let mut key = [0; 32];
    key.copy_from_slice(digest::digest(&digest::SHA256, &hash(salted, b"Client Key")).as_ref());
    key
}

fn hash(key: &[u8], text: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text).as_ref());
    hash
}

fn xor(left: &[u8; 32], right: &[u8; 32]) -> [u8; 32] {
    std::array::from_fn(|at| left[at] ^ right[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange of RFC 7677, section 3.
    #[test]
    fn the_example_of_the_standard_holds() {
        let salt =
            [0x5b, 0x6d, 0x99, 0x68, 0x9d, 0x12, 0x35, 0x8e, 0xec, 0xa0, 0x4b, 0x14, 0x12, 0x36, 0xfa, 0x81];
        let first = "n=user,r=rOprNGfwEbeRWgbNEkqO,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let proof = client_proof(&salted_password("pencil", &salt, ITERATIONS), first.as_bytes());
        // p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=
        let expected =
            [0x74, 0x7c, 0xdb, 0x65, 0xaa, 0x56, 0x22, 0x4e, 0x23, 0x52, 0x13, 0x7e, 0x52, 0xd7, 0xbd, 0xca];
        assert_eq!(proof[..16], expected);
    }

    #[test]
    fn a_verifier_knows_its_password_and_no_other() {
        let verifier = Verifier::new("correct horse", [7; 16]).expect("a good password");
        assert!(verifier.is("correct horse") && !verifier.is("correct horsf") && !verifier.is(""));
        let salted = salted_password("correct horse", verifier.salt(), ITERATIONS);
        assert!(verifier.verify(b"exchange", &client_proof(&salted, b"exchange")).is_some());
        assert!(verifier.verify(b"another", &client_proof(&salted, b"exchange")).is_none());
        assert!(verifier.verify(b"exchange", b"short").is_none());
        assert_eq!(format!("{verifier:?}"), "Verifier");
        for bad in ["short", "pässword!", "line\nbreak", &"x".repeat(257)] {
            assert!(Verifier::new(bad, [7; 16]).is_err(), "{bad:?}");
        }
    }
}
