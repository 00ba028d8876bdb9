//! Act 2: a foreign program takes every byte of one node's disk.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};
use plimsoll_client::{RawProducer, RawReport, SpuId, StartAt};
use plimsoll_proto::numbers::millis;
use tokio::sync::oneshot;

use super::NODES;
use super::Story;
use super::refusal_probe::{First, RefusalProbe, in_full};
use super::volumes::{leaderships, volume_state};
use crate::filler::{Fill, Filler};
use crate::rig::Space;
use crate::scenario::run::RECORD_BYTES;
use crate::screen::mib;
use crate::{copies, hammer};

/// Speed of the foreign writer.
pub(super) const FILL_BYTES_PER_S: u64 = 64 << 20;
/// The foreign writer stops after it found no free space for this time.
pub(super) const FILL_SETTLED: Duration = Duration::from_millis(400);
/// Number of refusals that the client without backoff collects.
const HAMMER_REFUSALS: u64 = 55_000;
const HAMMER_WINDOW: usize = 128;
/// The client gives up if this time brings less than a tenth of them.
const HAMMER_ROUND: Duration = Duration::from_secs(35);
/// Time that the disk stays full at the end of the act.
const FULL_LASTS: Duration = Duration::from_secs(8);
const WAIT: Duration = Duration::from_secs(20);

/// The full disk, as act 2 passes it on to act 3.
pub(super) struct FullDisk {
    pub(super) spu: u32,
    pub(super) filler: Filler,
    /// Partitions the node led before.
    pub(super) led: usize,
    /// When the fill began.
    pub(super) from: Duration,
}

impl Story {
    /// Act 2.
    pub(super) async fn act_one_full(&mut self) -> anyhow::Result<FullDisk> {
        self.run.screen.heading("Act 2: a foreign program fills the disk of one SPU, to the last byte");
        let image = self.run.client.metadata();
        let spu = (1..=NODES)
            .max_by_key(|id| {
                (self.run.led_by("flights", *id).len().min(1), self.run.led_by("scratch", *id).len())
            })
            .context("three nodes")?;
        let led = leaderships(&image, spu);
        let moved: BTreeSet<u32> = self.run.led_by("flights", spu).into_iter().collect();
        if moved.is_empty() {
            bail!("spu {spu} leads no partition of flights: {:?}", image.topic_by_name("flights"));
        }
        let index_before = self.run.applied().await?;
        let target =
            hammer::to_leader(&self.run.client, "flights", *moved.first().context("a moved partition")?)?;
        let probe =
            RefusalProbe::start(&self.run.host, self.probe_target(spu).unwrap_or_else(|| target.clone()));

        let from = self.now();
        self.replay().forget_disk_full();
        let mut filler = Filler::create(self.run.cluster.disk(spu))?;
        let mark = self.read_only_mark(spu).await?;
        let fill = self.fill(&mut filler, mark).await?;
        self.note_full(spu, &fill, mark);

        let first = self.first_refusal(&probe).await?;
        let began = fill.began().context("the disk never became full")?;
        let detect = first.at.saturating_sub(began);
        self.figures.detect_ms = self.figures.detect_ms.max(Some(millis(detect)));
        self.say(&format!(
            "first typed refusal {} ms after the mark was crossed. As a plain client gets it:",
            detect.as_millis()
        ));
        self.run.screen.detail(&in_full(&first.detail));

        let trimmed: u64 = self.scratch_starts(spu).await?.into_iter().sum();
        self.say(&format!(
            "before it refused records, spu {spu} deleted what the retention of scratch allows: {trimmed} records, {}",
            mib(trimmed.saturating_mul(RECORD_BYTES))
        ));

        // From now on the foreign writer takes every byte that becomes free.
        let clock = self.run.host.clock.clone();
        let hold = hold_full(&clock, &mut filler);
        let scenes = self.while_full(spu, &moved, &first, target, index_before);
        tokio::select! {
            held = hold => held?,
            scenes = scenes => scenes?,
        }
        let told = probe.told();
        drop(probe);
        self.count_refusals(&told);
        Ok(FullDisk { spu, filler, led, from })
    }

    pub(super) async fn fill(&self, filler: &mut Filler, mark: u64) -> anyhow::Result<Fill> {
        filler.fill(&self.run.host.clock, FILL_BYTES_PER_S, mark, FILL_SETTLED).await
    }

