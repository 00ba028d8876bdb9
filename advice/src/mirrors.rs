//! The mirrored topics, as their mirrors have last reported them.

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_client::{AdminError, Client, TopicId};
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::v1;
use serde::Serialize;

use crate::words::span;

pub const COLUMNS: [&str; 6] = ["Topic", "State", "Lag", "Complete", "Reported", "Problem"];

#[derive(Serialize)]
pub struct MirroredTopic {
    pub topic: String,
    pub source_cluster: String,
    /// "copying", "following", "at risk", "stands still", "silent" or "stopped".
    pub state: &'static str,
    pub lag_records: u64,
    pub stopped_partitions: u32,
    /// The copy has all records and commits that are older than this.
    pub complete_age_ms: Option<u64>,
    pub report_age_ms: Option<u64>,
    pub problem: String,
}

impl MirroredTopic {
    /// One text for each of the [`COLUMNS`].
    pub fn cells(&self) -> Vec<String> {
        let ago =
            |age_ms: Option<u64>| age_ms.map_or_else(|| "never".to_owned(), |ms| format!("{} ago", span(ms)));
        vec![
            self.topic.clone(),
            self.state.to_owned(),
            self.lag_records.to_string(),
            ago(self.complete_age_ms),
            ago(self.report_age_ms),
            self.problem.clone(),
        ]
    }
}

/// One line of a mirror's account.
#[derive(Serialize)]
pub struct ReportedShortfall {
    /// The value for `--accept`.
    pub id: String,
    pub detail: String,
    pub is_accepted: bool,
}

#[derive(Default, Serialize)]
pub struct MirrorStatus {
    /// Those with a problem come first.
    pub topics: Vec<MirroredTopic>,
    /// The differences that the running mirrors will not close by themselves.
    pub shortfalls: Vec<ReportedShortfall>,
    /// Number of further ones, and of those that the caller may not see.
    pub unlisted_shortfalls: u32,
    /// True if somebody must close or accept a shortfall.
    pub is_short: bool,
}

pub async fn status(client: &Client) -> Result<MirrorStatus, AdminError> {
    let listed = MirrorCalls(client).list().await?;
    let mut status = MirrorStatus { topics: topics(client, &listed), ..MirrorStatus::default() };
    for account in listed.notes.into_iter().filter_map(|notes| notes.account) {
        status.is_short |= account.is_short;
        status.unlisted_shortfalls = status.unlisted_shortfalls.saturating_add(account.unlisted);
        for v1::MirrorShortfall { id, detail, is_accepted, .. } in account.shortfalls {
            status.shortfalls.push(ReportedShortfall { id, detail, is_accepted });
        }
    }
    Ok(status)
}

/// The end of a sentence about the deletion of a group. Empty unless a mirror may bring the group back.
pub(crate) fn return_of_group(client: &Client, group: &v1::DescribeGroupResponse) -> &'static str {
    let image = client.metadata();
    let mut topics = group.offsets.iter().filter_map(|offset| TopicId::from_slice(&offset.topic_id).ok());
    match topics.any(|topic| is_mirrored(&image, topic)) {
        true => "; while the source has it, the mirror copies it again, unless --groups leaves it out",
        false => "",
    }
}

fn topics(client: &Client, listed: &v1::ListMirrorsResponse) -> Vec<MirroredTopic> {
    let image = client.metadata();
    let age = |ms: u64| (ms > 0).then(|| listed.now_ms.saturating_sub(ms));
    let all = listed.topics.iter().filter_map(|progress| {
        let topic = image.topics.get(&TopicId::from_slice(&progress.topic_id).ok()?)?;
        let (origin, usual) =
            (topic.mirror.as_ref()?, if progress.caught_up_ms > 0 { "following" } else { "copying" });
        Some(MirroredTopic {
            topic: topic.name.clone(),
            source_cluster: origin.source_cluster.clone(),
            state: progress.danger(origin.since_ms, listed.now_ms).unwrap_or(usual),
            lag_records: progress.lag_records,
            stopped_partitions: progress.stopped_partitions,
            complete_age_ms: age(progress.complete_ms),
            report_age_ms: age(progress.reported_ms),
            problem: progress.problem.clone(),
        })
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|it| (it.stopped_partitions == 0, it.problem.is_empty()));
    all
}
