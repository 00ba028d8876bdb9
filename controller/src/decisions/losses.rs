//! Logs that came back shorter than they were acknowledged. Each gets the event `unclean_election`, and health shows these
//! events for a day. Pure.
//!
//! An election among replicas that have all lost records makes that event when it is applied. But the last complete replica
//! may also lead on without an election, as a single replica always does. Its registration is compared with what its node
//! had reported, and the event is an entry of its own, which controllers of version 0.3 apply alike.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::settings::flush;
use plimsoll_proto::v1::{self, FlushPolicy};

use crate::cluster::{ClusterState, Partition, Topic};

const KIND: &str = "unclean_election";
/// The text of `RECORDS_LOST` names this time.
const SHOWN_MS: u64 = 24 * 60 * 60 * 1000;
/// Most events of one registration. More would push the record of who changed what out of the list of events.
const EVENTS_MAX: usize = 1000;

/// A directory at the registration of its node.
pub(crate) struct Directory<'a> {
    pub(crate) has: &'a v1::VolumeFacts,
    /// Its last report. `None` if it had no records, or was not there in the last run.
    pub(crate) had: Option<v1::Holding>,
    pub(crate) missed_the_last_run: bool,
}

/// Tells why the last complete replica of a partition may lack acknowledged records. `committed_end` is from the last report
/// of this log, or 0 if this controller has none.
pub(crate) fn cause(
    (topic, partition): (&Topic, &Partition),
    found: Option<&v1::ReplicaReport>,
    committed_end: u64,
    Directory { has, had, missed_the_last_run }: &Directory<'_>,
) -> Option<String> {
    let differs = had.as_ref().filter(|had| had.log_ends_total != has.log_ends_total);
    let Some(found) = found else {
        // Otherwise the node may have stopped before it created the log.
        let existed = committed_end > 0
            || *missed_the_last_run
            || differs.is_some_and(|had| has.replicas < had.replicas);
        return existed.then(|| "the files of its log are missing, so it begins empty".to_owned());
    };
    // The sum of the log ends can't tell which log is shorter, so it counts only where there is no better fact.
    let sum_fell = committed_end == 0
        && differs.is_some_and(|had| has.replicas == had.replicas && has.log_ends_total < had.log_ends_total);
    let cause = if found.is_unopened() {
        return None;
    } else if found.cache_lost && !syncs_all(topic, partition) {
        // Several replicas hold an election.
        (partition.replicas.len() == 1)
            .then_some("its node lost power or a sync before all records were synced")?
    } else if found.log_end < committed_end || (found.lost_end && !found.cache_lost) {
        "the end of its log is missing"
    } else if *missed_the_last_run && differs.is_some() {
        "its data directory is an old copy, or could not store the last start of its node"
    } else if sum_fell && !found.cache_lost {
        "its data directory is an old copy, or has lost files"
    } else {
        return None;
    };
    Some(format!("{cause}; the log ends at offset {}", found.log_end))
}

/// True if the partition acknowledges only synced records.
fn syncs_all(topic: &Topic, partition: &Partition) -> bool {
    let policy = flush::acting(topic.config, &topic.kafka_settings, topic.inherited.as_ref()).flush();
    topic.is_always_synced()
        || (partition.replicas.len() == 1 && matches!(policy, FlushPolicy::Unspecified | FlushPolicy::Ack))
}

pub(crate) fn event(id: PartitionId, spu: SpuId, reason: String) -> v1::ClusterEvent {
    let topic_id = id.topic_id.to_bytes();
    v1::ClusterEvent {
        kind: KIND.to_owned(),
        topic_id,
        partition: id.index,
        spu_id: spu.0,
        reason,
        ..Default::default()
    }
}

/// The entry for the `events` of a registration. It goes first, because the registration ends all that the controllers know
/// of the former run. A node that must try again gets no second one.
pub(crate) fn note(
    state: &ClusterState,
    spu: SpuId,
    mut events: Vec<v1::ClusterEvent>,
) -> Option<v1::NoteActionsRequest> {
    let more = events.split_off(events.len().min(EVENTS_MAX)).len();
    if let Some(last) = events.last_mut().filter(|_| more > 0) {
        last.reason = format!("{}; {more} more partitions of this node may have lost records", last.reason);
    }
    let since = state.events().after(state.spus().incarnation(spu)?.0);
    let told: BTreeSet<_> = since
        .filter(|told| told.kind == KIND && told.spu_id == spu.0)
        .map(|told| (told.topic_id.clone(), told.partition, told.reason.clone()))
        .collect();
    events.retain(|new| !told.contains(&(new.topic_id.clone(), new.partition, new.reason.clone())));
    (!events.is_empty()).then_some(v1::NoteActionsRequest { events })
}

/// The last event of each partition that may have lost records within a day of `date_ms`.
pub(crate) fn recent(state: &ClusterState, date_ms: u64) -> Vec<v1::ClusterEvent> {
    let mut last = BTreeMap::new();
    for event in state.events().after(0) {
        // An event from a clock that was far ahead must end, too.
        if event.kind == KIND
            && event.time_ms.abs_diff(date_ms) < SHOWN_MS
            && let Some(topic) = TopicId::from_slice(&event.topic_id).ok().and_then(|id| state.topic(id))
        {
            // The summary of a finding names its first member, which should be a topic of the user.
            last.insert((topic.config.offsets_area_bytes > 0, &topic.name, event.partition), event);
        }
    }
    let anonymous = |event: &v1::ClusterEvent| v1::ClusterEvent {
        user: String::new(),
        address: String::new(),
        ..event.clone()
    };
    last.into_values().map(anonymous).collect()
}
