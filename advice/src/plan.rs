//! The result of a change, or of its dry run.

use plimsoll_client::{AdminError, GroupError};

use crate::typed::Typed;

/// A change in words.
#[derive(Clone, Debug)]
pub struct ChangeSummary {
    /// For a dry run, such as "drain storage node 2".
    pub would: String,
    /// For afterwards, such as "draining storage node 2".
    pub done: String,
    /// The data that the change deletes. No command brings it back.
    pub deletes: Option<String>,
    /// Commands that undo the change, if any do.
    pub undo: Vec<Typed>,
}

/// Reason for which a change can't be planned or made.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The topic, partition or node does not exist. Nothing was changed.
    #[error("{0}")]
    NotFound(String),
    /// The servers would refuse the change, so they were not asked.
    #[error("{0}")]
    Refused(String),
    /// A leader did not answer in time. Nothing was changed.
    #[error("{0}")]
    Unanswered(String),
    /// Only a part of the change was made. Repeating it is safe.
    #[error("{0}")]
    Partly(String),
}
