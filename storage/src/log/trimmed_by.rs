//! The decision that moved the start of a log.

/// The decision that removed the records before the log start. Only a decision moves a log start; records
/// lost by a disk do not. The checkpoint records the decision before the first file is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimmedBy {
    /// Retention: the records were older than the topic keeps them.
    Age,
    /// Retention: the log was larger than the topic allows.
    Size,
    /// The volume was short of space, and the topic allows the removal of unexpired records then.
    Pressure,
    /// An operator ordered it: to free space, if the topic allows the removal of unexpired records then, or to
    /// delete these records.
    Operator,
    /// Another copy starts there, usually the leader's. The checkpoint of that copy holds the original
    /// decision.
    OtherCopy,
    /// The records are in the object store.
    Evicted,
}

impl TrimmedBy {
    const ALL: [Self; 6] =
        [Self::Age, Self::Size, Self::Pressure, Self::Operator, Self::OtherCopy, Self::Evicted];

    /// One word for use in programs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Age => "age",
            Self::Size => "size",
            Self::Pressure => "pressure",
            Self::Operator => "operator",
            Self::OtherCopy => "other_copy",
            Self::Evicted => "evicted",
        }
    }

    /// The three-bit code used in checkpoints. 0 means that no decision was recorded.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Age => 1,
            Self::Size => 2,
            Self::Pressure => 3,
            Self::Operator => 4,
            Self::OtherCopy => 5,
            Self::Evicted => 6,
        }
    }

    pub(super) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|by| by.code() == code)
    }
}
