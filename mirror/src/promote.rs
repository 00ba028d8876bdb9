//! `mirror promote`: opens mirrored topics for producers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_client::Client;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_host::Host;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, FlawKind, MirrorNotes, TopicConfig, TopicInfo};
use serde::Serialize;

use crate::account::{self, Account, Extras, Kind, SourceView, State};
use crate::commits::{self, Commits};
use crate::error::{Trouble, first_lines};
use crate::limits::{self, Candidate};
use crate::notes::{self, StoredNotes};
use crate::source::logs;
use crate::standing::Depth;
use crate::target::{self, Append};
use crate::topics::{self, Pair};
use crate::{Mirror, MirrorError, Selection, verify};

/// The source must stand still for this long.
const STILL: Duration = Duration::from_secs(2);
/// Time that our leaders get to tell their ends, and to hear of the promotion.
const WAIT_MAX: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(50);
const AT_ONCE: usize = 64;

/// The result of a promotion.
#[derive(Debug, Default, Serialize)]
pub struct Promotion {
    /// The promoted topics.
    pub topics: Vec<String>,
    /// The copy has all records and commits that are older than this. 0 if nothing is missing, `None` if it never was complete.
    pub age_ms: Option<u64>,
    /// The same for each topic of a forced promotion, unless it never was complete.
    pub ages_ms: BTreeMap<String, u64>,
    /// For people.
    pub warnings: Vec<String>,
    /// The shortfalls that were accepted or noted. A forced promotion has the mirror's last report among its warnings.
    pub shortfalls: Account,
}

fn refuse(obstacles: Vec<String>) -> Result<(), MirrorError> {
    if obstacles.is_empty() { Ok(()) } else { Err(MirrorError::NotReady(first_lines(obstacles))) }
}

fn refuse_open(account: &Account) -> Result<(), MirrorError> {
    let mut obstacles = first_lines(account.open().map(ToString::to_string).collect());
    if obstacles.is_empty() {
        return Ok(());
    }
    obstacles.push(crate::error::ACCEPT.to_owned());
    Err(MirrorError::NotReady(obstacles))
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
    new_version(client).await?;
    let stored = StoredNotes::read(client).await?;
    let candidates =
        candidates(host, client, |topic| topic.config.filter(|_| selection.has(&topic.name)).map(Ok)).await?;
    let deletions = Box::pin(limits::find(host, client, selection, &candidates, None)).await;
    refuse_open(&deletions.account)?;
    let mut promotion = Promotion::of(&candidates, deletions.account);
    for Candidate { id, topic, .. } in &candidates {
        let Some(progress) = stored.progress(*id) else { continue };
        if progress.complete_ms > 0 {
            promotion
                .ages_ms
                .insert(topic.name.clone(), stored.now_ms.saturating_sub(progress.complete_ms).max(1));
        }
        promotion.warnings.extend((progress.stopped_partitions > 0).then(|| progress.problem.clone()));
    }
    promotion.age_ms =
        promotion.ages_ms.values().copied().max().filter(|_| promotion.ages_ms.len() == candidates.len());
    let reported = stored.reported_shortfalls().filter(|it| it.topic.is_empty() || selection.has(&it.topic));
    promotion.warnings.extend(reported.map(|it| format!("{}: {}", it.id, it.detail)));
    promotion.warnings = first_lines(promotion.warnings);
    if !dry_run {
        promotion.warnings.extend(open(host, client, &candidates, &deletions.moved_commits, None).await?);
    }
    Ok(promotion)
}

impl Promotion {
    fn of(candidates: &[Candidate], shortfalls: Account) -> Self {
        let mut topics: Vec<String> = candidates.iter().map(|it| it.topic.name.clone()).collect();
        topics.sort();
        let told = shortfalls.iter().filter(|shortfall| shortfall.kind != Kind::Promoted);
        Self { topics, warnings: told.map(ToString::to_string).collect(), shortfalls, ..Self::default() }
    }
}

/// An empty entry. Its version makes our commits newer than all that a running mirror has read. It needs the permission for a
/// promotion, so a dry run asks for it, too.
async fn new_version(client: &Client) -> Result<u64, MirrorError> {
    Ok(Box::pin(MirrorCalls(client).change(v1::ChangeMirrorsRequest::default())).await?)
}

/// The mirrored topics for which `config_of` tells the configuration after the promotion.
async fn candidates(
    host: &Host,
    client: &Client,
    config_of: impl Fn(&TopicInfo) -> Option<Result<TopicConfig, String>>,
) -> Result<Vec<Candidate>, MirrorError> {
    let image = client.metadata();
    let mut all = Vec::new();
    for (id, topic) in image.topics.iter().filter(|(_, topic)| topic.is_mirrored()) {
        let Some(config) = config_of(topic) else { continue };
        let config = config.map_err(|why| MirrorError::NotReady(vec![format!("{}: {why}", topic.name)]))?;
        all.push(Candidate { id: *id, topic: topic.clone(), config, ends: Vec::new() });
    }
    let mut asked = Vec::new();
    for id in all.iter().flat_map(Candidate::partitions) {
        asked.push(async move { (id, Box::pin(client.partition_ends(id, None)).await.ok()) });
    }
    let answers = stream::iter(asked).buffer_unordered(AT_ONCE).take_until(host.clock.sleep(WAIT_MAX));
    let ends: BTreeMap<_, _> = answers.collect().await;
    for candidate in &mut all {
        candidate.ends = candidate.partitions().map(|id| *ends.get(&id)?).collect();
    }
    refuse(Vec::from_iter(all.is_empty().then(|| "none of the chosen topics is mirrored".to_owned())))?;
    Ok(all)
}

