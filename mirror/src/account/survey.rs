//! Asks both sides for the facts of an account.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_proto::compaction::is_cleaned;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::MirrorNotes;

use super::compare::{CommitFacts, Facts, GroupFact, Logs, PartitionFacts, TopicFact, compare};
use super::promoted::{self, SourceNow};
use super::{Account, Checked, Entries};
use crate::commits::{self, Commits};
use crate::error::Trouble;
use crate::notes::StoredNotes;
use crate::patience::Patience;
use crate::settings::TopicValues;
use crate::source::groups::{self, SourceGroups};
use crate::source::logs::{self, Ends, Results};
use crate::source::{Layout, catalog};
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
    /// Topics that the mirror should copy, but may not read.
    forbidden: Vec<String>,
}

/// The facts that only some commands have.
#[derive(Default)]
pub(crate) struct Extras {
    pub(crate) depth: Depth,
    pub(crate) checked: BTreeMap<PartitionId, Checked>,
    /// True if a partition that can't be compared with the source is a shortfall.
    pub(crate) needs_checks: bool,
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
        let names = topics::names(&topics.mirrored);
        let settings = TopicValues::read(mirror, &layout, &names).await?;
        let forbidden =
            catalog::forbidden(&mirror.source, &layout, &[&names[..], &topics.missing].concat()).await?;
        topics::set_keeping(&mut topics.mirrored, &settings.keeping());
        let pairs = topics.pairs();
        let groups = groups::read(&mirror.source, &layout, &mirror.selection, shows_pending).await?;
        let commits = commits::within(&groups, &pairs);
        let ends = logs::ends(&mirror.source, &pairs).await;
        Ok(Self { layout, topics, groups, commits, ends, settings, forbidden })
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
        ..Facts::default()
    };
    // Once all topics are promoted, the source may take its permissions back.
    if !facts.topics.is_empty() || !facts.partitions.is_empty() || view.topics.promoted.is_empty() {
        facts.acls = Box::pin(acls::facts(mirror, &view.layout, &notes)).await?;
    }
    if extras.run_copies_acls.is_none() {
        add_reported_stops(&mut facts, view, &notes);
    }
    add_groups(&mut facts, mirror, view);
    Box::pin(add_commits(&mut facts, mirror, view, extras)).await;
    Ok(compare(&facts, &mirror.selection.accepted).and(of_promoted(mirror, view, &notes, extras)))
}

fn of_promoted(mirror: &Mirror, view: &SourceView, notes: &StoredNotes, extras: &Extras) -> Account {
    let mut entries = Entries::new(&mirror.selection.accepted);
    for pairs in view.topics.promoted.chunk_by(|one, next| one.id.topic_id == next.id.topic_id) {
        let mut now = SourceNow { topic: &pairs[0].name, ..SourceNow::default() };
        for Pair { id, .. } in pairs {
            now.ends.push(view.ends[id].as_ref().map(|ends| ends.end).map_err(Trouble::to_string));
            for (group, commits) in &view.commits {
                now.commits.extend(commits.get(id).map(|commit| (group.as_str(), id.index, commit.offset)));
            }
        }
        let nothing = MirrorNotes::default();
        let stored = notes.of(&pairs[0].id.topic_id.0).unwrap_or(&nothing);
        promoted::compare(&mut entries, &now, stored, extras.needs_checks);
    }
    entries.finish()
}

fn topic_facts(mirror: &Mirror, view: &SourceView, notes: &StoredNotes) -> Vec<(String, TopicFact)> {
    let Comparison { mirrored, missing, taken, orphans, .. } = &view.topics;
    let mut all = Vec::new();
    all.extend(missing.iter().map(|name| (name.clone(), TopicFact::Missing)));
    all.extend(taken.iter().map(|(name, why)| (name.clone(), TopicFact::Taken(why))));
    all.extend(orphans.values().map(|orphan| (orphan.name.clone(), TopicFact::Orphan(orphan.why.clone()))));
    let why = "the source does not let the mirror read it; allow Read and DescribeConfigs, or use --exclude";
    all.extend(view.forbidden.iter().map(|name| (name.clone(), TopicFact::Stopped(why.to_owned()))));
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
        all.push(PartitionFacts {
            topic: pair.name.to_string(),
            index: pair.id.index,
            logs,
            flaws: notes.flaws(pair.id).copied().collect(),
            checked: extras.checked_of(pair.id),
        });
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
    let names: BTreeMap<_, _> = view.topics.mirrored.iter().map(|pair| (pair.id, &pair.name)).collect();
    if names.is_empty() {
        return;
    }
    let mut groups: Vec<String> = view.commits.keys().cloned().collect();
    // These groups give only a note, so the list may have gaps.
    let listed = Box::pin(mirror.client.list_served_groups()).await.unwrap_or_default();
    let is_only_here = |name: &String| !view.groups.contains_key(name) && mirror.selection.has_group(name);
    groups.extend(listed.into_iter().map(|info| info.group).filter(is_only_here));
    let mut asked = Vec::new();
    for group in groups.iter().map(|name| mirror.client.group(name)) {
        asked.push(async move { Box::pin(group.committed()).await });
    }
    let answers: Vec<_> = stream::iter(asked).buffered(AT_ONCE).collect().await;
    for (group, here) in groups.into_iter().zip(answers) {
        let (there, here) = match (view.commits.get(&group), here) {
            (Some(there), Ok(here)) => (there, here),
            (Some(_), Err(error)) => {
                facts.groups.push((group, GroupFact::Unknown(error.to_string())));
                continue;
            }
            (None, here) => {
                let reads_a_copy = here.is_ok_and(|here| here.keys().any(|id| names.contains_key(id)));
                facts.groups.extend(reads_a_copy.then_some((group, GroupFact::OnlyHere)));
                continue;
            }
        };
        let offered = extras.offered.as_ref().unwrap_or(&view.commits).get(&group);
        for id in there.keys() {
            let (Some(topic), Some(theirs)) = (names.get(id), offered.and_then(|all| all.get(id))) else {
                continue;
            };
            facts.commits.push(CommitFacts {
                group: group.clone(),
                topic: topic.to_string(),
                index: id.index,
                theirs: theirs.offset,
                ours: here.get(id).map(|offset| offset.get()),
                is_final: extras.offered.is_some(),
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
