//! Asks both sides for the facts of an account.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_proto::compaction::is_cleaned;
use plimsoll_proto::ids::PartitionId;

use super::compare::{CommitFacts, Facts, GroupFact, Logs, PartitionFacts, Stage, TopicFact, compare};
use super::{Account, Checked, LimitLoss};
use crate::commits::{self, Commits};
use crate::error::Trouble;
use crate::notes::StoredNotes;
use crate::patience::Patience;
use crate::settings::TopicValues;
use crate::source::Layout;
use crate::source::groups::{self, SourceGroups};
use crate::source::logs::{self, Ends, Results};
use crate::standing::{self, Depth};
use crate::topics::{self, Comparison, Pair};
use crate::{Mirror, MirrorError, acls};

const AT_ONCE: usize = 32;
/// Time that a running mirror gets to close the passing shortfalls. It is two of its default intervals.
const WAIT_MAX: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(200);

/// The source at one time.
pub(crate) struct SourceView {
    pub(crate) layout: Layout,
    pub(crate) topics: Comparison,
    pub(crate) groups: SourceGroups,
    /// In the mirrored and the promoted topics. They are older than `ends`.
    pub(crate) commits: Commits,
    pub(crate) ends: Results<Ends>,
    pub(crate) settings: TopicValues,
}

/// The facts that only some commands have.
#[derive(Default)]
pub(crate) struct Extras {
    pub(crate) depth: Depth,
    pub(crate) checked: BTreeMap<PartitionId, Checked>,
    /// True if a partition whose records nobody has compared is a shortfall.
    pub(crate) needs_checks: bool,
    pub(crate) limit_losses: BTreeMap<PartitionId, LimitLoss>,
    /// Commits that our coordinators have got. They stand in for those of the mirrored topics.
    pub(crate) offered: Option<Commits>,
    /// Present in a running mirror, which knows its own stops: true if it copies ACLs.
    pub(crate) run_copies_acls: Option<bool>,
}

impl Extras {
    fn checked_of(&self, id: PartitionId) -> Option<Checked> {
        let late = || Checked::Unknown("the partition was not here when the comparison began".to_owned());
        self.checked.get(&id).cloned().or_else(|| self.needs_checks.then(late))
    }
}

impl SourceView {
    /// Makes one attempt. For `shows_pending`, see [`groups::read`].
    pub(crate) async fn read(mirror: &Mirror, shows_pending: bool) -> Result<Self, MirrorError> {
        let layout = mirror.source.layout().await?;
        topics::check_clusters(mirror, &layout)?;
        let mut topics = topics::compare(mirror, &layout);
        let settings = TopicValues::read(mirror, &layout, &topics::names(&topics.mirrored)).await?;
        topics::set_keeping(&mut topics.mirrored, &settings.keeping());
        let pairs = topics.pairs();
        let groups = groups::read(&mirror.source, &layout, &mirror.selection, shows_pending).await?;
        let commits = commits::within(&groups, &pairs);
        let ends = logs::ends(&mirror.source, &pairs).await;
        Ok(Self { layout, topics, groups, commits, ends, settings })
    }

    /// Retries while the source fails, or does not tell all ends.
    pub(crate) async fn read_patiently(mirror: &Mirror, shows_pending: bool) -> Result<Self, MirrorError> {
        let mut patience = Patience::new(mirror);
        loop {
            match Box::pin(Self::read(mirror, shows_pending)).await {
                Ok(view) if view.ends.values().all(Result::is_ok) || !patience.pause().await => {
                    return Ok(view);
                }
                Ok(_) => {}
                Err(error) => patience.pause_after(error).await?,
            }
        }
    }

    /// Only the brokers and the topics, with retries.
    pub(crate) async fn read_layout(mirror: &Mirror) -> Result<Layout, MirrorError> {
        let mut patience = Patience::new(mirror);
        loop {
            match mirror.source.layout().await {
                Ok(layout) => return topics::check_clusters(mirror, &layout).map(|()| layout),
                Err(error) => patience.pause_after(error).await?,
            }
        }
    }

    /// Forgets what the mirrored topics have got since the `earlier` view. The copy of a busy source never has the newest records.
    fn lower_to(&mut self, earlier: &Self) {
        for Pair { id, name, .. } in &self.topics.mirrored {
            if let (Some(Ok(ends)), Some(Ok(before))) = (self.ends.get_mut(id), earlier.ends.get(id)) {
                ends.end = ends.end.min(before.end);
            }
            commits::lower_to(&mut self.commits, *id, name, &earlier.groups);
        }
    }
}

