//! One topic floods the cluster, beside a topic that writes little.

use std::time::Duration;

use plimsoll_client::{AlterTopicRequest, TopicConfig};
use plimsoll_proto::hold::RUNAWAY_CODE;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{Alert, AlertState};

use super::Scenario;
use super::bars::{Bar, EVERY_PARTITION, Without};
use super::run::{Run, TOPIC};
use crate::cluster::Topology;
use crate::copies;
use crate::rig::{Filesystem, VolumeSpec};
use crate::workload::{Library, LoadSpec};

const FLOOD: &str = "debug";
/// Numbers of the loads: our own producer and a Kafka client write little, and another Kafka client floods.
const OWN: usize = 0;
const KAFKA: usize = 1;
const FLOODING: usize = 2;
/// Longest time for which the Kafka client of the small topic may wait. One refusal would cost it more.
const SILENCE_MAX: Duration = Duration::from_secs(1);

const NO_DISK_IS_FULL: Without = &[
    (Bar::Detect, "no disk gets full"),
    (Bar::Reroute, "no leader has to move"),
    (Bar::Recover, "no disk gets full"),
    EVERY_PARTITION,
];

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "runaway-topic-ext4",
            "a Kafka client floods one topic on ext4, while another topic writes little",
            |run| Box::pin(flood(run)),
        )
        .on(nodes)
        .without(NO_DISK_IS_FULL),
    ]
}

fn nodes() -> Topology {
    let disks = Topology::three_nodes(VolumeSpec::of_bytes(128 << 20).on(Filesystem::Ext4));
    Topology { spu_arguments: vec!["--kafka-listen", "127.0.0.1:0"], ..disks }
}

async fn flood(run: &mut Run) -> anyhow::Result<()> {
    run.topic_of(TopicConfig { partitions: 6, ..TopicConfig::default() }).await?;
    run.plain_topic(FLOOD, TopicConfig { partitions: 3, ..TopicConfig::default() }).await?;
    let little = LoadSpec::new(TOPIC, 50, 200);
    run.load_of(LoadSpec { partitions: vec![0, 1, 2], ..little.clone() }).await?;
    run.kafka_load(Library::Librdkafka, LoadSpec { partitions: vec![3, 4, 5], ..little })?;
    run.flows().await?;

    let from = run.now();
    let much = LoadSpec { partitions: vec![0, 1, 2], ..LoadSpec::new(FLOOD, 500, 16 << 10) };
    run.kafka_load(Library::Librdkafka, much)?;
    let alerts = first_decided_alerts(run).await?;
    run.expect(alerts == [format!("{RUNAWAY_CODE} topic {FLOOD}")], || format!("the alerts are {alerts:?}"));
    run.pause(2.0).await;
    let stopped_at = flood_records(run).await?;
    run.pause(8.0).await;
    let (stored, taken) = (flood_records(run).await?, run.loads[FLOODING].acked());
    run.expect(stored == stopped_at, || format!("the flood goes on from {stopped_at} to {stored} records"));
    let later: Vec<String> = alerts_on_their_way(run).await?.iter().map(name_of).collect();
    run.expect(later == alerts, || format!("the alerts became {later:?}"));
    judge_small_topic(run, from);

    run.say("the flooding topic gets a limit");
    let limit =
        AlterTopicRequest { name: FLOOD.to_owned(), retention_bytes: Some(4 << 20), ..Default::default() };
    run.client.admin().alter_topic(limit).await?;
    let goes_on = run.until(Duration::from_secs(20), |run| run.loads[FLOODING].acked() > taken + 1_000).await;
    run.expect(goes_on.is_some(), || "the topic does not go on within its limit".to_owned());
    for spu in 1..=3 {
        run.end_episode(spu, from).await?;
    }
    let kafka = [KAFKA, FLOODING];
    kafka.iter().for_each(|load| run.loads[*load].stop());
    let ended =
        run.until(Duration::from_secs(60), |run| kafka.iter().all(|load| run.loads[*load].finished())).await;
    run.expect(ended.is_some(), || "a Kafka client waits for answers 60 s after its last record".to_owned());
    Ok(())
}

/// Number of the flood's records on all nodes. Its client may report acknowledgements seconds late.
async fn flood_records(run: &Run) -> anyhow::Result<u64> {
    let mut records = 0;
    for spu in 1..=3 {
        for partition in 0..3 {
            records += copies::offsets(&run.client, spu, FLOOD, partition).await?.log_end;
        }
    }
    Ok(records)
}

/// Waits for an alert that a Raft entry raises. The warnings of a disk that fills come before it.
async fn first_decided_alerts(run: &Run) -> anyhow::Result<Vec<String>> {
    let deadline = run.now() + Duration::from_secs(90);
    loop {
        let alerts = alerts_on_their_way(run).await?;
        let decided: Vec<String> = alerts.iter().filter(|alert| alert.index > 0).map(name_of).collect();
        if !decided.is_empty() || run.now() > deadline {
            return Ok(decided);
        }
        run.poll_logs();
        run.pause(0.1).await;
    }
}

/// The alerts of faults that have been sent, or will be if their faults last.
async fn alerts_on_their_way(run: &Run) -> anyhow::Result<Vec<Alert>> {
    let listed = run.client.admin().list_alerts().await?.alerts;
    let not_held = listed.into_iter().filter(|status| status.state() != AlertState::Held);
    Ok(not_held.filter_map(|status| status.alert).filter(|alert| alert.code != "WATCHDOG").collect())
}

fn name_of(alert: &Alert) -> String {
    format!("{} {}", alert.code, alert.subject)
}

fn judge_small_topic(run: &mut Run, from: Duration) {
    let now = run.now();
    let (refused, usual, during) = run.loads[OWN]
        .with_log(|log| (log.refusals_since(from), log.p99(Duration::ZERO..from), log.p99(from..now)));
    run.figure("beside_refused", Some(refused), Some(0));
    run.figure("beside_p99_before_ms", usual.map(millis), None);
    run.figure("beside_p99_ms", during.map(millis), None);
    let mut acks: Vec<Duration> =
        run.loads[KAFKA].with_log(|log| log.acks.iter().map(|ack| ack.at).filter(|at| *at >= from).collect());
    acks.push(now);
    let silence = acks.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max();
    run.figure("beside_kafka_silence_ms", silence.map(millis), Some(millis(SILENCE_MAX)));
}
