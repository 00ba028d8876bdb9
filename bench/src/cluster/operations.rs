//! The costs of an idle cluster, a replicated record, a command and a rebalance.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use plimsoll_bench::figure::{Bar, figure, median};
use plimsoll_bench::volume::Lab;
use plimsoll_client::{Client, GroupConsumer, Record, TopicConfig};
use plimsoll_host::process::{self, ClusterPlan, Server, ServerPlan, Servers};
use plimsoll_host::{ChannelOptions, Clock, Network};
use plimsoll_proto::ids::SpuId;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::processes::processor_time;

/// Time limit for a cluster to reach a state.
const FORM_MAX: Duration = Duration::from_secs(300);

const IDLE_PARTITIONS: u32 = 1000;
/// Leaders and sets have come to rest after so long.
const SETTLE: Duration = Duration::from_secs(15);
const WINDOW: Duration = Duration::from_secs(5);
const WINDOWS: usize = 8;

const ROUNDS: usize = 20;
const CALLS: usize = 100;

const STARTS: usize = 40;
const COMMAND_MAX: Duration = Duration::from_secs(60);

const MEMBERS: usize = 10;
const SHARED_PARTITIONS: u32 = 100;
const REBALANCES: usize = 5;
/// Interval between two looks at the members. A figure of the rebalancing may be too large by this time.
const LOOK: Duration = Duration::from_millis(5);

struct Cluster {
    servers: Servers,
    // The last field, so that processes are gone before their folders.
    _lab: Lab,
}

async fn start(controllers: u32, spus: u32) -> anyhow::Result<(Cluster, Client)> {
    let (lab, controllers) = (Lab::on_disk(), ServerPlan::default().times(controllers));
    let spus = ServerPlan::with(["--byte-limit", "256MiB", "--busy-poll"]).times(spus);
    let plan = ClusterPlan::new(&process::find_binary()?, lab.path(), controllers, spus);
    let mut servers = ClusterPlan { rebalances: true, ..plan }.start()?;
    let client = Client::builder().build_for(&mut servers, FORM_MAX).await?;
    Ok((Cluster { servers, _lab: lab }, client))
}

/// Processor time of nodes that hold many partitions and get no data.
pub(crate) async fn idle() -> anyhow::Result<()> {
    let (mut cluster, client) = start(3, 3).await?;
    create(&client, IDLE_PARTITIONS, 3).await?;
    let clock = Clock::real();
    clock.sleep(SETTLE).await;
    let Servers { controllers, spus, .. } = &cluster.servers;
    let (mut of_spus, mut of_controllers) = (Vec::new(), Vec::new());
    for _ in 0..WINDOWS {
        let (began, before) = (clock.now(), (seconds_of(spus)?, seconds_of(controllers)?));
        clock.sleep(WINDOW).await;
        let (ended, after) = (clock.now(), (seconds_of(spus)?, seconds_of(controllers)?));
        let percent = |after: &[f64], before: &[f64]| {
            let used = after.iter().zip(before).map(|(after, before)| after - before);
            used.fold(0.0, f64::max) / ended.saturating_sub(began).as_secs_f64() * 100.0
        };
        of_spus.push(percent(&after.0, &before.0));
        of_controllers.push(percent(&after.1, &before.1));
    }
    cluster.servers.check_alive()?;
    figure("idle_spu_core_percent", &of_spus, Bar::AtMost(5.0));
    figure("idle_controller_core_percent", &of_controllers, Bar::None);
    Ok(())
}

/// Processor time that each server has used.
fn seconds_of(servers: &[Server]) -> anyhow::Result<Vec<f64>> {
    servers.iter().map(|server| processor_time(server.pid()).map_err(anyhow::Error::from_boxed)).collect()
}

/// A produce with acks=all beside a unary call to the same node that does nothing.
pub(crate) async fn round_trip() -> anyhow::Result<()> {
    let (mut cluster, client) = start(1, 3).await?;
    create(&client, 1, 3).await?;
    let image = client.metadata();
    let led = image.topic_by_name("figures").and_then(|topic| topic.partitions.first()).map(|p| p.leader);
    let leader = led.and_then(|spu| image.address(SpuId(spu))).context("nobody leads")?.to_owned();
    let channel = Network::real().channel(&leader, &ChannelOptions::default())?;
    let mut health = HealthClient::new(channel);
    let producer = client.producer("figures").linger(Duration::ZERO).build().await?;
    let clock = Clock::real();
    let (mut ratios, mut unary, mut produced) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..=ROUNDS {
        let (mut calls, mut sends) = (Vec::new(), Vec::new());
        for _ in 0..CALLS {
            let began = clock.now();
            health.check(HealthCheckRequest::default()).await?;
            calls.push(micros(&clock, began));
            let began = clock.now();
            producer.send(Record::new(vec![b'x'; 100])).await?.await?;
            sends.push(micros(&clock, began));
        }
        // The first round warms up.
        if round > 0 {
            let (call, send) = (median(&calls), median(&sends));
            ratios.push(send / call);
            unary.push(call);
            produced.push(send);
        }
    }
    producer.close().await;
    cluster.servers.check_alive()?;
    figure("produce_all_to_unary", &ratios, Bar::AtMost(4.0));
    figure("produce_all_us", &produced, Bar::None);
    figure("unary_us", &unary, Bar::None);
    Ok(())
}

