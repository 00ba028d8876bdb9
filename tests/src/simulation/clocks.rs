//! Tests retention by age while wall clocks are set. The main topic keeps its records for longer than a run,
//! so all of them must still be there. This is checked when all copies are read back. A second topic keeps
//! records only for a moment, so all of them must be gone at the end.

use std::cell::Cell;
use std::time::Duration;

use plimsoll_client::{Record, StartAt};
use plimsoll_proto::v1::TopicConfig;

use super::observer::{Observer, Problem};
use super::told::Phase;

/// Retention of the main topic. Longer than any run, but shorter than most changes of a clock.
pub(super) const LONG_MS: u64 = 3_600_000;
/// Name of the topic with short retention.
pub(super) const BRIEF: &str = "brief";
const BRIEF_MS: u64 = 2_000;
/// Pause between two records of the topic with short retention.
const PACE: Duration = Duration::from_millis(500);
/// Longest time until the records are deleted after every clock is right again. A node waits for the majority
/// of clocks, and the controllers count silent nodes until they are sure that these are gone.
const GONE_MAX: Duration = Duration::from_secs(30);

/// Returns the settings of the topic with short retention. It is as durable as the main topic, because the
/// faults of a run depend on that.
pub(super) fn brief(config: &TopicConfig) -> TopicConfig {
    TopicConfig {
        flush: config.flush,
        flush_interval_ms: config.flush_interval_ms,
        partitions: 1,
        replicas: 3,
        min_in_sync: 2,
        retention_ms: BRIEF_MS,
        ..TopicConfig::default()
    }
}

/// Writes to the topic with short retention until the faults are over. Refused records do not matter. Never
/// returns.
pub(super) async fn produce(observer: &Observer, written: &Cell<u64>) {
    let is_over = || observer.told.borrow().phase >= Phase::Drain;
    if observer.told.borrow().plan.clocked
        && let Ok(producer) = observer.client.producer(BRIEF).deadline(PACE).build().await
    {
        while !is_over() {
            if let Ok(delivery) = producer.send(Record::new("brief")).await
                && delivery.await.is_ok()
            {
                written.set(written.get() + 1);
            }
            observer.host.clock.sleep(PACE).await;
        }
    }
    std::future::pending().await
}

/// Checks that the topic with short retention becomes empty. Runs after all copies were read back.
pub(super) async fn judge(observer: &Observer, written: u64) -> Result<(), Problem> {
    if !observer.told.borrow().plan.clocked {
        return Ok(());
    }
    if written == 0 {
        return Err("no record was written that retention could delete".into());
    }
    let until = observer.host.clock.now() + GONE_MAX;
    loop {
        let consumer = observer.client.consumer(BRIEF).start(StartAt::Earliest).until_end();
        let mut consumer = consumer.build().await?;
        let mut left = 0;
        while let Some(record) = consumer.next().await {
            record?;
            left += 1;
        }
        if left == 0 {
            observer.line(format!("{written} records were deleted when they were old"));
            return Ok(());
        }
        if observer.host.clock.now() > until {
            return Err(format!("{left} records are kept for ever").into());
        }
        observer.host.clock.sleep(PACE).await;
    }
}
