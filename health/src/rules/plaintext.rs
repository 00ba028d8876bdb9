//! Finds servers that others can reach without encryption.

use plimsoll_host::config::Address;

use super::Picture;
use crate::Code;
use crate::finding::{Member, Occurrences};

/// Adds each server with an address beyond its own machine, if this command reached the cluster without TLS.
pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    if picture.encrypted {
        return;
    }
    let controllers = picture.status.controllers.iter();
    let controllers = controllers
        .map(|controller| (format!("controller {}", controller.controller_id), controller.address.as_str()));
    let spus = picture.status.spus.iter().filter_map(|spu| spu.info.as_ref());
    let spus = spus.map(|info| (format!("spu {}", info.spu_id), info.address.as_str()));
    for (name, address) in controllers.chain(spus) {
        if Address::parse_reachable(address).is_ok_and(|address| !address.is_loopback()) {
            let member = Member {
                detail: format!("Other machines can reach {name} at {address}."),
                name,
                since_ms: None,
            };
            found.add(Code::Plaintext, member, Vec::new());
        }
    }
}
