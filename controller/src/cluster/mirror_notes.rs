//! The facts that a mirror must know after its restart (`docs/design/mirror.md`). Pure.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::mirror::{CLUSTER_BYTES_MAX, PROBLEM_BYTES_MAX, SHORTFALLS_MAX};
use plimsoll_proto::v1::{self, FlawKind};

use super::Topic;

/// The notes of all mirrors.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Notes {
    /// By the name of the topic.
    #[prost(btree_map = "string, message", tag = "1")]
    topics: BTreeMap<String, v1::MirrorNotes>,
    /// By the id of the source.
    #[prost(btree_map = "string, message", tag = "2")]
    acls: BTreeMap<String, v1::CopiedAcls>,
}

impl Notes {
    /// True if all texts and lists of a change are within their limits.
    pub(super) fn are_valid(change: &v1::ChangeMirrorsRequest) -> bool {
        let is_short = |it: &v1::MirrorShortfall| {
            [&it.id, &it.detail, &it.topic, &it.group].iter().all(|text| text.len() <= PROBLEM_BYTES_MAX)
        };
        let mut accounts = change.notes.iter().filter_map(|notes| notes.account.as_ref());
        accounts.all(|account| {
            account.shortfalls.len() <= SHORTFALLS_MAX && account.shortfalls.iter().all(is_short)
        }) && change.acls.iter().all(|acls| acls.source_cluster.len() <= CLUSTER_BYTES_MAX)
    }

    /// The notes of a topic.
    pub fn of(&self, name: &str) -> Option<&v1::MirrorNotes> {
        self.topics.get(name)
    }

    /// Each topic that has notes.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &v1::MirrorNotes)> {
        self.topics.iter().map(|(name, notes)| (name.as_str(), notes))
    }

    /// One list for each source.
    pub fn acls(&self) -> impl Iterator<Item = v1::CopiedAcls> {
        self.acls.values().cloned()
    }

    pub(super) fn add(&mut self, topic: &Topic, new: &v1::MirrorNotes) {
        let kept = self.topics.entry(topic.name.clone()).or_default();
        kept.topic_id = new.topic_id.clone();
        for flaw in new.flaws.iter().filter(|flaw| (flaw.partition as usize) < topic.partitions.len()) {
            add_flaw(&mut kept.flaws, *flaw);
        }
        // A mirror that has not heard of the promotion must change neither the ends nor the alert.
        if topic.mirror.as_ref().is_some_and(|mirror| mirror.promoted_ms > 0) {
            return;
        }
        kept.settings = new.settings.or(kept.settings);
        if new.promoted_ends.len() == topic.partitions.len() {
            kept.promoted_ends.clone_from(&new.promoted_ends);
            kept.source_ends.clone_from(&new.source_ends);
            kept.source_commits.clear();
        }
        for commits in &new.source_commits {
            kept.source_commits.retain(|kept| kept.group != commits.group);
            kept.source_commits.push(commits.clone());
        }
        if let Some(account) = &new.account {
            kept.account = Some(account.clone()).filter(|account| !account.shortfalls.is_empty());
        }
    }

    pub(super) fn add_acls(&mut self, new: &v1::CopiedAcls) {
        let kept = self.acls.entry(new.source_cluster.clone()).or_default();
        let mut all: BTreeSet<u64> = kept.copied.iter().chain(&new.copied).copied().collect();
        for checksum in &new.forgotten {
            all.remove(checksum);
        }
        kept.source_cluster.clone_from(&new.source_cluster);
        kept.copied = all.into_iter().collect();
    }

    /// The mirror stores its account with another topic from now on.
    pub(super) fn end_account(&mut self, name: &str) {
        if let Some(notes) = self.topics.get_mut(name) {
            notes.account = None;
        }
    }

    pub(super) fn forget(&mut self, name: &str) {
        self.topics.remove(name);
    }
}

