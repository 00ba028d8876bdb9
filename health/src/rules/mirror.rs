//! A mirror that has stopped, is silent, stands still, or lacks something of its source.

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::words::{counted, span};
use crate::{Code, Subject};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let Some(mirror) = picture.status.mirror.filter(|mirror| mirror.behind_ms > 0) else { return };
    let mut detail = match mirror.reported_ms {
        0 => "It has not reported on all its topics".to_owned(),
        ms => format!(
            "{} ago, it had {} left to copy, and had stopped {}",
            span(picture.now_ms.saturating_sub(ms)),
            counted(mirror.lag_records, "record"),
            counted(mirror.stopped_partitions, "partition")
        ),
    };
    if mirror.still_topics > 0 {
        detail += &format!("; the copy of {} stands still", counted(mirror.still_topics, "topic"));
    }
    if mirror.short_accounts > 0 {
        detail += "; the source has something that the mirror will not copy by itself";
    }
    found.add_at(
        Subject::Mirror,
        Code::MirrorBehind,
        Member { name: "the mirror".to_owned(), detail: detail + ".", since_ms: Some(mirror.behind_ms) },
        Vec::new(),
    );
}
