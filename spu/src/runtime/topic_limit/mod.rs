//! The size limit of a whole topic, as a size limit for each of its logs (`docs/rfcs/0025-topic-size-limit.md`).
//!
//! ```text
//!   sizes of the logs --+--> share by this volume alone ---------------------------+--> the lower one --> logs
//!                       +--> exchange --> heartbeat --> share by the controller ---+
//! ```

mod exchange;
mod shares;
#[cfg(test)]
mod tests;

use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1;

pub(super) use self::exchange::SizeExchange;
use self::shares::LogSize;
pub(super) use self::shares::Shares;
use super::handle::NodeHandle;
use super::replica::Role;
use super::worker::Worker;

impl Worker {
    /// Measures the logs of topics with a limit, and gives them their new shares.
    pub(super) fn share_topic_limits(&mut self, now: Duration) {
        if !self.shares.is_due(now) {
            return;
        }
        let size = |partition: &PartitionId| {
            let leads = matches!(self.replicas.get(partition)?.role, Role::Leads(_));
            Some(LogSize { bytes: self.volume.log(partition)?.bytes, leads })
        };
        let exchange = &self.shared.topic_sizes;
        let measured = self.shares.measure(now, size, |topic, limit| exchange.share(topic, limit, now));
        exchange.publish(self.place.volume, measured.led, now);
        for (partition, bytes_max) in measured.changed {
            if let Some(replica) = self.replicas.get_mut(&partition) {
                replica.settings.retention_bytes_max = Some(bytes_max);
                self.volume.configure(&partition, replica.settings.clone());
            }
        }
    }
}

impl NodeHandle {
    /// Sizes of topics with a limit, for the next heartbeat.
    pub(crate) fn topic_sizes(&self) -> Vec<v1::TopicSizes> {
        self.shared().topic_sizes.report(self.clock().now())
    }

    /// Takes the shares in the answer to the heartbeat that was sent at `sent_at`.
    pub(crate) fn hear_shares(&self, shares: &[v1::TopicShare], sent_at: Duration) {
        self.shared().topic_sizes.hear(shares, sent_at);
    }
}
