//! Servers that get other names or ports, with the steps from docs/tasks/change-an-address.md.

use plimsoll_tests::{Layout, LocalCluster, eventually};

use super::recorded::Recorded;
use super::{create, json, limit, started};

const LAYOUT: Layout = Layout { controllers: 3, spus: 3, disk_bytes: None };

mod long {
    use super::*;

    /// Tests two clusters. In the second one, controllers have joined later, so the cluster itself stores their
    /// addresses.
    #[tokio::test]
    async fn a_cluster_goes_on_at_other_addresses() {
        for joined in [false, true] {
            let (mut cluster, client) = started(if joined { 1 } else { 3 }, 3).await;
            if joined {
                for _ in 0..2 {
                    let joining = cluster.start_joining_controller().expect("it starts");
                    let added = eventually(limit(), "it joins", || async {
                        let ended = cluster.command(&["controller", "add", &joining]).await?;
                        anyhow::ensure!(ended.code == Some(0), "{}", ended.stderr);
                        Ok(())
                    });
                    added.await.expect("added");
                }
            }
            create(&client, "t", 3, 3).await;
            let recorded = Recorded::of(&client, "t").await;
            recorded.produce(0, 100).await;
            let before = (cluster.controller_addresses().to_vec(), cluster.spu_address(1).to_owned());
            drop(client);

            let folder = cluster.stop().await.expect("every server stops in order");
            let mut cluster = LocalCluster::start_in(folder, LAYOUT, &[], &[]).expect("the servers start");
            let client = cluster.online().await.expect("every node is online");
            assert_ne!(before.0, cluster.controller_addresses());
            let recorded = recorded.through(&client);
            recorded.produce(100, 100).await;
            assert_eq!(recorded.consume().await, (0..200).collect::<Vec<_>>());
            recorded.judge().await;

            // No command may show an old address.
            for command in [&["controller", "list"][..], &["spu", "list"], &["cluster", "status"]] {
                let shown = json(&cluster, command).await.to_string();
                for old in before.0.iter().chain([&before.1]) {
                    assert!(!shown.contains(old.as_str()), "{command:?} still names {old}: {shown}");
                }
            }
            // A client that knows one controller must learn the addresses of all others.
            let one = cluster.controller_addresses()[0].clone();
            let of_one =
                plimsoll_client::Client::builder().controllers([one]).build().await.expect("connected");
            let leader = client.admin().cluster_status().await.expect("led").leader;
            cluster.controller(u32::try_from(leader).expect("a small number")).kill();
            create(&of_one, "after-a-loss", 1, 3).await;
        }
    }
}
