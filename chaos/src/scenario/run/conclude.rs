//! The end of every scenario: reads all copies back and judges them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use plimsoll_client::{Acks, ConsumedRecord};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;

use super::super::Scenario;
use super::super::report::Outcome;
use super::super::timeline::{Moment, Timeline};
use super::Run;
use super::healed::Whole;
use crate::copies;
use crate::rig::Missing;
use crate::workload::Load;

impl Run {
    /// Stops all workloads, reads every copy and judges the run.
    pub(in crate::scenario) async fn conclude(
        mut self,
        scenario: &Scenario,
        played: anyhow::Result<()>,
    ) -> Outcome {
        if let Err(error) = &played
            && let Some(missing) = Missing::of(error)
        {
            return Outcome { seed: self.outcome.seed, ..Outcome::skipped(scenario.name, &missing) };
        }
        match played {
            Ok(()) => {
                if let Err(error) = self.come_back(scenario.whole).await {
                    self.outcome.reasons.push(format!("after the faults: {error:#}"));
                }
            }
            Err(error) => self.outcome.reasons.push(format!("{error:#}")),
        }
        self.say("reading everything back");
        if let Err(error) = self.read_back(|_, _| {}).await {
            self.outcome.reasons.push(format!("reading back: {error:#}"));
        }
        if let Err(error) = self.check_refusals_were_named() {
            self.outcome.reasons.push(format!("{error:#}"));
        }
        if self.outcome.reasons.is_empty()
            && !matches!(scenario.whole, Whole::Exempt(_))
            && let Err(error) = self.await_true_health().await
        {
            self.outcome.reasons.push(format!("a minute after the faults: {error:#}"));
        }
        if let Err(error) = self.cluster.check_alive() {
            self.outcome.reasons.push(format!("{error:#}"));
        }
        self.outcome.acked = self.acked();
        self.outcome.refused =
            self.loads.iter().map(|load| load.with_log(|log| saturate::<u64>(log.refused.len()))).sum();
        self.log_budgets(scenario.without);
        self.evidence.with(|history| self.outcome.check(history));
        self.take_figures().await;
        for (bar, why) in scenario.without {
            self.not_applicable(bar.figure(), why);
            // Show the figure even if its limit does not apply.
            let measured = self.outcome.figures.iter_mut().filter(|figure| figure.name == bar.figure());
            measured.for_each(|figure| figure.at_most = None);
        }
        for (spu, why) in self.excused.clone() {
            self.not_applicable(&format!("copies_of_spu_{spu}"), why);
        }
        self.outcome.timeline = self.timeline().await;
        self.outcome.judge();
        if !self.outcome.reasons.is_empty() {
            self.keep_logs();
        }
        self.outcome
    }

    /// Stops all workloads, reads every copy, and returns the broken promises. `look` gets each record with its node.
    pub(in crate::scenario) async fn check_records(
        &mut self,
        look: impl FnMut(u32, &ConsumedRecord),
    ) -> anyhow::Result<Vec<String>> {
        self.read_back(look).await?;
        self.evidence.with(|history| self.outcome.check(history));
        Ok(std::mem::take(&mut self.outcome.reasons))
    }

    /// The events from all sources, in order of time.
    async fn timeline(&self) -> Timeline {
        let mut timeline = self.recorder.timeline();
        let events = self.client.admin().timeout(Duration::from_secs(5)).list_events(0, 10_000).await;
        timeline.transitions = self.recorder.transitions(&events.unwrap_or_default());
        for (spu, log) in (1..).zip(self.logs.lock().ignore_poison().iter()) {
            timeline.log_lines.extend(log.lines().iter().map(|line| Moment {
                ms: self.recorder.ms(line.seen),
                who: format!("spu-{spu}"),
                what: line.text.clone(),
            }));
        }
        timeline
    }

    pub(in crate::scenario) fn keep_logs(&self) {
        let base = self.cluster.root().parent().unwrap_or(Path::new("/tmp"));
        let kept = base.join(format!("failed-{}", self.outcome.scenario));
        drop(std::fs::remove_dir_all(&kept));
        if rustix::fs::rename(self.cluster.root().join("logs"), &kept).is_ok() {
            self.say(&format!("logs of the servers: {}", kept.display()));
        }
    }

    async fn read_back(&mut self, mut look: impl FnMut(u32, &ConsumedRecord)) -> anyhow::Result<()> {
        const LIMIT: Duration = Duration::from_secs(40);
        self.loads.iter().for_each(Load::stop);
        if self.until(LIMIT, |run| run.loads.iter().all(Load::finished)).await.is_none() {
            let waiting: u64 = self.loads.iter().map(|load| load.sent() - load.acked()).sum();
            bail!("{waiting} records are not answered {} s after the last was sent", LIMIT.as_secs());
        }
        // A producer without idempotence gets UNKNOWN where an idempotent one repeats the batch.
        for load in self.loads.iter().filter(|load| load.spec().idempotent) {
            let excused = if self.has_damaged_all_copies { load.with_log(|log| log.given_up) } else { 0 };
            if let (failed, Some(why)) = load.with_log(|log| log.failed.clone())
                && failed > excused
            {
                self.outcome.reasons.push(format!("{failed} records failed, the first: {why}"));
            }
        }
        for topic in self.topics.clone() {
            let excused = |spu| self.excused.contains_key(&spu);
            let holding =
                copies::hold_and_show(&self.host, &self.client, &self.evidence, &topic, excused, &mut look);
            holding.await.with_context(|| topic.clone())?;
        }
        let promised = |load: &&Load| self.is_judged(&load.spec().topic) && load.spec().acks == Acks::All;
        let acked: u64 = self.loads.iter().filter(promised).map(Load::acked).sum();
        if self.until(LIMIT, |run| run.read() >= acked).await.is_none() {
            bail!("the consumer has read {} of {acked}: {:?}", self.read(), self.readers[0].failed());
        }
        Ok(())
    }
}
