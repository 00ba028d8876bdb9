//! Notifications of alerts: real processes, a real Prometheus and Alertmanager, and receivers that record. Times are
//! scaled.
//! `scripts/prove alerts` runs these tests with longer times and prints their figures.

mod alertmanager;
mod endpoint;
mod fake_nodes;
mod flood;
mod https;
mod lag;
mod monitoring;
mod new_address;
mod one_page;
mod recorder;
mod samples;

use std::collections::BTreeMap;
use std::time::Duration;

use alertmanager::Alertmanager;
use anyhow::{Context as _, ensure};
use fake_nodes::{FakeNodes, PATIENT, VOLUMES};
use plimsoll_client::{AddMaintenance, Client, Record, TopicConfig};
use plimsoll_host::{Host, Task};
use plimsoll_tests::{Layout, LocalCluster, Scratch, eventually, skip};
use recorder::Recorder;
use tokio::sync::RwLock;

const PATIENCE: Duration = Duration::from_secs(90);
const HOUR_MS: u64 = 3_600_000;

/// A case that is judged by the clock has the machine for itself. The others run beside each other.
static MACHINE: RwLock<()> = RwLock::const_new(());

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// True in `scripts/prove alerts` without `--quick`.
fn whole() -> bool {
    std::env::var_os("PLIMSOLL_PROVE_FULL").is_some()
}

/// True in `scripts/prove alerts`.
fn proves() -> bool {
    std::env::var_os("PLIMSOLL_PROVE_ALERTS").is_some()
}

/// Runs a case that is judged by the clock, alone. Beside other tests it would fail on a busy machine.
async fn prove_alone(case: &str, run: impl AsyncFnOnce(Host, Scratch) -> anyhow::Result<String>) {
    if !proves() {
        skip(&format!("alerts-{case}"), &"judged by the clock, only in scripts/prove alerts");
        return;
    }
    // Cases that begin meanwhile go first.
    let _alone = loop {
        match MACHINE.try_write() {
            Ok(alone) => break alone,
            Err(_) => plimsoll_host::Clock::real().sleep(Duration::from_millis(100)).await,
        }
    };
    judge(case, run).await;
}

/// Runs a case beside others.
async fn prove(case: &str, run: impl AsyncFnOnce(Host, Scratch) -> anyhow::Result<String>) {
    let _beside = MACHINE.read().await;
    judge(case, run).await;
}

/// Runs a case, unless this machine lacks an Alertmanager.
async fn judge(case: &str, run: impl AsyncFnOnce(Host, Scratch) -> anyhow::Result<String>) {
    if let Some(reason) = alertmanager::missing() {
        skip(&format!("alerts-{case}"), &reason);
        return;
    }
    let scratch = Scratch::new().expect("a folder");
    let (host, clock) = (Host::real(), plimsoll_host::Clock::real());
    let began = clock.now();
    match run(host, scratch).await {
        Ok(figures) => {
            let took = clock.now().saturating_sub(began).as_secs();
            println!("CASES alerts {case} cases=1 failed=0 {figures} case_seconds={took}");
        }
        Err(error) => panic!("{case}: {error:#}"),
    }
}

async fn started(
    scratch: Scratch,
    (controllers, spus): (u32, u32),
    flags: &[&str],
) -> anyhow::Result<(LocalCluster, Client)> {
    let layout = Layout { controllers, spus, disk_bytes: None };
    let mut cluster = LocalCluster::start_in(scratch, layout, flags, &[])?;
    let client = cluster.online().await?;
    Ok((cluster, client))
}

async fn leader(client: &Client) -> anyhow::Result<u32> {
    let find = || async {
        let leader = client.admin().timeout(seconds(2)).cluster_status().await?.leader;
        ensure!(leader > 0, "no controller leads");
        Ok(u32::try_from(leader)?)
    };
    eventually(PATIENCE, "a leading controller", find).await
}

