//! Finds both ends of partitions, and checks that the source still has the history that we have copied.

use std::collections::BTreeMap;

use plimsoll_client::mirrors::MirrorCalls;

use crate::error::{AFRESH, Trouble};
use crate::source::logs::{self, Ends, Results};
use crate::target::{self, Append, OurLog};
use crate::topics::Pair;
use crate::{Mirror, MirrorError};

/// A copy that is a beginning of its source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standing {
    pub(crate) ours: OurLog,
    pub(crate) theirs: Ends,
    /// The source's leader epoch of the last batch, as our controllers have stored it.
    pub(crate) epoch: Option<u32>,
}

/// Also returns the cluster time.
pub(crate) async fn find(mirror: &Mirror, pairs: &[Pair]) -> Result<(Results<Standing>, u64), MirrorError> {
    // In this order, the epoch is at least that of the last batch.
    let ours = target::send(&mirror.client, pairs.iter().map(Append::to).collect()).await;
    let listed = Box::pin(MirrorCalls(&mirror.client).list()).await?;
    let stored: BTreeMap<_, _> =
        listed.topics.into_iter().map(|it| (it.topic_id, it.source_epochs)).collect();
    let epoch_of =
        |pair: &Pair| stored.get(&pair.id.topic_id.0[..])?.get(pair.id.index as usize)?.checked_sub(1);
    let epochs = pairs.iter().filter_map(|pair| Some((pair.id, epoch_of(pair)?))).collect();
    let epoch_ends = logs::epoch_ends(&mirror.source, pairs, &epochs).await;
    let theirs = logs::ends(&mirror.source, pairs).await;
    let one = |pair: &Pair| {
        stored.get(&pair.id.topic_id.0[..]).ok_or(Trouble::Promoted)?;
        let standing = Standing {
            ours: ours[&pair.id].clone()?,
            theirs: theirs[&pair.id].clone()?,
            epoch: epoch_of(pair),
        };
        standing
            .check(pair.leader.epoch, epoch_ends.get(&pair.id).cloned().transpose()?.flatten())
            .map(|()| standing)
    };
    Ok((pairs.iter().map(|pair| (pair.id, one(pair))).collect(), listed.now_ms))
}

impl Standing {
    fn check(&self, leader_epoch: u32, epoch_end: Option<u64>) -> Result<(), Trouble> {
        let end = self.ours.end;
        let why = match (self.epoch, epoch_end) {
            (Some(epoch), _) if epoch > leader_epoch => {
                return Err(Trouble::Passing(format!(
                    "the source names the leader epoch {leader_epoch}, but has had {epoch}"
                )));
            }
            _ if end <= self.theirs.start => return Ok(()),
            (Some(_), Some(common)) if common >= end => return Ok(()),
            (Some(_), Some(common)) => {
                format!("the source has truncated its log at offset {common}, but the copy reaches to {end}")
            }
            (Some(epoch), None) => format!(
                "the source has truncated its log before the leader epoch {epoch}, which the copy has"
            ),
            // The start of the source may fall for a moment, when its leader changes.
            (None, _) if self.ours.start == end => return Ok(()),
            (None, _) => "the copy comes from a back-up, which does not tell its history".to_owned(),
        };
        Err(Trouble::Stop(format!("{why}; {AFRESH}")))
    }
}