/// Waits until the copy has all that the `first` view has, or until it is clear that it will not.
pub(crate) async fn settle(
    mirror: &Mirror,
    first: &SourceView,
    extras: &Extras,
) -> Result<Account, MirrorError> {
    let found = Box::pin(account(mirror, first, extras)).await?;
    if is_settled(&found) { Ok(found) } else { settle_again(mirror, first, extras).await }
}

/// As [`settle`], if the view may be old.
pub(crate) async fn settle_again(
    mirror: &Mirror,
    first: &SourceView,
    extras: &Extras,
) -> Result<Account, MirrorError> {
    let clock = &mirror.host.clock;
    let deadline = clock.now() + WAIT_MAX;
    loop {
        let mut view = SourceView::read_patiently(mirror, false).await?;
        view.lower_to(first);
        let found = Box::pin(account(mirror, &view, extras)).await?;
        if is_settled(&found) || clock.now() >= deadline {
            return Ok(found);
        }
        clock.sleep(AGAIN).await;
    }
}

fn is_settled(account: &Account) -> bool {
    account.has_lasting() || account.open().next().is_none()
}

/// Compares our cluster with the view.
pub(crate) async fn account(
    mirror: &Mirror,
    view: &SourceView,
    extras: &Extras,
) -> Result<Account, MirrorError> {
    let notes = StoredNotes::read(&mirror.client).await?;
    let mut facts = Facts {
        topics: topic_facts(mirror, view, &notes),
        partitions: Box::pin(partition_facts(mirror, view, &notes, extras)).await?,
        copies_acls: extras.run_copies_acls.unwrap_or(notes.copied_acls(&view.layout).is_some()),
        acls: Box::pin(acls::facts(mirror, &view.layout, &notes)).await?,
        ..Facts::default()
    };
    if extras.run_copies_acls.is_none() {
        add_reported_stops(&mut facts, view, &notes);
    }
    add_groups(&mut facts, mirror, view);
    Box::pin(add_commits(&mut facts, mirror, view, extras)).await;
    Ok(compare(&facts, &mirror.selection.accepted))
}

fn topic_facts(mirror: &Mirror, view: &SourceView, notes: &StoredNotes) -> Vec<(String, TopicFact)> {
    let Comparison { mirrored, promoted, missing, taken, orphans } = &view.topics;
    let mut all = Vec::new();
    all.extend(missing.iter().map(|name| (name.clone(), TopicFact::Missing)));
    all.extend(taken.iter().map(|(name, why)| (name.clone(), TopicFact::Taken(why))));
    all.extend(orphans.values().map(|orphan| (orphan.name.clone(), TopicFact::Orphan(orphan.why.clone()))));
    all.extend(topics::names(promoted).into_iter().map(|name| (name, TopicFact::Promoted)));
    let image = mirror.client.metadata();
    for pair in mirrored.iter().filter(|pair| pair.id.index == 0) {
        let Some(ours) = image.topics.get(&pair.id.topic_id) else { continue };
        let fact = match view.settings.changed_here(ours, notes) {
            Err(why) => TopicFact::Unknown(why),
            Ok(names) if names.is_empty() => continue,
            Ok(_) if ours.config.as_ref().is_some_and(is_cleaned) && pair.keeps.tombstones_ms.is_none() => {
                TopicFact::CompactedHere
            }
            Ok(names) => TopicFact::OwnSettings(names),
        };
        all.push((ours.name.clone(), fact));
    }
    all
}

async fn partition_facts(
    mirror: &Mirror,
    view: &SourceView,
    notes: &StoredNotes,
    extras: &Extras,
) -> Result<Vec<PartitionFacts>, MirrorError> {
    let facts = |pair: &Pair, logs, stage| PartitionFacts {
        topic: pair.name.to_string(),
        index: pair.id.index,
        logs,
        stage,
        flaws: notes.flaws(pair.id).copied().collect(),
        checked: extras.checked_of(pair.id),
        limit_loss: extras.limit_losses.get(&pair.id).cloned(),
    };
    let mut all = Vec::new();
    let (standings, _) = standing::find(mirror, &view.topics.mirrored, extras.depth).await?;
    for pair in &view.topics.mirrored {
        let logs = match (&standings[&pair.id], &view.ends[&pair.id]) {
            (Err(Trouble::Stop(why) | Trouble::Diverged(why, _)), _) => Logs::Stopped(why.clone()),
            (Err(trouble), _) | (_, Err(trouble)) => Logs::Unknown(trouble.to_string()),
            // The start of the source must be newer than ours.
            (Ok(now), Ok(viewed)) => Logs::Known {
                theirs: Ends { end: viewed.end, ..now.theirs },
                ours: now.ours.start..now.ours.end,
            },
        };
        all.push(facts(pair, logs, Stage::Mirrored));
    }
    let asked: Vec<_> = view
        .topics
        .promoted
        .iter()
        .map(|pair| Box::pin(mirror.client.partition_ends(pair.id, None)))
        .collect();
    let ends: Vec<_> = stream::iter(asked).buffered(AT_ONCE).collect().await;
    for (pair, ours) in view.topics.promoted.iter().zip(ends) {
        let logs = match (ours, &view.ends[&pair.id]) {
            (Ok(ours), Ok(theirs)) => {
                Logs::Known { theirs: *theirs, ours: ours.log_start..ours.high_watermark }
            }
            (Err(error), _) => Logs::Unknown(error.to_string()),
            (_, Err(trouble)) => Logs::Unknown(trouble.to_string()),
        };
        all.push(facts(pair, logs, Stage::Promoted(notes.promoted_end(pair.id))));
    }
    Ok(all)
}

