//! Finds both ends of partitions, and checks that the source still has the history that we have copied.

use futures::{StreamExt as _, stream};
use plimsoll_proto::v1::{CopyFlaw, FlawKind};

use crate::error::{AFRESH, Trouble};
use crate::notes::StoredNotes;
use crate::records::{self, Tail};
use crate::source::logs::{self, Ends, Results};
use crate::target::{self, Append, OurLog};
use crate::topics::Pair;
use crate::{Mirror, MirrorError};

const TAILS_AT_ONCE: usize = 8;

/// A copy that is a beginning of its source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standing {
    pub(crate) ours: OurLog,
    pub(crate) theirs: Ends,
    /// The source's leader epoch of the last batch, as our controllers have stored it.
    pub(crate) epoch: Option<u32>,
}

/// The checks of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Depth {
    #[default]
    Epochs,
    /// The last records, too. Kafka before 4.0 may lose records and write others in the same epoch, and a topic without an id may
    /// be made again.
    LastRecords,
}

/// Also returns the cluster time.
pub(crate) async fn find(
    mirror: &Mirror,
    pairs: &[Pair],
    depth: Depth,
) -> Result<(Results<Standing>, u64), MirrorError> {
    // In this order, the epoch is at least that of the last batch.
    let ours = target::send(&mirror.client, pairs.iter().map(Append::to).collect()).await;
    let stored = StoredNotes::read(&mirror.client).await?;
    let epoch_of = |pair: &Pair| {
        stored.progress(pair.id.topic_id)?.source_epochs.get(pair.id.index as usize)?.checked_sub(1)
    };
    let epochs = pairs.iter().filter_map(|pair| Some((pair.id, epoch_of(pair)?))).collect();
    let epoch_ends = logs::epoch_ends(&mirror.source, pairs, &epochs).await;
    let theirs = logs::ends(&mirror.source, pairs).await;
    let by_epochs = |pair: &Pair| {
        stored.progress(pair.id.topic_id).ok_or(Trouble::Promoted)?;
        if let Some(flaw) = stored.flaw(pair.id, FlawKind::Diverged) {
            return Err(Trouble::Stop(diverged(flaw)));
        }
        let standing = Standing {
            ours: ours[&pair.id].clone()?,
            theirs: theirs[&pair.id].clone()?,
            epoch: epoch_of(pair),
        };
        standing
            .check(pair.leader.epoch, epoch_ends.get(&pair.id).cloned().transpose()?.flatten())
            .map(|()| standing)
    };
    let mut checks = Vec::new();
    for pair in pairs {
        let found = by_epochs(pair);
        checks.push(async move {
            match (found, depth) {
                (Ok(standing), Depth::LastRecords) => {
                    (pair.id, Box::pin(standing.with_equal_tail(mirror, pair)).await)
                }
                (found, _) => (pair.id, found),
            }
        });
    }
    Ok((stream::iter(checks).buffered(TAILS_AT_ONCE).collect().await, stored.now_ms))
}

/// The reason of a stored stop.
pub(crate) fn diverged(flaw: &CopyFlaw) -> String {
    format!(
        "the source has truncated its log at offset {} or before, but the copy reaches to {}; {AFRESH}",
        flaw.from, flaw.to
    )
}

impl Standing {
    fn check(&self, leader_epoch: Option<u32>, epoch_end: Option<u64>) -> Result<(), Trouble> {
        let end = self.ours.end;
        if let Some((epoch, named)) = self.epoch.zip(leader_epoch).filter(|(epoch, named)| epoch > named) {
            return Err(Trouble::Passing(format!(
                "the source names the leader epoch {named}, but has had {epoch}"
            )));
        }
        let common = match (self.epoch, epoch_end) {
            _ if end <= self.theirs.start => return Ok(()),
            (Some(_), Some(common)) => common,
            // The source knows no epochs for messages in the old formats.
            (Some(0), None) => self.theirs.end,
            (Some(epoch), None) => {
                let why = format!(
                    "the source has truncated its log before the leader epoch {epoch}, which the copy has; {AFRESH}"
                );
                return Err(Trouble::Diverged(why, end.saturating_sub(1)..end));
            }
            // The start of the source may fall for a moment, when its leader changes.
            (None, _) if self.ours.start == end => return Ok(()),
            (None, _) => {
                return Err(Trouble::Stop(format!(
                    "the copy comes from a back-up, which does not tell its history; {AFRESH}"
                )));
            }
        };
        if common >= end {
            return Ok(());
        }
        let why = format!(
            "the source has truncated its log at offset {common}, but the copy reaches to {end}; {AFRESH}"
        );
        Err(Trouble::Diverged(why, common..end))
    }

    async fn with_equal_tail(self, mirror: &Mirror, pair: &Pair) -> Result<Self, Trouble> {
        let common = self.ours.start.max(self.theirs.start)..self.ours.end.min(self.theirs.stable);
        match records::compare_tail(mirror, pair, common).await {
            Ok(Tail::Equal | Tail::Unknown) => Ok(self),
            Ok(Tail::DiffersAt(offset)) => {
                let why = format!(
                    "the source has truncated its log, and has another record at offset {offset} now; {AFRESH}"
                );
                Err(Trouble::Diverged(why, offset..self.ours.end))
            }
            Err(error) => Err(Trouble::Passing(format!("its last records can't be compared: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_goes_on_only_if_the_source_has_its_last_epoch_whole() {
        for (epoch, leader_epoch, epoch_end, their_end, expected) in [
            (Some(3), Some(5), Some(20), 30, "goes on"),
            (Some(3), None, Some(20), 30, "goes on"),
            (Some(3), Some(5), Some(19), 30, "diverged"),
            (Some(3), Some(5), None, 30, "diverged"),
            (Some(3), Some(2), Some(9), 30, "waits"),
            (Some(0), Some(5), None, 20, "goes on"),
            (Some(0), Some(5), None, 19, "diverged"),
            (None, Some(5), None, 30, "stops"),
        ] {
            let standing = Standing {
                ours: OurLog { start: 0, end: 20, leader_epoch: 1 },
                theirs: Ends { start: 0, stable: their_end, end: their_end },
                epoch,
            };
            let found = match standing.check(leader_epoch, epoch_end) {
                Ok(()) => "goes on",
                Err(Trouble::Diverged(..)) => "diverged",
                Err(Trouble::Stop(_)) => "stops",
                Err(_) => "waits",
            };
            assert_eq!(found, expected, "{standing:?} {leader_epoch:?} {epoch_end:?}");
        }
    }
}
