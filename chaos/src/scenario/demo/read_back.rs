//! The end: sends the remaining flights, and audits the consumer and every replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;

use super::audit::Audit;
use super::{NODES, Story};

const REST_PER_S: u32 = 60_000;
const REST_LIMIT: Duration = Duration::from_secs(40);

impl Story {
    /// Sends the remaining flights, waits for the consumer, and compares every replica.
    pub(super) async fn read_back(&mut self) -> anyhow::Result<()> {
        self.run.screen.heading(
            "End: the remaining flights are sent, then every flight is read back from every replica",
        );
        self.replay().set_rate(REST_PER_S);
        self.run.until(REST_LIMIT, |_| self.replay().finished()).await;
        let all = self.flights.len();
        if self.run.acked() != saturate::<u64>(all) {
            bail!("{} of {all} flights are acknowledged after {} s", self.run.acked(), REST_LIMIT.as_secs());
        }

        let mut replicas: BTreeMap<u32, Audit> =
            (1..=NODES).map(|id| (id, Audit::new(Arc::clone(&self.flights)))).collect();
        let checked = self.run.check_records(|spu, record| {
            replicas.entry(spu).and_modify(|audit| audit.take(record));
        });
        let broken = checked.await?;

        self.figures.read = u64::MAX;
        let consumer = Arc::clone(&self.audit);
        self.judge_reader("the consumer", &consumer.lock().ignore_poison());
        for (id, audit) in &replicas {
            self.judge_reader(&format!("the replica of spu {id}"), audit);
        }
        self.say(&format!("the history checker: {} broken promises", broken.len()));
        self.figures.failures.extend(broken.into_iter().map(|what| format!("history: {what}")));
        Ok(())
    }

    /// All flights are acknowledged, so each one that the reader lacks is lost.
    fn judge_reader(&mut self, name: &str, audit: &Audit) {
        let lost = saturate::<u64>(self.flights.len() - audit.read);
        self.say(&format!(
            "{name}: {} flights, {lost} lost, {} twice, {} out of order",
            audit.read, audit.duplicates, audit.reordered
        ));
        let figures = &mut self.figures;
        figures.read = figures.read.min(saturate::<u64>(audit.read));
        figures.lost = figures.lost.max(lost);
        figures.duplicates = figures.duplicates.max(audit.duplicates);
        figures.reordered = figures.reordered.max(audit.reordered);
        if audit.phantoms > 0 {
            figures
                .failures
                .push(format!("{name} has {} records that were never acknowledged", audit.phantoms));
        }
        figures.failures.extend(audit.first_wrong.iter().map(|wrong| format!("{name}: {wrong}")));
    }
}
