//! Act 5: one topic floods all three nodes. A small topic beside it goes on.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use plimsoll_client::TopicConfig;
use plimsoll_proto::numbers::millis;

use super::{NODES, Story};
use crate::workload::{Load, LoadSpec};

const ORDERS_PER_S: u32 = 100;
/// The flights go on slowly.
const FLIGHTS_PER_S: u32 = 50;
/// The flood offers 16 MiB/s.
const FLOOD_PER_S: u32 = 256;
const FLOOD_RECORD_BYTES: usize = 64 << 10;
/// Time for which the orders flow before the flood, and after it is stopped.
const CALM_LASTS: Duration = Duration::from_secs(3);
const STOP_LIMIT: Duration = Duration::from_secs(60);

impl Story {
    /// Act 5.
    pub(super) async fn act_runaway(&mut self) -> anyhow::Result<()> {
        self.run.screen.heading("Act 5: the topic debug floods all three nodes, beside 100 orders a second");
        let clock = self.run.host.clock.clone();
        self.replay().set_rate(FLIGHTS_PER_S);
        let orders = self.load(LoadSpec::new("orders", ORDERS_PER_S, 200)).await?;
        // The first records wait for connections and for a producer id.
        self.run.until(STOP_LIMIT, |_| orders.acked() > 50).await;
        let calm_from = self.now();
        clock.sleep(CALM_LASTS).await;

        let from = self.now();
        let flood = self.load(LoadSpec::new("debug", FLOOD_PER_S, FLOOD_RECORD_BYTES)).await?;
        let refusal = || flood.with_log(|log| log.disk_full.clone());
        // A slow machine needs longer to fill the disks. Their size bounds this wait.
        let refusal = loop {
            let before = flood.acked();
            self.run.until(STOP_LIMIT, |_| refusal().is_some()).await;
            match refusal() {
                Some((_, refusal)) => break refusal,
                None if flood.acked() >= before + u64::from(FLOOD_PER_S) => {}
                None => bail!("the flood has stalled for {STOP_LIMIT:?} without a refusal"),
            }
        };
        self.say("the producer of debug is refused:");
        self.run.screen.detail(&refusal.message);
        if refusal.disk.is_none_or(|disk| disk.topic != "debug") {
            self.figures.failures.push("the refusal of the flood does not name its topic".to_owned());
        }
        clock.sleep(CALM_LASTS).await;
        self.say("plimsoll alert list");
        self.run.screen.detail(&self.run.cluster.command_line(&["alert", "list"]).await?);

        let to = self.now();
        let (refused, usual, during) =
            orders.with_log(|log| (log.refusals_since(from), log.p99(calm_from..from), log.p99(from..to)));
        let (usual, during) = usual.zip(during).context("the orders are not acknowledged")?;
        self.say(&format!(
            "orders: {refused} refusals; p99 {during:.1?} during the flood, {usual:.1?} before it"
        ));
        self.figures.beside_refused = Some(refused);
        self.figures.beside_p99_percent = (millis(during * 1000) * 100).checked_div(millis(usual * 1000));
        drop((orders, flood));
        self.say("plimsoll topic delete debug");
        self.run.cluster.command_line(&["topic", "delete", "debug"]).await?;
        Ok(self.run.cluster.check_alive()?)
    }

    /// Creates a topic with default limits, and starts its producer.
    async fn load(&self, spec: LoadSpec) -> anyhow::Result<Load> {
        let config = TopicConfig { partitions: NODES, replicas: NODES, ..TopicConfig::default() };
        let client = &self.run.client;
        client
            .admin()
            .create_topic(&spec.topic, config)
            .await
            .with_context(|| format!("create {}", spec.topic))?;
        Load::start(&self.run.host, client, &Arc::default(), spec).await
    }
}
