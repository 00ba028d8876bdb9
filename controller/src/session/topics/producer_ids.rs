//! Producer ids: allocated from the cluster state in blocks, handed out one by one.

use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};
use tokio::sync::Mutex;

use crate::cluster::{Effect, ProducerIdBlock};
use crate::session::answer;
use crate::session::shared::Shared;

/// Ids that one entry allocates. If the controller stops, the rest of its block is never used.
const BLOCK: u32 = 1000;

/// Ids that are allocated to this controller and not handed out yet.
#[derive(Debug, Default)]
pub(crate) struct ProducerIds {
    /// Locked while the next block is proposed, so that concurrent callers share it.
    left: Mutex<ProducerIdBlock>,
}

impl ProducerIds {
    pub(crate) async fn take(&self, shared: &Shared) -> Result<i64, ErrorDetail> {
        let mut left = self.left.lock().await;
        if left.is_empty() {
            let change = Change::AllocateProducerIds(v1::AllocateProducerIds { count: BLOCK });
            *left = match shared.change(change).await? {
                (_, Effect::ProducerIds(block)) => block,
                (_, Effect::Done | Effect::Registered { .. } | Effect::HandedOver { .. }) => {
                    ProducerIdBlock::default()
                }
            };
        }
        left.take().ok_or_else(|| answer::no_quorum("the controllers could not allocate a producer id"))
    }
}
