//! The part of a running mirror that keeps its account at the controllers, and settles its doubts about keys.

use std::sync::Arc;

use plimsoll_host::Task;
use plimsoll_proto::v1::{FlawKind, MirrorAccount, MirrorNotes};

use crate::account::{self, Account, Checked, Extras, SourceView};
use crate::commits::Commits;
use crate::notes::{self, StoredNotes};
use crate::topics::Pair;
use crate::{Mirror, MirrorError, verify};

/// Its work goes on beside the rounds, because a comparison of keys reads whole partitions.
#[derive(Default)]
pub(crate) struct Bookkeeper {
    /// The task holds a clone of the token while it runs.
    comparison: Option<(Task, Arc<()>)>,
}

impl Bookkeeper {
    /// Makes the account, and stores it if it has changed. `offered` has the commits of the last round.
    pub(crate) async fn update(
        &mut self,
        mirror: &Mirror,
        offered: Option<Commits>,
        copies_acls: bool,
    ) -> Result<Account, MirrorError> {
        let view = Box::pin(SourceView::read(mirror, false)).await?;
        let has_commits = offered.is_some();
        let extras = Extras { offered, run_copies_acls: Some(copies_acls), ..Extras::default() };
        let account = account::account(mirror, &view, &extras).await?;
        let stored = StoredNotes::read(&mirror.client).await?;
        self.compare_doubted_keys(mirror, &view, &stored);
        // Before its first round, a mirror does not know which commits fail to come.
        let Some(report) = account.to_report().filter(|report| report.is_short || has_commits) else {
            return Ok(account);
        };
        let topics =
            view.topics.mirrored.iter().filter(|pair| pair.id.index == 0).map(|pair| pair.id.topic_id);
        let mut wanted = Some(report);
        let mut changes = Vec::new();
        for topic in topics.chain(view.topics.orphans.keys().copied()) {
            let account = wanted.take().unwrap_or_default();
            let kept = stored.of(&topic.0).and_then(|notes| notes.account.as_ref());
            if kept.unwrap_or(&MirrorAccount::default()) != &account {
                changes.push(MirrorNotes { account: Some(account), ..notes::of_topic(topic) });
            }
        }
        notes::store(&mirror.client, changes).await?;
        Ok(account)
    }

    fn compare_doubted_keys(&mut self, mirror: &Mirror, view: &SourceView, stored: &StoredNotes) {
        if self.comparison.as_ref().is_some_and(|(_, token)| Arc::strong_count(token) > 1) {
            return;
        }
        let is_due = |pair: &&Pair| {
            let has_caught_up =
                stored.progress(pair.id.topic_id).is_some_and(|progress| progress.caught_up_ms > 0);
            has_caught_up && stored.flaw(pair.id, FlawKind::DoubtedKeys).is_some()
        };
        let doubted: Vec<Pair> = view.topics.mirrored.iter().filter(is_due).cloned().collect();
        if doubted.is_empty() {
            return;
        }
        let token = Arc::new(());
        let work = settle_doubts(mirror.clone(), doubted, token.clone());
        self.comparison = Some((mirror.host.tasks.spawn("mirror keys", work), token));
    }
}

/// After a failure, the doubts stay stored, and the next account starts the comparison again.
async fn settle_doubts(mirror: Mirror, doubted: Vec<Pair>, _token: Arc<()>) {
    let results = Box::pin(verify::compare_all(&mirror, &doubted)).await;
    let verdicts = results.into_iter().filter_map(|(id, compared)| {
        let kind = match compared.checked {
            Checked::Equal(_) => FlawKind::EqualKeys,
            Checked::Differs(_) => FlawKind::StaleKeys,
            Checked::Unknown(_) => return None,
        };
        Some(notes::of_flaw(id, kind, 0..compared.end))
    });
    drop(notes::store(&mirror.client, verdicts.collect()).await);
}
