//! Finds a cluster whose permissions are not enforced.

use plimsoll_proto::v1::Enforcement;

use super::Picture;
use crate::Code;
use crate::finding::{Member, Occurrences};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    if picture.status.enforcement() == Enforcement::Audit {
        let detail = "The cluster is in the audit mode.".to_owned();
        found.add(
            Code::NotEnforced,
            Member { name: "the cluster".to_owned(), detail, since_ms: None },
            Vec::new(),
        );
    }
}
