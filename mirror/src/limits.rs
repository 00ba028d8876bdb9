//! Counts the records that our limits will delete when a promotion lets them act, and finds the groups that have not read them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use plimsoll_client::Client;
use plimsoll_client::limit_preview::LimitPreview;
use plimsoll_host::Host;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::mirror::without_limits;
use plimsoll_proto::v1::{ListOffsetsResponse, TopicConfig, TopicInfo};

use crate::Selection;
use crate::account::{Account, Entries, Kind, State, Subject, offsets};
use crate::commits::{self, Commits};
use crate::records::OurReader;
use crate::source::groups::Commit;
use crate::source::logs::{Ends, Results};

/// A topic that is about to be promoted.
pub(crate) struct Candidate {
    pub(crate) id: TopicId,
    pub(crate) topic: TopicInfo,
    /// It acts after the promotion.
    pub(crate) config: TopicConfig,
    /// By partition. `None` if the leader has not answered.
    pub(crate) ends: Vec<Option<ListOffsetsResponse>>,
}

impl Candidate {
    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.topic.partitions.iter().map(|info| PartitionId { topic_id: self.id, index: info.index })
    }

    /// The start of each partition a minute after the promotion. `None` if a replica does not tell it.
    async fn new_starts(&self, client: &Client) -> Vec<Option<u64>> {
        if self.config == without_limits(self.config) {
            return self.ends.iter().map(|ends| Some(ends.map_or(0, |ends| ends.log_start))).collect();
        }
        let mut sizes = self.ends.clone();
        for ends in sizes.iter_mut().flatten() {
            ends.bytes = ends.bytes.saturating_add(ends.remote.map_or(0, |remote| remote.evicted_bytes));
        }
        let preview = Box::pin(LimitPreview::ask(client, &self.topic, self.config, &sizes)).await;
        let all = self.topic.partitions.iter().zip(&self.ends).map(|(info, ends)| {
            let (kept_from, _) = preview.loss_of(info);
            let ends = ends.filter(|_| kept_from != u64::MAX)?;
            Some(kept_from.min(ends.high_watermark).max(ends.log_start))
        });
        all.collect()
    }
}

/// The effects of the limits.
pub(crate) struct Deletions {
    pub(crate) account: Account,
    /// The commits that would lie before the start of their log, moved to that start. Otherwise a consumer may skip to the end.
    pub(crate) moved_commits: Commits,
}

/// Records that the source has deleted do not count. Without `their_ends`, the promotion is forced: then only unread records fail it.
pub(crate) async fn find(
    host: &Host,
    client: &Client,
    selection: &Selection,
    candidates: &[Candidate],
    their_ends: Option<&Results<Ends>>,
) -> Deletions {
    let mut entries = Entries::new(&selection.accepted);
    // By partition: its topic, the start of the source, and the offsets that the promotion deletes.
    let mut cuts = BTreeMap::new();
    for candidate in candidates {
        let name = candidate.topic.name.as_str();
        let new_starts = candidate.new_starts(client).await;
        for ((id, ours), new_start) in candidate.partitions().zip(&candidate.ends).zip(new_starts) {
            let subject = Subject::Partition(name, id.index);
            let Some(new_start) = new_start else {
                entries.add(
                    Kind::Unknown,
                    subject,
                    State::Passing,
                    "not all replicas tell what the limits would delete",
                );
                continue;
            };
            let their_start =
                their_ends.and_then(|all| all.get(&id)?.as_ref().ok()).map_or(0, |ends| ends.start);
            let doomed = their_start.max(ours.map_or(0, |ours| ours.log_start))..new_start;
            if may_have_records(host, client, name, id, &doomed).await {
                let state = if their_ends.is_some() { State::Lasting } else { State::Noted };
                let detail = format!(
                    "{}; to keep them, raise the limits here with `plimsoll topic alter`",
                    loss(&doomed)
                );
                entries.add(Kind::Limits, subject, state, detail);
            }
            cuts.extend((their_start < new_start).then_some((id, (name, their_start, doomed))));
        }
    }
    let asked =
        if cuts.is_empty() { Ok(Commits::new()) } else { Box::pin(commits::here(client, selection)).await };
    let groups = asked.unwrap_or_else(|error| {
        entries.add(Kind::Unknown, Subject::Group("groups"), State::Passing, error.to_string());
        Commits::new()
    });
    let mut moved_commits = Commits::new();
    for (group, commits) in groups {
        let topics: BTreeSet<TopicId> = commits.keys().map(|id| id.topic_id).collect();
        for (&id, (name, their_start, doomed)) in cuts.iter().filter(|(id, _)| topics.contains(&id.topic_id))
        {
            // The group has read nothing of a partition in which it has no commit.
            let commit = commits.get(&id);
            let unread = doomed.start.max(commit.map_or(0, |it| it.offset))..doomed.end;
            if may_have_records(host, client, name, id, &unread).await {
                let detail = format!(
                    "{}, which the group has not read; let it read on, or raise the limits here",
                    loss(&unread)
                );
                entries.add(Kind::Unread, Subject::Commit(&group, name, id.index), State::Lasting, detail);
            }
            if let Some(commit) = commit.filter(|it| (*their_start..doomed.end).contains(&it.offset)) {
                moved_commits
                    .entry(group.clone())
                    .or_default()
                    .insert(id, Commit { offset: doomed.end, ..commit.clone() });
            }
        }
    }
    Deletions { account: entries.finish(), moved_commits }
}

fn loss(range: &Range<u64>) -> String {
    let count = range.end - range.start;
    format!(
        "after the promotion, the limits of the topic delete {} (up to {count} records)",
        offsets(range.clone())
    )
}

/// False if these offsets are only gaps and markers.
async fn may_have_records(
    host: &Host,
    client: &Client,
    topic: &str,
    id: PartitionId,
    range: &Range<u64>,
) -> bool {
    let first = async { OurReader::open(host, client, topic, id.index, range.start).await?.next().await };
    !range.is_empty()
        && !Box::pin(first).await.is_ok_and(|first| first.is_none_or(|it| it.offset.get() >= range.end))
}
