//! Act 3: the foreign file is removed.

use std::time::Duration;

use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{DiskLevel, VolumeFacts};

use super::Story;
use super::act_one_full::FullDisk;
use super::volumes::{all_in_sync, leaderships};

const WRITABLE_LIMIT: Duration = Duration::from_secs(15);
const IN_SYNC_LIMIT: Duration = Duration::from_secs(20);
const LEADERS_LIMIT: Duration = Duration::from_secs(30);

impl Story {
    /// Act 3.
    pub(super) async fn act_recovery(&mut self, full: FullDisk) -> anyhow::Result<()> {
        self.run.screen.heading("Act 3: the foreign file is removed; the cluster recovers by itself");
        let FullDisk { spu, filler, led, from } = full;
        let baseline = self.log_ends(spu).await?;
        let held: u64 = baseline.values().sum();
        self.say(&format!("its replicas hold {held} of {} acknowledged flights", self.replay().acked()));
        filler.remove()?;
        let removed = self.now();

        match self.first_batch_again(spu, removed, &baseline, WRITABLE_LIMIT).await? {
            Some(at) => {
                let took = at.saturating_sub(removed);
                self.figures.recover_ms = Some(millis(took));
                self.say(&format!(
                    "the volume accepts batches again {} ms after that, in the same process",
                    took.as_millis()
                ));
            }
            None => self
                .figures
                .failures
                .push(format!("spu {spu} took no batch within {} s of the unlink", WRITABLE_LIMIT.as_secs())),
        }
        let client = &self.run.client;
        if client.wait_metadata(IN_SYNC_LIMIT, |image| all_in_sync(image, spu)).await {
            let took = self.now().saturating_sub(removed);
            self.figures.in_sync_ms = Some(millis(took));
            self.say(&format!("its replicas are in every in-sync set {} ms after that", took.as_millis()));
        }
        if client.wait_metadata(LEADERS_LIMIT, |image| leaderships(image, spu) >= led).await {
            let took = self.now().saturating_sub(removed);
            self.figures.leaders_back_ms = Some(millis(took));
            self.say(&format!("it leads {led} partitions again {} ms after that", took.as_millis()));
        }
        self.end_episode(spu, from).await?;
        Ok(self.run.cluster.check_alive()?)
    }

    /// Waits until the disk is at level Normal. Then closes the episode that began at `from`.
    pub(super) async fn end_episode(&mut self, spu: u32, from: Duration) -> anyhow::Result<()> {
        self.run.end_episode(spu, from).await?;
        let level = self.run.facts(spu).await?.first().map(VolumeFacts::level);
        if level != Some(DiskLevel::Normal) {
            self.figures.failures.push(format!("the disk of spu {spu} is at {level:?}, not back to normal"));
        }
        Ok(())
    }
}
