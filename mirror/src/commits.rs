//! Stores the commits of the source's groups here.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_client::{Client, GroupError};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1;

use crate::Selection;
use crate::source::groups::{Commit, SourceGroups};
use crate::topics::Pair;

const GROUPS_AT_ONCE: usize = 32;
/// So that a commit fits the smallest offset store.
const COMMIT_BYTES: usize = 16 << 10;

/// By group and by our partition.
pub(crate) type Commits = BTreeMap<String, BTreeMap<PartitionId, Commit>>;

/// The commits in these partitions.
pub(crate) fn within(groups: &SourceGroups, pairs: &[Pair]) -> Commits {
    let ids: BTreeMap<_, _> =
        pairs.iter().map(|pair| ((pair.name.to_string(), pair.id.index), pair.id)).collect();
    let mut all = Commits::new();
    // The account names the groups that can't come.
    for (name, group) in groups.iter().filter(|(name, _)| plimsoll_proto::group::check_name(name).is_ok()) {
        for (id, commit) in
            group.commits.iter().filter_map(|(key, commit)| Some((*ids.get(key)?, commit.clone()?)))
        {
            all.entry(name.clone()).or_default().insert(id, commit);
        }
    }
    all
}

/// Forgets what groups have committed in a partition since `earlier`. That goes by the topic's name, because the topic may not have
/// existed here at that time.
pub(crate) fn lower_to(commits: &mut Commits, id: PartitionId, topic: &str, earlier: &SourceGroups) {
    let key = (topic.to_owned(), id.index);
    for (group, commits) in commits {
        let Some(commit) = commits.get_mut(&id) else { continue };
        match earlier.get(group).and_then(|before| before.commits.get(&key)) {
            Some(Some(before)) => commit.offset = commit.offset.min(before.offset),
            // A transaction has hidden the earlier commit.
            Some(None) => {}
            None => drop(commits.remove(&id)),
        }
    }
}

/// The commits of the chosen groups in this cluster.
pub(crate) async fn here(client: &Client, selection: &Selection) -> Result<Commits, GroupError> {
    let mut asked = Vec::new();
    for info in
        client.list_groups().await?.iter().filter(|it| it.offsets > 0 && selection.has_group(&it.group))
    {
        let group = client.group(&info.group);
        asked.push(async move { Box::pin(group.describe()).await });
    }
    let commit = |it: v1::CommittedOffset| {
        let id = PartitionId { topic_id: TopicId::from_slice(&it.topic_id).ok()?, index: it.partition };
        Some((id, Commit { offset: it.offset, text: it.metadata }))
    };
    let groups: Vec<_> = stream::iter(asked).buffered(GROUPS_AT_ONCE).try_collect().await?;
    Ok(groups.into_iter().map(|it| (it.group, it.offsets.into_iter().filter_map(commit).collect())).collect())
}

/// Stores the commits that differ from those stored `before`. `version` is from before they were read. Returns the problems.
pub(crate) async fn store(client: &Client, commits: &Commits, before: &Commits, version: u64) -> Vec<String> {
    let mut calls = Vec::new();
    for (group, all) in commits {
        let changed =
            all.iter().filter(|(id, commit)| before.get(group).and_then(|it| it.get(id)) != Some(commit));
        let offsets = changed.map(|(id, commit)| v1::CommittedOffset {
            topic_id: id.topic_id.to_bytes(),
            partition: id.index,
            offset: commit.offset,
            metadata: commit.text.clone(),
            ..Default::default()
        });
        calls.push(store_one(client, group, offsets.collect(), version));
    }
    stream::iter(calls)
        .buffer_unordered(GROUPS_AT_ONCE)
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .filter_map(Result::err)
        .collect()
}

async fn store_one(
    client: &Client,
    group: &str,
    offsets: Vec<v1::CommittedOffset>,
    copied_at_version: u64,
) -> Result<(), String> {
    let largest = offsets.iter().map(|it| it.metadata.len()).max().unwrap_or(0);
    for some in offsets.chunks(COMMIT_BYTES.div_ceil(largest + 64)) {
        let request = v1::CommitOffsetsRequest {
            group: group.to_owned(),
            offsets: some.to_vec(),
            copied_at_version,
            ..Default::default()
        };
        Box::pin(MirrorCalls(client).commit(request))
            .await
            .map_err(|error| format!("group {group:.200}: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::groups::SourceGroup;

    #[test]
    fn only_what_a_group_has_committed_since_an_earlier_view_is_forgotten() {
        let id = PartitionId { topic_id: TopicId([1; 16]), index: 2 };
        let at = |offset| Commit { offset, text: String::new() };
        for (topic, index, before, expected) in [
            ("t", 2, Some(4), Some(4)),
            ("t", 2, Some(12), Some(9)),
            ("t", 2, None, Some(9)),
            ("t", 1, Some(4), None),
            ("other", 2, Some(4), None),
        ] {
            let group = SourceGroup {
                commits: [((topic.to_owned(), index), before.map(at))].into(),
                ..Default::default()
            };
            let mut commits = Commits::from([("g".to_owned(), [(id, at(9))].into())]);
            lower_to(&mut commits, id, "t", &[("g".to_owned(), group)].into());
            assert_eq!(
                commits["g"].get(&id).map(|commit| commit.offset),
                expected,
                "{topic}/{index} at {before:?}"
            );
        }
    }
}
