//! A leader confirms that it has outlived the replicas that left its in-sync set.

use std::time::Duration;

use super::Leader;
use crate::replica::Proposal;

/// Linux writes dirty pages back after 30 s. So after this time the records that a former member has are on the
/// leader's device, too.
const FORMER_FOR: Duration = Duration::from_secs(60);

impl Leader {
    /// Proposes the committed set again. Until then, an election after a power loss waits for the former members.
    pub(super) fn confirm(&self, now: Duration) -> Option<Proposal> {
        let is_due = self.term.has_former && now.saturating_sub(self.term_since) >= FORMER_FOR;
        is_due.then(|| self.propose(self.term.in_sync.clone(), "the leader confirms the set".to_owned()))
    }
}
