//! Logging in with a name and a password (SASL), by SCRAM or PLAIN.

pub(crate) mod scram;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use plimsoll_host::Peer;
use plimsoll_host::gate::{Gate, LoginError};
use plimsoll_proto::access::{Credential, Mechanism};
use ring::rand::{SecureRandom as _, SystemRandom};

const PLAIN: &str = "PLAIN";
/// Mechanisms that clients may choose.
pub(crate) const MECHANISMS: [&str; 3] = [Mechanism::Sha256.name(), Mechanism::Sha512.name(), PLAIN];
/// Largest message of a client, in bytes.
const MESSAGE_BYTES_MAX: usize = 2048;

/// The login of one connection.
#[derive(Debug, Default)]
pub(crate) struct Login {
    stage: Stage,
    /// Messages come without the header of a request.
    bare: bool,
}

#[derive(Debug, Default)]
enum Stage {
    /// The client has not chosen a mechanism.
    #[default]
    New,
    Plain,
    Scram(Mechanism),
    Challenged(Box<scram::Challenge>),
    Done,
    Failed,
}

/// A user who has logged in.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    /// The login holds while the user has this credential.
    pub(crate) credential: Credential,
}

/// Result of a message.
#[derive(Debug)]
pub(crate) enum Step {
    /// The client has to answer this.
    Next(Bytes),
    /// The client has logged in as this user, and gets this.
    Done(User, Bytes),
    /// The client has to send SaslHandshake first, or has logged in already.
    OutOfOrder,
    /// The connection has to end.
    Failed(Wrong),
}

/// Reason for which a login fails. Clients learn only that it failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Wrong {
    #[error("the message is too long, or not one of the mechanism")]
    Malformed,
    #[error("the client wants to act for another user, or to bind the login to the encrypted connection")]
    Binding,
    /// The password is wrong, or there is no user with this name.
    #[error("wrong name or password")]
    Password,
    /// The proof was not checked, so it may be right.
    #[error("too many wrong passwords came from its address")]
    TooOften,
    #[error("the system gives no random numbers")]
    Random,
}

impl Login {
    /// Chooses a mechanism. `version` is that of the SaslHandshake.
    ///
    /// # Errors
    /// The code for the client. It may choose another mechanism.
    pub(crate) fn choose(&mut self, mechanism: &str, version: i16) -> Result<(), Code> {
        if !matches!(self.stage, Stage::New) {
            return Err(Code::IllegalSaslState);
        }
        self.stage = match Mechanism::ALL.into_iter().find(|scram| scram.name() == mechanism) {
            Some(scram) => Stage::Scram(scram),
            None if mechanism == PLAIN => Stage::Plain,
            None => return Err(Code::UnsupportedSaslMechanism),
        };
        self.bare = version == 0;
        Ok(())
    }

    /// True if the next message comes without the header of a request.
    pub(crate) fn is_bare(&self) -> bool {
        self.bare && matches!(self.stage, Stage::Plain | Stage::Scram(_) | Stage::Challenged(_))
    }

    /// True if the connection has to end.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Failed)
    }

    /// Takes the next message of the client.
    pub(crate) fn take(&mut self, gate: &Gate, peer: &Peer, message: &[u8]) -> Step {
        match std::mem::replace(&mut self.stage, Stage::Failed) {
            stage @ (Stage::New | Stage::Done | Stage::Failed) => {
                self.stage = stage;
                Step::OutOfOrder
            }
            stage => self.go_on(stage, gate, peer, message).unwrap_or_else(Step::Failed),
        }
    }

    fn go_on(&mut self, stage: Stage, gate: &Gate, peer: &Peer, message: &[u8]) -> Result<Step, Wrong> {
        let text = std::str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX);
        let text = text.ok_or(Wrong::Malformed)?;
        let (next, step) = match stage {
            Stage::Plain => {
                let (name, password) = plain(text)?;
                let credential = gate.log_in(peer, name, password).map_err(|why| match why {
                    LoginError::TooOften => Wrong::TooOften,
                    LoginError::Wrong | LoginError::NotEncrypted => Wrong::Password,
                })?;
                (Stage::Done, Step::Done(User { name: name.to_owned(), credential }, Bytes::new()))
            }
            Stage::Scram(mechanism) => {
                let (challenge, answer) = scram::challenge(&gate.access(), mechanism, text, &nonce()?)?;
                (Stage::Challenged(Box::new(challenge)), Step::Next(answer.into()))
            }
            Stage::Challenged(challenge) => {
                if !gate.begin_proof(peer, challenge.name()) {
                    return Err(Wrong::TooOften);
                }
                let checked = challenge.check(&gate.access(), text);
                if matches!(checked, Ok(_) | Err(Wrong::Password)) {
                    gate.end_proof(peer, challenge.name(), checked.is_ok());
                }
                let (user, answer) = checked?;
                (Stage::Done, Step::Done(user, answer.into()))
            }
            Stage::New | Stage::Done | Stage::Failed => (stage, Step::OutOfOrder),
        };
        self.stage = next;
        Ok(step)
    }
}

/// Name and password in a message of PLAIN (RFC 4616): `FOR-WHOM 0 NAME 0 PASSWORD`.
///
/// # Errors
/// [`Wrong`] if it has other parts, or if the client wants to act for another user.
pub(crate) fn plain(text: &str) -> Result<(&str, &str), Wrong> {
    let parts: Vec<&str> = text.split('\0').collect();
    match parts[..] {
        [for_whom, name, password] if for_whom.is_empty() || for_whom == name => Ok((name, password)),
        [_, _, _] => Err(Wrong::Binding),
        _ => Err(Wrong::Malformed),
    }
}

/// A fresh text that nobody can guess. Numbers from `Host::random` are not made for that.
fn nonce() -> Result<String, Wrong> {
    let mut bytes = [0; 18];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Wrong::Random)?;
    Ok(BASE64_STANDARD.encode(bytes))
}
