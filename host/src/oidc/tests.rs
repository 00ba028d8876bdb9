//! Tokens that the tests sign, and a provider on this machine.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use futures::future::join_all;
use http_body_util::Full;
use plimsoll_proto::v1::TokenIssuer;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::{Issuers, TokenError, TokenUser, check_issuer};
use crate::{Clock, Host};

const NOW_S: u64 = 1_800_000_000;

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).expect("a key")
}

/// It begins with keys that must not count.
fn key_set(key: u8) -> String {
    let jwk = |of: u8, purpose| {
        let x = BASE64.encode(pair(of).public_key());
        json!({"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "use": purpose, "x": x})
    };
    json!({"keys": [jwk(99, "enc"), {"kty": "oct", "kid": "1", "k": "YQ"}, {"kty": "new"}, jwk(key, "sig")]})
        .to_string()
}

fn signed(key: u8, header: &Value, claims: &Value) -> String {
    let text = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
    format!("{text}.{}", BASE64.encode(pair(key).sign(text.as_bytes())))
}

fn header(key_id: impl ToString) -> Value {
    json!({"alg": "EdDSA", "kid": key_id.to_string()})
}

fn claims(issuer: &str) -> Value {
    json!({"iss": issuer, "aud": ["other", "us"], "sub": "ann", "exp": NOW_S + 600, "realm": {"roles": ["ops"]}})
}

fn issuer(url: &str) -> TokenIssuer {
    let [url, audience, groups_claim, prefix] = [url, "us", "realm.roles", "sso:"].map(str::to_owned);
    TokenIssuer { url, audience, groups_claim, prefix, ..TokenIssuer::default() }
}

fn host() -> Host {
    Host { clock: Clock::simulated(NOW_S * 1000), ..Host::real() }
}

#[tokio::test(start_paused = true)]
async fn each_flaw_of_a_token_is_named() {
    let (issuers, all) = (Issuers::new(&host()), [TokenIssuer { keys: key_set(1), ..issuer("a") }]);
    let check = |token: &str| issuers.check(&all, token).map(|(user, _)| user);
    let with = |name: &str, value: Value| {
        let mut claims = claims("a");
        claims[name] = value;
        claims.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
        signed(1, &header(1), &claims)
    };
    let ann = |seconds| {
        Ok(TokenUser {
            name: "sso:ann".into(),
            groups: vec!["sso:ops".into()],
            lifetime: Duration::from_secs(seconds),
        })
    };
    for (token, expected) in [
        (with("aud", json!("us")), ann(600)),
        (with("fill", json!("x".repeat(10_000))), ann(600)),
        (with("exp", json!(NOW_S - 20)), ann(10)),
        (with("nbf", json!(NOW_S + 30)), ann(600)),
        (with("exp", json!(NOW_S - 30)), Err(TokenError::Expired)),
        (with("nbf", json!(NOW_S + 31)), Err(TokenError::Early)),
        (with("exp", Value::Null), Err(TokenError::Times)),
        (with("exp", json!("9999999999")), Err(TokenError::Times)),
        (with("iss", json!("b")), Err(TokenError::Issuer)),
        (with("aud", json!("other")), Err(TokenError::Audience)),
        (with("aud", Value::Null), Err(TokenError::Audience)),
        (with("sub", json!("*")), Err(TokenError::User)),
        (with("sub", json!("")), Err(TokenError::User)),
        (with("realm", json!({"roles": [7]})), Err(TokenError::Groups)),
        (with("fill", json!("x".repeat(12_000))), Err(TokenError::TooLong)),
        (signed(99, &header(1), &claims("a")), Err(TokenError::Signature)),
        (signed(2, &header(2), &claims("a")), Err(TokenError::Key)),
        (signed(1, &json!({"alg": "none"}), &claims("a")), Err(TokenError::Malformed)),
        (signed(1, &json!({"alg": "HS256", "kid": "1"}), &claims("a")), Err(TokenError::Malformed)),
        ("a.b".to_owned(), Err(TokenError::Malformed)),
    ] {
        assert_eq!(check(&token), expected, "{token:.400}");
    }
    assert!(
        check_issuer(&issuer("http://sso.example")).is_err()
            && check_issuer(&issuer("https://sso.example")).is_ok()
    );
}

#[tokio::test]
async fn keys_come_when_they_are_needed_and_outlast_their_provider() {
    let host = host();
    let listener = host.network.bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    // The keys that the provider serves, and the number of fetches.
    let served = Arc::new(Mutex::new((String::new(), 0)));
    let (shown, endpoints) = (served.clone(), json!({"issuer": url, "jwks_uri": format!("{url}/keys")}));
    let pages = tower::service_fn(move |request: http::Request<_>| {
        let (mut shown, is_keys) = (shown.lock().expect("no panic"), request.uri().path() == "/keys");
        shown.1 += u32::from(is_keys);
        let body = Full::<bytes::Bytes>::from(if is_keys { shown.0.clone() } else { endpoints.to_string() });
        std::future::ready(Ok::<_, Infallible>(http::Response::new(body)))
    });
    let _provider = host.tasks.spawn("provider", crate::net::web::serve(listener, pages));
    let (issuers, all) = (Issuers::new(&host), [issuer(&url)]);
    for (what, keys, key, ids, expected) in [
        ("down at the start", String::new(), 1, vec![1], Err(TokenError::NoKeys)),
        ("up", key_set(1), 1, vec![1; 10], Ok(())),
        ("unknown keys", key_set(1), 1, (2..1002).collect(), Err(TokenError::Key)),
        ("a new key at once", key_set(2), 2, vec![2; 10], Ok(())),
        ("down, so it may be good", String::new(), 1, vec![1], Err(TokenError::NoKeys)),
        ("down, but known", String::new(), 2, vec![2], Ok(())),
    ] {
        *served.lock().expect("no panic") = (keys, 0);
        let tokens: Vec<String> = ids.iter().map(|id| signed(key, &header(id), &claims(&url))).collect();
        join_all(tokens.iter().filter_map(|token| issuers.keys_for(&all, token))).await;
        assert_eq!(issuers.check(&all, &tokens[0]).map(drop), expected, "{what}");
        assert!(served.lock().expect("no panic").1 <= 1, "{what}");
    }
}
