//! Chooses the groups that the heartbeat of a volume names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::group::GROUP_BYTES_MAX;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;

use crate::runtime::meter::survey::GroupLag;

/// A group that is further behind is named even if it is in no danger.
const LAG_MAX: Duration = Duration::from_secs(15 * 60);
/// Size of all names together. The longest legal name fits, and many of them can't make a heartbeat too large.
const NAMES_BYTES_MAX: usize = GROUP_BYTES_MAX;

/// The reason for which a group is named, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    HasLost,
    WillLose,
    IsBehind,
}

impl Concern {
    fn of(lag: &GroupLag) -> Option<Self> {
        if lag.lost_records > 0 {
            Some(Self::HasLost)
        } else if lag.loses_in.is_some() {
            Some(Self::WillLose)
        } else {
            (lag.time > LAG_MAX).then_some(Self::IsBehind)
        }
    }
}

/// The groups at risk on one volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupsAtRisk {
    /// By urgency and then by name. An order by size would change the list with each survey.
    pub(crate) named: Vec<v1::GroupAtRisk>,
    pub(crate) left_out: u32,
}

impl GroupsAtRisk {
    pub(crate) fn among(groups: &BTreeMap<(Arc<str>, TopicId), GroupLag>) -> Self {
        let mut concerns: Vec<_> =
            groups.iter().filter_map(|(key, lag)| Some((Concern::of(lag)?, key, lag))).collect();
        concerns.sort_by_key(|(concern, ..)| *concern);
        let mut list = Self::default();
        let mut bytes_left = NAMES_BYTES_MAX;
        for (_, (group, topic), lag) in concerns {
            if list.named.len() == v1::VolumeFacts::GROUPS_MAX || group.len() > bytes_left {
                list.left_out += 1;
                continue;
            }
            bytes_left -= group.len();
            list.named.push(v1::GroupAtRisk {
                group: group.to_string(),
                topic_id: topic.to_bytes(),
                lag_ms: millis(lag.time),
                unread_records: lag.records,
                loses_in_ms: lag.loses_in.map(millis),
                lost_records: lag.lost_records,
                obstacle: lag.obstacle.into(),
            });
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn among(groups: impl IntoIterator<Item = (String, GroupLag)>) -> GroupsAtRisk {
        let keyed = groups.into_iter().map(|(name, lag)| ((name.into(), TopicId([1; 16])), lag));
        GroupsAtRisk::among(&keyed.collect())
    }

    #[test]
    fn losses_come_before_warnings_and_these_before_lags() {
        let calm = GroupLag { time: LAG_MAX, ..GroupLag::default() };
        let groups = [
            ("a", calm),
            ("b", GroupLag { time: 2 * LAG_MAX, ..calm }),
            ("c", GroupLag { loses_in: Some(LAG_MAX), ..calm }),
            ("d", GroupLag { lost_records: 1, ..calm }),
            ("e", GroupLag { lost_records: 9, ..calm }),
        ];
        let list = among(groups.map(|(name, lag)| (name.to_owned(), lag)));
        let names: Vec<&str> = list.named.iter().map(|named| named.group.as_str()).collect();
        assert_eq!(names, ["d", "e", "c", "b"]);
        assert_eq!(list.left_out, 0);
    }

    #[test]
    fn the_list_is_limited_in_number_and_in_size() {
        let lost = GroupLag { lost_records: 1, ..GroupLag::default() };
        for (name_bytes, named, left_out) in [(10, 32, 8), (GROUP_BYTES_MAX, 1, 39)] {
            let list = among((0..40).map(|number| (format!("{number:0name_bytes$}"), lost)));
            assert_eq!((list.named.len(), list.left_out), (named, left_out));
        }
    }
}
