//! Programs written for the last release must still compile and behave as before. They are copies of the
//! examples of that time. Never edit them.

use super::{TOPIC, cluster};

#[path = "../../../tests/compat/programs/consumer_group.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod consumer_group;
#[path = "../../../tests/compat/programs/exactly_once.rs"]
#[allow(dead_code, reason = "that it compiles is enough; the example of today runs")]
mod exactly_once;
#[path = "../../../tests/compat/programs/first_steps.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod first_steps;
#[path = "../../../tests/compat/programs/full_disk.rs"]
#[allow(dead_code, reason = "that it compiles is enough; the example of today runs on a full disk")]
mod full_disk;
#[path = "../../../tests/compat/programs/producer.rs"]
#[allow(dead_code, reason = "its main is for people")]
mod producer;
#[path = "../../../tests/compat/programs/worker.rs"]
#[allow(dead_code, reason = "that it compiles is enough; the example of today runs")]
mod worker;

#[tokio::test]
async fn programs_of_the_last_release_go_on_working() {
    let Some((cluster, _client)) = cluster(1, 3).await else { return };
    let at = cluster.controller_addresses();
    assert_eq!(first_steps::run(at.clone()).await.expect("no error"), 3);
    assert_eq!(producer::run(at.clone(), TOPIC, 500).await.expect("no error"), 500);
    assert_eq!(consumer_group::run(at, "billing", TOPIC, 500).await.expect("no error"), 500);
}
