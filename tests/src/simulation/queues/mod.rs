//! Workers of a share group accept, release, reject and forget the records of the main, the compacted and the transactional topics.

mod checker;
pub(super) mod growing;
pub(super) mod trials;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use checker::{Checker, DELIVERIES_MAX, Place};
use futures::future::try_join_all;
use plimsoll_client::{ConsumedRecord, Job, Verdict, Worker};
use plimsoll_proto::ids::Offset;

use super::observer::{Observer, Problem, TOPIC};
use super::transactions::OUTPUT;
use super::{compacted, copies, ledger};

pub(super) const LETTERS: &str = "letters";
const GROUP: &str = "workers";
const WORKERS: usize = 3;
const PACE: Duration = Duration::from_millis(300);

struct Queues<'a> {
    observer: &'a Observer,
    topics: Vec<&'static str>,
    checker: RefCell<Checker>,
    is_still: &'a Cell<bool>,
}

/// Works and judges. Ends some time after `is_still` has told that the topics get no more records.
pub(super) async fn run(observer: &Observer, is_still: &Cell<bool>) -> Result<(), Problem> {
    copies::retry(observer, "configure the queue", async || configure(observer).await).await?;
    let topics = [TOPIC, OUTPUT, compacted::TOPIC, ledger::TOPIC].into_iter();
    let topics = topics.filter(|name| observer.client.topic_id(name).is_some()).collect();
    let queues = Queues { observer, topics, checker: RefCell::default(), is_still };
    tokio::select! {
        biased;
        Err(problem) = try_join_all((0..WORKERS).map(|_| queues.work())) => Err(problem),
        result = Box::pin(queues.judge()) => result,
    }
}

async fn configure(observer: &Observer) -> Result<(), Problem> {
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.isolation.level", "read_committed"),
        ("share.record.lock.duration.ms", "1000"),
        ("share.delivery.count.limit", &DELIVERIES_MAX.to_string()),
        ("errors.deadletterqueue.topic.name", LETTERS),
    ];
    observer.client.group(GROUP).configure(&settings.map(|(name, value)| (name, Some(value))), false).await?;
    Ok(())
}

impl Queues<'_> {
    async fn work(&self) -> Result<(), Problem> {
        let Observer { client, host, .. } = self.observer;
        loop {
            let Ok(worker) = client.group(GROUP).worker(self.topics.clone()).await else {
                host.clock.sleep(PACE).await;
                continue;
            };
            while host.random.below(40) > 0 {
                self.turn(&worker).await?;
            }
            worker.close().await;
        }
    }

    async fn turn(&self, worker: &Worker) -> Result<(), Problem> {
        let (host, asked_at) = (&self.observer.host, self.observer.host.clock.now());
        let (mut heaps, is_late) = ([const { Vec::<Job>::new() }; 4], self.is_still.get());
        for job in worker.take(300, 3 * PACE).await? {
            self.checker.borrow_mut().delivered(
                (job.partition, job.record.offset),
                job.record.value.clone(),
                job.deliveries,
                asked_at,
            )?;
            let draws = if job.deliveries == 1 { 200 } else { 6 };
            heaps[if is_late { 3 } else { usize::try_from(host.random.below(draws))?.min(3) }].push(job);
        }
        if !is_late {
            host.clock.sleep(host.random.jitter(PACE)).await;
        }
        // The worker forgets the first heap.
        for (jobs, verdict) in heaps[1..].iter().zip([Verdict::Release, Verdict::Reject, Verdict::Accept]) {
            let places = || jobs.iter().map(|job| ((job.partition, job.record.offset), job.deliveries));
            places().for_each(|(place, _)| self.checker.borrow_mut().sent(place, verdict));
            if worker.settle(jobs, verdict).await.is_ok() {
                places().for_each(|(place, count)| {
                    self.checker.borrow_mut().confirmed(place, verdict, count, host.clock.now())
                });
            }
        }
        Ok(())
    }

    async fn judge(&self) -> Result<(), Problem> {
        let observer = self.observer;
        while !self.is_still.get() {
            observer.host.clock.sleep(PACE).await;
        }
        let (image, mut logs) = (observer.client.metadata(), Vec::new());
        for topic in self.topics.iter().filter_map(|name| image.topic_by_name(name)) {
            for index in topic.partitions.iter().map(|info| info.index) {
                let log = copies::read_all(observer, &topic.name, index).await?.swap_remove(0);
                logs.push((
                    observer.partition_of(&topic.name, index)?.0,
                    log,
                    ![TOPIC, OUTPUT].contains(&&*topic.name),
                ));
            }
        }
        copies::retry(observer, "see the queue worked off", async || {
            let starts = observer.client.group(GROUP).committed().await?;
            let behind =
                logs.iter().find(|(id, log, _)| starts.get(id).map(|it| it.get()) != Some(log.ends.log_end));
            behind.map_or(Ok(()), |(id, log, _)| {
                Err(format!("{id} starts at {:?} of {}", starts.get(id), log.ends.log_end).into())
            })
        })
        .await?;
        let letters = copies::read_all(observer, LETTERS, 0).await?.swap_remove(0).records;
        let mut checker = self.checker.borrow_mut();
        for letter in &letters {
            let (place, deliveries) = self.subject_of(letter)?;
            checker.dead_letter(place, deliveries)?;
        }
        for (id, log, is_compacted) in &logs {
            let records = copies::counting(log, 0, *is_compacted)
                .into_iter()
                .map(|(offset, it)| (offset, it.value.clone()));
            checker.finish(*id, &records.collect(), *is_compacted)?;
        }
        observer.line(format!("the queue is worked off, with {} dead letters", letters.len()));
        Ok(())
    }

    fn subject_of(&self, letter: &ConsumedRecord) -> Result<(Place, u32), Problem> {
        let header = |at: usize| std::str::from_utf8(letter.headers[at].1.as_deref().unwrap_or_default());
        let (partition, _) = self.observer.partition_of(header(0)?, header(1)?.parse()?)?;
        Ok(((partition, Offset::new(header(2)?.parse()?)?), header(4)?.parse()?))
    }
}
