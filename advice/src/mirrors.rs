//! The mirrored topics, as their mirrors have last reported them.

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_client::{AdminError, Client, TopicId};
use plimsoll_proto::feature::Feature;
use serde::Serialize;

use crate::words::span;

pub const COLUMNS: [&str; 6] = ["Topic", "State", "Lag", "Complete", "Reported", "Problem"];

#[derive(Serialize)]
pub struct MirroredTopic {
    pub topic: String,
    pub source_cluster: String,
    /// "copying", "following", "at risk", "silent" or "stopped".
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

/// Those with a problem come first.
pub async fn list(client: &Client) -> Result<Vec<MirroredTopic>, AdminError> {
    if !client.metadata().feature_level.has(Feature::Mirrors) {
        return Ok(Vec::new());
    }
    let (listed, image) = (MirrorCalls(client).list().await?, client.metadata());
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
    Ok(all)
}