/// Promotes, and waits until the leaders know it. Before that they give producers a final error. Returns warnings.
async fn open(
    host: &Host,
    client: &Client,
    candidates: &[Candidate],
    moved_commits: &Commits,
    source: Option<&SourceView>,
) -> Result<Vec<String>, MirrorError> {
    refuse(commits::store(client, moved_commits, &Commits::new(), new_version(client).await?).await)?;
    let mut warnings = Vec::new();
    // A promotion must also work without its notes.
    if let Err(why) = Box::pin(store_notes(client, candidates, source)).await {
        warnings
            .push(format!("`plimsoll mirror verify` can't tell later whether the source was used: {why}"));
    }
    let promoted = candidates.iter().map(|it| it.id.to_bytes()).collect();
    Box::pin(MirrorCalls(client).change(v1::ChangeMirrorsRequest { promoted, ..Default::default() })).await?;
    let mut unaware: Vec<PartitionId> = candidates.iter().flat_map(Candidate::partitions).collect();
    let deadline = host.clock.now() + WAIT_MAX;
    while host.clock.now() < deadline {
        let results = target::send(client, unaware.iter().copied().map(Append::nothing).collect()).await;
        unaware.retain(|id| results[id] != Err(Trouble::Promoted));
        if unaware.is_empty() {
            return Ok(warnings);
        }
        host.clock.sleep(AGAIN).await;
    }
    warnings.push(format!(
        "the leaders of {} partitions have not confirmed the promotion; see `plimsoll cluster health`",
        unaware.len()
    ));
    Ok(warnings)
}

/// Stores the offsets at which both sides part, and the ends and commits of the source.
async fn store_notes(
    client: &Client,
    candidates: &[Candidate],
    source: Option<&SourceView>,
) -> Result<(), String> {
    let mut result = Ok(());
    if source.is_some() {
        result = client.metadata().feature_level.require(Feature::SourceAtPromotion).map_err(|it| it.message);
    }
    let source = source.filter(|_| result.is_ok());
    let mut all = Vec::new();
    for candidate in candidates {
        let of_topic = notes::of_topic(candidate.id);
        let Some(promoted_ends) =
            candidate.ends.iter().map(|ends| ends.map(|it| it.high_watermark)).collect()
        else {
            result = Err(format!("not all leaders of {} have told their ends", candidate.topic.name));
            continue;
        };
        let their_end = |id| Some(source?.ends.get(&id)?.as_ref().ok()?.end);
        let source_ends = candidate.partitions().map(their_end).collect::<Option<_>>().unwrap_or_default();
        all.push(MirrorNotes { promoted_ends, source_ends, ..of_topic.clone() });
        for (group, commits) in source.iter().flat_map(|view| &view.commits) {
            let offsets: Vec<u64> =
                candidate.partitions().map(|id| commits.get(&id).map_or(0, |it| it.offset + 1)).collect();
            if offsets.iter().any(|offset| *offset > 0) {
                let source_commits = vec![v1::SourceCommits { group: group.clone(), offsets }];
                all.push(MirrorNotes { source_commits, ..of_topic.clone() });
            }
        }
    }
    notes::store(client, all).await.map_err(|error| error.to_string()).and(result)
}

