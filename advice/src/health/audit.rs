//! Finds a cluster whose permissions are not enforced.

use plimsoll_client::Enforcement;

use super::codes::Code;
use super::evaluate::{Findings, Member, Picture};

pub(super) fn look(picture: &Picture<'_>, found: &mut Findings) {
    if picture.status.enforcement() == Enforcement::Audit {
        let detail = "in the audit mode, so permissions protect nothing".to_owned();
        found.add(
            Code::NotEnforced,
            Member { name: "the cluster".to_owned(), detail, since_ms: None },
            Vec::new(),
        );
    }
}
