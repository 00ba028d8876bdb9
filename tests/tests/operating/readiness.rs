//! `/readyz` and `plimsoll cluster upgrade --check --spu` in a rolling restart.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_host::Clock;
use plimsoll_proto::v1::SpuState;
use plimsoll_spu::replica::Lease;
use plimsoll_tests::{Layout, LocalCluster, eventually};

use super::old_copies::stop;
use super::recorded::Recorded;
use super::{PATIENCE, create, json, limit, refused};

/// Asks the latest run of the node with this log.
fn readyz(log: &Path) -> anyhow::Result<String> {
    let log = std::fs::read_to_string(log)?;
    let (_, rest) = log.rsplit_once("health are at http://").context("no endpoint yet")?;
    let mut stream = std::net::TcpStream::connect(rest.split_whitespace().next().context("an address")?)?;
    write!(stream, "GET /readyz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

async fn ready(cluster: &mut LocalCluster, spu: u32) {
    let log = cluster.spu(spu).log().to_owned();
    let ready = eventually(limit(), "the node is ready", || async {
        let answer = readyz(&log)?;
        ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        Ok(())
    });
    ready.await.expect("ready");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_node_is_ready_when_it_has_caught_up_and_stays_so_with_a_full_disk_or_without_controllers() {
        let layout = Layout { controllers: 1, spus: 3, disk_bytes: None };
        let mut cluster =
            LocalCluster::start_with(layout, &[], &["--http-listen", "127.0.0.1:0"]).expect("starts");
        let client = cluster.online().await.expect("online");
        create(&client, "t", 3, 3).await;
        let records = Recorded::of(&client, "t").await;
        stop(cluster.spu(1)).await;
        records.produce(0, 100).await;
        let check = ["cluster", "upgrade", "--check"];
        let waits = cluster.command(&[&check[..], &["--spu", "2"]].concat()).await.expect("it runs");
        assert!(waits.code == Some(1) && waits.stdout.contains("spu 1 is"), "{waits:?}");
        refused(
            &cluster.command(&[&check[..], &["--spu", "9"]].concat()).await.expect("it runs"),
            4,
            "node 9",
        );

        cluster.spu(1).start().expect("starts");
        ready(&mut cluster, 1).await;
        let status = client.admin().cluster_status().await.expect("led");
        assert!(status.spus.iter().flat_map(|spu| &spu.info).all(|info| info.state() == SpuState::Online));
        let topic = client.admin().describe_topic("t").await.expect("there");
        assert!(topic.partitions.iter().all(|partition| partition.in_sync.contains(&1)), "{topic:?}");

        json(&cluster, &["disk", "drill", "--spu", "3", "--ttl", "10min"]).await;
        let has_left = client.wait_metadata(PATIENCE, |image| {
            let partitions = &image.topic_by_name("t").expect("there").partitions;
            partitions.iter().all(|partition| !partition.in_sync.contains(&3))
        });
        assert!(has_left.await);
        ready(&mut cluster, 3).await;
        assert_eq!(cluster.command(&check).await.expect("it runs").code, Some(1));
        for (spu, warnings) in [("3", 0), ("2", 1)] {
            let answer = json(&cluster, &[&check[..], &["--spu", spu, "--wait", "40s"]].concat()).await;
            assert_eq!(answer["warnings"].as_array().map(Vec::len), Some(warnings), "{answer}");
        }

        cluster.controller(1).kill();
        let log = cluster.spu(1).log().to_owned();
        let clock = Clock::real();
        let lease_ended = clock.now() + Lease::LENGTH + Duration::from_secs(1);
        while clock.now() < lease_ended {
            let answer = readyz(&log).expect("an answer");
            assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
            clock.sleep(Duration::from_millis(200)).await;
        }
    }
}
