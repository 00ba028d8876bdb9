//! The rules and routes in `deploy`, together: each fault gives exactly one notification and one resolution. The
//! controllers also send their own alerts to the same Alertmanager.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use plimsoll_client::{Client, Record, TopicConfig};
use plimsoll_host::Host;
use plimsoll_host::process::{Certificates, Server, find_binary};
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually, skip};

use super::alertmanager::program;
use super::endpoint::{addresses, endpoint};
use super::monitoring::{Monitoring, PROMETHEUS};
use super::{PATIENCE, leader, once, prove, seconds, started};

const DISK_FULL: &str = "PlimsollDiskFull";
const SPU_OFFLINE: &str = "PlimsollSpuOffline";
const NO_QUORUM: &str = "PlimsollNoQuorum";
const CONTROLLER_DOWN: &str = "PlimsollControllerDown";
const CONTROLLER_DISK: &str = "PlimsollControllerDisk";
const RECORDS_LOST: &str = "PlimsollRecordsLost";

async fn with_prometheus(case: &str, run: impl AsyncFnOnce(Host, Scratch) -> anyhow::Result<String>) {
    match program(&PROMETHEUS) {
        Ok(_) => prove(case, run).await,
        Err(reason) => skip(&format!("alerts-{case}"), &reason),
    }
}

/// Adds words before the command of a server, for its next start.
fn behind(server: &mut Server, words: &[&str]) {
    let nothing = Server::new("", Path::new(""), [""; 0], PathBuf::new());
    *server = std::mem::replace(server, nothing).behind(words);
}

/// Starts a cluster that notifies the Alertmanager. Each server keeps its endpoint over restarts.
async fn watched(
    host: &Host,
    scratch: Scratch,
    layout: Layout,
) -> anyhow::Result<(Monitoring, LocalCluster, Client)> {
    let mut monitoring = Monitoring::start(host, &scratch).await?;
    let flags = ["--alertmanager", &monitoring.manager.url, "--pending-for", "2s"];
    let mut cluster = LocalCluster::start_in(scratch, layout, &flags, &[])?;
    let restart = |server: &mut Server| -> anyhow::Result<()> {
        server.kill();
        behind(
            server,
            &["env", &format!("PLIMSOLL_HTTP_LISTEN={}", plimsoll_host::process::free_address()?)],
        );
        Ok(server.start()?)
    };
    (1..=layout.controllers).try_for_each(|id| restart(cluster.controller(id)))?;
    (1..=layout.spus).try_for_each(|id| restart(cluster.spu(id)))?;
    let client = cluster.online().await?;
    monitoring.scrape(&addresses(&mut cluster, layout).await?, None).await?;
    Ok((monitoring, cluster, client))
}

async fn run(cluster: &LocalCluster, arguments: &[&str]) -> anyhow::Result<()> {
    let ended = cluster.command(arguments).await?;
    ensure!(ended.code == Some(0), "{arguments:?}: {}{}", ended.stdout, ended.stderr);
    Ok(())
}

/// Checks everything that the pager and the tickets got, after every late alert had its time.
async fn judged(monitoring: &Monitoring, pages: &[&str], tickets: &[&str]) -> anyhow::Result<String> {
    monitoring.outlast().await;
    for (receiver, names) in [(&monitoring.pager, pages), (&monitoring.tickets, tickets)] {
        let mut wanted: Vec<_> = names.iter().flat_map(|name| once(name)).collect();
        let mut told = receiver.told();
        // The order of each alert's own notifications stays.
        wanted.sort_by_key(|(name, _)| name.clone());
        told.sort_by_key(|(name, _)| name.clone());
        ensure!(told == wanted, "{:?}", receiver.told());
    }
    Ok(format!("pages={} tickets={}", pages.len(), tickets.len()))
}

/// Removes a segment of the topic `lossy`, which has one copy, and lets a consumer find that out.
#[expect(clippy::disallowed_methods, reason = "a file that fsck takes away")]
async fn lose_records(cluster: &LocalCluster, client: &Client) -> anyhow::Result<()> {
    let sizes = ["--segment-bytes", "64KiB", "--batch-bytes-max", "16KiB"];
    run(cluster, &[&["topic", "create", "lossy", "--replicas", "1"], &sizes[..]].concat()).await?;
    let producer = client.producer("lossy").build().await?;
    for _ in 0..40 {
        producer.send(Record::new("x".repeat(8000))).await?.await?;
    }
    let within =
        |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = (1..=3).flat_map(|id| within(cluster.data(id).join("partitions"))).flat_map(within);
    let logs = logs.filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    // No other topic has records.
    let later = logs.filter_map(|path| Some((path.file_stem()?.to_str()?.parse::<u64>().ok()?, path)));
    let (_, second) = later.filter(|(base, _)| *base > 0).min().context("the topic has one segment")?;
    std::fs::remove_file(second)?;
    cluster.command(&["consume", "lossy", "--until-end", "--format", "%o"]).await.map(drop)
}

