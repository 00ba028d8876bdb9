//! A share group that begins at the end works on a topic which gets more partitions during the faults. No job may be skipped.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_client::{Offset, Record, Verdict, Worker};
use plimsoll_host::Random;
use plimsoll_proto::v1::Reason;

use super::PACE;
use crate::simulation::copies::retry;
use crate::simulation::observer::{Observer, Problem};
use crate::simulation::told::Phase;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6772_6f77_696e_672e;
pub(in crate::simulation) const TOPIC: &str = "growing";
const GROUP: &str = "growers";
const PARTITIONS: u32 = 3;
const JOBS: usize = 3;
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// Longer than all faults.
const DEADLINE: Duration = Duration::from_secs(120);

/// Adds the partitions one by one, and deletes the topic when the worker has got all their jobs.
pub(in crate::simulation) async fn run(observer: &Observer) -> Result<(), Problem> {
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    let group = observer.client.group(GROUP);
    let settings =
        [("share.record.lock.duration.ms", Some("2000")), ("share.delivery.count.limit", Some("10"))];
    persist(observer, "configure the growing queue", async || Ok(group.configure(&settings, false).await?))
        .await?;
    let join =
        async || persist(observer, "join the growing queue", async || Ok(group.worker([TOPIC]).await?)).await;
    let mut worker = join().await?;
    persist(observer, "begin the growing queue", async || {
        worker.take(1, PACE).await?;
        if group.committed().await?.is_empty() { Err("it has no state".into()) } else { Ok(()) }
    })
    .await?;
    for index in 1..PARTITIONS {
        observer.host.clock.sleep(random.jitter(PAUSE_MAX)).await;
        let jobs = if random.below(2) == 0 {
            Box::pin(add_partition(observer, index)).await?
        } else {
            worker.close().await;
            let jobs = Box::pin(add_partition(observer, index)).await?;
            observer.host.clock.sleep(random.jitter(PAUSE_MAX)).await;
            worker = join().await?;
            jobs
        };
        Box::pin(work_off(observer, &worker, index, jobs)).await?;
    }
    worker.close().await;
    observer.line(format!("the queue got all jobs of {} added partitions", PARTITIONS - 1));
    persist(observer, "delete the growing topic", async || {
        match observer.client.admin().delete_topic(TOPIC).await {
            Err(error) if error.reason() != Some(Reason::UnknownTopic) => Err(error.into()),
            Ok(()) | Err(_) => Ok(()),
        }
    })
    .await
}

/// Repeats a step for as long as the faults last, and then for a limited time.
async fn persist<T>(
    observer: &Observer,
    what: &str,
    step: impl AsyncFn() -> Result<T, Problem>,
) -> Result<T, Problem> {
    while observer.told.borrow().phase < Phase::Drain {
        if let Ok(done) = Box::pin(step()).await {
            return Ok(done);
        }
        observer.host.clock.sleep(PACE).await;
    }
    retry(observer, what, step).await
}

/// Adds a partition, and writes jobs to it. Returns their offsets.
async fn add_partition(observer: &Observer, index: u32) -> Result<BTreeSet<Offset>, Problem> {
    persist(observer, "add a partition", async || {
        if observer.partition_of(TOPIC, index).is_err() {
            observer.client.admin().add_partitions(TOPIC, index + 1).await?;
        }
        observer.partition_of(TOPIC, index)
    })
    .await?;
    let mut jobs = BTreeSet::new();
    let build = async || Ok(observer.client.producer(TOPIC).deadline(DEADLINE).build().await?);
    let producer = persist(observer, "make a producer of jobs", build).await?;
    for _ in 0..JOBS {
        jobs.extend(producer.send(Record::new("job").partition(index)).await?.await?.offset);
    }
    Ok(jobs)
}

async fn work_off(
    observer: &Observer,
    worker: &Worker,
    index: u32,
    jobs: BTreeSet<Offset>,
) -> Result<(), Problem> {
    let missing = RefCell::new(jobs);
    persist(observer, "get the jobs of an added partition", async || {
        let jobs = worker.take(100, PACE).await?;
        for job in jobs.iter().filter(|job| job.partition.index == index) {
            missing.borrow_mut().remove(&job.record.offset);
        }
        worker.settle(&jobs, Verdict::Accept).await?;
        match missing.borrow().first() {
            Some(offset) => Err(format!("offset {offset} of {TOPIC}/{index} is skipped").into()),
            None => Ok(()),
        }
    })
    .await
}
