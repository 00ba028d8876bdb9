//! A topic that fills volumes has one alert.

use plimsoll_proto::v1::{self, entry::Change};

use crate::cluster::testing::{Cluster, TOPIC};
use crate::cluster::{ClusterState, Mismatch};

fn note(spu_id: u32, is_stopped: bool) -> Change {
    Change::NoteRunaway(v1::NoteRunaway {
        topic_id: TOPIC.to_bytes(),
        spu_id,
        is_stopped,
        clients: vec!["app".to_owned()],
    })
}

#[test]
fn a_topic_has_one_alert_that_is_stored() {
    let mut cluster = Cluster::with_topic();
    cluster.done(note(2, true));
    for repeated in [note(1, true), note(2, true), note(1, false)] {
        assert_eq!(cluster.refused(repeated), Mismatch::Unchanged);
    }
    let [alert] = <[v1::Alert; 1]>::try_from(cluster.state.alerts().all()).unwrap();
    let name = &cluster.state.topic(TOPIC).unwrap().name;
    assert_eq!((alert.code.as_str(), &alert.subject), ("TOPIC_FILLS_DISK", &format!("topic {name}")));
    assert!(alert.reason.ends_with("; it is written by app"), "{}", alert.reason);
    assert_eq!(ClusterState::decode_snapshot(&cluster.state.records().snapshot()).unwrap(), cluster.state);
    assert_eq!(ClusterState::from_records(cluster.state.records().all()).unwrap(), cluster.state);

    cluster.done(note(2, false));
    assert_eq!(cluster.state.alerts().all(), []);
}
