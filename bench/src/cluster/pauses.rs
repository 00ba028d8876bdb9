//! Measures the longest time without an acknowledgement under full load, while segments are sealed, retention
//! deletes records and topics are deleted.

use std::ops::Range;
use std::time::Duration;

use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Delivery, Record, TopicConfig};
use plimsoll_host::Host;
use rustix::mm::{MlockAllFlags, mlockall};
use tokio::sync::mpsc;

use super::ours::{Ours, Result, value};
use super::stalls::Stalls;

const LOAD: Duration = Duration::from_secs(60);
const RECORD_BYTES: usize = 1024;
const VOLUME_BYTES: u64 = 40 << 30;
/// Less than the load writes, so that retention must delete all the time.
const KEPT_BYTES: u64 = 2 << 30;
/// Number of topics that are deleted during the load, and the records of each.
const DELETED: usize = 3;
const DELETED_RECORDS: u32 = 1_000_000;
/// Only every 64th delivery is awaited, because a batch is acknowledged as a whole.
const WATCHED: u64 = 64;
const QUEUE: usize = 65_536;
/// Shorter times between two acknowledgements are not noted.
const GAP_FROM: Duration = Duration::from_micros(100);
const BAR_MS: f64 = 20.0;

pub(crate) async fn run() -> Result<()> {
    // A pause of the client for a page of its own code would count against the servers.
    let _refused = mlockall(MlockAllFlags::CURRENT);
    // The default interval is longer than the load.
    let settings = TestCluster::builder().byte_limit(VOLUME_BYTES).spu_flag("--retention-check-interval=1s");
    let ours = Ours::start_with(settings).await?;
    for number in 0..DELETED {
        let name = format!("deleted-{number}");
        ours.topic(&name, TopicConfig { partitions: 1, ..Default::default() }).await?;
        let producer = ours.client.producer(&name).build().await?;
        ours.produce(&producer, DELETED_RECORDS, RECORD_BYTES).await?;
        producer.close().await;
    }
    ours.topic("load", TopicConfig { partitions: 1, retention_bytes: KEPT_BYTES, ..Default::default() })
        .await?;
    let producer = ours.client.producer("load").build().await?;
    ours.produce(&producer, 1000, RECORD_BYTES).await?;

    let clock = &ours.clock;
    let (watched, mut deliveries) = mpsc::channel::<Delivery>(QUEUE);
    let (told, gaps) = tokio::sync::oneshot::channel();
    let watcher_clock = clock.clone();
    let watch = async move {
        let clock = watcher_clock;
        let (mut last, mut gaps) = (clock.now(), Vec::new());
        while let Some(delivery) = deliveries.recv().await {
            if delivery.await.is_err() {
                break;
            }
            let now = clock.now();
            if now >= last + GAP_FROM {
                gaps.push(last..now);
            }
            last = now;
        }
        drop(told.send(gaps));
    };
    let _watching = Host::real().tasks.spawn("watch", watch);

    let value = value(RECORD_BYTES);
    let began = clock.now();
    let plain = super::plain::longest_wait_ms(LOAD);
    let device = super::device::longest_stall_ms(LOAD);
    let stalls = Stalls::watch(clock, LOAD);
    let (mut sent, mut deleted) = (0u64, 0);
    while clock.now().saturating_sub(began) < LOAD {
        let delivery = producer.send(Record::new(value.clone())).await?;
        if sent % WATCHED == 0 {
            watched.send(delivery).await?;
        }
        sent += 1;
        let due = LOAD / 4 * u32::try_from(deleted + 1)?;
        if deleted < DELETED && clock.now().saturating_sub(began) >= due {
            let (client, name) = (ours.client.clone(), format!("deleted-{deleted}"));
            let delete = async move { drop(client.admin().delete_topic(&name).await) };
            Host::real().tasks.spawn("delete", delete).detach();
            deleted += 1;
        }
    }
    drop(watched);
    producer.close().await;
    let elapsed = clock.now().saturating_sub(began).as_secs_f64();
    let gaps = gaps.await?;
    if producer.stats().failed_records > 0 {
        return Err("records failed".into());
    }
    let oldest = ours.client.consumer("load").build().await?.next().await.ok_or("the topic is empty")??;
    figure("deleted_by_retention_share", &[oldest.offset.get() as f64 / sent as f64], Bar::AtLeast(0.5));
    print(&gaps, stalls.await?.as_ref());
    figure("plain_file_longest_pause_ms", &[plain.await?], Bar::None);
    if let Some(stall) = device.await? {
        figure("device_longest_stall_ms", &[stall], Bar::None);
    }
    let rate = f64::from(u32::try_from(sent)?) * RECORD_BYTES as f64 / elapsed / f64::from(1 << 20);
    figure("paused_load_mib_s", &[rate], Bar::None);
    Ok(())
}

fn print(gaps: &[Range<Duration>], stalls: Option<&Stalls>) {
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let length = |gap: &Range<Duration>| ms(gap.end.saturating_sub(gap.start));
    let longest = |of: &dyn Fn(&Range<Duration>) -> f64| [gaps.iter().map(of).fold(0.0, f64::max)];
    figure("longest_pause_ms", &longest(&length), Bar::AtMost(BAR_MS));
    let beyond = gaps.iter().filter(|gap| length(gap) > BAR_MS).count();
    figure("pauses_beyond_20_ms", &[beyond as f64], Bar::None);
    let Some(stalls) = stalls else {
        return println!("SKIPPED stalls of processors: only root may raise the priority of a thread");
    };
    let stalled = |gap: &Range<Duration>| ms(stalls.within(gap));
    figure("longest_stall_in_a_pause_ms", &longest(&stalled), Bar::None);
    figure(
        "longest_pause_without_stalls_ms",
        &longest(&|gap| length(gap) - stalled(gap)),
        Bar::AtMost(BAR_MS),
    );
}
