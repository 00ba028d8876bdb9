//! `mirror promote`: opens mirrored topics for producers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_client::Client;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_host::Host;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1;
use serde::Serialize;

use crate::commits::{self, Commits};
use crate::error::Trouble;
use crate::source::groups::{self, SourceGroups};
use crate::source::logs::{self, Ends, Results};
use crate::standing::{self, Standing};
use crate::target::{self, Append};
use crate::topics::{self, Pair, TAKEN};
use crate::{Mirror, MirrorError, Selection};

/// The source must stand still for this long.
const STILL: Duration = Duration::from_secs(2);
/// Time that the running mirror gets for the last records, and our leaders to hear of the promotion.
const WAIT_MAX: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(200);
const SHOWN_MAX: usize = 20;

/// The result of a promotion.
#[derive(Debug, Default, Serialize)]
pub struct Promotion {
    /// The promoted topics.
    pub topics: Vec<String>,
    /// The copy has all records and commits that are older than this. 0 if nothing is missing, `None` if it never was complete.
    pub age_ms: Option<u64>,
    /// For people.
    pub warnings: Vec<String>,
}

fn refuse(mut obstacles: Vec<String>) -> Result<(), MirrorError> {
    if obstacles.len() > SHOWN_MAX {
        let more = obstacles.split_off(SHOWN_MAX).len();
        obstacles.push(format!("and {more} more"));
    }
    if obstacles.is_empty() { Ok(()) } else { Err(MirrorError::NotReady(obstacles)) }
}

fn none_chosen() -> MirrorError {
    MirrorError::NotReady(vec!["none of the chosen topics is mirrored".to_owned()])
}

/// Promotes without the source and without a mirror.
///
/// # Errors
/// [`MirrorError`].
pub async fn promote_by_force(
    host: &Host,
    client: &Client,
    selection: &Selection,
    dry_run: bool,
) -> Result<Promotion, MirrorError> {
    let (listed, image) = (MirrorCalls(client).list().await?, client.metadata());
    let (mut promotion, mut ids) = (Promotion { age_ms: Some(0), ..Promotion::default() }, BTreeSet::new());
    for progress in listed.topics {
        let Ok(id) = TopicId::from_slice(&progress.topic_id) else { continue };
        let Some(topic) = image.topics.get(&id).filter(|topic| selection.has(&topic.name)) else { continue };
        let age_ms = listed.now_ms.saturating_sub(progress.complete_ms).max(1);
        promotion.age_ms =
            promotion.age_ms.filter(|_| progress.complete_ms > 0).map(|oldest| oldest.max(age_ms));
        promotion.warnings.extend((progress.stopped_partitions > 0).then_some(progress.problem));
        promotion.topics.push(topic.name.clone());
        ids.insert(id);
    }
    if ids.is_empty() {
        return Err(none_chosen());
    }
    if !dry_run {
        promotion.warnings.extend(open(host, client, &ids).await?);
    }
    Ok(promotion)
}

/// Promotes, and waits until the leaders know it. Before that they give producers a final error.
async fn open(host: &Host, client: &Client, ids: &BTreeSet<TopicId>) -> Result<Option<String>, MirrorError> {
    let promoted = ids.iter().map(|id| id.to_bytes()).collect();
    Box::pin(MirrorCalls(client).change(v1::ChangeMirrorsRequest { promoted, ..Default::default() })).await?;
    let (image, deadline, mut unaware) = (client.metadata(), host.clock.now() + WAIT_MAX, Vec::new());
    for (id, topic) in image.topics.iter().filter(|(id, _)| ids.contains(id)) {
        unaware.extend(topic.partitions.iter().map(|info| PartitionId { topic_id: *id, index: info.index }));
    }
    while host.clock.now() < deadline {
        let results = target::send(client, unaware.iter().copied().map(Append::nothing).collect()).await;
        unaware.retain(|id| results[id] != Err(Trouble::Promoted));
        if unaware.is_empty() {
            return Ok(None);
        }
        host.clock.sleep(AGAIN / 4).await;
    }
    Ok(Some(format!(
        "the leaders of {} partitions have not confirmed the promotion; see `plimsoll cluster health`",
        unaware.len()
    )))
}