/// Clients that go on sending, whatever fails.
async fn busy_clients(host: &Host, client: &Client, count: usize) -> anyhow::Result<Vec<Task>> {
    let config = TopicConfig { partitions: 4, replicas: 2, min_in_sync: 1, ..Default::default() };
    client.admin().create_topic("busy", config).await?;
    let mut tasks = Vec::new();
    for _ in 0..count {
        let (producer, clock) = (client.producer("busy").build().await?, host.clock.clone());
        tasks.push(host.tasks.spawn("client", async move {
            loop {
                drop(producer.send(Record::new("a record")).await);
                clock.sleep(Duration::from_millis(50)).await;
            }
        }));
    }
    Ok(tasks)
}

fn once(code: &str) -> Vec<(String, String)> {
    ["firing", "resolved"].map(|state| (code.to_owned(), state.to_owned())).to_vec()
}

/// Raises faults that a maintenance window holds back, so that all become due at the same moment.
async fn raise_together(nodes: &FakeNodes, client: &Client, count: u32) -> anyhow::Result<()> {
    let admin = client.admin();
    let window = admin.add_maintenance(AddMaintenance { for_ms: HOUR_MS, ..Default::default() }).await?;
    nodes.set_full(0..count, true).await?;
    admin.remove_maintenance(window.id).await?;
    Ok(())
}

async fn all_active(manager: &Alertmanager, count: u32) -> anyhow::Result<()> {
    eventually(PATIENCE, "all alerts", || async {
        let active = manager.active().await?.len();
        ensure!(active == usize::try_from(count)?, "{active} of {count} are active");
        Ok(())
    })
    .await
}

/// Longest time until an alert was repeated. An Alertmanager that has restarted lacks the alert for so long.
fn pause_ms(arrivals: &BTreeMap<String, Vec<u64>>) -> Option<u64> {
    arrivals.values().flat_map(|of_one| of_one.windows(2).map(|pair| pair[1].saturating_sub(pair[0]))).max()
}

/// Begin of each active alert.
async fn starts(manager: &Alertmanager) -> anyhow::Result<BTreeMap<String, String>> {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let active = manager.active().await?;
    Ok(active.iter().map(|alert| (text(&alert["labels"]["id"]), text(&alert["startsAt"]))).collect())
}

/// A volume that fills and recovers all the time, ten times as fast as in life.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fault_that_comes_and_goes_is_sent_but_not_each_time() {
    prove("flapping", async |host: Host, scratch: Scratch| {
        let hook = Recorder::start(&host, Duration::ZERO, None).await;
        let flags = [&PATIENT[..], &["--webhook", &hook.url, "--pending-for", "3s"]].concat();
        let (cluster, client) = started(scratch, (1, 0), &flags).await?;
        let nodes = FakeNodes::register(&host, &client, 1).await?;
        let changes = if whole() { 30 } else { 8 };
        for change in 0..changes {
            nodes.set_full(0..1, change % 2 == 0).await?;
            host.clock.sleep(seconds(2)).await;
        }
        let told = hook.told().len();
        ensure!((1..=3).contains(&told), "{:?}", hook.told());

        let tested = cluster.command(&["alert", "test"]).await?;
        ensure!(
            tested.code == Some(0) && tested.stdout.contains("200 OK"),
            "{}{}",
            tested.stdout,
            tested.stderr
        );
        ensure!(hook.told().last() == Some(&("TEST".to_owned(), "firing".to_owned())), "{:?}", hook.told());
        Ok(format!("changes={changes} notifications={told}"))
    })
    .await;
}

mod long_proof {
    use super::*;

