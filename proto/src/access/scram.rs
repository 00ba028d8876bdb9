//! The keys that SCRAM derives from a password (RFC 5802 and 7677).

use std::fmt;
use std::num::NonZeroU32;

use bytes::Bytes;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq as _;

use crate::invalid::Invalid;
use crate::v1::{self, ScramMechanism};

/// Iterations of a new credential. Clients of Kafka refuse fewer than 4096.
pub const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");
const ITERATIONS_MAX: u32 = 100_000;
const SALT_BYTES: std::ops::RangeInclusive<usize> = 1..=256;

/// SCRAM with one hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Mechanism {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism with this number, in our messages and in Kafka's.
    pub fn from_wire(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.to_wire() == number)
    }

    /// Its number.
    pub fn to_wire(self) -> i32 {
        match self {
            Self::Sha256 => ScramMechanism::Sha256.into(),
            Self::Sha512 => ScramMechanism::Sha512.into(),
        }
    }

    /// Its name in SASL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The salted form of a password. Takes a few milliseconds. As in Apache Kafka and librdkafka, the bytes of the
    /// password count as they are, without SASLprep.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.key_bytes()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    /// Proof by which a client shows for this exchange that it knows the password.
    pub fn client_proof(self, salted: &[u8], exchange: &[u8]) -> Vec<u8> {
        xor(&self.sign(salted, b"Client Key"), &self.sign(&self.stored_key(salted), exchange))
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn key_bytes(self) -> usize {
        self.hmac().digest_algorithm().output_len()
    }

    fn sign(self, key: &[u8], text: &[u8]) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&hmac::Key::new(self.hmac(), key), text).as_ref())
    }

    fn digest(self, bytes: &[u8]) -> Bytes {
        Bytes::copy_from_slice(digest::digest(self.hmac().digest_algorithm(), bytes).as_ref())
    }

    fn stored_key(self, salted: &[u8]) -> Bytes {
        self.digest(&self.sign(salted, b"Client Key"))
    }
}

/// Checks a password by one mechanism, without knowing it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    mechanism: Mechanism,
    salt: Bytes,
    iterations: NonZeroU32,
    stored_key: Bytes,
    server_key: Bytes,
}

/// Shows no key: with them, anybody could pretend to be a server.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.mechanism.name())
    }
}

/// Shows no key, also within other messages and Raft entries.
impl fmt::Debug for v1::ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl Credential {
    /// The credential for a password that a client has salted.
    ///
    /// # Errors
    /// [`Invalid`] if a length or the number of iterations is out of range.
    pub fn of_salted(
        mechanism: Mechanism,
        salt: &[u8],
        iterations: u32,
        salted: &[u8],
    ) -> Result<Self, Invalid> {
        if salted.len() != mechanism.key_bytes() {
            return Err(Invalid::new(
                "the salted password",
                "does not have the length of the mechanism's hash",
            ));
        }
        Self::from_wire(v1::ScramCredential {
            mechanism: mechanism.to_wire(),
            salt: Bytes::copy_from_slice(salt),
            iterations,
            stored_key: mechanism.stored_key(salted),
            server_key: mechanism.sign(salted, b"Server Key"),
        })
    }

    /// Reads a credential from a message.
    ///
    /// # Errors
    /// [`Invalid`] if the mechanism is unknown, or if a length or the number of iterations is out of range.
    pub fn from_wire(wire: v1::ScramCredential) -> Result<Self, Invalid> {
        let wrong = |why| Invalid::new("a user", why);
        let v1::ScramCredential { mechanism, salt, iterations, stored_key, server_key } = wire;
        let mechanism = Mechanism::from_wire(mechanism).ok_or(wrong("has an unknown mechanism"))?;
        let iterations = NonZeroU32::new(iterations).filter(|count| count.get() <= ITERATIONS_MAX);
        let iterations = iterations.ok_or(wrong("has a wrong number of iterations"))?;
        if !SALT_BYTES.contains(&salt.len()) {
            return Err(wrong("must have a salt of 1 to 256 bytes"));
        }
        if [&stored_key, &server_key].iter().any(|key| key.len() != mechanism.key_bytes()) {
            return Err(wrong("has a key of a wrong length"));
        }
        Ok(Self { mechanism, salt, iterations, stored_key, server_key })
    }

    /// The message with its keys. Send it to servers only.
    pub fn to_wire(&self) -> v1::ScramCredential {
        v1::ScramCredential {
            mechanism: self.mechanism.to_wire(),
            salt: self.salt.clone(),
            iterations: self.iterations.get(),
            stored_key: self.stored_key.clone(),
            server_key: self.server_key.clone(),
        }
    }

    /// Its mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Salt that a client needs for its proof.
    pub fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// Iterations that a client needs for its proof.
    pub fn iterations(&self) -> u32 {
        self.iterations.get()
    }

    pub(super) fn is(&self, password: &str) -> bool {
        let salted = self.mechanism.salted_password(password, &self.salt, self.iterations);
        self.mechanism.stored_key(&salted).ct_eq(&self.stored_key).into()
    }

    /// Checks the proof of a client for this exchange. Returns the signature by which the client knows the server.
    pub fn verify(&self, exchange: &[u8], proof: &[u8]) -> Option<Bytes> {
        let mechanism = self.mechanism;
        let client_key = xor(proof, &mechanism.sign(&self.stored_key, exchange));
        let is_right = bool::from(mechanism.digest(&client_key).ct_eq(&self.stored_key));
        (is_right && proof.len() == mechanism.key_bytes()).then(|| mechanism.sign(&self.server_key, exchange))
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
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
        let salted = Mechanism::Sha256.salted_password("pencil", &salt, ITERATIONS);
        let proof = Mechanism::Sha256.client_proof(&salted, first.as_bytes());
        // p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=
        let expected =
            [0x74, 0x7c, 0xdb, 0x65, 0xaa, 0x56, 0x22, 0x4e, 0x23, 0x52, 0x13, 0x7e, 0x52, 0xd7, 0xbd, 0xca];
        assert_eq!(proof[..16], expected);
    }

    #[test]
    fn a_proof_is_good_for_its_own_exchange_only() {
        for mechanism in Mechanism::ALL {
            let salted = mechanism.salted_password("correct horse", b"salt", ITERATIONS);
            let credential = Credential::of_salted(mechanism, b"salt", 4096, &salted).expect("sound");
            let proof = mechanism.client_proof(&salted, b"exchange");
            assert!(credential.verify(b"exchange", &proof).is_some());
            assert!(credential.verify(b"another", &proof).is_none());
            assert!(credential.verify(b"exchange", &proof[1..]).is_none());
            assert!(credential.verify(b"exchange", &[&proof[..], b"x"].concat()).is_none());
            for (salt, iterations, salted) in
                [(&b""[..], 4096, &salted[..]), (b"salt", 0, &salted[..]), (b"salt", 4096, &salted[1..])]
            {
                assert!(Credential::of_salted(mechanism, salt, iterations, salted).is_err());
            }
        }
    }
}
