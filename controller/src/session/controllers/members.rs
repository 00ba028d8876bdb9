//! Requests to add or remove a controller or to transfer the leadership, one at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_host::Probe;
use plimsoll_proto::action::Action;
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, change_controller_request, entry::Change};

use super::feature_level;
use crate::cluster::CONTROLLERS_MAX;
use crate::raft_runtime::{PeerStatus, View};
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// Time limit of a leadership transfer.
const TRANSFER: Duration = Duration::from_secs(5);
/// Time in which a new controller must catch up with the others. Shorter than a client waits for a response.
const CATCH_UP: Duration = Duration::from_secs(3);

pub(crate) async fn change(
    shared: &Shared,
    asked: v1::ChangeControllerRequest,
) -> Result<v1::ChangeControllerResponse, ErrorDetail> {
    use change_controller_request::Change as Asked;
    let view = shared.current().await?;
    match asked.change {
        None => Err(answer::invalid("the request names no change")),
        Some(Asked::Add(controller)) => add(shared, &view, controller).await,
        Some(Asked::Remove(id)) => remove(shared, &view, ControllerId(id)).await,
        Some(Asked::Transfer(id)) => transfer(shared, &view, ControllerId(id)).await,
    }
}

async fn add(
    shared: &Shared,
    view: &View,
    controller: v1::ControllerAddress,
) -> Result<v1::ChangeControllerResponse, ErrorDetail> {
    let id = ControllerId(controller.controller_id);
    if id.0 == 0 {
        return Err(answer::invalid("controller ids start at 1"));
    }
    request::address(&controller.address)?;
    let mut members = members(view);
    if let Some(address) = members.get(&id) {
        if *address == controller.address {
            return Ok(answered(shared, view.state.version().0));
        }
        return Err(answer::invalid(format!("controller {id} already exists, at {address}")));
    }
    if members.values().any(|address| *address == controller.address) {
        return Err(answer::invalid(format!("another controller has the address {}", controller.address)));
    }
    if members.len() >= CONTROLLERS_MAX {
        return Err(answer::invalid(format!("a cluster has at most {CONTROLLERS_MAX} controllers")));
    }
    // Even a controller that is down would count for the majority, so check first that it runs.
    let limit = shared.settings.probe_timeout;
    if shared.host.network.probe(&controller.address, limit).await != Probe::Reached {
        let text = format!(
            "no controller answers at {}; start the new controller with --join first",
            controller.address
        );
        return Err(ErrorDetail::not_written(Reason::ExpectationFailed, text));
    }
    feature_level::admit_controller(shared, view.state.feature_level(), &controller.address).await?;
    members.insert(id, controller.address);
    let added = set(shared, view, members).await?;
    // The controller is a member now, even if it has not caught up. The wait is for the caller's next
    // request, which may need it.
    follows(shared, id, added.version).await;
    Ok(added)
}

/// Waits until the controller is reachable and has every entry up to `index`. Returns false if that takes too
/// long.
async fn follows(shared: &Shared, id: ControllerId, index: u64) -> bool {
    let mut views = shared.raft.watch();
    let has = |peer: &PeerStatus| peer.id == id && peer.reachable && peer.matched >= Some(index);
    let settled = views.wait_for(|view| !view.is_leader || view.peers.iter().any(has));
    match shared.host.clock.timeout(CATCH_UP, settled).await {
        Ok(Ok(view)) => view.peers.iter().any(has),
        Ok(Err(_)) | Err(_) => false,
    }
}

async fn remove(
    shared: &Shared,
    view: &View,
    id: ControllerId,
) -> Result<v1::ChangeControllerResponse, ErrorDetail> {
    let mut members = members(view);
    if members.remove(&id).is_none() {
        let gone = view.state.controllers().former.contains(&id);
        return if gone {
            Ok(answered(shared, view.state.version().0))
        } else {
            Err(answer::invalid(format!("controller {id} does not exist")))
        };
    }
    if members.is_empty() {
        return Err(answer::invalid("the last controller can't be removed"));
    }
    let reachable = view.peers.iter().filter(|peer| peer.id != id && peer.reachable).count();
    if reachable <= members.len() / 2 {
        let text = format!(
            "without controller {id}, only {reachable} of {} controllers would answer, which is no majority; start the others first",
            members.len()
        );
        return Err(ErrorDetail::not_written(Reason::ExpectationFailed, text));
    }
    if id == shared.id {
        // A leader hands its leadership over before it is removed. The caller then asks the new leader.
        if let Some(heir) = heir(view, id) {
            shared.raft.transfer_leader(heir, TRANSFER).await;
        }
        return Err(answer::not_leading_now(&shared.raft.view()));
    }
    set(shared, view, members).await
}

async fn transfer(
    shared: &Shared,
    view: &View,
    id: ControllerId,
) -> Result<v1::ChangeControllerResponse, ErrorDetail> {
    let version = view.state.version().0;
    if id == shared.id {
        return Ok(answered(shared, version));
    }
    if !view.peers.iter().any(|peer| peer.id == id) {
        return Err(answer::invalid(format!("controller {id} does not exist")));
    }
    // A controller that lacks entries can't lead. It may have joined a moment ago.
    if !follows(shared, id, version).await {
        let silent = shared.raft.view().peers.iter().any(|peer| peer.id == id && !peer.reachable);
        let why = if silent { "does not answer" } else { "has not caught up with the others yet; try again" };
        return Err(ErrorDetail::not_written(Reason::ExpectationFailed, format!("controller {id} {why}")));
    }
    // Afterwards this controller can commit nothing.
    crate::session::access::actions::note(
        shared,
        vec![Action::TransferOrdered.event(format!("controller {id}"))],
    )
    .await?;
    if shared.raft.transfer_leader(id, TRANSFER).await {
        return Ok(v1::ChangeControllerResponse { version, leader: id.0 });
    }
    Err(ErrorDetail::unknown(Reason::TimedOut, format!("controller {id} did not become the leader in time")))
}

async fn set(
    shared: &Shared,
    view: &View,
    members: BTreeMap<ControllerId, String>,
) -> Result<v1::ChangeControllerResponse, ErrorDetail> {
    let member =
        |(id, address): (ControllerId, String)| v1::ControllerMember { controller_id: id.0, address };
    let change = v1::SetControllers {
        expected: view.peers.iter().map(|peer| peer.id.0).collect(),
        controllers: members.into_iter().map(member).collect(),
    };
    let (version, _) = shared.change(Change::SetControllers(change)).await?;
    Ok(answered(shared, version))
}

fn members(view: &View) -> BTreeMap<ControllerId, String> {
    view.peers.iter().map(|peer| (peer.id, peer.address.clone())).collect()
}

fn heir(view: &View, own: ControllerId) -> Option<ControllerId> {
    let reachable = |peer: &&PeerStatus| peer.id != own && peer.reachable;
    view.peers.iter().filter(reachable).max_by_key(|peer| peer.matched).map(|peer| peer.id)
}

fn answered(shared: &Shared, version: u64) -> v1::ChangeControllerResponse {
    v1::ChangeControllerResponse { version, leader: shared.id.0 }
}