    /// Reports how full the disk is. If it is not below its mark, the run fails.
    pub(super) fn note_full(&mut self, spu: u32, fill: &Fill, mark: u64) {
        let Space { free_bytes, capacity_bytes, .. } = fill.full;
        self.say(&format!(
            "ENOSPC on the disk of spu {spu}: statvfs says {free_bytes} of {capacity_bytes} bytes free, its ReadOnly mark is {mark}"
        ));
        if free_bytes >= mark || fill.enospc.is_none() {
            self.figures.failures.push(format!(
                "the disk of spu {spu} was not below its ReadOnly mark: {free_bytes} >= {mark}"
            ));
        }
    }

    /// The first offset of each partition of `scratch` in the replica of `spu`.
    async fn scratch_starts(&self, spu: u32) -> anyhow::Result<Vec<u64>> {
        let mut starts = Vec::new();
        for partition in 0..3 {
            starts.push(copies::offsets(&self.run.client, spu, "scratch", partition).await?.log_start);
        }
        Ok(starts)
    }

    /// A partition of `scratch` that `spu` leads. Records of a probe do no harm there.
    pub(super) fn probe_target(&self, spu: u32) -> Option<RawProducer> {
        let partition = *self.run.led_by("scratch", spu).first()?;
        hammer::to_leader(&self.run.client, "scratch", partition).ok()
    }

    /// The first refusal because of a full disk that any client got.
    async fn first_refusal(&self, probe: &RefusalProbe) -> anyhow::Result<First> {
        let first = || match (probe.first(), self.replay_refused()) {
            (Some(a), Some(b)) => Some(if a.at <= b.at { a } else { b }),
            (a, b) => a.or(b),
        };
        self.run.until(WAIT, |_| first().is_some()).await;
        first().with_context(|| {
            format!(
                "no DISK_FULL within {} s of the fill; answers so far: {:?}",
                WAIT.as_secs(),
                probe.told()
            )
        })
    }

    /// The first `DISK_FULL` that the producer of the flights got in this act.
    pub(super) fn replay_refused(&self) -> Option<First> {
        self.replay().with_log(|log| log.disk_full.clone()).map(|(at, detail)| First { at, detail })
    }

    /// The part of the act in which the disk stays full.
    async fn while_full(
        &mut self,
        spu: u32,
        moved: &BTreeSet<u32>,
        first: &First,
        target: RawProducer,
        index_before: u64,
    ) -> anyhow::Result<()> {
        let (done, hammered) = oneshot::channel();
        let _hammer = self.run.host.tasks.spawn("hammer", async move {
            drop(done.send(collect_refusals(target.window(HAMMER_WINDOW)).await));
        });
        self.rerouted(spu, moved, first.at).await?;
        self.kill_leading_controller().await?;
        let told: RawReport = hammered.await.context("the client without backoff")??;
        self.say(&format!(
            "a client without backoff was refused {} times, each with a typed error: {:?}",
            told.refused, told.refused_by_reason
        ));
        if told.acked > 0 || told.in_doubt > 0 {
            self.figures.failures.push(format!(
                "the full node acknowledged {} batches; the result of {} is unknown",
                told.acked, told.in_doubt
            ));
        }
        self.figures.refused_hammer = told.refused;
        self.count_refusals(&told);
        self.one_transition(spu, index_before).await?;
        self.restart_at_zero(spu, moved).await?;
        let before = self.read();
        self.run.host.clock.sleep(FULL_LASTS).await;
        let read = self.read();
        self.say(&format!(
            "{} s later the disk is still full; meanwhile the consumer has read {} more flights",
            FULL_LASTS.as_secs(),
            read.saturating_sub(before)
        ));
        if read == before {
            self.figures.failures.push("the consumer read nothing while one disk was full".to_owned());
        }
        Ok(())
    }

    /// Adds the refusals of a client to those of the run.
    pub(super) fn count_refusals(&mut self, told: &RawReport) {
        self.figures.refused += told.refused;
    }

    async fn rerouted(
        &mut self,
        spu: u32,
        moved: &BTreeSet<u32>,
        refused_at: Duration,
    ) -> anyhow::Result<()> {
        let last = || {
            let of =
                |index: &u32| self.run.first_ack(refused_at, |ack| ack.partition == *index && ack.spu != spu);
            moved.iter().map(of).collect::<Option<Vec<_>>>()?.into_iter().max()
        };
        self.run.until(WAIT, |_| last().is_some()).await;
        let Some(at) = last() else {
            bail!(
                "partitions {moved:?} have no acknowledgement from a new leader: {:?}",
                self.run.client.metadata().topic_by_name("flights")
            );
        };
        let took = at.saturating_sub(refused_at);
        self.figures.reroute_ms = Some(millis(took));
        self.say(&format!(
            "partitions {moved:?} have new leaders; the producer continued there {} ms after the refusal",
            took.as_millis()
        ));
        Ok(())
    }

