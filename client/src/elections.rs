//! Manual leader elections.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
    /// Elects a leader for a partition: the node `to`, or with `None` the replica that loses the fewest
    /// records. Acts when the partition has no leader, or when `to` is not the current one. The answer lists
    /// the records that every replica holds and the committed offsets that would be lost if it led.
    ///
    /// Without `unclean`, a replica that may lack committed records is not elected; the answer then has
    /// `unclean` set and `elected` not set. With `dry_run`, no leader is elected.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC`, `UNKNOWN_PARTITION`, `INVALID_ARGUMENT`: correct the request. `NO_LEADER`: no replica
    /// answers. `EXPECTATION_FAILED`: the partition kept changing; call again.
    pub async fn elect_leader(
        &self,
        topic: impl Into<String>,
        partition: u32,
        to: Option<SpuId>,
        unclean: bool,
        dry_run: bool,
    ) -> Result<v1::ElectLeaderResponse, AdminError> {
        let spu_id = to.map_or(0, |spu| spu.0);
        let request = v1::ElectLeaderRequest { topic: topic.into(), partition, spu_id, unclean, dry_run };
        let answer = self
            .call(&mut false, move |mut admin| {
                let request = request.clone();
                async move { admin.elect_leader(request).await }
            })
            .await?;
        if answer.elected {
            self.visible(answer.version).await;
        }
        Ok(answer)
    }
}
