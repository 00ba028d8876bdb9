//! Domain types for identities, epochs and offsets, with their limits.

use std::fmt;
use std::str::FromStr;

use crate::invalid::Invalid;

macro_rules! id128 {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash)]
        pub struct $name(pub [u8; 16]);

        /// The order of the bytes. Ids are the keys of most maps, and a comparison of numbers needs no call.
        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// Reads the id from exactly 16 bytes, as in messages.
            ///
            /// # Errors
            /// [`Invalid`] if the length is not 16.
            pub fn from_slice(bytes: &[u8]) -> Result<Self, Invalid> {
                <[u8; 16]>::try_from(bytes)
                    .map(Self)
                    .map_err(|_| Invalid::new(stringify!($name), "is not 16 bytes long"))
            }

            /// Returns the 16 bytes, as in messages.
            pub fn to_bytes(self) -> bytes::Bytes {
                bytes::Bytes::copy_from_slice(&self.0)
            }

            /// Returns the first eight hexadecimal digits, for people.
            pub fn short(self) -> String {
                self.to_string().chars().take(8).collect()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex::encode(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = Invalid;

            fn from_str(text: &str) -> Result<Self, Invalid> {
                let bytes = hex::FromHex::from_hex(text);
                bytes.map(Self).map_err(|_| Invalid::new(stringify!($name), "is not 32 hexadecimal digits"))
            }
        }
    };
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

id128!(
    /// Identity of a cluster, created once at bootstrap. Every data directory and every request between
    /// servers contains it.
    ClusterId
);
id128!(
    /// Identity of a topic. The names of its directories contain it. So if a topic is deleted and created
    /// again with the same name, it is another topic.
    TopicId
);
id128!(
    /// Identity of one data directory of an SPU, created when the directory is first opened.
    VolumeId
);

number!(
    /// Id of a storage node (SPU), as configured by its operator.
    SpuId(u32)
);
number!(
    /// Id of a controller process. Also its id as a Raft peer. Never 0.
    ControllerId(u64)
);
number!(
    /// Identity of one run of an SPU: the Raft index of its accepted registration. A higher value fences a
    /// lower one.
    Incarnation(u64)
);
number!(
    /// Term of the leader of a partition. Every election raises it, which fences former leaders.
    LeaderEpoch(u32)
);
number!(
    /// Version of the assignment, the in-sync set and the leader of a partition. Every committed change
    /// raises it.
    PartitionEpoch(u32)
);
number!(
    /// Version of the cluster metadata: the Raft index of the last entry that it reflects.
    MetadataVersion(u64)
);
number!(
    /// Identity of an idempotent producer, as in the header of a record batch. There, `-1` means no producer.
    ProducerId(i64)
);
number!(
    /// Generation of a producer id, as in the header of a record batch.
    ProducerEpoch(i16)
);

/// Position of a record in a partition, at most `i64::MAX`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Offset(u64);

impl Offset {
    /// The first offset of every partition.
    pub const ZERO: Self = Self(0);
    /// The largest offset that the disk format and the protocol allow.
    pub const MAX: Self = Self(i64::MAX as u64);

    /// Creates an offset.
    ///
    /// # Errors
    /// [`Invalid`] beyond [`Offset::MAX`].
    pub fn new(value: u64) -> Result<Self, Invalid> {
        if value <= Self::MAX.0 { Ok(Self(value)) } else { Err(Invalid::new("offset", "is beyond i64::MAX")) }
    }

    /// Reads the signed field of a record batch header.
    ///
    /// # Errors
    /// [`Invalid`] if the value is negative.
    pub fn from_i64(value: i64) -> Result<Self, Invalid> {
        u64::try_from(value).map(Self).map_err(|_| Invalid::new("offset", "is negative"))
    }

    /// The offset as a number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The offset as in the header of a record batch.
    pub fn to_i64(self) -> i64 {
        i64::try_from(self.0).expect("an Offset never exceeds i64::MAX")
    }

    /// Returns the offset `count` records later. `None` beyond [`Offset::MAX`].
    pub fn checked_add(self, count: u64) -> Option<Self> {
        self.0.checked_add(count).and_then(|v| Self::new(v).ok())
    }

    /// Returns the number of records from `earlier` to this offset. 0 if `earlier` is not earlier.
    pub fn distance_from(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Name of a topic: 1 to 249 bytes of ASCII letters, digits, `.`, `_` and `-`, as in Apache Kafka. The names `.` and
/// `..` are not allowed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(String);

impl TopicName {
    /// Longest name in bytes.
    pub const BYTES_MAX: usize = 249;

    /// Checks and creates a name.
    ///
    /// # Errors
    /// [`Invalid`] names the violated rule.
    pub fn new(name: impl Into<String>) -> Result<Self, Invalid> {
        let name = name.into();
        let wrong = |why| Err(Invalid::new("topic name", why));
        if name.is_empty() {
            return wrong("is empty");
        }
        if name.len() > Self::BYTES_MAX {
            return wrong("is longer than 249 bytes");
        }
        if name == "." || name == ".." {
            return wrong("is '.' or '..'");
        }
        if !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) {
            return wrong("has a character other than ASCII letters, digits, '.', '_' and '-'");
        }
        Ok(Self(name))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicName({})", self.0)
    }
}

/// Identity of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionId {
    /// The topic.
    pub topic_id: TopicId,
    /// Position of the partition in the topic, from 0.
    pub index: u32,
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic_id, self.index)
    }
}

impl FromStr for PartitionId {
    type Err = Invalid;

    /// Reads the form `TOPIC_ID-INDEX`, which is also the name of the partition's directory.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let wrong = || Invalid::new("partition", "is not TOPIC_ID-INDEX");
        let (topic, index) = text.split_once('-').ok_or_else(wrong)?;
        let partition = Self { topic_id: topic.parse()?, index: index.parse().map_err(|_| wrong())? };
        if partition.to_string() == text { Ok(partition) } else { Err(wrong()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_keep_to_the_rules() {
        for good in ["a", "flights", "a.b-c_D9", "a..b", "__a", &"x".repeat(249)] {
            assert!(TopicName::new(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "a/b", "a\0b", "ü", "a b", &"x".repeat(250)] {
            assert!(TopicName::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn offsets_end_at_i64_max() {
        assert!(Offset::new(i64::MAX as u64).is_ok());
        assert!(Offset::new(i64::MAX as u64 + 1).is_err());
        assert_eq!(Offset::MAX.checked_add(1), None);
        assert!(Offset::from_i64(-1).is_err());
        assert_eq!(Offset::MAX.to_i64(), i64::MAX);
    }

    #[test]
    fn ids_travel_as_text() {
        let id = TopicId([0xab; 16]);
        assert_eq!(id.to_string().parse::<TopicId>(), Ok(id));
        assert!("zz".parse::<TopicId>().is_err());
        let partition = PartitionId { topic_id: id, index: 7 };
        assert_eq!(partition.to_string().parse::<PartitionId>(), Ok(partition));
        assert!(format!("{id}-07").parse::<PartitionId>().is_err());
    }
}