/// The time that a person waits for a command.
pub(crate) async fn cli() -> anyhow::Result<()> {
    let (mut cluster, client) = start(1, 1).await?;
    // Its connection ends here: the commands meet a cluster that nobody else asks.
    drop(client);
    let controller = cluster.servers.template().controllers.join(",");
    let status = ["cluster", "status", "--controller", &controller];
    let (mut version_speaks, mut status_ends) = (Vec::new(), Vec::new());
    for number in 0..=STARTS {
        let version = run(&["version"]).await?;
        let status = run(&status).await?;
        // The first start warms up.
        if number > 0 {
            version_speaks.push(millis(version.first_output));
            status_ends.push(millis(status.ended));
        }
    }
    cluster.servers.check_alive()?;
    figure("cli_version_first_output_ms", &version_speaks, Bar::AtMost(20.0));
    figure("cli_cluster_status_ms", &status_ends, Bar::AtMost(100.0));
    Ok(())
}

/// Times of a command from its start.
struct Ran {
    first_output: Duration,
    ended: Duration,
}

async fn run(arguments: &[&str]) -> anyhow::Result<Ran> {
    let binary = process::find_binary()?;
    let clock = Clock::real();
    let began = clock.now();
    let mut child = Command::new(&binary)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("run {}", binary.display()))?;
    let mut stdout = child.stdout.take().context("a pipe from the command")?;
    let whole = async {
        let mut text = Vec::new();
        stdout.read_buf(&mut text).await?;
        let first_output = clock.now().saturating_sub(began);
        ensure!(!text.is_empty(), "it says nothing");
        stdout.read_to_end(&mut text).await?;
        let status = child.wait().await?;
        let ended = clock.now().saturating_sub(began);
        ensure!(status.success(), "{status}: {}", String::from_utf8_lossy(&text));
        Ok(Ran { first_output, ended })
    };
    let ran = clock.timeout(COMMAND_MAX, whole).await.context("it does not end").flatten();
    ran.with_context(|| format!("plimsoll {}", arguments.join(" ")))
}

/// The time until every partition is owned and balanced again after a member has come or gone.
pub(crate) async fn group_rebalance() -> anyhow::Result<()> {
    let (mut cluster, client) = start(1, 1).await?;
    create(&client, SHARED_PARTITIONS, 1).await?;
    let member = || client.group("figures").topics(["figures"]).build();
    let mut members = Vec::new();
    for _ in 1..MEMBERS {
        members.push(member().await?);
    }
    balanced(&mut members).await?;
    let clock = Clock::real();
    let (mut joins, mut leaves) = (Vec::new(), Vec::new());
    for _ in 0..REBALANCES {
        let began = clock.now();
        members.push(member().await?);
        balanced(&mut members).await?;
        joins.push(millis(clock.now().saturating_sub(began)));

        // The oldest goes, so that each round is one of other members.
        let leaver = members.remove(0);
        let began = clock.now();
        let (left, rest) = tokio::join!(leaver.close(), balanced(&mut members));
        leaves.push(millis(clock.now().saturating_sub(began)));
        left?;
        rest?;
    }
    cluster.servers.check_alive()?;
    figure("group_join_ms", &joins, Bar::AtMost(1000.0));
    figure("group_leave_ms", &leaves, Bar::AtMost(1000.0));
    Ok(())
}

/// Polls every member until all partitions are owned, by each as many as by the others or one more.
async fn balanced(members: &mut [GroupConsumer]) -> anyhow::Result<()> {
    let clock = Clock::real();
    let until = clock.now() + FORM_MAX;
    let partitions = usize::try_from(SHARED_PARTITIONS)?;
    let share = partitions / members.len()..=partitions.div_ceil(members.len());
    loop {
        let polls = members.iter_mut().map(|member| clock.timeout(LOOK, member.next()));
        for record in futures::future::join_all(polls).await.into_iter().flatten() {
            record.context("the stream goes on")??;
        }
        let counts: Vec<usize> = members.iter().map(|member| member.assigned().len()).collect();
        if counts.iter().sum::<usize>() == partitions && counts.iter().all(|count| share.contains(count)) {
            return Ok(());
        }
        ensure!(clock.now() < until, "not balanced: {counts:?}");
    }
}

fn micros(clock: &Clock, began: Duration) -> f64 {
    clock.now().saturating_sub(began).as_secs_f64() * 1e6
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// A topic whose partitions are all led, and whole.
async fn create(client: &Client, partitions: u32, replicas: u32) -> anyhow::Result<()> {
    let min_in_sync = replicas.saturating_sub(1).max(1);
    let config = TopicConfig { partitions, replicas, min_in_sync, ..TopicConfig::default() };
    client.admin().timeout(FORM_MAX).create_topic("figures", config).await?;
    let whole = client.wait_metadata(FORM_MAX, |image| {
        image.topic_by_name("figures").is_some_and(|topic| {
            let led = topic.partitions.iter().filter(|partition| partition.leader != 0);
            let whole = led.filter(|partition| u32::try_from(partition.in_sync.len()) == Ok(replicas));
            whole.count() == topic.partitions.len()
        })
    });
    if whole.await { Ok(()) } else { bail!("the topic is not whole in time") }
}