pub(crate) async fn promote(mirror: &Mirror, dry_run: bool) -> Result<Promotion, MirrorError> {
    let Mirror { host, client, selection, .. } = mirror;
    let version = new_version(client).await?;
    let first = SourceView::read_patiently(mirror, true).await?;
    let still_until = host.clock.now() + STILL;
    let pairs = &first.topics.mirrored;
    refuse(in_use(&first))?;

    // The promotion itself brings the commits, so only a dry run waits for them.
    let mut extras =
        Extras { depth: Depth::LastRecords, offered: (!dry_run).then(Commits::new), ..Extras::default() };
    Box::pin(compare_doubted_keys(mirror, pairs, &mut extras)).await?;
    refuse_open(&account::settle(mirror, &first, &extras).await?)?;
    if !dry_run {
        let commits = commits::within(&first.groups, pairs);
        refuse(Box::pin(first.settings.follow(mirror, &first.layout)).await?)?;
        refuse(commits::store(client, &commits, &Commits::new(), version).await)?;
        extras.offered = Some(commits);
    }

    host.clock.sleep_until(still_until).await;
    let last = SourceView::read_patiently(mirror, true).await?;
    refuse(changes(&first, &last))?;
    // Our leaders are asked again, too. An election may have lost records.
    let shortfalls = account::settle(mirror, &last, &extras).await?;
    let stored = StoredNotes::read(client).await?;
    let names = BTreeSet::from_iter(topics::names(pairs));
    let config_of =
        |topic: &TopicInfo| names.contains(&topic.name).then(|| first.settings.followed(topic, &stored));
    let candidates = candidates(host, client, config_of).await?;
    let deletions = Box::pin(limits::find(host, client, selection, &candidates, Some(&last.ends))).await;
    let is_whole = !shortfalls.iter().any(|it| it.state == State::Accepted);
    let mut promotion = Promotion::of(&candidates, shortfalls.and(deletions.account));
    refuse_open(&promotion.shortfalls)?;
    promotion.age_ms = is_whole.then_some(0);
    promotion.warnings = first_lines(promotion.warnings);
    if !dry_run {
        refuse(Box::pin(follow_starts(client, &candidates, &last)).await)?;
        promotion
            .warnings
            .extend(open(host, client, &candidates, &deletions.moved_commits, Some(&last)).await?);
        let after = logs::ends(&mirror.source, &last.topics.mirrored).await;
        for pair in last.topics.mirrored.iter().filter(|pair| has_grown(pair, &last.ends, &after)) {
            promotion.warnings.push(format!(
                "{pair}: a producer has just written to the source; these records are not here"
            ));
            promotion.age_ms = None;
        }
    }
    Ok(promotion)
}

/// Deletes the records that the source has deleted since the last round. Returns the problems.
async fn follow_starts(client: &Client, candidates: &[Candidate], view: &SourceView) -> Vec<String> {
    let ours: BTreeMap<_, _> = candidates.iter().flat_map(|it| it.partitions().zip(&it.ends)).collect();
    let due = view.topics.mirrored.iter().filter_map(|pair| {
        let ours = ours.get(&pair.id)?.as_ref()?;
        let start = view.ends[&pair.id].as_ref().ok()?.start.min(ours.high_watermark);
        (start > ours.log_start).then_some((pair, start))
    });
    let due: Vec<_> = due.collect();
    let results = target::raise_starts(client, &due).await;
    due.iter()
        .filter_map(|(pair, _)| Some(format!("{pair}: {}", results[&pair.id].as_ref().err()?)))
        .collect()
}

async fn compare_doubted_keys(
    mirror: &Mirror,
    pairs: &[Pair],
    extras: &mut Extras,
) -> Result<(), MirrorError> {
    let stored = StoredNotes::read(&mirror.client).await?;
    let doubted_to = |id| {
        let flaws = stored
            .flaws(id)
            .filter(|flaw| matches!(flaw.kind(), FlawKind::DoubtedKeys | FlawKind::StaleKeys));
        flaws.map(|flaw| flaw.to).max()
    };
    let doubted: Vec<Pair> = pairs.iter().filter(|pair| doubted_to(pair.id).is_some()).cloned().collect();
    for (id, compared) in verify::compare_all(mirror, &doubted).await {
        if doubted_to(id) <= Some(compared.end) {
            extras.checked.insert(id, compared.checked);
        }
    }
    Ok(())
}

fn in_use(view: &SourceView) -> Vec<String> {
    let names = BTreeSet::from_iter(topics::names(&view.topics.mirrored));
    let mut obstacles = Vec::new();
    for pair in &view.topics.mirrored {
        if let Ok(ends) = &view.ends[&pair.id]
            && ends.stable != ends.end
        {
            obstacles.push(format!(
                "{pair}: a producer still writes to the source, or a transaction is open from offset {} on",
                ends.stable
            ));
        }
    }
    for (name, group) in &view.groups {
        let mut commits = group.commits.iter().filter(|((topic, _), _)| names.contains(topic));
        if commits.any(|(_, commit)| group.has_members || commit.is_none()) {
            obstacles.push(format!("group {name:.200} has members or an open transaction in the source; a stopped member stays until its session ends"));
        }
    }
    obstacles
}

fn has_grown(pair: &Pair, before: &logs::Results<logs::Ends>, after: &logs::Results<logs::Ends>) -> bool {
    matches!((before.get(&pair.id), after.get(&pair.id)), (Some(Ok(one)), Some(Ok(other))) if one.end != other.end)
}

/// The signs that the source has not stood still.
fn changes(first: &SourceView, last: &SourceView) -> Vec<String> {
    let pairs = &first.topics.mirrored;
    let grown = pairs.iter().filter(|pair| has_grown(pair, &first.ends, &last.ends));
    let mut all: Vec<String> =
        grown.map(|pair| format!("{pair}: a producer still writes to the source")).collect();
    if !pairs.iter().map(|pair| pair.id).eq(last.topics.mirrored.iter().map(|pair| pair.id)) {
        all.push("the mirrored topics or their partitions have just changed".to_owned());
    }
    if commits::within(&first.groups, pairs) != commits::within(&last.groups, pairs) {
        all.push("a consumer still commits in the source".to_owned());
    }
    all
}