    /// A node stands still, clients retry, and the leading controller is killed three times.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_lasting_fault_is_one_notification_and_one_end() {
        prove("lasting-fault", async |host: Host, scratch: Scratch| {
            let (mails, hook) = (
                Recorder::start(&host, Duration::ZERO, None).await,
                Recorder::start(&host, Duration::ZERO, None).await,
            );
            let manager = Alertmanager::start(&scratch.folder("am")?, Some(&mails.url)).await?;
            let flags = ["--alertmanager", &manager.url, "--webhook", &hook.url, "--pending-for", "2s"];
            let (mut cluster, client) = started(scratch, (3, 3), &flags).await?;
            let _clients = busy_clients(&host, &client, 20).await?;
            cluster.spu(3).pause();
            let count = |recorder: &Recorder, wanted: usize| {
                let told = recorder.told();
                if told.len() >= wanted { Ok(()) } else { Err(anyhow::anyhow!("{told:?}")) }
            };
            eventually(PATIENCE, "a notification", || async { count(&hook, 1).and(count(&mails, 1)) })
                .await?;
            for _ in 0..3 {
                host.clock.sleep(seconds(if whole() { 60 } else { 3 })).await;
                let led = leader(&client).await?;
                cluster.controller(led).kill();
                leader(&client).await?;
                cluster.controller(led).start()?;
            }
            host.clock.sleep(seconds(5)).await;
            cluster.spu(3).go_on();
            eventually(PATIENCE, "its end", || async { count(&hook, 2).and(count(&mails, 2)) }).await?;
            host.clock.sleep(seconds(5)).await;
            ensure!(hook.told() == once("SPU_OFFLINE"), "webhook: {:?}", hook.told());
            ensure!(mails.told() == once("SPU_OFFLINE"), "Alertmanager: {:?}", mails.told());
            let events = client.admin().list_events(0, 10_000).await?;
            let offline =
                events.iter().filter(|event| event.kind == "spu_state" && event.to == "offline").count();
            ensure!(offline == 1, "{offline} transitions");
            Ok(format!("firing=1 resolved=1 transitions={offline} leaders_killed=3 clients=20"))
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn ten_thousand_alerts_reach_a_slow_receiver_in_time() {
        const COUNT: u32 = 10_000;
        prove_alone("backlog", async |host: Host, scratch: Scratch| {
            let manager = Alertmanager::start(&scratch.folder("am")?, None).await?;
            let behind = format!("{}/api/v2/alerts", manager.url).parse().map_err(anyhow::Error::msg)?;
            let slow = Recorder::start(&host, Duration::from_millis(500), Some(behind)).await;
            // The other settings are the defaults, because the pauses follow from them.
            let flags = [&PATIENT[..], &["--pending-for", "0s", "--alertmanager", &slow.url]].concat();
            let (_cluster, client) = started(scratch, (1, 0), &flags).await?;
            let nodes = FakeNodes::register(&host, &client, COUNT.div_ceil(VOLUMES)).await?;
            raise_together(&nodes, &client, COUNT).await?;
            let (began_ms, wanted) = (host.clock.wall_ms(), usize::try_from(COUNT)?);
            // After a minute, each alert is repeated.
            host.clock.sleep(seconds(if whole() { 300 } else { 100 })).await;
            // So many alerts take most of the journal, which has an alert of its own after five minutes.
            let is_counted = |id: &String| !id.starts_with("METADATA_NEARFULL/");
            let mut arrivals = slow.arrivals();
            arrivals.retain(|id, _| is_counted(id));
            let repeated = arrivals.values().filter(|of_one| of_one.len() > 1).count();
            ensure!(repeated == wanted, "{} arrived, {repeated} of them again", arrivals.len());
            let last_ms = arrivals.values().filter_map(|of_one| of_one.first()).copied().max();
            let took_ms = last_ms.unwrap_or(0).saturating_sub(began_ms);
            let pause_ms = pause_ms(&arrivals).context("no alert was repeated")?;
            let active = starts(&manager).await?.into_keys().filter(is_counted).count();
            let left_out = client.admin().list_alerts().await?.left_out;
            let figures =
                format!("active={active} all_active_ms={took_ms} pause_ms={pause_ms} left_out={left_out}");
            ensure!(took_ms <= 25_000 && pause_ms <= 90_000, "{figures}");
            ensure!(active == wanted && left_out == 0, "{figures}");
            ensure!(
                slow.told().iter().all(|(_, state)| state == "firing"),
                "resolved while it fires: {figures}"
            );
            Ok(figures)
        })
        .await;
    }

    /// One receiver accepts connections and never answers. The other one goes away for a while.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_dead_receiver_delays_no_other_and_one_that_comes_back_learns_the_present() {
        const COUNT: u32 = 1_000;
        prove_alone("dead-receiver", async |host: Host, scratch: Scratch| {
            let mut manager = Alertmanager::start(&scratch.folder("am")?, None).await?;
            let hole = host.network.bind("127.0.0.1:0").await?;
            let dead = format!("http://{}", hole.local_addr()?);
            let receivers = ["--alertmanager", &dead, "--alertmanager", &manager.url, "--pending-for", "0s"];
            let flags = [&PATIENT[..], &receivers].concat();
            let (_cluster, client) = started(scratch, (1, 0), &flags).await?;
            let nodes = FakeNodes::register(&host, &client, 18).await?;
            raise_together(&nodes, &client, COUNT).await?;
            let began = host.clock.now();
            all_active(&manager, COUNT).await?;
            let beside_dead = host.clock.now().saturating_sub(began);
            ensure!(beside_dead <= seconds(5), "{beside_dead:?} beside a dead receiver");

            let starts = starts(&manager).await?;
            manager.kill();
            nodes.set_full(0..100, false).await?;
            nodes.set_full(COUNT..COUNT + 100, true).await?;
            host.clock.sleep(seconds(if whole() { 600 } else { 10 })).await;
            manager.start_again().await?;
            let began = host.clock.now();
            all_active(&manager, COUNT).await?;
            let back = host.clock.now().saturating_sub(began);
            let after = self::starts(&manager).await?;
            let same = after.iter().filter(|(id, start)| starts.get(*id) == Some(start)).count();
            ensure!(back <= seconds(35) && same == 900, "{back:?}, {same} have their start");
            let (beside_ms, back_ms) = (beside_dead.as_millis(), back.as_millis());
            Ok(format!("beside_dead_ms={beside_ms} back_ms={back_ms} same_start={same} left_firing=0"))
        })
        .await;
    }

    /// The leading controller stands still while another one tells the end of a fault. When it goes on, it still
    /// believes in the fault.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_controller_that_lost_the_lead_sends_nothing() {
        prove("woken-leader", async |host: Host, scratch: Scratch| {
            let manager = Alertmanager::start(&scratch.folder("am")?, None).await?;
            let timings = ["--pending-for", "0s", "--resend-every", "10s", "--notify-timeout", "700ms"];
            let flags = [&PATIENT[..], &timings, &["--alertmanager", &manager.url]].concat();
            let (mut cluster, client) = started(scratch, (3, 0), &flags).await?;
            let mut nodes = FakeNodes::register(&host, &client, 1).await?;
            nodes.set_full(0..1, true).await?;
            all_active(&manager, 1).await?;
            let led = leader(&client).await?;
            cluster.controller(led).pause();
            // The others name the former leader until their election begins.
            let another = || async {
                ensure!(leader(&client).await? != led, "controller {led} still counts as the leader");
                Ok(())
            };
            eventually(PATIENCE, "another leading controller", another).await?;
            nodes.follow(&host, &client).await?;
            nodes.set_full(0..1, false).await?;
            all_active(&manager, 0).await?;
            host.clock.sleep(seconds(12)).await;
            cluster.controller(led).go_on();
            let until = host.clock.now() + seconds(12);
            let mut looks = 0;
            while host.clock.now() < until {
                ensure!(manager.active().await?.is_empty(), "the former leader sent an old state");
                looks += 1;
                host.clock.sleep(Duration::from_millis(100)).await;
            }
            Ok(format!("looks={looks} old_states=0"))
        })
        .await;
    }
}
