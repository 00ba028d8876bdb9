//! A back-up is restored while the original cluster runs.

use std::path::Path;

use anyhow::ensure;
use plimsoll_host::process::{Server, find_binary, free_address};
use plimsoll_proto::ids::SpuId;
use plimsoll_tests::{Ended, Layout, LocalCluster, Scratch, eventually, run_to_end};
use serde_json::Value;

use super::controllers::copy;
use super::old_copies::stop;
use super::recorded::Recorded;
use super::{PATIENCE, create, json, limit, refused, started};

async fn restore(folder: &Path, names: &[&str], flags: &[&str]) -> Ended {
    let paths: Vec<String> = names.iter().map(|name| folder.join(name).display().to_string()).collect();
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    run_to_end(&[&["cluster", "restore", "-o", "json"], &paths[..], flags].concat(), "")
        .await
        .expect("it runs")
}

fn restored(ended: &Ended) -> Value {
    assert_eq!(ended.code, Some(0), "{ended:?}");
    serde_json::from_str(&ended.stdout).expect("JSON")
}

/// Starts node 1 on a copy of its directory, with the controllers of the original cluster.
fn start_copy(cluster: &LocalCluster, name: &str, flags: &[&str]) -> Server {
    let (root, listen) = (cluster.scratch().root(), free_address().expect("a port"));
    let data = root.join("backup").display().to_string();
    let run = ["spu", "run", "--id", "1", "--data-dir", &data, "--listen", &listen, "--byte-limit", "256MiB"];
    let server = Server::new(name, &find_binary().expect("built"), run, root.join(format!("{name}.log")));
    let mut server = server.with(cluster.members()).with(flags);
    server.start().expect("starts");
    server
}

async fn is_refused(mut copy: Server, words: &str) {
    let told = eventually(limit(), words, || async {
        let log = std::fs::read_to_string(copy.log())?;
        assert!(!log.contains("has registered"), "{log}");
        ensure!(log.contains(words), "{log}");
        Ok(())
    });
    told.await.expect("refused");
    stop(&mut copy).await;
}

#[tokio::test]
async fn a_copy_without_the_command_does_not_take_the_place_of_its_node() {
    let (mut cluster, client) = started(1, 1).await;
    create(&client, "t", 1, 1).await;
    let records = Recorded::of(&client, "t").await;
    records.produce(0, 100).await;
    stop(cluster.spu(1)).await;
    copy(cluster.data(1), &cluster.scratch().root().join("backup"));
    cluster.spu(1).start().expect("starts");
    records.produce(100, 100).await;
    let address = cluster.spu_address(1).to_owned();

    // The configuration is restored, too.
    is_refused(start_copy(&cluster, "twin", &["--advertise", &address]), "another process runs as SPU 1")
        .await;
    stop(cluster.spu(1)).await;
    is_refused(start_copy(&cluster, "elsewhere", &[]), &format!("--moved-from {address}")).await;
    cluster.spu(1).start().expect("starts");
    assert_eq!(records.consume().await, (0..200).collect::<Vec<u32>>());

    stop(cluster.spu(1)).await;
    let _moved = start_copy(&cluster, "confirmed", &["--moved-from", &address]);
    assert!(client.wait_metadata(PATIENCE, |image| image.address(SpuId(1)) != Some(address.as_str())).await);
}

mod long {
    use super::*;

    /// Two controllers join later, so the cluster itself stores the addresses of the controllers.
    #[tokio::test]
    async fn a_restored_copy_is_a_cluster_of_its_own() {
        let (mut original, client) = started(1, 2).await;
        for _ in 0..2 {
            let joining = original.start_joining_controller().expect("it starts");
            let added = eventually(limit(), "it joins", || async {
                let ended = original.command(&["controller", "add", &joining]).await?;
                ensure!(ended.code == Some(0), "{}", ended.stderr);
                Ok(())
            });
            added.await.expect("added");
        }
        create(&client, "t", 2, 2).await;
        let records = Recorded::of(&client, "t").await;
        records.produce(0, 100).await;
        refused(&restore(original.scratch().root(), &["spu-1"], &[]).await, 5, "a server runs on");

        // Controller 3 stops first, so the journals of the back-up end at different entries.
        stop(original.controller(3)).await;
        for id in [1, 2] {
            stop(original.spu(id)).await;
        }
        for id in [1, 2] {
            stop(original.controller(id)).await;
        }
        let backup = Scratch::new().expect("a folder");
        for name in ["controller-1", "controller-2", "controller-3", "spu-1", "spu-2"] {
            copy(&original.scratch().root().join(name), &backup.root().join(name));
        }
        (1..=3).for_each(|id| original.controller(id).start().expect("starts"));
        (1..=2).for_each(|id| original.spu(id).start().expect("starts"));
        records.produce(100, 100).await;

        // The first machine picks the id. A mistake or a dry run changes nothing.
        let (folder, former) = (backup.root(), client.cluster_id().to_string());
        refused(&restore(folder, &["spu-1", "spu-9"], &[]).await, 4, "no data directory");
        restored(&restore(folder, &[""], &["--dry-run"]).await);
        let first = restored(&restore(folder, &["controller-1", "spu-1"], &[]).await);
        assert_eq!(first["former_cluster_id"], former);
        let id = first["cluster_id"].as_str().expect("an id");
        refused(&restore(folder, &[""], &[]).await, 5, "--new-id");
        assert_eq!(restored(&restore(folder, &[""], &["--new-id", id]).await)["former_cluster_id"], former);

        // Before its nodes start, the copy must not send its clients to those of the original.
        let layout = Layout { controllers: 3, spus: 0, disk_bytes: None };
        let mut rehearsal = LocalCluster::start_in(backup, layout, &[], &[]).expect("the controllers start");
        let early = rehearsal.online().await.expect("they answer");
        assert_eq!(early.cluster_id().to_string(), id);
        assert_eq!([1, 2].map(|spu| early.spu_address(SpuId(spu))), [None, None]);
        let shown = json(&rehearsal, &["cluster", "status"]).await.to_string();
        assert!(original.controller_addresses().iter().all(|address| !shown.contains(address)), "{shown}");

        let backup = rehearsal.stop().await.expect("they stop");
        let mut rehearsal =
            LocalCluster::start_in(backup, Layout { spus: 2, ..layout }, &[], &[]).expect("all start");
        let of_copy = rehearsal.online().await.expect("online");
        let copied = Recorded::of(&of_copy, "t").await;
        copied.produce(500, 10).await;
        assert_eq!(copied.consume().await, (0..100).chain(500..510).collect::<Vec<u32>>());
        assert_eq!(records.consume().await, (0..200).collect::<Vec<u32>>());
        records.judge().await;
    }
}
