//! `plimsoll cluster wait --up-to-date`.

use plimsoll_tests::{Layout, LocalCluster};

#[tokio::test]
async fn the_wait_ends_only_when_every_node_has_confirmed() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::start(Layout { controllers: 1, spus: 2, disk_bytes: None })?;
    cluster.online().await?;
    let wait = |limit| ["cluster", "wait", "--spus", "2", "--up-to-date", "--for", limit];

    cluster.spu(2).pause();
    let ended = cluster.command(&wait("1s")).await?;
    // On a busy machine, the node may be suspect by now.
    let reasons = ["storage node 2 has not confirmed", "1 of 2 storage nodes are online"];
    assert!(ended.code == Some(124) && reasons.iter().any(|why| ended.stderr.contains(why)), "{ended:?}");

    cluster.spu(2).go_on();
    let ended = cluster.command(&wait("30s")).await?;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    Ok(())
}
