//! The account of promoted topics. It asks one thing: has the source moved since the promotion? Pure.
//!
//! Our own log is no measure, because it has got records, and has lost others to its limits and to cleaning.

use std::collections::BTreeMap;

use plimsoll_proto::v1::MirrorNotes;

use super::{Entries, Kind, State, Subject, offsets};
use crate::error::AFRESH;

/// A promoted topic as the source has it now.
#[derive(Default)]
pub(crate) struct SourceNow<'a> {
    pub(crate) topic: &'a str,
    /// By partition: its end, or the reason why it is not known.
    pub(crate) ends: Vec<Result<u64, String>>,
    /// The group, the partition and the offset.
    pub(crate) commits: Vec<(&'a str, u32, u64)>,
}

/// Only a command that `needs_proof` fails for a promotion that has not seen the source. The others are about further topics.
pub(super) fn compare(
    entries: &mut Entries<'_>,
    now: &SourceNow<'_>,
    stored: &MirrorNotes,
    needs_proof: bool,
) {
    let topic = now.topic;
    let detail = format!("it is promoted, so the mirror no longer copies it; {AFRESH}");
    entries.add(Kind::Promoted, Subject::Topic(topic), State::Noted, detail);
    let has_seen_source = !stored.source_ends.is_empty();
    let ends_then = if has_seen_source { &stored.source_ends } else { &stored.promoted_ends };
    for (index, end) in (0_u32..).zip(&now.ends) {
        let subject = Subject::Partition(topic, index);
        match (end, ends_then.get(index as usize)) {
            (Err(why), _) => entries.add(Kind::Unknown, subject, State::Passing, why),
            (Ok(end), Some(then)) if end > then => {
                let detail = format!(
                    "the source has {}, which the promotion did not see, and no mirror copies them; look for a producer that still writes there",
                    offsets(*then..*end)
                );
                entries.add(Kind::WrittenLater, subject, State::Lasting, detail);
            }
            (Ok(_), _) => {}
        }
    }
    if has_seen_source {
        compare_commits(entries, now, stored);
    } else if needs_proof {
        let detail = "the promotion was forced, or has not stored the state of the source, so this command can't tell whether the source was used since";
        entries.add(Kind::CannotTell, Subject::Topic(topic), State::Lasting, detail);
    }
}

/// A commit that has expired in the source is no sign of a consumer.
fn compare_commits(entries: &mut Entries<'_>, now: &SourceNow<'_>, stored: &MirrorNotes) {
    let stored: BTreeMap<_, _> =
        stored.source_commits.iter().map(|it| (it.group.as_str(), &it.offsets)).collect();
    for (group, index, offset) in &now.commits {
        let then = match stored.get(group).and_then(|all| all.get(*index as usize)?.checked_sub(1)) {
            Some(then) if then == *offset => continue,
            Some(then) => format!("was at {then} at the promotion"),
            None => "the promotion did not see this commit".to_owned(),
        };
        let detail = format!(
            "the group is at offset {offset} in the source, but {then}; look for a consumer that still reads there"
        );
        entries.add(Kind::Commit, Subject::Commit(group, now.topic, *index), State::Lasting, detail);
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::SourceCommits;

    use super::*;

    #[test]
    fn only_a_source_that_has_moved_or_was_not_seen_fails() {
        let forced = MirrorNotes { promoted_ends: vec![9], ..MirrorNotes::default() };
        let source_commits = vec![SourceCommits { group: "g".to_owned(), offsets: vec![5] }];
        let planned = MirrorNotes { source_ends: vec![12], source_commits, ..forced.clone() };
        for (stored, end, commit, needs_proof, expected) in [
            (&planned, 12, Some(("g", 0, 4)), true, ""),
            (&planned, 12, None, true, ""),
            (&planned, 13, None, true, "written-later:t/0"),
            (&planned, 12, Some(("g", 0, 5)), true, "commit:g@t/0"),
            (&planned, 12, Some(("g", 0, 3)), true, "commit:g@t/0"),
            (&planned, 12, Some(("new", 0, 0)), true, "commit:new@t/0"),
            (&forced, 9, Some(("g", 0, 4)), true, "cannot-tell:t"),
            (&forced, 9, Some(("g", 0, 4)), false, ""),
            (&forced, 12, None, false, "written-later:t/0"),
            (&MirrorNotes::default(), 12, None, true, "cannot-tell:t"),
        ] {
            let now = SourceNow { topic: "t", ends: vec![Ok(end)], commits: Vec::from_iter(commit) };
            let mut entries = Entries::new(&[]);
            compare(&mut entries, &now, stored, needs_proof);
            let open: Vec<String> = entries.finish().open().map(|it| it.id.clone()).collect();
            assert_eq!(open.join(" "), expected, "{stored:?} {end} {commit:?}");
        }
    }
}
