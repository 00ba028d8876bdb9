//! Remote storage in a `MinIO` on this machine, beside plain uploads to it and plain downloads from it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Offset, StartAt, TopicConfig};
use plimsoll_host::Host;
use plimsoll_host::process::{Server, free_address};
use plimsoll_tier::{Objects, StoreSettings};

use super::ours::{Ours, Result, value};
use super::processes::{RESIDENT_PEAK, memory_mib};

const RUNS: u32 = 3;
/// Each run moves this much, which is twice the size of the volume.
const MIB: u32 = 1024;
const RECORD_BYTES: usize = 16 << 10;
const RECORDS: u32 = MIB * 64;
/// Plain transfers have objects of the size that a node makes, and as many at once.
const OBJECT_MIB: u32 = 8;
const AT_ONCE: usize = 6;
const READERS: u32 = 20;

struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

pub(crate) async fn run() -> Result<()> {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let Some(program) = std::env::split_paths(&folders).map(|it| it.join("minio")).find(|it| it.is_file())
    else {
        println!("SKIPPED figure-object-store: minio is not installed");
        return Ok(());
    };
    let folder = Folder(std::env::temp_dir().join(format!("plimsoll-bench-store-{}", std::process::id())));
    let (_minio, flags, store) = start_minio(&program, &folder.0).await?;
    let builder = TestCluster::builder().byte_limit(u64::from(MIB) << 19);
    let mut ours = Ours::start_with(flags.into_iter().fold(builder, |all, flag| all.spu_flag(flag))).await?;
    let mut rates: [Vec<f64>; 4] = Default::default();
    for run in 0..RUNS {
        let topic = format!("t{run}");
        let (up, down) = plain(&ours, store.objects()).await?;
        let produced = produce(&ours, &topic).await?;
        let times = [up, produced, down, ours.read(&topic, RECORDS).await?];
        rates.iter_mut().zip(times).for_each(|(rates, time)| rates.push(f64::from(MIB) / time.as_secs_f64()));
        if run + 1 == RUNS {
            // The peak counts from here.
            ours.restart()?;
            futures::future::try_join_all((0..READERS).map(|reader| read_part(&ours, &topic, reader)))
                .await?;
        }
        ours.client.admin().delete_topic(topic).await?;
    }
    let [up, produced, down, read] = &rates;
    for (name, ours, plain) in [("produce", produced, up), ("read", read, down)] {
        let percent: Vec<f64> = ours.iter().zip(plain).map(|(ours, plain)| 100.0 * ours / plain).collect();
        figure(&format!("object_store_{name}_mib_s"), ours, Bar::None);
        figure(&format!("object_store_{name}_plain_mib_s"), plain, Bar::None);
        figure(&format!("object_store_{name}_percent"), &percent, Bar::AtLeast(70.0));
    }
    figure("object_store_20_readers_mib", &[memory_mib(ours.pid(), RESIDENT_PEAK)?], Bar::AtMost(256.0));
    Ok(())
}

/// Also returns the flags of a node, and a client.
async fn start_minio(program: &Path, folder: &Path) -> Result<(Server, [String; 3], plimsoll_tier::Store)> {
    let (address, host) = (free_address()?, Host::real());
    let [data, certs, keys] = ["data", "certs", "keys"].map(|name| folder.join(name).display().to_string());
    std::fs::create_dir_all(folder.join("data/bucket"))?;
    #[expect(clippy::disallowed_methods, reason = "a setting; no records")]
    std::fs::write(&keys, "aws_access_key_id = bench\naws_secret_access_key = only-a-benchmark\n")?;
    let arguments = ["server", "--quiet", "--address", &address, "--certs-dir", &certs, &data];
    let environment = [
        "env",
        "MINIO_ROOT_USER=bench",
        "MINIO_ROOT_PASSWORD=only-a-benchmark",
        "MINIO_UPDATE=off",
        "MINIO_BROWSER=off",
    ];
    let mut minio = Server::new("minio", program, arguments, folder.join("log")).behind(environment);
    minio.start()?;

    let (url, endpoint) = ("s3://bucket".to_owned(), format!("http://{address}"));
    let flags = [("", &url), ("-endpoint", &endpoint), ("-credentials", &keys)];
    let flags = flags.map(|(key, value)| format!("--object-store{key}={value}"));
    let (endpoint, credentials, region) = (Some(endpoint), Some(keys.into()), Some("us-east-1".to_owned()));
    let store = StoreSettings { url, endpoint, region, credentials, ..StoreSettings::default() }
        .open(&host, &|_| None)?;
    host.clock.timeout(Duration::from_secs(60), store.persist(|| store.objects().list("plain"))).await?;
    Ok((minio, flags, store))
}

/// Returns the times of the upload and of the download.
async fn plain(ours: &Ours, objects: &dyn Objects) -> Result<(Duration, Duration)> {
    let names: Vec<String> = (0..MIB / OBJECT_MIB).map(|number| format!("plain/{number}")).collect();
    let (bytes, each) = (value(usize::try_from(OBJECT_MIB)? << 20), || stream::iter(&names).map(Ok));
    let began = ours.clock.now();
    each().try_for_each_concurrent(AT_ONCE, |name| objects.put(name, vec![bytes.clone()])).await?;
    let uploaded = ours.clock.now();
    each()
        .try_for_each_concurrent(AT_ONCE, |name| async move { objects.get(name, None).await.map(drop) })
        .await?;
    let downloaded = ours.clock.now();
    objects.delete(&names).await?;
    Ok((uploaded.saturating_sub(began), downloaded.saturating_sub(uploaded)))
}

/// Returns the time until the store has all sealed segments. Then waits until the disk has no record.
async fn produce(ours: &Ours, topic: &str) -> Result<Duration> {
    let config =
        TopicConfig { partitions: 1, remote_storage: true, local_retention_ms: 1, ..TopicConfig::default() };
    ours.topic(topic, config).await?;
    let (producer, began) = (ours.client.producer(topic).build().await?, ours.clock.now());
    ours.produce(&producer, RECORDS, RECORD_BYTES).await?;
    let topic_id = ours.client.topic_id(topic).ok_or("the topic is gone")?;
    let (node, mut took) = (ours.client.node(plimsoll_client::SpuId(1)), None);
    loop {
        let offsets = node.offsets(plimsoll_proto::ids::PartitionId { topic_id, index: 0 }).await?;
        let remote = offsets.remote.ok_or("the topic has no remote storage")?;
        if remote.behind_bytes == 0 {
            let took = *took.get_or_insert(ours.clock.now().saturating_sub(began));
            if remote.local_start == offsets.log_end {
                return Ok(took);
            }
        }
        ours.clock.sleep(Duration::from_millis(10)).await;
    }
}

/// Each reader has records of its own, so no download serves two of them.
async fn read_part(ours: &Ours, topic: &str, reader: u32) -> Result<()> {
    let start = StartAt::Offset(Offset::new((reader * (RECORDS / READERS)).into())?);
    let mut consumer = ours.client.consumer(topic).start(start).build().await?;
    for _ in 0..RECORDS / READERS {
        consumer.next().await.ok_or("the consumer has ended")??;
    }
    Ok(())
}
