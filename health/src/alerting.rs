//! The column of the table of codes that says who is notified of a finding, and when.

use std::time::Duration;

use crate::Code;

/// The shortest delay in the table. It is the default of the controllers' setting `pending_for`.
pub const DELAY_MIN: Duration = Duration::from_secs(30);

/// The way in which a finding reaches people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alert {
    /// It needs no person, or always comes with a finding that has an alert.
    None,
    /// It raises the alert of another code.
    As(Code),
    Own(Alerting),
}

/// The alert of a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alerting {
    pub urgency: Urgency,
    /// A finding that passes within this time is not sent.
    pub delay: Duration,
    pub(crate) per: Per,
    pub(crate) source: Source,
}

/// The time within which a person should act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// At once. A page holds back the alerts of its consequences.
    Page,
    /// On the next working day.
    Ticket,
}

/// The kind of subject that gets an alert of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Per {
    Cluster,
    Controller,
    /// A controller or a storage node.
    Server,
    Node,
    /// A volume, or a node that stands for all its volumes.
    Volume,
    Topic,
    Group,
    Receiver,
}

/// The origin of the facts behind an alert. While it is silent, the alert does not end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A Raft entry raises the alert, and another one ends it.
    Entry,
    /// The metadata.
    State,
    /// The own observations of the leading controller.
    Leader,
    /// The reports of the server that is its subject.
    Subject,
    /// The reports of all storage nodes.
    AllNodes,
}

pub(crate) const fn page(delay_s: u64, per: Per, source: Source) -> Alert {
    Alert::Own(Alerting { urgency: Urgency::Page, delay: Duration::from_secs(delay_s), per, source })
}

pub(crate) const fn ticket(delay_s: u64, per: Per, source: Source) -> Alert {
    Alert::Own(Alerting { urgency: Urgency::Ticket, delay: Duration::from_secs(delay_s), per, source })
}

impl Alerting {
    /// True if the controllers' state has this alert, with an id of its own.
    pub fn is_committed(self) -> bool {
        self.source == Source::Entry
    }
}
