//! Requests to add, remove and list maintenance windows.

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, change_maintenance_request, entry::Change};

use crate::cluster::{ClusterState, Mismatch, Outcome, WINDOWS_MAX};
use crate::session::clocks;
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// Attempts when another request changes the windows in between.
const ATTEMPTS: u32 = 5;
/// Longest time until a window begins, and longest window: a year. A longer one is a mistake.
const SPAN_MS_MAX: u64 = 366 * 24 * 3_600_000;

pub(crate) async fn change(
    shared: &Shared,
    request: v1::ChangeMaintenanceRequest,
) -> Result<v1::ChangeMaintenanceResponse, ErrorDetail> {
    let Some(asked) = request.change else {
        let state = &shared.read().await?.state;
        return Ok(listed(state, clocks::date_ms(shared), 0));
    };
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let now_ms = clocks::date_ms(shared);
        let windows = changed(&view.state, now_ms, &asked)?;
        let since_index = view.state.maintenance().since_index;
        let proposed =
            shared.propose(Change::SetMaintenance(v1::SetMaintenance { since_index, windows })).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                let state = &shared.raft.view().state;
                let added = matches!(asked, change_maintenance_request::Change::Add(_));
                return Ok(listed(state, now_ms, if added { proposed.index } else { 0 }));
            }
            Outcome::NoOp(Mismatch::OtherState) => {}
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(ErrorDetail::not_written(
        Reason::ExpectationFailed,
        "the maintenance windows kept changing; try again",
    ))
}

fn listed(state: &ClusterState, now_ms: u64, added: u64) -> v1::ChangeMaintenanceResponse {
    let windows = state.maintenance().to_come(now_ms);
    v1::ChangeMaintenanceResponse { windows, added, version: state.version().0 }
}

/// Returns the new list of windows. Those that are over are dropped.
fn changed(
    state: &ClusterState,
    now_ms: u64,
    asked: &change_maintenance_request::Change,
) -> Result<Vec<v1::MaintenanceWindow>, ErrorDetail> {
    let mut windows = state.maintenance().to_come(now_ms);
    match asked {
        change_maintenance_request::Change::Remove(id) => {
            let before = windows.len();
            windows.retain(|window| window.id != *id);
            if windows.len() == before {
                return Err(answer::invalid(format!("maintenance window {id} does not exist")));
            }
        }
        change_maintenance_request::Change::Add(add) => {
            if windows.len() >= WINDOWS_MAX {
                let text = format!("there are {WINDOWS_MAX} maintenance windows already; remove one first");
                return Err(answer::invalid(text));
            }
            windows.push(window(state, now_ms, add)?);
        }
    }
    Ok(windows)
}

fn window(
    state: &ClusterState,
    now_ms: u64,
    add: &v1::AddMaintenance,
) -> Result<v1::MaintenanceWindow, ErrorDetail> {
    if add.spu_id != 0 && !add.topic.is_empty() {
        return Err(answer::invalid(
            "a maintenance window is for a storage node or for a topic, not for both",
        ));
    }
    if add.spu_id != 0 && state.spu(SpuId(add.spu_id)).is_none() {
        return Err(answer::invalid(format!("storage node {} does not exist", add.spu_id)));
    }
    if !add.topic.is_empty() && state.topic_by_name(&add.topic).is_none() {
        return Err(answer::invalid(format!("topic '{}' does not exist", add.topic)));
    }
    if !(1..=SPAN_MS_MAX).contains(&add.for_ms) || add.in_ms > SPAN_MS_MAX {
        return Err(answer::invalid(
            "a maintenance window must begin within a year and last from 1 ms to a year",
        ));
    }
    let from_ms = now_ms.saturating_add(add.in_ms);
    Ok(v1::MaintenanceWindow {
        id: 0,
        spu_id: add.spu_id,
        topic: add.topic.clone(),
        from_ms,
        until_ms: from_ms.saturating_add(add.for_ms),
        reason: request::reason(&add.reason),
    })
}

#[cfg(test)]
mod tests {
    use change_maintenance_request::Change::{Add, Remove};

    use super::*;
    use crate::cluster::testing::Cluster;

    #[test]
    fn a_window_names_what_exists_and_has_an_end() {
        let mut cluster = Cluster::with_topic();
        let add = |spu_id, topic: &str, for_ms| {
            Add(v1::AddMaintenance { spu_id, topic: topic.to_owned(), for_ms, ..Default::default() })
        };
        for (asked, named) in [
            (add(9, "", 1), "storage node 9"),
            (add(0, "nope", 1), "'nope'"),
            (add(1, "t", 1), "not for both"),
            (add(1, "", 0), "1 ms"),
            (add(1, "", SPAN_MS_MAX + 1), "a year"),
            (Remove(7), "maintenance window 7 does not exist"),
        ] {
            let refused = changed(&cluster.state, 5, &asked).expect_err(named);
            assert!(refused.message.contains(named), "{}", refused.message);
        }
        for number in 1..=WINDOWS_MAX {
            let windows = changed(&cluster.state, 5, &add(1, "", 10)).expect("there is room");
            assert_eq!((windows.len(), windows[0].until_ms), (number, 15));
            let since_index = cluster.state.maintenance().since_index;
            cluster.done(Change::SetMaintenance(v1::SetMaintenance { since_index, windows }));
        }
        assert!(changed(&cluster.state, 5, &add(1, "", 10)).is_err(), "too many");
        assert_eq!(changed(&cluster.state, 15, &add(1, "", 10)).expect("those are over").len(), 1);
    }
}
