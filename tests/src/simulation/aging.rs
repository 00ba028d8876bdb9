//! A quiet topic whose retention is lowered during the faults. No replica may delete a record before its time.
//!
//! Each record comes long after the one before it, and has an old timestamp. So after a crash neither tells its age.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use plimsoll_client::{AlterTopicRequest, FlushPolicy, Record, SpuId, TopicConfig};
use plimsoll_history::AgeHistory;
use plimsoll_proto::ids::Offset;

use super::clocks::LONG_MS;
use super::copies;
use super::faults::{FIRST, LAST};
use super::observer::{Observer, Problem};
use super::servers::EPOCH_MS;
use super::told::Phase;

pub(super) const TOPIC: &str = "aging";
const PARTITIONS: u32 = 4;
/// Pause between two records of a partition.
const PACE: Duration = Duration::from_secs(9);
const LOWERED: Duration = Duration::from_secs(8);
/// A node learns the cluster time from a message that may be this late.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Longest time after the faults until a record is deleted. As in [`super::clocks`], the clocks may have to agree first.
const DELETED_MAX: Duration = Duration::from_secs(45);

pub(super) fn config(plain: &TopicConfig) -> TopicConfig {
    TopicConfig {
        partitions: PARTITIONS,
        retention_ms: LONG_MS,
        flush: FlushPolicy::Ack.into(),
        flush_interval_ms: 0,
        ..*plain
    }
}

struct Aging<'a> {
    observer: &'a Observer,
    history: RefCell<AgeHistory>,
}

/// Writes, lowers the retention, and watches the replicas until the faults are over and a record is deleted.
pub(super) async fn run(observer: &Observer) -> Result<(), Problem> {
    let aging = Aging {
        observer,
        history: RefCell::new(AgeHistory::new(Duration::from_millis(LONG_MS), CLOCK_ERROR_MAX)),
    };
    let judged = async {
        aging.lower_retention().await?;
        while observer.told.borrow().phase < Phase::Done {
            observer.host.clock.sleep(LOOK_EVERY).await;
        }
        observer
            .wait_for("an aged record is deleted", DELETED_MAX, || aging.history.borrow().deleted() > 0)
            .await
    };
    tokio::select! {
        biased;
        result = Box::pin(judged) => result?,
        Err(problem) = try_join_all((0..PARTITIONS).map(|index| aging.write(index))) => return Err(problem),
        Err(problem) = try_join_all((1..=3).map(|spu| aging.watch(SpuId(spu)))) => return Err(problem),
    }
    observer.line(format!("{} aged records were deleted, none early", aging.history.borrow().deleted()));
    Ok(())
}

impl Aging<'_> {
    async fn write(&self, index: u32) -> Result<(), Problem> {
        let Observer { client, host, told, .. } = self.observer;
        let producer = client.producer(TOPIC).deadline(PACE).build().await?;
        let mut due_at = host.clock.now() + PACE / PARTITIONS * index;
        loop {
            host.clock.sleep_until(due_at).await;
            if told.borrow().phase >= Phase::Drain {
                return Ok(());
            }
            let sent_at = host.clock.now();
            let record = Record::new("aging").partition(index).timestamp_ms(EPOCH_MS.cast_signed());
            if let Ok(delivery) = producer.send(record).await
                && let Some(offset) = delivery.await.ok().and_then(|delivered| delivered.offset)
            {
                self.history.borrow_mut().on_written(index, offset, sent_at);
            }
            due_at = sent_at + PACE;
        }
    }

    async fn lower_retention(&self) -> Result<(), Problem> {
        let Observer { client, host, .. } = self.observer;
        host.clock.sleep_until(FIRST + host.random.jitter(LAST - FIRST)).await;
        self.history.borrow_mut().on_retention(LOWERED);
        let retention_ms = Some(u64::try_from(LOWERED.as_millis())?);
        let request = AlterTopicRequest { name: TOPIC.to_owned(), retention_ms, ..Default::default() };
        copies::retry(self.observer, "lower the retention", async || {
            Ok(client.admin().alter_topic(request.clone()).await?)
        })
        .await
        .map(drop)
    }

    async fn watch(&self, spu: SpuId) -> Result<(), Problem> {
        let Observer { client, host, .. } = self.observer;
        loop {
            let looks = (0..PARTITIONS).map(async |index| {
                let (partition, _) = self.observer.partition_of(TOPIC, index)?;
                if let Ok(Ok(ends)) =
                    host.clock.timeout(LOOK_EVERY, client.node(spu).offsets(partition)).await
                {
                    let seen = self.history.borrow_mut().on_log_start(
                        index,
                        Offset::new(ends.log_start)?,
                        host.clock.now(),
                    );
                    seen.map_err(|early| format!("{TOPIC} on s{spu}: {early}"))?;
                }
                Ok::<(), Problem>(())
            });
            join_all(looks).await.into_iter().collect::<Result<(), _>>()?;
            host.clock.sleep(LOOK_EVERY).await;
        }
    }
}
