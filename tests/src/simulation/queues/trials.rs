//! Two things that happen to a queue after the faults. The seed picks one, and health must tell of it.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_client::{Job, OnPressure, Record, SpuId, TopicConfig, Verdict};
use plimsoll_history::{Trouble, Victim};
use plimsoll_host::Random;
use plimsoll_storage::fs::memory::MemoryDisk;

use super::PACE;
use crate::simulation::copies::{self, NEW_SPU, retry};
use crate::simulation::faults::Node;
use crate::simulation::features::Feature;
use crate::simulation::observer::{Observer, Problem};
use crate::simulation::placed::create_on;
use crate::simulation::witness;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6c65_7474_6572_732e;
const TOPIC: &str = "jammed";
const LETTERS: &str = "jammed-letters";
const GROUP: &str = "jammed-workers";
/// Several windows, and several segments.
const JOBS: u64 = 400;
const JOB_BYTES: usize = 1000;

/// Runs the phase, if the run has it.
pub(in crate::simulation) async fn judge(observer: &Observer) -> Result<(), Problem> {
    if !observer.has(Feature::Queues) {
        return Ok(());
    }
    witness::settle(observer).await?;
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    Box::pin(prepare(observer)).await?;
    // A full filesystem that copies on write may refuse the answers of workers.
    if random.below(4) == 0 || observer.told.borrow().plan.copy_on_write {
        Box::pin(drop_jobs(observer)).await?;
    } else {
        let rejected = (0..=random.below(4)).map(|_| random.below(JOBS / 2)).collect();
        Box::pin(reject_on_full_disk(observer, rejected)).await?;
    }
    for topic in [TOPIC, LETTERS] {
        observer.client.admin().delete_topic(topic).await?;
    }
    witness::settle(observer).await
}

/// Creates both topics with their only replica on the new node, and writes the jobs.
async fn prepare(observer: &Observer) -> Result<(), Problem> {
    let plain = TopicConfig {
        segment_bytes: 64 << 10,
        batch_bytes_max: 32 << 10,
        // A topic that spills makes room without deleting records.
        never_spills: true,
        ..Default::default()
    };
    let trimmed = TopicConfig { on_pressure: OnPressure::Trim.into(), ..plain };
    for (topic, config) in [(TOPIC, trimmed), (LETTERS, plain)] {
        create_on(observer, topic, config, &[NEW_SPU]).await?;
    }
    let producer = observer.client.producer(TOPIC).build().await?;
    let mut deliveries = Vec::new();
    for offset in 0..JOBS {
        deliveries.push(producer.send(Record::new(value_of(offset))).await?);
    }
    futures::future::try_join_all(deliveries).await?;
    configure(
        observer,
        &[("share.auto.offset.reset", "earliest"), ("share.partition.max.record.locks", "100")],
    )
    .await
}

fn value_of(offset: u64) -> String {
    format!("{offset:JOB_BYTES$}")
}

async fn configure(observer: &Observer, settings: &[(&str, &str)]) -> Result<(), Problem> {
    let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, Some(*value))).collect();
    observer.client.group(GROUP).configure(&settings, false).await?;
    Ok(())
}

/// Gives the group its state, so that a full disk spares the jobs.
async fn begin(observer: &Observer) -> Result<(), Problem> {
    let worker = observer.client.group(GROUP).worker([TOPIC]).await?;
    retry(observer, "begin the jammed queue", async || match worker.take(1, PACE).await?.len() {
        0 => Err("no job has come".into()),
        _ => Ok(()),
    })
    .await?;
    worker.close().await;
    Ok(())
}

