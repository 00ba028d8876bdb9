//! Chooses the topics, and pairs those of the source with ours.

use std::collections::BTreeMap;
use std::str::FromStr;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::TopicInfo;
use uuid::Uuid;

use crate::error::AFRESH;
use crate::settings::Keeping;
use crate::source::{Layout, Leader, SourceTopic};
use crate::{Acceptance, Mirror, MirrorError};

/// A regular expression that must match a whole name.
#[derive(Clone, Debug)]
pub struct Pattern(regex_lite::Regex);

impl FromStr for Pattern {
    type Err = regex_lite::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        regex_lite::Regex::new(text).and_then(|_| regex_lite::Regex::new(&format!("^(?:{text})$"))).map(Self)
    }
}

/// The topics and the groups of a command. The default has all.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Only these.
    pub topics: Option<Pattern>,
    /// But not these.
    pub exclude: Option<Pattern>,
    /// Only the commits of these groups.
    pub groups: Option<Pattern>,
    /// The shortfalls that fail no command, and raise no alert.
    pub accepted: Vec<Acceptance>,
}

impl Selection {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.topics.as_ref().is_none_or(|it| it.0.is_match(name))
            && self.exclude.as_ref().is_none_or(|it| !it.0.is_match(name))
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.as_ref().is_none_or(|groups| groups.0.is_match(name))
    }
}

/// A partition here, and the same one in the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    pub(crate) id: PartitionId,
    pub(crate) name: TopicName,
    pub(crate) source_id: Uuid,
    pub(crate) leader: Leader,
    /// Those of our copy, until the settings of the source are known.
    pub(crate) keeps: Keeping,
    pub(crate) is_protected: bool,
}

impl Pair {
    pub(crate) fn index(&self) -> i32 {
        self.id.index.cast_signed()
    }

    /// -1 asks the source to check none.
    pub(crate) fn epoch(&self) -> i32 {
        self.leader.epoch.map_or(-1, u32::cast_signed)
    }
}

impl std::fmt::Display for Pair {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.name.as_str(), self.id.index)
    }
}

