//! The part of a cluster that has a problem.

use std::fmt;

use plimsoll_proto::v1::{SpuInfo, VolumeFacts};

/// The part of a cluster that has a problem. It prints as the label `subject` of an alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Cluster,
    ObjectStore,
    Backup,
    Mirror,
    Controller(u64),
    Node(u32),
    /// A node and the path of one of its volumes.
    Volume(u32, String),
    Topic(String),
    Group(String),
    Receiver(String),
}

impl Subject {
    pub(crate) fn of_volume(spu: u32, facts: &VolumeFacts) -> Self {
        Self::Volume(spu, facts.path.clone())
    }

    /// The volume with this id, or the whole node if it has no such volume.
    pub(crate) fn of_replica(node: &SpuInfo, volume_id: &[u8]) -> Self {
        let volume = node.volumes.iter().find(|volume| volume.volume_id == volume_id);
        volume.map_or(Self::Node(node.spu_id), |volume| Self::Volume(node.spu_id, volume.path.clone()))
    }

    /// Reads a printed subject.
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once(' ')? {
            ("the", "cluster") => Some(Self::Cluster),
            ("the", "object store") => Some(Self::ObjectStore),
            ("the", "back-up") => Some(Self::Backup),
            ("the", "mirror") => Some(Self::Mirror),
            ("controller", id) => id.parse().ok().map(Self::Controller),
            ("spu", rest) => match rest.split_once(' ') {
                Some((id, path)) => Some(Self::Volume(id.parse().ok()?, path.to_owned())),
                None => rest.parse().ok().map(Self::Node),
            },
            ("topic", name) => Some(Self::Topic(name.to_owned())),
            ("group", name) => Some(Self::Group(name.to_owned())),
            ("receiver", name) => Some(Self::Receiver(name.to_owned())),
            _ => None,
        }
    }

    /// The storage node, if the subject is one or lies on one.
    pub fn spu(&self) -> Option<u32> {
        match self {
            Self::Node(spu) | Self::Volume(spu, _) => Some(*spu),
            _ => None,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the cluster"),
            Self::ObjectStore => f.write_str("the object store"),
            Self::Backup => f.write_str("the back-up"),
            Self::Mirror => f.write_str("the mirror"),
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Node(spu) => write!(f, "spu {spu}"),
            Self::Volume(spu, path) => write!(f, "spu {spu} {path}"),
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::Receiver(name) => write!(f, "receiver {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_subject_reads_back() {
        let odd = || "spu 1 /with space".to_owned();
        let parts = [Subject::Cluster, Subject::ObjectStore, Subject::Backup, Subject::Mirror];
        let named = [Subject::Volume(2, odd()), Subject::Topic(odd()), Subject::Group(odd())];
        let others = [Subject::Controller(3), Subject::Node(4), Subject::Receiver(odd())];
        for subject in parts.into_iter().chain(named).chain(others) {
            assert_eq!(Subject::parse(&subject.to_string()), Some(subject));
        }
        assert_eq!(Subject::parse("notifications"), None);
    }
}
