//! Users who log in with a password, on a cluster of the test kit with encrypted connections.

use std::error::Error;
use std::time::Duration;

use plimsoll_client::testkit::{TestCluster, TestkitError};
use plimsoll_client::{AccessRule, Client, Operation, Record, StartAt, TlsFiles, TopicConfig};

use super::{TOPIC, all_led, next};

const PASSWORD: &str = "correct horse";

fn rule(user: &str, topic: &str, allow: &[Operation]) -> AccessRule {
    AccessRule {
        user: user.to_owned(),
        topic: topic.to_owned(),
        allow: allow.iter().map(|operation| i32::from(*operation)).collect(),
        ..AccessRule::default()
    }
}

async fn write(client: &Client) -> Result<(), Box<dyn Error>> {
    let producer = client.producer(TOPIC).build().await?;
    producer.send(Record::new("hello")).await?.await?;
    Ok(())
}

#[tokio::test]
async fn a_user_logs_in_with_a_password_and_does_what_is_permitted() {
    let cluster = match TestCluster::builder().no_rebalance().tls().start().await {
        Ok(cluster) => cluster,
        Err(error @ TestkitError::NoBinary) => {
            println!("SKIPPED users: {error}");
            return;
        }
        Err(error) => panic!("{error}"),
    };
    let admin = cluster.client().admin();
    let config = TopicConfig { partitions: 1, replicas: 1, min_in_sync: 1, ..Default::default() };
    admin.create_topic(TOPIC, config).await.expect("a topic");
    assert!(all_led(cluster.client()).await, "the partition has a leader");

    let refused = admin.set_user("ops", PASSWORD, true).await.expect_err("it would lock the caller out");
    assert!(refused.to_string().contains("--user me --allow admin"), "{refused}");
    admin.add_permission(rule("me", "", &[Operation::Admin])).await.expect("permissions are on");
    admin.set_user("app", PASSWORD, false).await.expect("a user");
    let allowed = rule("app", TOPIC, &[Operation::Produce, Operation::Consume]);
    admin.add_permission(allowed).await.expect("a permission");

    let ca = cluster.tls_files().expect("connections are encrypted").ca;
    let user = |password: &str| {
        let settings = Client::builder().controllers(cluster.controller_addresses());
        settings.connect_timeout(Duration::from_secs(5)).tls(TlsFiles::new(&ca)).credentials("app", password)
    };
    let app = user(PASSWORD).build().await.expect("the right password");
    write(&app).await.expect("the node knows the user as soon as it is created");
    let mut consumer = app.consumer(TOPIC).start(StartAt::Earliest).build().await.expect("a consumer");
    assert_eq!(next(&mut consumer).await, "hello");
    let refused = app.admin().delete_topic(TOPIC).await.expect_err("no permission");
    assert!(refused.to_string().contains("user 'app' lacks the permission 'delete'"), "{refused}");
    assert!(user("wrong horse").build().await.is_err());
}
