//! The groups of the source, and their commits.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as AskedGroup;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, GroupId, ListGroupsRequest, OffsetFetchRequest,
};
use plimsoll_proto::queue::QueueState;

use super::{Layout, Source, check};
use crate::MirrorError;

/// First version of OffsetFetch that tells of offsets in open transactions.
const STABLE: i16 = 7;

pub(crate) type SourceGroups = BTreeMap<String, SourceGroup>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceGroup {
    /// Always false before Kafka 2.6.
    pub(crate) has_members: bool,
    pub(crate) is_queue: bool,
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
    shows_pending: bool,
) -> Result<SourceGroups, MirrorError> {
    if !layout.lists_all_groups {
        return Err(MirrorError::Source("some groups have no coordinator".to_owned()));
    }
    let asked: Vec<_> =
        layout.brokers.iter().map(|address| of_broker(source, address, shows_pending)).collect();
    Ok(try_join_all(asked).await?.into_iter().flatten().collect())
}

async fn of_broker(source: &Source, address: &str, shows_pending: bool) -> Result<SourceGroups, MirrorError> {
    let (listed, mut all) =
        (source.call(address, |_| ListGroupsRequest::default()).await?, SourceGroups::new());
    check(listed.error_code, "listing groups")?;
    for listed in listed.groups {
        let has_members = !["", "Empty", "Dead"].contains(&listed.group_state.as_str());
        let mut group = SourceGroup {
            has_members,
            is_queue: listed.group_type.eq_ignore_ascii_case("share"),
            commits: BTreeMap::new(),
        };
        if group.is_queue {
            group.read_starts(source, address, &listed.group_id).await?;
        } else {
            group.read_commits(source, address, &listed.group_id, shows_pending).await?;
        }
        all.insert(listed.group_id.to_string(), group);
    }
    Ok(all)
}

impl SourceGroup {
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
        check(answer.error_code, "reading the commits of a group")?;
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
            check(group.error_code, "reading the offsets of a share group")?;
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
