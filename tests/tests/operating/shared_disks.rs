//! `plimsoll doctor` names volumes that share a filesystem, and no others.

use plimsoll_tests::{Layout, LocalCluster, Scratch, skip};

#[tokio::test]
async fn each_tmpfs_is_a_filesystem_of_its_own() {
    if let Err(error) = Scratch::new().expect("a folder").tmpfs("probe", 1 << 20) {
        return skip("each_tmpfs_is_a_filesystem_of_its_own", &error);
    }
    let is_warned = async |disk_bytes| {
        let mut cluster =
            LocalCluster::start(Layout { controllers: 1, spus: 2, disk_bytes }).expect("starts");
        cluster.online().await.expect("online");
        let ended = cluster.command(&["doctor"]).await.expect("it runs");
        assert!(ended.stdout.contains("spu 2"), "{ended:?}");
        ended.stdout.contains("are on one filesystem")
    };
    assert_eq!(tokio::join!(is_warned(Some(64 << 20)), is_warned(None)), (false, true));
}