/// Only the running mirror meets a damaged batch, or the start of the source.
fn add_reported_stops(facts: &mut Facts, view: &SourceView, notes: &StoredNotes) {
    for pair in view.topics.mirrored.iter().filter(|pair| pair.id.index == 0) {
        let Some(report) = notes.progress(pair.id.topic_id).filter(|it| it.stopped_partitions > 0) else {
            continue;
        };
        let mut partitions = facts.partitions.iter().filter(|it| it.topic == pair.name.as_str());
        if !partitions.any(|partition| matches!(partition.logs, Logs::Stopped(_))) {
            facts.topics.push((pair.name.to_string(), TopicFact::Stopped(report.problem.clone())));
        }
    }
}

fn add_groups(facts: &mut Facts, mirror: &Mirror, view: &SourceView) {
    for (name, group) in &view.groups {
        let is_concerned = || group.commits.keys().any(|(topic, _)| mirror.selection.has(topic));
        if group.is_hidden {
            facts.groups.push((name.clone(), GroupFact::Hidden(mirror.selection.groups.is_some())));
        } else if let Err(error) = plimsoll_proto::group::check_name(name)
            && is_concerned()
        {
            facts.groups.push((name.clone(), GroupFact::InvalidName(error.to_string())));
        }
    }
}

async fn add_commits(facts: &mut Facts, mirror: &Mirror, view: &SourceView, extras: &Extras) {
    let names: BTreeMap<_, _> = view.topics.pairs().into_iter().map(|pair| (pair.id, pair.name)).collect();
    let promoted: BTreeSet<_> = view.topics.promoted.iter().map(|pair| pair.id).collect();
    let mut asked = Vec::new();
    for group in view.commits.keys().map(|name| mirror.client.group(name)) {
        asked.push(async move { Box::pin(group.committed()).await });
    }
    let answers: Vec<_> = stream::iter(asked).buffered(AT_ONCE).collect().await;
    for ((group, there), here) in view.commits.iter().zip(answers) {
        let here = match here {
            Ok(here) => here,
            Err(error) => {
                facts.groups.push((group.clone(), GroupFact::Unknown(error.to_string())));
                continue;
            }
        };
        for (id, commit) in there {
            let offered = extras.offered.as_ref().filter(|_| !promoted.contains(id));
            let theirs = match offered {
                Some(offered) => offered.get(group).and_then(|commits| commits.get(id)),
                None => Some(commit),
            };
            let Some(theirs) = theirs else { continue };
            facts.commits.push(CommitFacts {
                group: group.clone(),
                topic: names[id].to_string(),
                index: id.index,
                theirs: theirs.offset,
                ours: here.get(id).map(|offset| offset.get()),
                is_final: offered.is_some() || promoted.contains(id),
                doomed: match extras.limit_losses.get(id) {
                    Some(LimitLoss::Offsets(range)) => range.clone(),
                    Some(LimitLoss::Unknown) | None => 0..0,
                },
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    #[test]
    fn a_partition_that_came_after_the_comparison_does_not_count_as_compared() {
        let [early, late] = [0, 1].map(|index| PartitionId { topic_id: TopicId([1; 16]), index });
        let mut extras = Extras { checked: [(early, Checked::Equal(3))].into(), ..Extras::default() };
        assert_eq!(extras.checked_of(late), None);
        extras.needs_checks = true;
        assert_eq!(extras.checked_of(early), Some(Checked::Equal(3)));
        assert!(matches!(extras.checked_of(late), Some(Checked::Unknown(_))));
    }
}
