//! The SDK with tokens that end while it works.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use plimsoll_client::{Client, LoginSettings, Record, StartAt, Token, TokenIssuer};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::json;

use super::cluster::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_with_requests_in_flight_outlives_its_tokens() -> anyhow::Result<()> {
    let (cluster, key) = (Cluster::start().await, KeyPair::generate_for(&rcgen::PKCS_ED25519)?);
    let (clock, settings) = (cluster.server().clock, Client::builder().controllers([&cluster.controller]));
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.public_key_raw())}]});
    let issuer =
        TokenIssuer { url: "a".into(), audience: "b".into(), keys: keys.to_string(), ..Default::default() };
    let server = settings.clone().host(cluster.server()).build().await?;
    let logins = LoginSettings { issuers: vec![issuer], ..Default::default() };
    server.admin().set_logins(LoginSettings::default(), logins, false).await?;
    let for_a_second = || {
        let claims = json!({"iss": "a", "aud": "b", "sub": "ann", "exp": (clock.wall_ms() + 1200) / 1000});
        let text = [json!({"alg": "EdDSA"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
        format!("{text}.{}", BASE64.encode(key.sign(text.as_bytes()).expect("a signature")))
    };
    for (topic, is_framed) in [("framed", true), ("grpc", false)] {
        cluster.create(topic).await;
        // Afterwards the node knows the issuer, too.
        server.producer(topic).build().await?.send(Record::new("0")).await?.await?;
        let token = Token::new(&for_a_second())?;
        let client = settings
            .clone()
            .host(cluster.client(None))
            .token(token.clone())
            .framed(is_framed)
            .build()
            .await?;
        let mut reader = client.consumer(topic).start(StartAt::Earliest).read_committed().build().await?;
        let mut producer = client.transactional_producer(topic).build().await?;
        for number in 1..1000 {
            producer.send(topic, Record::new(number.to_string())).await?;
            token.replace(&for_a_second())?;
            clock.sleep(Duration::from_millis(3)).await;
        }
        producer.commit().await?;
        for number in 0..1000 {
            assert_eq!(reader.next().await.expect("a record")?.value, Some(number.to_string().into()));
        }
    }
    cluster.stop().await;
    Ok(())
}