/// A partition has at most one flaw of each kind.
fn add_flaw(kept: &mut Vec<v1::CopyFlaw>, new: v1::CopyFlaw) {
    let key = |flaw: &v1::CopyFlaw| (flaw.partition, flaw.kind);
    if matches!(new.kind(), FlawKind::EqualKeys | FlawKind::StaleKeys) {
        let doubt = (new.partition, FlawKind::DoubtedKeys.into());
        kept.retain(|flaw| key(flaw) != doubt || flaw.to > new.to);
    }
    if matches!(new.kind(), FlawKind::EqualKeys | FlawKind::Unspecified) {
        return;
    }
    match kept.binary_search_by_key(&key(&new), key) {
        Ok(at) => {
            kept[at] = v1::CopyFlaw { from: kept[at].from.min(new.from), to: kept[at].to.max(new.to), ..new }
        }
        Err(at) => kept.insert(at, new),
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::entry::Change;

    use super::super::mirrors;
    use super::super::testing::{Cluster, TOPIC, topic};
    use super::*;

    #[test]
    fn flaws_only_widen_and_a_comparison_ends_only_the_doubts_that_it_covers() {
        let mut kept = Vec::new();
        let mut add = |kind: FlawKind, from, to| {
            add_flaw(&mut kept, v1::CopyFlaw { partition: 0, kind: kind.into(), from, to });
            kept.iter().map(|flaw| (flaw.kind(), flaw.from, flaw.to)).collect::<Vec<_>>()
        };
        add(FlawKind::DoubtedKeys, 5, 20);
        assert_eq!(add(FlawKind::DoubtedKeys, 7, 30), [(FlawKind::DoubtedKeys, 5, 30)]);
        assert_eq!(add(FlawKind::EqualKeys, 0, 29), [(FlawKind::DoubtedKeys, 5, 30)]);
        assert_eq!(add(FlawKind::StaleKeys, 3, 30), [(FlawKind::StaleKeys, 3, 30)]);
        assert_eq!(add(FlawKind::EqualKeys, 0, 99), [(FlawKind::StaleKeys, 3, 30)]);
    }

    #[test]
    fn a_forced_promotion_forgets_the_source_of_an_earlier_attempt() {
        let mut cluster = Cluster::of(1);
        let Change::CreateTopic(mut entry) = topic("copy", TOPIC, &[&[1]], 1) else { unreachable!() };
        entry.mirror = Some(Box::default());
        cluster.done(Change::CreateTopic(entry));
        let mut note = |promoted_ends: &[u64], source_ends: &[u64], groups: &[&str]| {
            let commits = |group: &&str| v1::SourceCommits { group: (*group).to_owned(), offsets: vec![4] };
            let notes = vec![v1::MirrorNotes {
                topic_id: TOPIC.to_bytes(),
                promoted_ends: promoted_ends.to_vec(),
                source_ends: source_ends.to_vec(),
                source_commits: groups.iter().map(commits).collect(),
                ..Default::default()
            }];
            cluster.done(Change::ChangeMirrors(v1::ChangeMirrorsRequest { notes, ..Default::default() }));
            let kept = mirrors::notes(&cluster.state).unwrap().of("copy").unwrap();
            (kept.source_ends.clone(), kept.source_commits.len())
        };
        assert_eq!(note(&[9], &[9], &["a"]), (vec![9], 1));
        assert_eq!(note(&[], &[], &["a", "b"]), (vec![9], 2));
        assert_eq!(note(&[12], &[], &[]), (vec![], 0));
    }

    #[test]
    fn a_short_account_raises_the_alert_until_the_promotion() {
        let mut cluster = Cluster::of(1);
        let Change::CreateTopic(mut entry) = topic("copy", TOPIC, &[&[1]], 1) else { unreachable!() };
        entry.mirror = Some(Box::default());
        cluster.done(Change::CreateTopic(entry));
        let account = v1::MirrorAccount { shortfalls: vec![Default::default()], unlisted: 0, is_short: true };
        let notes = vec![v1::MirrorNotes {
            topic_id: TOPIC.to_bytes(),
            account: Some(account),
            ..Default::default()
        }];
        let noted = Change::ChangeMirrors(v1::ChangeMirrorsRequest { notes, ..Default::default() });
        cluster.done(noted.clone());
        assert_eq!(mirrors::next_note(&cluster.state, 0), Some(Change::IsMirrorBehind(true)));
        let promoted = vec![TOPIC.to_bytes()];
        cluster.done(Change::ChangeMirrors(v1::ChangeMirrorsRequest { promoted, ..Default::default() }));
        cluster.done(noted);
        assert_eq!(mirrors::next_note(&cluster.state, 0), None);
    }
}
