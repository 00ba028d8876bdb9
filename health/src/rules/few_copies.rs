//! Topics with fewer replicas than the cluster's default.

use plimsoll_proto::copies::{default_replicas, fewest, members};
use plimsoll_proto::group::OFFSETS_TOPIC;

use super::Picture;
use crate::Code;
use crate::finding::{Member, Occurrences};

/// An ordinary topic may have few copies on purpose, so it is only a note. No user chose the number of the internal one.
pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let default = default_replicas(members(picture.status.spus.iter().filter_map(|spu| spu.info.as_ref())));
    for topic in picture.topics.iter().filter(|topic| fewest(topic) < default) {
        let code = if topic.name == OFFSETS_TOPIC { Code::OffsetsFewCopies } else { Code::TopicFewCopies };
        let detail = format!(
            "{} has {} of the {default} copies that are the cluster's default.",
            topic.name,
            fewest(topic)
        );
        let member = Member { name: topic.name.clone(), detail, since_ms: None };
        found.add(code, member, vec![("TOPIC", topic.name.clone())]);
    }
}
