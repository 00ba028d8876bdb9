//! Callers at the gate, with and without users.

use std::sync::Mutex;

use http::Request;
use plimsoll_proto::access::Verifier;
use plimsoll_proto::v1::{self, ErrorDetail};
use tonic::Status;

use super::*;

const PASSWORD: &str = "correct horse";
/// `app:correct horse` and `app:correct horsf`, in Base64.
const RIGHT: &str = "Basic YXBwOmNvcnJlY3QgaG9yc2U=";
const WRONG: &str = "Basic YXBwOmNvcnJlY3QgaG9yc2Y=";

fn rule(user: &str, topic: &str, allow: Operation) -> v1::AccessRule {
    v1::AccessRule {
        user: user.to_owned(),
        topic: topic.to_owned(),
        group: String::new(),
        allow: vec![allow.into()],
    }
}

/// Users and rules: `app` has this password and may consume topic t, `ops` is an administrator.
fn some_users(password: &str) -> Access {
    let verifier = Verifier::new(password, [3; 16]).expect("a good password");
    let rules = vec![rule("app", "t", Operation::Consume), rule("ops", "", Operation::Admin)];
    let users = vec![verifier.to_wire("app")];
    Access::from_wire(v1::Access { since_index: 1, users, rules, ..v1::Access::default() }).expect("sound")
}

/// A gate whose users the test changes.
fn gate(access: Access) -> (Gate, Arc<Mutex<Arc<Access>>>) {
    let now = Arc::new(Mutex::new(Arc::new(access)));
    let shared = Arc::clone(&now);
    let read: AccessNow = Arc::new(move || Arc::clone(&shared.lock().expect("nobody panicked")));
    (Gate::new(&Host::real(), read), now)
}

fn plain() -> Peer {
    Peer { address: Some("10.0.0.1:5".parse().expect("an address")), ..Peer::default() }
}

fn encrypted(certificate: Option<Certificate>) -> Peer {
    Peer { encrypted: true, certificate, ..plain() }
}

fn client(name: &str) -> Peer {
    encrypted(Some(Certificate::Client(name.to_owned())))
}

fn server() -> Peer {
    encrypted(Some(Certificate::Server("spu-1".to_owned())))
}

fn call(gate: &Gate, peer: &Peer, path: &str, authorization: Option<&str>) -> Result<Permit, Status> {
    let mut request = Request::builder().uri(format!("http://node:1/{path}"));
    if let Some(value) = authorization {
        request = request.header("authorization", value);
    }
    let mut request = request.body(()).expect("a good request");
    request.extensions_mut().insert(peer.clone());
    gate.admit(&request)
}

fn reason(refused: &Status) -> Reason {
    ErrorDetail::from_status(refused).expect("a typed refusal").reason()
}

#[test]
fn a_cluster_without_users_is_open_on_a_trusted_network_and_to_certificates() {
    let (gate, _) = gate(Access::default());
    let user = super::user_at(&encrypted(None), "x".to_owned(), Vec::new());
    for (peer, caller) in [
        (plain(), Caller::Trusted),
        (encrypted(None), Caller::Nobody),
        (client("x"), user),
        (server(), Caller::Server("spu-1".to_owned())),
    ] {
        assert_eq!(gate.caller(&peer), caller);
    }
    for path in ["plimsoll.v1.Control/Register", "plimsoll.v1.Admin/DeleteTopic", "plimsoll.v1.Spu/Fetch"] {
        assert!(call(&gate, &plain(), path, None).is_ok(), "{path}");
        assert!(call(&gate, &server(), path, None).is_ok(), "{path}");
        assert_eq!(reason(&call(&gate, &encrypted(None), path, None).expect_err(path)), Reason::NotLoggedIn);
    }
    assert!(call(&gate, &client("x"), "plimsoll.v1.Admin/ElectLeader", None).is_ok());
    let refused = call(&gate, &client("x"), "plimsoll.v1.Control/Register", None).expect_err("no server");
    assert_eq!(reason(&refused), Reason::PermissionDenied);
}

