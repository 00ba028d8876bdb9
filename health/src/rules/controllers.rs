//! Controllers that are missing, have failed or lack room.

use plimsoll_proto::v1::{ClusterStatusResponse, ControllerStatus, SpuInfo, SpuState};

use super::nodes::wrong_clock;
use super::{Picture, process};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let status = picture.status;
    let member = |name: String, detail: &str| Member { name, detail: detail.to_owned(), since_ms: None };
    if status.leader == 0 || status.no_quorum {
        let all = status.controllers.len();
        let name = format!("{all} controllers");
        let detail = format!("A leader needs {} of {}.", all / 2 + 1, words::counted(all, "controller"));
        found.add(Code::ControllerNoQuorum, member(name, &detail), Vec::new());
    }
    let percent = status.metadata_bytes.saturating_mul(100).checked_div(status.metadata_bytes_max);
    if let Some(percent) = percent.filter(|percent| *percent >= 90) {
        let detail = format!("It takes {percent} % of its room.");
        found.add(Code::MetadataNearFull, member("the metadata".to_owned(), &detail), Vec::new());
    }
    for controller in &status.controllers {
        let name = format!("controller {} at {}", controller.controller_id, controller.address);
        let subject = Subject::Controller(controller.controller_id);
        // Without a leader it is not known which controllers are reachable.
        if !controller.failure.is_empty() {
            let member =
                member(name.clone(), &format!("It runs, but takes no part: {}.", controller.failure));
            found.add_at(subject.clone(), Code::ControllerDown, member, Vec::new()).way_out = Some(format!(
                "Repair its disk, and start it again. If its data is lost, replace it, or remove it: plimsoll controller remove {} --dry-run",
                controller.controller_id
            ));
        } else if !controller.reachable && status.leader != 0 {
            let member = member(name.clone(), &format!("It does not answer at {}.", controller.address));
            let down = found.add_at(subject.clone(), Code::ControllerDown, member, Vec::new());
            let machine = lost_machine(picture, &controller.address);
            if let Some(node) = machine.and_then(|machine| nodes_on(picture, machine).next()) {
                down.places = vec![Subject::Node(node.spu_id)];
            }
        }
        // The last report of a silent controller says nothing about its present state.
        if controller.disk_full && controller.reachable {
            let member = member(name.clone(), "The controller has too little room for new metadata.");
            let full = found.add_at(subject.clone(), Code::ControllerDisk, member, Vec::new());
            // `plimsoll standalone` keeps its controller on the volume of its node.
            let shared = picture.volumes().find(|(_, facts)| facts.is_beside_controller());
            if let Some((spu, facts)) = shared.filter(|_| status.controllers.len() == 1) {
                full.places = vec![Subject::of_volume(spu, facts)];
            }
        }
        process::look(&subject, &name, controller.process.as_ref(), found);
        let answered = controller.controller_id == status.answered_by;
        if let Some(detail) = wrong_clock(status.clock_ahead_ms).filter(|_| answered) {
            found.add_at(subject, Code::ClocksDiffer, member(name, &detail), Vec::new());
        }
    }
}

/// The host of this address, if it has a controller, and all servers with that host are down.
pub(super) fn lost_machine<'a>(picture: &Picture<'_>, address: &'a str) -> Option<&'a str> {
    let machine = host(address)?;
    let controllers =
        || picture.status.controllers.iter().filter(|controller| host(&controller.address) == Some(machine));
    let is_lost = picture.status.leader != 0
        && controllers().count() > 0
        && controllers().all(|controller| !controller.reachable && controller.failure.is_empty())
        && nodes_on(picture, machine)
            .all(|node| matches!(node.state(), SpuState::Suspect | SpuState::Offline));
    is_lost.then_some(machine)
}

fn nodes_on<'a>(picture: &Picture<'a>, machine: &'a str) -> impl Iterator<Item = &'a SpuInfo> + use<'a> {
    let nodes = picture.status.spus.iter().flat_map(|spu| &spu.info);
    nodes.filter(move |node| host(&node.address) == Some(machine))
}

fn host(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(host, _)| host)
}

/// Adds what only a controller itself knows: the state of its process, and the reason if it runs but takes no part.
pub fn take_own_answer(controller: &mut ControllerStatus, answer: &ClusterStatusResponse) {
    let itself = answer.controllers.iter().find(|listed| listed.controller_id == controller.controller_id);
    let Some(itself) = itself else { return };
    controller.process.clone_from(&itself.process);
    if !controller.reachable {
        controller.failure.clone_from(&itself.failure);
    }
}