mod long_proof {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_full_disk_a_dead_node_and_lost_records_each_page_once() {
        with_prometheus("one-page-nodes", async |host: Host, scratch: Scratch| {
            let layout = Layout { controllers: 1, spus: 3, disk_bytes: None };
            let (monitoring, mut cluster, client) = watched(&host, scratch, layout).await?;
            // A fault of one node leaves partitions with too few in-sync replicas, and some without a leader.
            let admin = client.admin().timeout(seconds(60));
            let many = TopicConfig { partitions: 120, replicas: 3, min_in_sync: 3, ..Default::default() };
            admin.create_topic("many", many).await?;
            admin
                .create_topic("single", TopicConfig { partitions: 3, replicas: 1, ..Default::default() })
                .await?;

            run(&cluster, &["disk", "drill", "--spu", "1", "--level", "read-only", "--ttl", "10min"]).await?;
            monitoring.settles_at(&[DISK_FULL]).await?;
            monitoring.outlast().await;
            run(&cluster, &["disk", "drill", "--spu", "1", "--end"]).await?;
            monitoring.settles_at(&[]).await?;

            cluster.spu(2).kill();
            monitoring.settles_at(&[SPU_OFFLINE]).await?;
            monitoring.outlast().await;
            cluster.spu(2).start()?;
            monitoring.settles_at(&[]).await?;

            lose_records(&cluster, &client).await?;
            monitoring.settles_at(&[RECORDS_LOST]).await?;
            admin.delete_topic("lossy").await?;
            monitoring.settles_at(&[]).await?;
            judged(&monitoring, &[DISK_FULL, SPU_OFFLINE, RECORDS_LOST], &[]).await
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_dead_controller_its_disk_and_lost_quorum_each_notify_once() {
        with_prometheus("one-page-controllers", async |host: Host, scratch: Scratch| {
            let layout = Layout { controllers: 3, spus: 1, disk_bytes: None };
            let (monitoring, mut cluster, client) = watched(&host, scratch, layout).await?;
            let led = leader(&client).await?;
            cluster.controller(led).kill();
            monitoring.settles_at(&[CONTROLLER_DOWN]).await?;
            monitoring.outlast().await;
            // It returns with a disk that counts as full.
            behind(cluster.controller(led), &["env", "PLIMSOLL_DISK_FULL_BYTES=1000TiB"]);
            cluster.controller(led).start()?;
            monitoring.settles_at(&[CONTROLLER_DISK]).await?;

            let other = led % 3 + 1;
            [led, other].into_iter().for_each(|id| cluster.controller(id).kill());
            monitoring.settles_at(&[CONTROLLER_DISK, NO_QUORUM]).await?;
            monitoring.outlast().await;
            behind(cluster.controller(led), &["env", "-u", "PLIMSOLL_DISK_FULL_BYTES"]);
            [led, other].into_iter().try_for_each(|id| cluster.controller(id).start())?;
            monitoring.settles_at(&[]).await?;
            judged(&monitoring, &[CONTROLLER_DOWN, NO_QUORUM], &[CONTROLLER_DISK]).await
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn dead_controllers_page_once_and_resolve_nothing() {
        with_prometheus("one-page-silence", async |host: Host, scratch: Scratch| {
            let layout = Layout { controllers: 1, spus: 2, disk_bytes: None };
            let (monitoring, mut cluster, _client) = watched(&host, scratch, layout).await?;
            cluster.spu(2).kill();
            monitoring.settles_at(&[SPU_OFFLINE]).await?;
            cluster.controller(1).kill();
            monitoring.settles_at(&[NO_QUORUM, SPU_OFFLINE]).await?;
            monitoring.outlast().await;
            monitoring.settles_at(&[NO_QUORUM, SPU_OFFLINE]).await?;
            cluster.controller(1).start()?;
            monitoring.settles_at(&[SPU_OFFLINE]).await?;
            cluster.spu(2).start()?;
            monitoring.settles_at(&[]).await?;
            judged(&monitoring, &[SPU_OFFLINE, NO_QUORUM], &[]).await
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn without_prometheus_the_controllers_page_once_and_their_death_resolves_nothing() {
        prove("one-page-direct", async |host: Host, scratch: Scratch| {
            let monitoring = Monitoring::start(&host, &scratch).await?;
            let timings = ["--pending-for", "2s", "--resend-every", "4s", "--notify-timeout", "280ms"];
            let flags = [&timings[..], &["--alertmanager", &monitoring.manager.url]].concat();
            let (mut cluster, _client) = started(scratch, (1, 1), &flags).await?;
            let told = async |count: usize| {
                eventually(PATIENCE, "a notification", || async {
                    ensure!(monitoring.pager.told().len() == count, "{:?}", monitoring.pager.told());
                    ensure!(monitoring.watchdog.beats() > 0, "the watchdog does not arrive");
                    Ok(())
                })
                .await
            };
            cluster.spu(1).kill();
            told(1).await?;
            cluster.controller(1).kill();
            // The watchdog expires in this time.
            monitoring.outlast().await;
            told(1).await?;
            cluster.controller(1).start()?;
            cluster.spu(1).start()?;
            told(2).await?;
            judged(&monitoring, &["SPU_OFFLINE"], &[]).await
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_example_of_prometheus_scrapes_a_server_with_tls() {
        with_prometheus("scrape-tls", async |host: Host, scratch: Scratch| {
            let (binary, data) = (find_binary()?, scratch.folder("data")?);
            let files = Certificates::make(&binary, &scratch.folder("certs")?, &[])?.server();
            let tls = [
                ("--tls-ca", Some(&files.ca)),
                ("--tls-cert", files.cert.as_ref()),
                ("--tls-key", files.key.as_ref()),
            ];
            let paths = tls.into_iter().chain([("--data-dir", Some(&data))]);
            let paths = paths.filter_map(|(flag, path)| Some(format!("{flag}={}", path?.display())));
            let mut server =
                Server::new("standalone", &binary, ["standalone"], scratch.root().join("server.log"))
                    .with(paths);
            for flag in ["--listen", "--spu-listen", "--kafka-listen", "--http-listen"] {
                server = server.with([flag, &plimsoll_host::process::free_address()?]);
            }
            server.start()?;
            let mut monitoring = Monitoring::start(&host, &scratch).await?;
            monitoring.scrape(&[endpoint(server.log()).await?], Some(&files.ca)).await?;
            Ok("targets=1".to_owned())
        })
        .await;
    }
}
