//! Measures the rate with growing numbers of partitions and producers, and the latency with 1,000 partitions.

use futures::future::try_join_all;
use plimsoll_bench::figure::{Bar, figure, median, percentile, ratios};
use plimsoll_client::{FlushPolicy, Producer, Record, TopicConfig};
use plimsoll_host::{Clock, Host};
use tokio::sync::mpsc;

use super::ours::{Ours, Result, spawned, value};
use super::processes::warm_memory;
use super::round::{FEW_ROUNDS, mib_s};

const RECORDS: u32 = 400_000;
const RECORD_BYTES: usize = 1024;
const VOLUME_BYTES: u64 = 40 << 30;
const STEPS: [u32; 3] = [1, 10, 100];
const PARTITIONS: [u32; 3] = [1, 100, 1000];
/// The latency is that of every 64th record.
const WATCHED: u32 = 64;
/// A quarter of the default.
const SMALL_BUFFER_BYTES: usize = 8 << 20;
/// Length of the longest bar in characters.
const WIDTH: u32 = 50;

/// A line of the plot: its name, and its rate in each round.
type Line = (String, Vec<f64>);

pub(crate) async fn run() -> Result<()> {
    let mut lines: Vec<Line> = Vec::new();
    let (mut p99_of_one, mut p99_of_thousand, mut p99_of_small) = (Vec::new(), Vec::new(), Vec::new());
    let (mut batch_kib, mut plain_share) = (Vec::new(), Vec::new());
    for _ in 0..FEW_ROUNDS {
        let ours = Ours::start(VOLUME_BYTES).await?;
        for (at, (name, rate)) in rates(&ours).await?.into_iter().enumerate() {
            match lines.get_mut(at) {
                Some((_, rounds)) => rounds.push(rate),
                None => lines.push((name, vec![rate])),
            }
        }
        let producer = |topic| ours.client.producer(topic);
        let batch_bytes = keyed_batch_bytes(&ours, producer("of-1000").build().await?).await?;
        batch_kib.push(f64::from(batch_bytes) / 1024.0);
        plain_share.push(plain_mib_s(1000, batch_bytes).await? / plain_mib_s(1, 256 << 10).await?);
        p99_of_one.push(p99_ms(&ours, producer("of-1").build().await?).await?);
        p99_of_thousand.push(p99_ms(&ours, producer("of-1000").build().await?).await?);
        p99_of_small
            .push(p99_ms(&ours, producer("of-1000").buffer_bytes(SMALL_BUFFER_BYTES).build().await?).await?);
    }
    plot(&lines);
    let of = |name: &str| lines.iter().find(|line| line.0 == name).map_or(&[][..], |line| &line.1);
    let share = |kind: &str| ratios(of(&format!("1000 {kind}")), of(&format!("1 {kind}")));
    figure("thousand_partitions_share", &share("partitions"), Bar::AtLeast(0.7));
    figure("thousand_partitions_with_keys_share", &share("with keys"), Bar::AtLeast(0.7));
    figure("thousand_partitions_with_keys_batch_kib", &batch_kib, Bar::None);
    figure("thousand_plain_files_share", &plain_share, Bar::None);
    figure("one_partition_ack_p99_ms", &p99_of_one, Bar::None);
    figure("thousand_partitions_ack_p99_ms", &p99_of_thousand, Bar::AtMost(50.0));
    figure("thousand_partitions_small_buffer_ack_p99_ms", &p99_of_small, Bar::None);
    Ok(())
}

/// Measures each line of the plot once.
async fn rates(ours: &Ours) -> Result<Vec<(String, f64)>> {
    let mut rates = Vec::new();
    for partitions in PARTITIONS {
        let topic = format!("of-{partitions}");
        rates.push((format!("{partitions} partitions"), rate(ours, &topic, partitions, 1).await?));
    }
    for partitions in PARTITIONS {
        rates.push((format!("{partitions} with keys"), keyed_rate(ours, &format!("of-{partitions}")).await?));
    }
    for producers in STEPS {
        let topic = format!("by-{producers}");
        rates.push((format!("{producers} producers"), rate(ours, &topic, 1, producers).await?));
    }
    for partitions in [1, 100] {
        let topic = format!("synced-{partitions}");
        ours.topic(&topic, TopicConfig { partitions, flush: FlushPolicy::Ack.into(), ..Default::default() })
            .await?;
        rates.push((format!("{partitions} keys, synced"), keyed_rate(ours, &topic).await?));
    }
    Ok(rates)
}

