//! The groups of the source, and their commits.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as AskedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, GroupId, ListGroupsRequest, OffsetFetchRequest,
};
use plimsoll_proto::queue::QueueState;

use super::{Layout, Leader, Source, check};
use crate::{MirrorError, Selection};

/// First version of OffsetFetch that tells of offsets in open transactions.
const STABLE: i16 = 7;
/// Groups of one broker that are asked at a time.
const AT_ONCE: usize = 4;

pub(crate) type SourceGroups = BTreeMap<String, SourceGroup>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceGroup {
    /// Always false before Kafka 2.6.
    pub(crate) has_members: bool,
    pub(crate) is_queue: bool,
    /// True if the source lists the group, but refuses to tell its commits.
    pub(crate) is_hidden: bool,
    /// By topic and partition. `None` while a transaction may still change the commit.
    pub(crate) commits: BTreeMap<(String, u32), Option<Commit>>,
}

/// It has no leader epoch, because ours differ. Java would take a higher one for a sign of old metadata, and read nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) offset: u64,
    pub(crate) text: String,
}

/// Without `shows_pending`, returns the last commits that count, whatever open transactions will do.
pub(crate) async fn read(
    source: &Source,
    layout: &Layout,
    selection: &Selection,
    shows_pending: bool,
) -> Result<SourceGroups, MirrorError> {
    let asked: Vec<_> = layout.brokers.iter().map(|address| Listing::read(source, layout, address)).collect();
    let listings = try_join_all(asked).await?;
    if !cover_all(&listings, layout.coordinators.len()) {
        return Err(MirrorError::Source(
            "some groups have no coordinator, or are getting another one".to_owned(),
        ));
    }
    let asked: Vec<_> =
        listings.into_iter().map(|listing| of_broker(source, listing, selection, shows_pending)).collect();
    Ok(try_join_all(asked).await?.into_iter().flatten().collect())
}

/// The groups that one broker lists, and the coordinators that it knew before and after that.
#[derive(Default)]
struct Listing<'a> {
    address: &'a str,
    groups: Vec<ListedGroup>,
    before: Vec<Leader>,
    after: Vec<Leader>,
}

impl<'a> Listing<'a> {
    async fn read(source: &Source, layout: &Layout, address: &'a str) -> Result<Self, MirrorError> {
        let coordinators = || async {
            if layout.coordinators.is_empty() { Ok(Vec::new()) } else { source.coordinators(address).await }
        };
        let before = coordinators().await?;
        let listed = source.call(address, |_| ListGroupsRequest::default()).await?;
        check(listed.error_code, "listing groups")?;
        Ok(Self { address, groups: listed.groups, before, after: coordinators().await? })
    }

    fn covers(&self, partition: usize) -> bool {
        let before = self.before.get(partition);
        before.is_some_and(|leader| leader.address == self.address) && before == self.after.get(partition)
    }
}

/// A group whose coordinator moves meanwhile may be in no list, and Kafka's answers do not say so.
fn cover_all(listings: &[Listing<'_>], partitions: usize) -> bool {
    (0..partitions).all(|partition| listings.iter().any(|listing| listing.covers(partition)))
}

async fn of_broker(
    source: &Source,
    Listing { address, groups, .. }: Listing<'_>,
    selection: &Selection,
    shows_pending: bool,
) -> Result<SourceGroups, MirrorError> {
    let mut asked = Vec::new();
    for listed in groups.into_iter().filter(|listed| selection.has_group(&listed.group_id)) {
        asked.push(async move {
            let mut group = SourceGroup {
                has_members: !["", "Empty", "Dead"].contains(&listed.group_state.as_str()),
                is_queue: listed.group_type.eq_ignore_ascii_case("share"),
                ..SourceGroup::default()
            };
            if group.is_queue {
                group.read_starts(source, address, &listed.group_id).await?;
            } else {
                group.read_commits(source, address, &listed.group_id, shows_pending).await?;
            }
            Ok::<_, MirrorError>((listed.group_id.to_string(), group))
        });
    }
    stream::iter(asked).buffered(AT_ONCE).try_collect().await
}

impl SourceGroup {
    /// A user that may describe the cluster gets the groups of other teams listed, too.
    fn check(&mut self, code: i16, name: &GroupId) -> Result<(), MirrorError> {
        self.is_hidden = code == Code::GroupAuthorizationFailed.code();
        if self.is_hidden {
            Ok(())
        } else {
            check(code, format!("reading the commits of group {:.200}", name.as_str()))
        }
    }

    async fn read_commits(
        &mut self,
        source: &Source,
        address: &str,
        name: &GroupId,
        shows_pending: bool,
    ) -> Result<(), MirrorError> {
        let request = OffsetFetchRequest::default().with_group_id(name.clone()).with_topics(None);
        let answer = source
            .call(address, |version| request.with_require_stable(shows_pending && version >= STABLE))
            .await?;
        self.check(answer.error_code, name)?;
        for topic in answer.topics {
            for it in topic.partitions {
                self.add(
                    &topic.name,
                    it.partition_index,
                    it.error_code,
                    it.committed_offset,
                    &it.metadata.unwrap_or_default(),
                )?;
            }
        }
        Ok(())
    }

    async fn read_starts(
        &mut self,
        source: &Source,
        address: &str,
        name: &GroupId,
    ) -> Result<(), MirrorError> {
        let asked = vec![AskedGroup::default().with_group_id(name.clone()).with_topics(None)];
        for group in source
            .call(address, |_| DescribeShareGroupOffsetsRequest::default().with_groups(asked))
            .await?
            .groups
        {
            self.check(group.error_code, name)?;
            for topic in group.topics {
                for it in topic.partitions {
                    self.add(
                        &topic.topic_name,
                        it.partition_index,
                        it.error_code,
                        it.start_offset,
                        &QueueState::new(0).to_string(),
                    )?;
                }
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        topic: &str,
        partition: i32,
        code: i16,
        offset: i64,
        text: &str,
    ) -> Result<(), MirrorError> {
        let key = (topic.to_owned(), partition.cast_unsigned());
        if code == Code::UnstableOffsetCommit.code() {
            self.commits.insert(key, None);
        } else {
            check(code, "reading a commit")?;
            self.commits.extend(
                u64::try_from(offset).map(|offset| (key, Some(Commit { offset, text: text.to_owned() }))),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_are_whole_only_if_each_partition_had_one_coordinator_throughout() {
        let leader =
            |(address, epoch): (&str, u32)| vec![Leader { address: address.to_owned(), epoch: Some(epoch) }];
        let listing = |address, [before, after]: [(&str, u32); 2]| Listing {
            address,
            before: leader(before),
            after: leader(after),
            ..Listing::default()
        };
        for (case, of_a, of_b, is_whole) in [
            ("nothing moves", [("a", 1), ("a", 1)], [("a", 1), ("a", 1)], true),
            ("the old one has not heard of the move", [("a", 1), ("a", 1)], [("b", 2), ("b", 2)], true),
            ("the new one has not heard of it", [("b", 2), ("b", 2)], [("a", 1), ("a", 1)], false),
            ("it moves meanwhile", [("a", 1), ("b", 2)], [("a", 1), ("b", 2)], false),
            ("it moves there and back", [("a", 1), ("a", 3)], [("a", 1), ("a", 3)], false),
            ("nobody leads", [("", 2), ("", 2)], [("", 2), ("", 2)], false),
        ] {
            assert_eq!(cover_all(&[listing("a", of_a), listing("b", of_b)], 1), is_whole, "{case}");
        }
    }
}