/// The chosen topics of both sides, compared.
#[derive(Default)]
pub(crate) struct Comparison {
    pub(crate) mirrored: Vec<Pair>,
    pub(crate) promoted: Vec<Pair>,
    /// Topics that are not here yet, or lack partitions.
    pub(crate) missing: Vec<String>,
    /// Topics whose names can't be used here, with the reason.
    pub(crate) taken: Vec<(String, &'static str)>,
    pub(crate) orphans: BTreeMap<TopicId, Orphan>,
}

/// A copy that has lost its source.
pub(crate) struct Orphan {
    pub(crate) name: String,
    pub(crate) why: String,
    /// True if the source shows no topic of this name. A broker that has just started may do so for a moment.
    pub(crate) is_absent: bool,
}

impl Comparison {
    /// The mirrored and the promoted partitions.
    pub(crate) fn pairs(&self) -> Vec<Pair> {
        [&self.mirrored[..], &self.promoted].concat()
    }
}

const TAKEN: &str =
    "this cluster has another topic with that name; `plimsoll mirror recopy` makes way, or use --exclude";
const PROMOTED_BEFORE: &str = "it was promoted here, and the source has made it again since; `plimsoll mirror recopy` makes way, or use --exclude";
const GROWN_LATER: &str = "it was promoted here, and has got more partitions in the source since; `plimsoll mirror recopy` makes way, or use --exclude";
const RESERVED: &str = "Plimsoll reserves that name; copy the topic under another name, or use --exclude";

pub(crate) fn compare(mirror: &Mirror, layout: &Layout) -> Comparison {
    pair_up(&mirror.client.metadata(), layout, &mirror.selection)
}

/// Pure.
fn pair_up(image: &MetadataImage, layout: &Layout, selection: &Selection) -> Comparison {
    let mut found = Comparison::default();
    let chosen = |name: &&String| selection.has(name);
    found.missing.extend(
        layout.topics.keys().filter(chosen).filter(|name| image.topic_by_name(name).is_none()).cloned(),
    );
    found.taken.extend(layout.reserved.iter().filter(chosen).map(|name| (name.clone(), RESERVED)));
    for (id, ours) in image.topics.iter().filter(|(_, topic)| selection.has(&topic.name)) {
        let name = &ours.name;
        let theirs = layout.topics.get(name);
        if ours.mirror.as_ref().is_none_or(|origin| origin.source_cluster != layout.cluster_id) {
            found.taken.extend(theirs.map(|_| (name.clone(), TAKEN)));
            continue;
        }
        match (theirs.filter(|theirs| is_copy_of(ours, layout, theirs)), ours.is_mirrored()) {
            (Some(theirs), false) if theirs.leaders.len() > ours.partitions.len() => {
                found.taken.push((name.clone(), GROWN_LATER));
            }
            (Some(theirs), false) => found.promoted.extend(pairs(*id, ours, theirs)),
            (None, false) => found.taken.extend(theirs.map(|_| (name.clone(), PROMOTED_BEFORE))),
            (Some(theirs), true) if theirs.leaders.len() >= ours.partitions.len() => {
                found.missing.extend((theirs.leaders.len() > ours.partitions.len()).then(|| name.clone()));
                found.mirrored.extend(pairs(*id, ours, theirs));
            }
            (same, true) => {
                let why = match (same, theirs) {
                    (Some(_), _) => format!("it has more partitions here than in the source; {AFRESH}"),
                    (None, Some(_)) => format!("the source has made the topic again; {AFRESH}"),
                    (None, None) => "the source does not show the topic any more; if it is deleted there, delete it here, or promote it with --force".to_owned(),
                };
                found.orphans.insert(*id, Orphan { name: name.clone(), why, is_absent: theirs.is_none() });
            }
        }
    }
    found
}

/// True if our topic was made as a copy of theirs. A source may get ids for its topics with an upgrade.
pub(crate) fn is_copy_of(ours: &TopicInfo, layout: &Layout, theirs: &SourceTopic) -> bool {
    let origin = ours.mirror.as_ref().filter(|origin| origin.source_cluster == layout.cluster_id);
    origin.is_some_and(|origin| {
        [theirs.id, Uuid::nil()].iter().any(|id| origin.source_topic_id == id.as_bytes()[..])
    })
}

pub(crate) fn pairs(topic_id: TopicId, ours: &TopicInfo, theirs: &SourceTopic) -> impl Iterator<Item = Pair> {
    let config = ours.config.unwrap_or_default();
    let name = TopicName(StrBytes::from_string(ours.name.clone()));
    ours.partitions.iter().zip(&theirs.leaders).map(move |(info, leader)| Pair {
        id: PartitionId { topic_id, index: info.index },
        name: name.clone(),
        source_id: theirs.id,
        leader: leader.clone(),
        keeps: Keeping::of(&config),
        is_protected: config.is_protected,
    })
}

/// Gives the pairs the rules of their source, by the name of the topic.
pub(crate) fn set_keeping(pairs: &mut [Pair], of_source: &BTreeMap<String, Keeping>) {
    for pair in pairs {
        pair.keeps = of_source.get(pair.name.as_str()).copied().unwrap_or(pair.keeps);
    }
}

/// Checks that our cluster can mirror this source.
pub(crate) fn check_clusters(mirror: &Mirror, layout: &Layout) -> Result<(), MirrorError> {
    if layout.cluster_id == mirror.client.cluster_id().to_string() {
        return Err(MirrorError::Settings("the source is this cluster itself".to_owned()));
    }
    Ok(())
}

/// The topics of these partitions.
pub(crate) fn names(pairs: &[Pair]) -> Vec<String> {
    pairs.iter().filter(|pair| pair.id.index == 0).map(|pair| pair.name.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1;

    use super::*;

    #[test]
    fn no_topic_that_both_sides_have_is_passed_over() {
        let leader = Leader { address: String::new(), epoch: None };
        for (origin, promoted_ms, their_id, their_partitions, expected) in [
            (Some("source"), 0, 7, 1, "mirrored"),
            (Some("source"), 0, 7, 2, "mirrored missing"),
            (Some("source"), 0, 8, 1, "orphan"),
            (Some("source"), 1, 7, 1, "promoted"),
            (Some("source"), 1, 7, 2, "taken"),
            (Some("source"), 1, 8, 1, "taken"),
            (Some("other"), 0, 7, 1, "taken"),
            (None, 0, 7, 1, "taken"),
        ] {
            let mirror = origin.map(|origin| v1::TopicMirror {
                source_cluster: origin.to_owned(),
                source_topic_id: vec![7; 16].into(),
                promoted_ms,
                since_ms: 0,
            });
            let partitions = vec![v1::PartitionInfo::default()];
            let ours = TopicInfo {
                name: "t".to_owned(),
                mirror: mirror.map(Box::new),
                partitions,
                ..Default::default()
            };
            let mut image = MetadataImage::empty();
            image.topics.extend([(TopicId([1; 16]), ours)]);
            let theirs = SourceTopic {
                id: Uuid::from_bytes([their_id; 16]),
                leaders: vec![leader.clone(); their_partitions],
            };
            let layout = Layout {
                cluster_id: "source".to_owned(),
                topics: [("t".to_owned(), theirs)].into(),
                ..Default::default()
            };
            let Comparison { mirrored, promoted, missing, taken, orphans } =
                pair_up(&image, &layout, &Selection::default());
            let counts = [
                ("mirrored", mirrored.len()),
                ("promoted", promoted.len()),
                ("missing", missing.len()),
                ("taken", taken.len()),
                ("orphan", orphans.len()),
            ];
            let found: Vec<_> =
                counts.iter().filter(|(_, count)| *count > 0).map(|(name, _)| *name).collect();
            assert_eq!(found.join(" "), expected, "{origin:?} {promoted_ms} {their_id} {their_partitions}");
        }
    }
}
