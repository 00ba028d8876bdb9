//! Users, and the client's side of a login, for tests and fuzzing.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use plimsoll_proto::access::{Access, Credential, ITERATIONS, Mechanism, Verifier};
use plimsoll_proto::v1;

/// A user with a password for SCRAM-SHA-256, as the controllers keep it.
pub(crate) fn user_with(name: &str, password: &str, salt: &[u8]) -> v1::User {
    let salted = Mechanism::Sha256.salted_password(password, salt, ITERATIONS);
    let credential = Credential::of_salted(Mechanism::Sha256, salt, ITERATIONS.get(), &salted);
    Verifier::of(credential).expect("a sound credential").to_wire(name)
}

/// Users and rules.
pub(crate) fn access(users: Vec<v1::User>, rules: Vec<v1::AccessRule>) -> Arc<Access> {
    let wire = v1::Access {
        since_index: 1,
        users,
        rules,
        decoy_secret: vec![9; 32].into(),
        audit: false,
        ..Default::default()
    };
    Arc::new(Access::from_wire(wire).expect("sound users and rules"))
}

/// As [`prove_by`], with SCRAM-SHA-256.
pub(crate) fn prove(first: &str, answer: &str, password: &str) -> String {
    prove_by(Mechanism::Sha256, first, answer, password)
}

/// The second message of a client, for its own first message and the answer to that.
pub(crate) fn prove_by(mechanism: Mechanism, first: &str, answer: &str, password: &str) -> String {
    let field =
        |key: &str| answer.split(',').find_map(|part| part.strip_prefix(key)).expect("a whole answer");
    let salt = BASE64_STANDARD.decode(field("s=")).expect("base64");
    let iterations = field("i=").parse().expect("a number");
    let text = format!("c=biws,r={}", field("r="));
    let exchange = format!("{},{answer},{text}", first.trim_start_matches("n,,"));
    let proof =
        mechanism.client_proof(&mechanism.salted_password(password, &salt, iterations), exchange.as_bytes());
    format!("{text},p={}", BASE64_STANDARD.encode(proof))
}
