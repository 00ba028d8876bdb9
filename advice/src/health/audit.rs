//! Finds a cluster whose permissions are not enforced.

use plimsoll_client::Enforcement;

use super::codes::Code;
use super::evaluate::{Found, Member, Picture};

pub(super) fn look(picture: &Picture<'_>, found: &mut Found) {
    if picture.status.enforcement() == Enforcement::Audit {
        let detail = "in the audit mode, so permissions protect nothing".to_owned();
        found.add(
            Code::NotEnforced,
            Member { name: "the cluster".to_owned(), detail, since_ms: None },
            Vec::new(),
        );
    }
}
