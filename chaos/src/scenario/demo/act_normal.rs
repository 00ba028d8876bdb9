//! Before act 1, creates two topics and fills one of them. In act 1 the flights flow.

use std::time::Duration;

use anyhow::bail;
use plimsoll_client::TopicConfig;

use super::Story;
use super::{DISK_BYTES, NODES};
use crate::screen::mib;

/// Bytes of each partition of `scratch` that retention keeps.
const SCRATCH_KEPT_BYTES: u64 = 24 << 20;
/// Bytes written to each partition of `scratch`. The oldest part lies beyond the size limit.
const SCRATCH_WRITTEN_BYTES: u64 = 30 << 20;
const SCRATCH_SEGMENT_BYTES: u64 = 2 << 20;
const PARTITIONS: u32 = 3;
const NORMAL_LASTS: Duration = Duration::from_secs(6);

impl Story {
    /// Creates both topics and fills `scratch`.
    pub(super) async fn prepare(&mut self) -> anyhow::Result<()> {
        self.say(&format!(
            "3 controllers and 3 SPUs run as processes of their own, each SPU on its own {} disk of {}",
            self.run.cluster.disk_kind().describe(),
            mib(DISK_BYTES)
        ));
        for id in 1..=NODES {
            let line = self.run.cluster.spu(id).last_lines(1);
            self.run.screen.detail(&line.chars().take(180).collect::<String>());
        }
        let flights = TopicConfig { partitions: PARTITIONS, ..TopicConfig::default() };
        self.run.judged_topic("flights", flights).await?;
        let scratch = TopicConfig {
            partitions: PARTITIONS,
            retention_bytes: SCRATCH_KEPT_BYTES,
            segment_bytes: SCRATCH_SEGMENT_BYTES,
            ..TopicConfig::default()
        };
        self.run.plain_topic("scratch", scratch).await?;
        self.run.write("scratch", SCRATCH_WRITTEN_BYTES).await?;
        let partitions = u64::from(PARTITIONS);
        self.say(&format!(
            "topics: flights (3 partitions, 3 replicas, min_in_sync 2, on_pressure refuse); scratch, filled with {}, of which retention keeps {}",
            mib(SCRATCH_WRITTEN_BYTES * partitions),
            mib(SCRATCH_KEPT_BYTES * partitions)
        ));
        Ok(())
    }

    /// Act 1.
    pub(super) async fn act_normal(&mut self) -> anyhow::Result<()> {
        self.run
            .screen
            .heading("Act 1: normal operation. A producer sends flights, and a consumer checks each one");
        let started = self.now();
        let flowing =
            self.run.until(Duration::from_secs(20), |_| self.replay().acked() > 1_000 && self.read() > 1_000);
        if flowing.await.is_none() {
            bail!(
                "the flights do not flow: {} sent, {} acknowledged, {} read",
                self.replay().sent(),
                self.replay().acked(),
                self.read()
            );
        }
        self.run.host.clock.sleep_until(started + NORMAL_LASTS).await;
        self.run.cluster.check_alive()?;
        self.say(&format!(
            "{} flights acknowledged, {} read and checked by the consumer",
            self.replay().acked(),
            self.read()
        ));
        Ok(())
    }
}