#[test]
fn with_users_everyone_logs_in_and_the_table_decides() {
    let (gate, _) = gate(some_users(PASSWORD));
    let (produce, status) = ("plimsoll.v1.Spu/Produce", "plimsoll.v1.Admin/ClusterStatus");
    for (peer, path, authorization, refused) in [
        (plain(), produce, None, Some(Reason::NotLoggedIn)),
        (plain(), produce, Some(RIGHT), Some(Reason::NotLoggedIn)),
        (plain(), "plimsoll.v1.Control/Register", None, Some(Reason::NotLoggedIn)),
        (encrypted(None), produce, None, Some(Reason::NotLoggedIn)),
        (encrypted(None), produce, Some(WRONG), Some(Reason::NotLoggedIn)),
        // The handler checks the topic.
        (encrypted(None), produce, Some(RIGHT), None),
        (encrypted(None), status, Some(RIGHT), Some(Reason::PermissionDenied)),
        (client("ops"), status, None, None),
        (client("ops"), "plimsoll.v1.RaftPeer/Deliver", None, Some(Reason::PermissionDenied)),
        (server(), "plimsoll.v1.RaftPeer/Deliver", None, None),
        (plain(), "grpc.health.v1.Health/Check", None, None),
    ] {
        let found = call(&gate, &peer, path, authorization).map_err(|status| reason(&status)).err();
        assert_eq!(found, refused, "{peer:?} {path} {authorization:?}");
    }
    // Older servers answer unknown methods in the same way.
    let unknown = call(&gate, &server(), "plimsoll.v1.Admin/Nonsense", None).expect_err("unknown");
    assert_eq!(unknown.code(), tonic::Code::Unimplemented);
}

#[test]
fn a_permit_ends_with_the_password_and_follows_the_rules() {
    let (gate, now) = gate(some_users(PASSWORD));
    let set = |access| *now.lock().expect("nobody panicked") = Arc::new(access);
    let path = "plimsoll.v1.Spu/Fetch";
    let permit = call(&gate, &encrypted(None), path, Some(RIGHT)).expect("the right password");
    let by_certificate = call(&gate, &client("app"), path, None).expect("a certificate");
    let topic = Resource::Topic("t");
    assert!(permit.check(Operation::Consume, topic).is_ok());
    let refused = permit.check(Operation::Produce, topic).expect_err("no such rule");
    assert_eq!(refused.reason(), Reason::PermissionDenied);
    assert_eq!(refused.message, "user 'app' lacks the permission 'produce' on topic 't'");
    set(some_users("another password"));
    assert_eq!(permit.holds().expect_err("another password").reason(), Reason::NotLoggedIn);
    assert!(by_certificate.check(Operation::Consume, topic).is_ok());
    assert!(call(&gate, &encrypted(None), path, Some(RIGHT)).is_err(), "what was right is wrong now");
    let rules = vec![rule("ops", "", Operation::Admin)];
    set(Access::from_wire(v1::Access { since_index: 3, rules, ..v1::Access::default() }).expect("sound"));
    assert!(by_certificate.check(Operation::Consume, topic).is_err());
}

/// Another connection from the same address.
fn from_port(port: u16) -> Peer {
    Peer { address: Some(SocketAddr::from(([10, 0, 0, 1], port))), ..encrypted(None) }
}

/// A gate whose time stands still.
fn stopped(access: Access) -> Gate {
    let access = Arc::new(access);
    Gate::new(
        &Host { clock: crate::Clock::simulated(0), ..Host::real() },
        Arc::new(move || Arc::clone(&access)),
    )
}

