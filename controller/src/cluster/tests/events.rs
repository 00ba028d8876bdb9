//! Routine events do not push out changes, and the state tells what it has dropped.

use std::collections::BTreeMap;

use plimsoll_proto::v1::{self, entry::Change};

use crate::cluster::event_log::{EventLog, PROTECTED_CHANGES};
use crate::cluster::testing::Cluster;
use crate::cluster::{ClusterState, DroppedEvents, EVENTS_MAX, Touched};

const ROUTINE: &str = "records_deleted";
const CHANGE: &str = "group_deleted";

/// Applies one entry with `count` events.
fn note(cluster: &mut Cluster, kind: &str, count: usize) -> Touched {
    let event = v1::ClusterEvent { kind: kind.to_owned(), ..Default::default() };
    cluster.apply(Change::NoteActions(v1::NoteActionsRequest { events: vec![event; count] })).touched
}

fn count(state: &ClusterState, kind: &str) -> usize {
    state.events().after(0).filter(|event| event.kind == kind).count()
}

/// The indexes of the newest dropped event and of the newest dropped change.
fn dropped(state: &ClusterState) -> [Option<u64>; 2] {
    let DroppedEvents { newest, newest_change } = state.events().dropped();
    [newest, newest_change].map(|event| event.map(|event| event.index))
}

#[test]
fn routine_events_push_out_no_change() {
    let mut cluster = Cluster::of(0);
    note(&mut cluster, CHANGE, 1);
    let change = cluster.index;
    note(&mut cluster, ROUTINE, EVENTS_MAX - 1);
    assert_eq!(dropped(&cluster.state), [None, None]);

    note(&mut cluster, ROUTINE, 5);
    assert_eq!(count(&cluster.state, CHANGE), 1);
    assert_eq!(count(&cluster.state, ROUTINE), EVENTS_MAX - 1);
    assert_eq!(dropped(&cluster.state), [Some(change + 1), None]);
}

#[test]
fn changes_are_bounded_and_leave_room_for_new_routine_events() {
    let mut cluster = Cluster::of(0);
    note(&mut cluster, CHANGE, EVENTS_MAX + 1);
    let changes = cluster.index;
    assert_eq!(count(&cluster.state, CHANGE), EVENTS_MAX);

    note(&mut cluster, ROUTINE, EVENTS_MAX);
    assert_eq!(count(&cluster.state, CHANGE), PROTECTED_CHANGES);
    assert_eq!(count(&cluster.state, ROUTINE), EVENTS_MAX - PROTECTED_CHANGES);
    assert_eq!(dropped(&cluster.state), [Some(changes + 1), Some(changes)]);
}

#[test]
fn the_stored_records_follow_when_events_between_changes_are_dropped() {
    let mut cluster = Cluster::with_topic();
    let mut stored: BTreeMap<_, _> = cluster.state.records().all().into_iter().collect();
    for (kind, events) in [(ROUTINE, 10), (CHANGE, 2), (ROUTINE, EVENTS_MAX), (CHANGE, 1)] {
        let touched = note(&mut cluster, kind, events);
        for (key, value) in cluster.state.records().changed(&touched) {
            match value {
                Some(value) => stored.insert(key, value),
                None => stored.remove(&key),
            };
        }
    }
    assert_eq!(count(&cluster.state, CHANGE), 3);
    assert!(ClusterState::from_records(stored).unwrap() == cluster.state);
}

#[test]
fn a_short_snapshot_keeps_changes_and_the_newest_events_and_tells_what_it_lacks() {
    const BYTES_MAX: u64 = 2000;
    let mut cluster = Cluster::of(0);
    note(&mut cluster, CHANGE, 1);
    let change = cluster.index;
    note(&mut cluster, ROUTINE, 1000);
    note(&mut cluster, ROUTINE, 1);

    let snapshot = cluster.state.records().snapshot_within(BYTES_MAX);
    let event_bytes = snapshot.len() - cluster.state.records().snapshot_within(0).len();
    assert!(u64::try_from(event_bytes).unwrap() <= BYTES_MAX, "{event_bytes}");
    let read = ClusterState::decode_snapshot(&snapshot).unwrap();
    assert_eq!(count(&read, CHANGE), 1);
    assert_eq!(read.events().newest_index(), cluster.index);
    assert_eq!(dropped(&read), [Some(change + 1), None]);
}

#[test]
fn a_state_of_an_earlier_version_tells_that_events_before_its_oldest_are_gone() {
    let mut cluster = Cluster::of(0);
    note(&mut cluster, CHANGE, 1);
    let change = cluster.index;
    note(&mut cluster, ROUTINE, 1);
    // An earlier version stored the counts of all events, but no note of the dropped ones.
    let kept = cluster.state.events().after(change).cloned().map(Into::into).collect();
    cluster.state.events = EventLog::new(kept, DroppedEvents::default());

    let read = ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap();
    assert_eq!(dropped(&read), [Some(change), Some(change)]);
}
