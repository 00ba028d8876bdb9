//! Act 4: all three disks are full. Then a topic is deleted to make room.

use std::time::Duration;

use anyhow::{Context as _, bail};

use plimsoll_proto::numbers::millis;

use super::NODES;
use super::Story;
use super::refusal_probe::{RefusalProbe, in_full};
use crate::filler::Filler;

const REFUSED_LIMIT: Duration = Duration::from_secs(15);
const RECOVER_LIMIT: Duration = Duration::from_secs(15);
const FULL_LASTS: Duration = Duration::from_secs(3);

impl Story {
    /// Act 4.
    pub(super) async fn act_all_full(&mut self) -> anyhow::Result<()> {
        self.run.screen.heading("Act 4: all three disks are full");
        let from = self.now();
        self.replay().forget_disk_full();
        let index_before = self.run.applied().await?;
        let mut probes = Vec::new();
        for id in 1..=NODES {
            let target = self.probe_target(id);
            probes.push((id, target.map(|target| RefusalProbe::start(&self.run.host, target))));
        }
        let fillers = self.fill_all().await?;
        self.all_refused(&mut probes, &fillers).await?;
        self.run.host.clock.sleep(FULL_LASTS).await;
        self.still_works().await?;
        for id in 1..=NODES {
            let entries = self.run.offline_entries(id, index_before).await?;
            if entries != 1 {
                self.figures.failures.push(format!(
                    "{entries} write-offline entries for the fill of spu {id} in act 4, not 1"
                ));
            }
        }
        for (_, probe) in probes.drain(..) {
            let told = probe.map(|probe| probe.told()).unwrap_or_default();
            self.count_refusals(&told);
        }
        self.delete_scratch(from).await?;
        for filler in fillers {
            filler.filler.remove()?;
        }
        for id in 1..=NODES {
            self.end_episode(id, from).await?;
        }
        Ok(self.run.cluster.check_alive()?)
    }

    async fn fill_all(&mut self) -> anyhow::Result<Vec<Filled>> {
        let mut fillers = Vec::new();
        for id in 1..=NODES {
            let mark = self.read_only_mark(id).await?;
            fillers.push((id, mark, Filler::create(self.run.cluster.disk(id))?));
        }
        let story = &*self;
        let fills =
            futures::future::join_all(fillers.iter_mut().map(|(_, mark, filler)| story.fill(filler, *mark)));
        let fills = fills.await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        let mut filled = Vec::new();
        for ((id, mark, filler), fill) in fillers.into_iter().zip(fills) {
            self.note_full(id, &fill, mark);
            filled.push(Filled { filler, began: fill.began().context("a disk never became full")? });
        }
        Ok(filled)
    }

    /// Checks that every producer gets the typed error with a pause to wait: the replaying producer, and a
    /// plain client at each node.
    async fn all_refused(
        &mut self,
        probes: &mut [(u32, Option<RefusalProbe>)],
        fillers: &[Filled],
    ) -> anyhow::Result<()> {
        let plain =
            || probes.iter().all(|(_, probe)| probe.as_ref().is_none_or(|probe| probe.first().is_some()));
        self.run.until(REFUSED_LIMIT, |_| plain() && self.replay_refused().is_some()).await;
        let Some(refused) = self.replay_refused() else {
            bail!("the replaying producer got no DISK_FULL with all disks full")
        };
        for ((id, probe), filled) in probes.iter().zip(fillers) {
            let Some(probe) = probe else { continue };
            let Some(first) = probe.first() else {
                bail!(
                    "spu {id} refused nothing within {} s of its fill: {:?}",
                    REFUSED_LIMIT.as_secs(),
                    probe.told()
                );
            };
            let detect = millis(first.at.saturating_sub(filled.began));
            self.figures.detect_ms = self.figures.detect_ms.max(Some(detect));
            if first.detail.retry_after_ms == 0 {
                self.figures.failures.push(format!("the refusal of spu {id} in act 4 has no retry_after"));
            }
        }
        self.say("every producer gets the typed error with a pause to wait. The replaying one got:");
        self.run.screen.detail(&in_full(&refused.detail));
        if refused.detail.retry_after_ms == 0 {
            self.figures.failures.push("the refusal of the replaying producer has no retry_after".to_owned());
        }
        Ok(())
    }

    /// Checks that reads, list and describe work while every disk is full.
    async fn still_works(&mut self) -> anyhow::Result<()> {
        let caught_up = self.run.until(Duration::from_secs(5), |_| self.read() >= self.replay().acked());
        if caught_up.await.is_none() {
            self.figures
                .failures
                .push("the consumer did not read all acknowledged flights with all disks full".to_owned());
        }
        for arguments in [&["topic", "list"][..], &["topic", "describe", "flights"]] {
            let printed = self.run.cluster.command_line(arguments).await?;
            self.say(&format!("plimsoll {}", arguments.join(" ")));
            self.run.screen.detail(&printed.lines().take(6).collect::<Vec<_>>().join("\n"));
        }
        Ok(())
    }

    async fn delete_scratch(&mut self, from: Duration) -> anyhow::Result<()> {
        let mut baselines = Vec::new();
        for id in 1..=NODES {
            baselines.push(self.log_ends(id).await?);
        }
        self.run.cluster.command_line(&["topic", "delete", "scratch"]).await?;
        let deleted = self.now();
        self.say("plimsoll topic delete scratch");
        let story = &*self;
        let waits = (1u32..)
            .zip(&baselines)
            .map(|(id, baseline)| story.first_batch_again(id, deleted, baseline, RECOVER_LIMIT));
        let again = futures::future::join_all(waits).await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        self.act_four = from..self.now();
        let Some(last) = again.into_iter().collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max())
        else {
            self.figures.recover_ms = None;
            bail!("not every volume took a batch within {} s of the deletion", RECOVER_LIMIT.as_secs());
        };
        let took = last.saturating_sub(deleted);
        self.figures.recover_ms = self.figures.recover_ms.map(|ms| ms.max(millis(took)));
        self.say(&format!(
            "all three volumes accept batches again {} ms later, by themselves",
            took.as_millis()
        ));
        Ok(())
    }
}

struct Filled {
    filler: Filler,
    began: Duration,
}
