//! `plimsoll cluster wait` and `plimsoll cluster take-turn`, as hooks of an orchestrator call them.

use futures::future::join_all;
use plimsoll_tests::{Ended, Layout, LocalCluster};

use super::old_copies::stop;
use super::{create, json, refused};

async fn take_turn(cluster: &LocalCluster, server: &str, more: &[&str]) -> Ended {
    cluster.command(&[&["cluster", "take-turn", "--server", server], more].concat()).await.expect("it runs")
}

#[tokio::test]
async fn of_servers_that_ask_together_one_may_stop_and_the_others_wait_for_it() {
    let mut cluster =
        LocalCluster::start(Layout { controllers: 1, spus: 3, disk_bytes: None }).expect("starts");
    assert_eq!(json(&cluster, &["cluster", "wait", "--spus", "3"]).await["spus_online"], 3);
    let too_many =
        cluster.command(&["cluster", "wait", "--spus", "4", "--for", "1ms"]).await.expect("it runs");
    refused(&too_many, 124, "3 of 4 storage nodes");
    let client = cluster.online().await.expect("online");
    create(&client, "t", 3, 3).await;
    let nodes = [1, 2, 3].map(|id| cluster.spu_address(id).to_owned());

    assert_eq!(take_turn(&cluster, &nodes[0], &["--dry-run", "--wait", "40s"]).await.code, Some(0));
    assert_eq!(take_turn(&cluster, "unknown.invalid:7011", &[]).await.code, Some(0));
    assert_eq!(client.admin().maintenance().await.expect("listed"), [], "neither took a turn");

    let answers = join_all(nodes.iter().map(|node| take_turn(&cluster, node, &[]))).await;
    let granted: Vec<_> = (1..).zip(&answers).filter(|(_, answer)| answer.code == Some(0)).collect();
    let [(first, _)] = granted[..] else { panic!("{answers:?}") };
    let (own, next) = (cluster.spu_address(first).to_owned(), cluster.spu_address(first % 3 + 1).to_owned());
    refused(&take_turn(&cluster, &next, &[]).await, 1, &format!("turn to stop: {own}"));

    stop(cluster.spu(first)).await;
    refused(&take_turn(&cluster, &next, &["--wait", "1ms"]).await, 124, &format!("spu {first} is"));

    cluster.controller(1).kill();
    assert_eq!(take_turn(&cluster, &next, &["--wait", "1h", "--timeout", "2s"]).await.code, Some(3));
}