pub(crate) async fn promote(mirror: &Mirror, dry_run: bool) -> Result<Promotion, MirrorError> {
    let (clock, source, layout) = (&mirror.host.clock, &mirror.source, mirror.source.layout().await?);
    topics::check_clusters(mirror, &layout)?;
    let found = topics::compare(mirror, &layout);
    let missing = found
        .missing
        .iter()
        .map(|name| format!("{name}: it is not mirrored yet; wait, or choose the topics with --topics"));
    refuse(
        missing
            .chain(found.taken.iter().map(|name| format!("{name}: {TAKEN}")))
            .chain(found.orphans.into_values())
            .collect(),
    )?;
    let pairs = Some(&found.mirrored).filter(|pairs| !pairs.is_empty()).ok_or_else(none_chosen)?;
    let mut promotion = Promotion { topics: topics::names(pairs), age_ms: Some(0), warnings: Vec::new() };

    // This entry makes our commits newer than all that the running mirror has read.
    let version = if dry_run { 0 } else { MirrorCalls(&mirror.client).change(Default::default()).await? };
    let (groups, ends) = (groups::read(source, &layout, true).await?, logs::ends(source, pairs).await);
    let (commits, still_until) = (commits::within(&groups, pairs), clock.now() + STILL);
    refuse(in_use(pairs, &ends, &groups))?;
    let standings = Box::pin(await_copy(mirror, pairs, &ends)).await?;
    refuse(unread_but_deleted(pairs, &standings, &commits))?;
    if !dry_run {
        refuse(topics::follow(mirror, &layout, &promotion.topics).await?)?;
        refuse(follow_starts(mirror, pairs, &standings).await)?;
        refuse(commits::store(&mirror.client, &commits, &Commits::new(), version).await)?;
        promotion.warnings = own_commits(&mirror.client, &commits).await?;
    }
    clock.sleep_until(still_until).await;
    if commits::within(&groups::read(source, &layout, true).await?, pairs) != commits {
        refuse(vec!["a consumer still commits in the source".to_owned()])?;
    }
    // Our leaders are asked again, too. An election may have lost records.
    Box::pin(await_copy(mirror, pairs, &ends)).await?;
    if !dry_run {
        promotion.warnings.extend(
            open(&mirror.host, &mirror.client, &pairs.iter().map(|pair| pair.id.topic_id).collect()).await?,
        );
        let after = logs::ends(source, pairs).await;
        let late = pairs.iter().filter(|pair| matches!((&ends[&pair.id], &after[&pair.id]), (Ok(one), Ok(other)) if one.end != other.end));
        promotion.warnings.extend(late.map(|pair| {
            format!("{pair}: a producer has just written to the source; these records are not here")
        }));
    }
    Ok(promotion)
}

fn in_use(pairs: &[Pair], ends: &Results<Ends>, groups: &SourceGroups) -> Vec<String> {
    let (names, mut obstacles) = (BTreeSet::from_iter(topics::names(pairs)), Vec::new());
    for pair in pairs {
        match &ends[&pair.id] {
            Ok(ends) if ends.stable == ends.end => {}
            Ok(ends) => obstacles.push(format!(
                "{pair}: a producer still writes to the source, or a transaction is open from offset {} on",
                ends.stable
            )),
            Err(trouble) => obstacles.push(format!("{pair}: {trouble}")),
        }
    }
    for (name, group) in groups {
        let mut commits = group.commits.iter().filter(|((topic, _), _)| names.contains(topic));
        if commits.any(|(_, commit)| group.has_members || commit.is_none()) {
            obstacles.push(format!("group {name:.200} has members or an open transaction in the source; a stopped member stays until its session ends"));
        }
    }
    obstacles
}

