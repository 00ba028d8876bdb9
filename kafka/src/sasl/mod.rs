//! Logging in (SASL): with a password by SCRAM or PLAIN, or with a token by OAUTHBEARER.

pub(crate) mod bearer;
pub(crate) mod scram;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use plimsoll_host::Peer;
use plimsoll_host::gate::{Gate, LoginError, Proof, user_at};
use plimsoll_host::oidc::TokenError;
use plimsoll_proto::access::{Access, Caller, Credential, Mechanism};
use ring::rand::{SecureRandom as _, SystemRandom};

const PLAIN: &str = "PLAIN";
const FOR_PASSWORDS: [&str; 3] = [Mechanism::Sha256.name(), Mechanism::Sha512.name(), PLAIN];
/// Largest message of a login with a password, in bytes.
const MESSAGE_BYTES_MAX: usize = 2048;

/// Mechanisms that clients may choose.
pub(crate) fn mechanisms(access: &Access) -> impl Iterator<Item = &'static str> {
    FOR_PASSWORDS.into_iter().chain(access.logins().issuers.first().map(|_| bearer::NAME))
}

/// The login of one connection.
#[derive(Debug, Default)]
pub(crate) struct Login {
    stage: Stage,
    /// Messages come without the header of a request.
    bare: bool,
    /// The user of the first token. Later tokens must be those of the same one.
    token_user: Option<String>,
}

#[derive(Debug, Default)]
enum Stage {
    /// The client has not chosen a mechanism.
    #[default]
    New,
    Plain,
    Scram(Mechanism),
    Challenged(Box<scram::Challenge>),
    Bearer,
    /// The client has to confirm that its token was refused.
    BadToken(TokenError),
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
    Done(Caller, Proof, Bytes),
    /// The client has to send SaslHandshake first, or has logged in already.
    OutOfOrder,
    /// The connection has to end.
    Failed(Wrong),
}

/// Reason for which a login fails. Clients with a password learn only that it failed.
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
    #[error(transparent)]
    Token(TokenError),
    #[error("the new token is that of another user")]
    OtherUser,
}

impl Login {
    /// Chooses a mechanism. `version` is that of the SaslHandshake.
    ///
    /// # Errors
    /// The code for the client. It may choose another mechanism.
    pub(crate) fn choose(&mut self, access: &Access, mechanism: &str, version: i16) -> Result<(), Code> {
        let renews =
            matches!(self.stage, Stage::Done) && self.token_user.is_some() && mechanism == bearer::NAME;
        if !matches!(self.stage, Stage::New) && !renews {
            return Err(Code::IllegalSaslState);
        }
        self.stage = match Mechanism::ALL.into_iter().find(|scram| scram.name() == mechanism) {
            Some(scram) => Stage::Scram(scram),
            None if mechanism == PLAIN => Stage::Plain,
            None if mechanisms(access).any(|known| known == mechanism) => Stage::Bearer,
            None => return Err(Code::UnsupportedSaslMechanism),
        };
        self.bare = version == 0;
        Ok(())
    }

    /// True if the next message comes without the header of a request.
    pub(crate) fn is_bare(&self) -> bool {
        self.bare && !matches!(self.stage, Stage::New | Stage::Done | Stage::Failed)
    }

    /// True if the connection has to end.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Failed)
    }

    /// Takes the next message of the client.
    pub(crate) async fn take(&mut self, gate: &Gate, peer: &Peer, message: &[u8]) -> Step {
        match std::mem::replace(&mut self.stage, Stage::Failed) {
            stage @ (Stage::New | Stage::Done | Stage::Failed) => {
                self.stage = stage;
                Step::OutOfOrder
            }
            Stage::Bearer => self.take_token(gate, peer, message).await.unwrap_or_else(Step::Failed),
            Stage::BadToken(why) => Step::Failed(Wrong::Token(why)),
            stage => self.go_on(stage, gate, peer, message).unwrap_or_else(Step::Failed),
        }
    }

    async fn take_token(&mut self, gate: &Gate, peer: &Peer, message: &[u8]) -> Result<Step, Wrong> {
        let offer = bearer::Offer::parse(std::str::from_utf8(message).map_err(|_| Wrong::Malformed)?)?;
        if let Some(keys) = gate.keys_for(offer.token) {
            keys.await;
        }
        let (caller, proof) = match gate.log_in_by_token(peer, offer.token) {
            Ok(login) => login,
            Err(why @ TokenError::NoKeys) => return Err(Wrong::Token(why)),
            Err(why) => {
                self.stage = Stage::BadToken(why);
                return Ok(Step::Next(bearer::objection(why).into()));
            }
        };
        let prefix = if let Proof::Token { issuer, .. } = &proof { &issuer.prefix } else { "" };
        if !offer.acts_for.is_empty() && caller.name().strip_prefix(prefix) != Some(&offer.acts_for) {
            return Err(Wrong::Binding);
        }
        if self.token_user.get_or_insert_with(|| caller.name().to_owned()) != caller.name() {
            return Err(Wrong::OtherUser);
        }
        self.stage = Stage::Done;
        Ok(Step::Done(caller, proof, Bytes::new()))
    }

    fn go_on(&mut self, stage: Stage, gate: &Gate, peer: &Peer, message: &[u8]) -> Result<Step, Wrong> {
        let text = std::str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX);
        let text = text.ok_or(Wrong::Malformed)?;
        let done = |user: User, answer| {
            Step::Done(user_at(peer, user.name, Vec::new()), Proof::Password(user.credential), answer)
        };
        let (next, step) = match stage {
            Stage::Plain => {
                let (name, password) = plain(text)?;
                let credential = gate.log_in(peer, name, password).map_err(|why| match why {
                    LoginError::TooOften => Wrong::TooOften,
                    LoginError::Wrong | LoginError::NotEncrypted => Wrong::Password,
                })?;
                (Stage::Done, done(User { name: name.to_owned(), credential }, Bytes::new()))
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
                (Stage::Done, done(user, answer.into()))
            }
            Stage::New | Stage::Bearer | Stage::BadToken(_) | Stage::Done | Stage::Failed => {
                (stage, Step::OutOfOrder)
            }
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