#[tokio::test(start_paused = true)]
async fn beyond_the_limit_no_answer_tells_a_right_password_from_a_wrong_one() {
    let gate = stopped(some_users(PASSWORD));
    let (running, guessing) = (from_port(1), from_port(2));
    assert!(gate.log_in(&running, "app", PASSWORD).is_ok());
    for guess in 0..20 {
        let expected = if guess < 10 { LoginError::Wrong } else { LoginError::TooOften };
        assert_eq!(gate.log_in(&guessing, "app", "a wrong one"), Err(expected));
    }
    assert_eq!(gate.log_in(&guessing, "app", PASSWORD), Err(LoginError::TooOften), "although it is known");
    let answers = [RIGHT, WRONG].map(|header| {
        let refused = call(&gate, &guessing, "plimsoll.v1.Spu/Fetch", Some(header)).expect_err("not checked");
        ErrorDetail::from_status(&refused).expect("typed")
    });
    assert!(answers[0] == answers[1] && answers[0].retry_after_ms > 0, "{answers:?}");

    assert!(gate.log_in(&running, "app", PASSWORD).is_ok(), "a connection that is in goes on");
    for password in ["a wrong one", PASSWORD] {
        assert_eq!(gate.log_in(&running, "app", password), Err(LoginError::TooOften), "until it guesses");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outdated_password_delays_no_other_user_and_no_other_address() {
    let gate = stopped(some_users(PASSWORD));
    for port in 0..1000 {
        if gate.begin_proof(&from_port(port), "old") {
            gate.end_proof(&from_port(port), "old", false);
        }
    }
    assert_eq!(gate.log_in(&from_port(1), "old", PASSWORD), Err(LoginError::TooOften), "proofs count, too");
    assert!(gate.log_in(&from_port(1), "app", PASSWORD).is_ok());
    let elsewhere = Peer { address: Some("10.0.0.2:5".parse().expect("an address")), ..encrypted(None) };
    for _ in 0..50 {
        assert!(gate.begin_proof(&elsewhere, "old"), "right ones do not count");
        gate.end_proof(&elsewhere, "old", true);
    }
}

#[test]
fn the_audit_mode_serves_every_client_and_lists_what_no_rule_allows() {
    let audit = |wire| Access::from_wire(v1::Access { audit: true, ..wire }).expect("sound");
    let mut wire = some_users(PASSWORD).to_wire();
    let (gate, now) = gate(audit(wire.clone()));
    let app =
        call(&gate, &encrypted(None), "plimsoll.v1.Spu/Fetch", Some(RIGHT)).expect("the right password");
    for operation in [Operation::Consume, Operation::Produce, Operation::Produce] {
        assert_eq!(app.check(operation, Resource::Topic("t")), Ok(()));
    }
    assert!(call(&gate, &plain(), "plimsoll.v1.Metadata/Watch", None).is_ok());
    assert!(
        call(&gate, &plain(), "plimsoll.v1.Control/Register", None).is_err(),
        "servers need certificates"
    );
    assert!(call(&gate, &encrypted(None), "plimsoll.v1.Spu/Fetch", Some(WRONG)).is_err());
    let listed = || {
        let line = |one: v1::Denial| {
            format!("{} {:?} {} {} {}", one.user, one.operation(), one.topic, one.count, one.address)
        };
        app.denials().denials.into_iter().map(line).collect::<Vec<_>>()
    };
    assert_eq!(listed(), ["app Produce t 2 10.0.0.1:5", " Unspecified  1 10.0.0.1:5"]);
    wire.rules.push(rule("app", "t", Operation::Produce));
    *now.lock().expect("nobody panicked") = Arc::new(audit(wire));
    assert_eq!(listed(), [" Unspecified  1 10.0.0.1:5"], "a permission has settled the other one");
}

#[test]
fn a_stranger_has_few_open_calls() {
    let (gate, _) = gate(some_users(PASSWORD));
    let ask = |peer: &Peer| call(&gate, peer, "grpc.health.v1.Health/Watch", None);
    let mut open: Vec<Permit> = (0..100).map_while(|_| ask(&plain()).ok()).collect();
    assert_eq!(open.len(), usize::try_from(open_calls::CALLS_MAX).expect("few"));
    assert_eq!(ask(&plain()).expect_err("too many").code(), tonic::Code::ResourceExhausted);
    let other = Peer { address: Some("10.0.0.1:6".parse().expect("an address")), ..plain() };
    assert!(ask(&other).is_ok(), "another connection of the same client");
    open.pop();
    assert!(ask(&plain()).is_ok(), "a call has ended");
}

#[test]
fn a_server_that_has_just_started_asks_users_to_try_again() {
    let (gate, _) = gate(Access::pending());
    let path = "plimsoll.v1.Spu/Fetch";
    for peer in [client("app"), encrypted(None)] {
        let refused = call(&gate, &peer, path, Some(RIGHT)).expect_err("not known yet");
        let detail = ErrorDetail::from_status(&refused).expect("typed");
        assert!(detail.retry_after_ms > 0 && detail.reason() == Reason::NoLeader, "{detail:?}");
    }
    assert!(call(&gate, &plain(), path, None).is_ok() && call(&gate, &server(), path, None).is_ok());
}

#[test]
fn only_a_trusted_proxy_names_a_browser_and_only_a_server_names_a_user() {
    let logins = v1::LoginSettings { trusted_proxies: vec!["10.1.0.0/16".to_owned()], ..Default::default() };
    let acls =
        vec![v1::Acl::from(v1::AccessRule::allowing("ann", [Operation::Describe])).at_host("10.9.9.9")];
    let wire = v1::Access { acls, logins: Some(Box::new(logins)), ..Default::default() };
    let (gate, _) = gate(Access::from_wire(wire).expect("sound"));
    let (ann, node) = (Certificate::Client("ann".to_owned()), Certificate::Server("node".to_owned()));
    for (certificate, from, expected) in [
        (&ann, "10.1.0.1:1", Some("ann 10.9.9.9:7")),
        (&ann, "10.2.0.1:1", None),
        (&ann, "[::ffff:10.9.9.9]:1", Some("ann 10.9.9.9:1")),
        (&node, "10.2.0.1:1", Some("eve ")),
    ] {
        let peer = Peer { address: from.parse().ok(), ..encrypted(Some(certificate.clone())) };
        let request = Request::get("/plimsoll.v1.Admin/ListEvents").extension(peer);
        // The second header has the user "eve".
        let request =
            request.header("plimsoll-forwarded-for", "10.9.9.9:7").header("plimsoll-actor-bin", "CgNldmU");
        let actor = gate.admit(&request.body(()).expect("a request")).ok().map(|permit| permit.actor());
        assert_eq!(actor.map(|it| format!("{} {}", it.user, it.address)).as_deref(), expected, "{from}");
    }
}