    async fn kill_leading_controller(&mut self) -> anyhow::Result<()> {
        let (leader, _) =
            self.run.client.metadata().controller_leader.clone().context("a leading controller")?;
        let id = u32::try_from(leader.0).context("a small id")?;
        self.run.cluster.controller(id).kill();
        let killed = self.now();
        self.say(&format!("kill -9 for the leading controller {id}"));
        let new = self
            .run
            .client
            .wait_metadata(WAIT, |image| {
                image.controller_leader.as_ref().is_some_and(|(other, _)| *other != leader)
            })
            .await;
        if !new {
            bail!("no other controller leads {} s after the kill", WAIT.as_secs());
        }
        let took = self.now().saturating_sub(killed);
        let now_leads = self.run.client.metadata().controller_leader.clone().map_or(0, |(id, _)| id.0);
        self.say(&format!(
            "controller {now_leads} leads {} ms later; controller {id} is started again",
            took.as_millis()
        ));
        Ok(self.run.cluster.controller(id).start()?)
    }

    async fn one_transition(&mut self, spu: u32, index_before: u64) -> anyhow::Result<()> {
        let entries = self.run.offline_entries(spu, index_before).await?;
        let state = volume_state(&self.run.client.metadata(), spu);
        self.say(&format!("{entries} committed write-offline entry; the volume of spu {spu} is {state:?}"));
        if entries != 1 {
            self.figures
                .failures
                .push(format!("{entries} write-offline entries for the fill of spu {spu} in act 2, not 1"));
        }
        Ok(())
    }

    /// Kills the full node (`kill -9`) and starts it again with no byte free.
    async fn restart_at_zero(&mut self, spu: u32, moved: &BTreeSet<u32>) -> anyhow::Result<()> {
        self.run.cluster.spu(spu).kill();
        let free = self.space(spu)?.free_bytes;
        let started = self.now();
        self.run.cluster.spu(spu).start()?;
        self.say(&format!("kill -9 for spu {spu}, and started again with {free} bytes free"));
        let partition = *moved.first().context("a partition")?;
        let deadline = started + WAIT;
        let mut last = "no attempt".to_owned();
        while self.now() < deadline {
            self.run.cluster.check_alive()?;
            match self.read_from(spu, partition).await {
                Ok(count) if count > 0 => {
                    let took = self.now().saturating_sub(started);
                    let free = self.space(spu)?.free_bytes;
                    self.say(&format!(
                        "spu {spu} serves reads again {} ms after its start: {count} flights of partition {partition}, {} free",
                        took.as_millis(),
                        mib(free)
                    ));
                    return Ok(());
                }
                Ok(_) => last = "nothing to read".to_owned(),
                Err(error) => last = format!("{error:#}"),
            }
            self.run.host.clock.sleep(Duration::from_millis(50)).await;
        }
        bail!("spu {spu} serves no reads {} s after its start with {free} bytes free: {last}", WAIT.as_secs())
    }

    /// Reads one partition of `flights` from the replica of `spu`. Returns the number of records that it knows
    /// to be committed.
    async fn read_from(&self, spu: u32, partition: u32) -> anyhow::Result<usize> {
        let reading = async {
            let ends = copies::offsets(&self.run.client, spu, "flights", partition).await?;
            let consumer = self.run.client.consumer("flights").partitions([partition]).replica(SpuId(spu));
            let mut consumer = consumer.start(StartAt::Earliest).build().await?;
            let mut count = 0usize;
            let mut next = ends.log_start;
            while next < ends.high_watermark {
                let record = consumer.next().await.context("the consumer ended")??;
                next = record.offset.get() + 1;
                count += 1;
            }
            anyhow::Ok(count)
        };
        self.run
            .host
            .clock
            .timeout(Duration::from_secs(3), reading)
            .await
            .map_err(|_| anyhow::anyhow!("no answer within 3 s"))?
    }
}

/// Takes all space that becomes free, until the future is dropped.
async fn hold_full(clock: &plimsoll_host::Clock, filler: &mut Filler) -> anyhow::Result<()> {
    loop {
        filler.take(1 << 20)?;
        clock.sleep(Duration::from_millis(10)).await;
    }
}

/// A slow machine needs several rounds.
async fn collect_refusals(target: RawProducer) -> anyhow::Result<RawReport> {
    let mut total = RawReport::default();
    loop {
        let round = hammer::hammer(target.clone(), HAMMER_REFUSALS - total.refused, HAMMER_ROUND).await?;
        let has_stalled = round.refused < HAMMER_REFUSALS / 10;
        total.add(round);
        if has_stalled || total.refused >= HAMMER_REFUSALS {
            return Ok(total);
        }
    }
}
