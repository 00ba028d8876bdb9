//! Logins from the first request to the last answer.

use std::sync::{Arc, Mutex};

use kafka_protocol::messages::{
    ApiKey, MetadataRequest, RequestKind, ResponseKind, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use plimsoll_host::Host;
use plimsoll_proto::access::{Access, Denied};

use super::testing::{access, prove, user_with};
use super::*;
use crate::answer;
use crate::client::Client;
use crate::testing::{TestBroker, frame};
use crate::wire::text::text;
use crate::wire::{Broken, encode};

const PASSWORD: &str = "correct horse";
const SCRAM: &str = Mechanism::Sha256.name();
const FIRST: &str = "n,,n=app,r=theirs";

fn users(password: &str) -> Arc<Access> {
    access(vec![user_with("app", password, &[7; 16])], Vec::new())
}

struct Talk<'a> {
    broker: &'a TestBroker,
    client: Client,
    gate: Gate,
    /// Users and rules as the node knows them.
    known: Arc<Mutex<Arc<Access>>>,
    /// Version of SaslHandshake. The messages of version 0 have no header.
    version: i16,
}

impl<'a> Talk<'a> {
    fn new(broker: &'a TestBroker, encrypted: bool, version: i16) -> Self {
        let known = Arc::new(Mutex::new(users(PASSWORD)));
        let shown = known.clone();
        let gate = Gate::new(&Host::real(), Arc::new(move || shown.lock().expect("no panic").clone()));
        let peer = Peer { address: None, encrypted, certificate: None, facts: None };
        Self { broker, client: Client::new(gate.clone(), &peer), gate, known, version }
    }

    fn knows(&self, access: Arc<Access>) {
        *self.known.lock().expect("no panic") = access;
    }

    async fn ask(&mut self, frame: Bytes) -> Result<Option<ResponseKind>, Broken> {
        let (call, body) = self.client.parse(frame)?;
        let due = answer::begin(&self.broker.broker, &mut self.client, &call, body).await?;
        let answer = due.await?;
        if let Some(response) = &answer.response {
            encode(&call, response)?;
        }
        Ok(answer.response)
    }