/// Waits until each copy ends where its source did.
async fn await_copy(
    mirror: &Mirror,
    pairs: &[Pair],
    ends: &Results<Ends>,
) -> Result<Vec<Standing>, MirrorError> {
    let deadline = mirror.host.clock.now() + WAIT_MAX;
    loop {
        let (found, mut complete, mut lasting, mut passing) =
            (standing::find(mirror, pairs).await?.0, Vec::new(), Vec::new(), Vec::new());
        for pair in pairs {
            match &found[&pair.id] {
                Ok(it) if ends[&pair.id].as_ref().is_ok_and(|before| before.end != it.theirs.end) => {
                    lasting.push(format!("{pair}: a producer still writes to the source"));
                }
                Ok(it) if it.ours.end == it.theirs.end => complete.push(*it),
                Ok(it) => passing.push(format!(
                    "{pair}: the copy ends at {}, and the source at {}; see `plimsoll mirror status`",
                    it.ours.end, it.theirs.end
                )),
                Err(Trouble::Stop(why)) => lasting.push(format!("{pair}: {why}")),
                Err(trouble) => passing.push(format!("{pair}: {trouble}")),
            }
        }
        refuse(lasting)?;
        if passing.is_empty() || mirror.host.clock.now() > deadline {
            return refuse(passing).map(|()| complete);
        }
        mirror.host.clock.sleep(AGAIN).await;
    }
}

/// Kafka deletes whole segments, so it keeps records beyond their retention.
fn unread_but_deleted(pairs: &[Pair], standings: &[Standing], commits: &Commits) -> Vec<String> {
    let mut obstacles = Vec::new();
    for (pair, Standing { ours, .. }) in
        pairs.iter().zip(standings).filter(|(_, it)| it.ours.start > it.theirs.start)
    {
        for (group, _) in
            commits.iter().filter(|(_, all)| all.get(&pair.id).is_some_and(|it| it.offset < ours.start))
        {
            obstacles.push(format!(
                "{pair}: retention has deleted records here that group {group:.200} has not read in the source; let it read up to offset {}, or delete it there",
                ours.start
            ));
        }
    }
    obstacles
}

async fn follow_starts(mirror: &Mirror, pairs: &[Pair], standings: &[Standing]) -> Vec<String> {
    let behind = pairs.iter().zip(standings).filter(|(_, it)| it.ours.start < it.theirs.start);
    let appends =
        behind.map(|(pair, it)| Append { log_start: it.theirs.start, ..Append::to(pair) }).collect();
    let results = target::send(&mirror.client, appends).await;
    pairs
        .iter()
        .filter_map(|pair| Some(format!("{pair}: {}", results.get(&pair.id)?.as_ref().err()?)))
        .collect()
}

/// Reads the commits back. A group that has moved already keeps its own, unless these lie before those of the source.
async fn own_commits(client: &Client, commits: &Commits) -> Result<Vec<String>, MirrorError> {
    let (mut asked, mut obstacles, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for group in commits.keys().map(|name| client.group(name)) {
        asked.push(async move { Box::pin(group.committed()).await });
    }
    for (here, (name, there)) in
        stream::iter(asked).buffered(32).collect::<Vec<_>>().await.into_iter().zip(commits)
    {
        let here = here?;
        let mut orders =
            there.iter().map(|(id, commit)| here.get(id).map(|it| it.get()).cmp(&Some(commit.offset)));
        if orders.clone().any(std::cmp::Ordering::is_lt) {
            obstacles.push(format!("group {name:.200} is used here, and is behind the source; stop it, and reset or delete it here"));
        } else if orders.any(std::cmp::Ordering::is_gt) {
            warnings.push(format!("group {name:.200} has read on in this cluster, and keeps those offsets"));
        }
    }
    refuse(obstacles).map(|()| warnings)
}