/// Answers all jobs, and returns when the start of the queue has passed them.
async fn work_off(observer: &Observer, verdict: impl Fn(u64) -> Verdict) -> Result<(), Problem> {
    let group = observer.client.group(GROUP);
    let worker = retry(observer, "join the jammed queue", async || Ok(group.worker([TOPIC]).await?)).await?;
    let unseen = RefCell::new(BTreeSet::from_iter(0..JOBS));
    retry(observer, "work off the jammed queue", async || {
        let jobs = worker.take(100, PACE).await?;
        for answer in [Verdict::Accept, Verdict::Reject, Verdict::Release] {
            let answered: Vec<Job> =
                jobs.iter().filter(|job| verdict(job.record.offset.get()) == answer).cloned().collect();
            answered.iter().for_each(|job| _ = unseen.borrow_mut().remove(&job.record.offset.get()));
            worker.settle(&answered, answer).await?;
        }
        let start = group.committed().await?.into_values().next().map(|offset| offset.get());
        if start == Some(JOBS) { Ok(()) } else { Err(format!("it starts at {start:?}").into()) }
    })
    .await?;
    worker.close().await;
    unseen
        .take()
        .first()
        .map_or(Ok(()), |offset| Err(format!("the jammed queue has skipped offset {offset}").into()))
}

/// Another program has filled the disk. The letters need room, and only the queue can make some.
async fn reject_on_full_disk(observer: &Observer, rejected: BTreeSet<u64>) -> Result<(), Problem> {
    observer.line(format!("a queue rejects {rejected:?} on a full disk"));
    let letters = [
        ("errors.deadletterqueue.topic.name", LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(observer, &letters).await?;
    let moves = observer.client.admin().moves();
    moves.pause(true).await?;
    let node = Node::Spu(NEW_SPU);
    let disks: Vec<MemoryDisk> = {
        let told = observer.told.borrow();
        told.truth
            .disks()
            .get(&node)
            .into_iter()
            .chain(told.machines.second_disks.get(&node))
            .cloned()
            .collect()
    };
    Box::pin(begin(observer)).await?;
    // Other topics may spill or be trimmed. The letters would get that room, and would not wait.
    for disk in &disks {
        disk.take_all_bytes();
        disk.set_greedy(true);
    }
    witness::await_named(observer, async || vec![Victim::Partition(LETTERS.to_owned(), 0)]).await?;
    let verdict = |offset| if rejected.contains(&offset) { Verdict::Reject } else { Verdict::Accept };
    Box::pin(work_off(observer, verdict)).await?;
    let (partition, _) = observer.partition_of(TOPIC, 0)?;
    retry(observer, "see the full disk delete the rejected jobs", async || {
        let log_start = observer.client.node(SpuId(NEW_SPU.into())).offsets(partition).await?.log_start;
        if log_start >= JOBS / 2 { Ok(()) } else { Err(format!("the log starts at {log_start}").into()) }
    })
    .await?;
    witness::await_named(observer, async || vec![Victim::Letters(GROUP.to_owned())]).await?;

    for disk in &disks {
        disk.set_greedy(false);
        disk.release();
    }
    let expected: BTreeSet<_> = rejected.iter().map(|offset| Some(value_of(*offset).into())).collect();
    retry(observer, "get the dead letters that have waited", async || {
        let letters = copies::read_all(observer, LETTERS, 0).await?.swap_remove(0).records;
        let values: BTreeSet<_> = letters.into_iter().map(|letter| letter.value).collect();
        if values == expected { Ok(()) } else { Err(format!("there are {} others", values.len()).into()) }
    })
    .await?;
    Ok(moves.pause(false).await.map(drop)?)
}

/// The workers fail at one job again and again, and the group has no topic for letters.
async fn drop_jobs(observer: &Observer) -> Result<(), Problem> {
    observer.line("a queue drops a job");
    observer.told.borrow_mut().witness.lasting.insert(Trouble::Dropped);
    Box::pin(work_off(
        observer,
        |offset| if offset == JOBS - 1 { Verdict::Release } else { Verdict::Accept },
    ))
    .await?;
    let victim = Victim::Jobs(GROUP.to_owned());
    witness::await_named(observer, async || vec![victim.clone()]).await?;
    observer.told.borrow_mut().witness.lasting.remove(&Trouble::Dropped);
    // The finding must end although the topic stays.
    while witness::is_named(observer, &victim) {
        observer.host.clock.sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