    /// Codes and mechanisms of the answer.
    async fn shake_hands(&mut self, mechanism: &str) -> (i16, usize) {
        let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism)).into();
        let frame = frame(ApiKey::SaslHandshake, self.version, &request).split_off(4).freeze();
        match self.ask(frame).await {
            Ok(Some(ResponseKind::SaslHandshake(answer))) => (answer.error_code, answer.mechanisms.len()),
            other => panic!("{other:?}"),
        }
    }

    /// Code and message of the answer. `None` if there is none.
    async fn say(&mut self, message: &str) -> Option<(i16, String)> {
        let message = Bytes::copy_from_slice(message.as_bytes());
        let frame = if self.version == 0 {
            message
        } else {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message).into();
            frame(ApiKey::SaslAuthenticate, 2, &request).split_off(4).freeze()
        };
        match self.ask(frame).await {
            Ok(Some(ResponseKind::SaslAuthenticate(answer))) => {
                Some((answer.error_code, String::from_utf8(answer.auth_bytes.to_vec()).expect("text")))
            }
            Ok(None) => None,
            other => panic!("{other:?}"),
        }
    }

    async fn is_in(&mut self) -> bool {
        let request: RequestKind = MetadataRequest::default().into();
        match self.ask(frame(ApiKey::Metadata, 12, &request).split_off(4).freeze()).await {
            Ok(_) => true,
            Err(Broken::Denied(Denied::NotLoggedIn)) => false,
            Err(other) => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn the_right_password_opens_the_door_by_each_mechanism() {
    let broker = TestBroker::start().await;
    for version in [0, 1] {
        let mut talk = Talk::new(&broker, true, version);
        assert!(!talk.is_in().await);
        assert_eq!(talk.shake_hands(PLAIN).await, (0, 3));
        assert_eq!(talk.say(&format!("\0app\0{PASSWORD}")).await, Some((0, String::new())));
        assert!(talk.is_in().await, "PLAIN {version}");

        let mut talk = Talk::new(&broker, true, version);
        assert_eq!(talk.shake_hands(SCRAM).await, (0, 3));
        let (code, challenge) = talk.say(FIRST).await.expect("an answer");
        assert!(code == 0 && challenge.starts_with("r=theirs"), "{challenge}");
        let (code, last) = talk.say(&prove(FIRST, &challenge, PASSWORD)).await.expect("an answer");
        assert!(code == 0 && last.starts_with("v="), "{last}");
        assert!(talk.is_in().await, "SCRAM {version}");
    }
}

#[tokio::test]
async fn a_wrong_password_ends_the_connection_after_a_while() {
    let broker = TestBroker::start().await;
    let clock = &broker.broker.host.clock;
    for version in [0, 1] {
        // Without a header, an empty answer would be a yes.
        let refused = (version == 1).then(|| (Code::SaslAuthenticationFailed.code(), String::new()));
        for message in ["\0app\0incorrect horse", "\0nobody\0correct horse", "", "\0app"] {
            let mut talk = Talk::new(&broker, true, version);
            talk.shake_hands(PLAIN).await;
            let began = clock.now();
            assert_eq!(talk.say(message).await, refused, "{message:?}");
            assert!(clock.now() - began >= std::time::Duration::from_millis(500), "{message:?}");
            assert!(talk.client.has_failed() && !talk.is_in().await);
        }
        let mut talk = Talk::new(&broker, true, version);
        talk.shake_hands(SCRAM).await;
        let (_, challenge) = talk.say(FIRST).await.expect("an answer");
        assert_eq!(talk.say(&prove(FIRST, &challenge, "incorrect horse")).await, refused);
        assert!(talk.client.has_failed() && !talk.is_in().await);
    }
}

#[tokio::test]
async fn guesses_are_bounded_and_then_end_without_an_answer() {
    let broker = TestBroker::start().await;
    for mechanism in [SCRAM, PLAIN] {
        let mut talk = Talk::new(&broker, true, 1);
        talk.shake_hands(mechanism).await;
        let mut last = format!("\0app\0{PASSWORD}");
        if mechanism == SCRAM {
            last = prove(FIRST, &talk.say(FIRST).await.expect("an answer").1, PASSWORD);
        }
        // Guesses on other connections from the same address.
        while talk.gate.begin_proof(&Peer::default(), "app") {}
        assert_eq!(talk.say(&last).await, None, "not even a right one is checked");
        assert!(talk.client.has_failed() && !talk.is_in().await);
    }
}

#[tokio::test]
async fn passwords_are_taken_only_on_encrypted_connections_and_in_order() {
    let broker = TestBroker::start().await;
    let mut open = Talk::new(&broker, false, 1);
    assert_eq!(open.shake_hands(PLAIN).await, (33, 0));
    assert_eq!(open.say("\0app\0correct horse").await, Some((34, String::new())));
    assert!(!open.is_in().await);

    let mut talk = Talk::new(&broker, true, 1);
    assert_eq!(talk.say("\0app\0correct horse").await, Some((34, String::new())));
    assert_eq!(talk.shake_hands("GSSAPI").await, (33, 3));
    assert_eq!(talk.shake_hands(PLAIN).await, (0, 3));
    assert_eq!(talk.shake_hands(SCRAM).await, (34, 3));
    assert_eq!(talk.say("\0app\0correct horse").await, Some((0, String::new())));
    assert_eq!(talk.say("\0app\0correct horse").await, Some((34, String::new())));
    assert!(talk.is_in().await && !talk.client.has_failed());
}

#[tokio::test]
async fn a_login_ends_with_its_password() {
    let broker = TestBroker::start().await;
    for now in [users("another horse"), access(vec![user_with("other", PASSWORD, &[7; 16])], Vec::new())] {
        let mut talk = Talk::new(&broker, true, 1);
        talk.shake_hands(PLAIN).await;
        talk.say("\0app\0correct horse").await;
        // The same users in another place, as after a change of a rule.
        talk.knows(users(PASSWORD));
        assert!(talk.is_in().await);
        talk.knows(now);
        assert!(!talk.is_in().await);
    }
}

/// Clients take a refused login for final. But a node that has just started does not know its users yet.
#[tokio::test]
async fn a_node_without_users_ends_the_connection_instead_of_refusing_a_login() {
    let broker = TestBroker::start().await;
    let mut talk = Talk::new(&broker, true, 1);
    talk.knows(Arc::default());
    let request = SaslHandshakeRequest::default().with_mechanism(text(PLAIN)).into();
    let frame = frame(ApiKey::SaslHandshake, 1, &request).split_off(4).freeze();
    assert!(matches!(talk.ask(frame).await, Err(Broken::NoUsers)));
}

#[test]
fn nobody_acts_for_another_user() {
    assert_eq!(plain("\0app\0a b"), Ok(("app", "a b")));
    assert_eq!(plain("app\0app\0a"), Ok(("app", "a")));
    assert_eq!(plain("admin\0app\0a"), Err(Wrong::Binding));
    for broken in ["", "\0app", "\0app\0a\0"] {
        assert_eq!(plain(broken), Err(Wrong::Malformed), "{broken:?}");
    }
}