fn plot(lines: &[Line]) {
    let most = lines.iter().map(|(_, rounds)| median(rounds)).fold(0.0, f64::max);
    for (what, rounds) in lines {
        let rate = median(rounds);
        let bar: String =
            (0..WIDTH).filter(|at| f64::from(*at) < rate / most * f64::from(WIDTH)).map(|_| '#').collect();
        println!("PLOT {what:>16} {bar} {rate:.0} MiB/s");
    }
}

async fn p99_ms(ours: &Ours, producer: Producer) -> Result<f64> {
    // These records open the streams to all partitions.
    spawned(send_keyed(ours.clock.clone(), producer.clone(), RECORDS / 10)).await?;
    warm_memory();
    Ok(percentile(&spawned(latencies(ours.clock.clone(), producer)).await?, 99))
}

/// Average size of a batch under full load.
async fn keyed_batch_bytes(ours: &Ours, producer: Producer) -> Result<u32> {
    warm_memory();
    spawned(send_keyed(ours.clock.clone(), producer.clone(), RECORDS)).await?;
    let stats = producer.stats();
    Ok(u32::try_from(stats.acked_bytes / stats.acked_batches)?)
}

async fn plain_mib_s(files: u32, piece_bytes: u32) -> Result<f64> {
    warm_memory();
    super::plain::spread_mib_s(files, piece_bytes, RECORDS / 1024).await
}

async fn keyed_rate(ours: &Ours, topic: &str) -> Result<f64> {
    let producer = ours.client.producer(topic).build().await?;
    // The first run opens the streams to all partitions.
    spawned(send_keyed(ours.clock.clone(), producer.clone(), RECORDS / 10)).await?;
    warm_memory();
    spawned(send_keyed(ours.clock.clone(), producer, RECORDS)).await
}

/// Sends records as fast as possible. Returns the milliseconds from `send` to the acknowledgement.
async fn latencies(clock: Clock, producer: Producer) -> Result<Vec<f64>> {
    let tasks = Host::real().tasks;
    let value = value(RECORD_BYTES);
    let (told, mut latencies) = mpsc::channel(usize::try_from(RECORDS / WATCHED)? + 1);
    for number in 0..RECORDS {
        let began = clock.now();
        let delivery = producer.send(Record::new(value.clone())).await?;
        if number % WATCHED == 0 {
            let (clock, told) = (clock.clone(), told.clone());
            let watch = async move {
                let result = delivery.await.map(|_| clock.now().saturating_sub(began).as_secs_f64() * 1e3);
                // The channel has room for all.
                drop(told.send(result).await);
            };
            tasks.spawn("watch", watch).detach();
        }
    }
    drop(told);
    let mut all = Vec::new();
    while let Some(latency) = latencies.recv().await {
        all.push(latency?);
    }
    Ok(all)
}

/// Rate in MiB per second of records whose keys spread them over all partitions. Their batches are small, while records
/// without keys fill one batch after the other.
async fn send_keyed(clock: Clock, producer: Producer, records: u32) -> Result<f64> {
    let (value, began) = (value(RECORD_BYTES), clock.now());
    for number in 0..records {
        drop(producer.send(Record::new(value.clone()).key(number.to_string())).await?);
    }
    producer.flush().await;
    if producer.stats().failed_records > 0 {
        return Err("records failed".into());
    }
    Ok(mib_s(records, u32::try_from(RECORD_BYTES)?, clock.now().saturating_sub(began)))
}

/// Total rate of all producers, in MiB per second.
async fn rate(ours: &Ours, topic: &str, partitions: u32, producers: u32) -> Result<f64> {
    ours.topic(topic, TopicConfig { partitions, ..Default::default() }).await?;
    let mut all = Vec::new();
    for _ in 0..producers {
        let producer = ours.client.producer(topic).build().await?;
        // These records make sure that all connections exist before the measurement.
        ours.produce(&producer, 2000, RECORD_BYTES).await?;
        all.push(producer);
    }
    warm_memory();
    let began = ours.clock.now();
    try_join_all(all.iter().map(|producer| ours.produce(producer, RECORDS / producers, RECORD_BYTES)))
        .await?;
    let elapsed = ours.clock.now().saturating_sub(began).as_secs_f64();
    Ok(f64::from(RECORDS) * RECORD_BYTES as f64 / f64::from(1 << 20) / elapsed)
}
