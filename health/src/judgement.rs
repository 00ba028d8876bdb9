//! The problems of a cluster as alerts need them: one alarm for each code and subject.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::v1;

use crate::alerting::{Alert, Source, Urgency};
use crate::causes::Causes;
use crate::finding::{Member, Occurrence, summary};
use crate::rules::{self, Picture};
use crate::{Code, Subject};

/// One code at one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The first member that has the problem, and the number of others.
    pub summary: String,
    /// True if each of its members follows from a problem that pages.
    pub has_paged_cause: bool,
}

/// The result of one look of the leading controller.
#[derive(Debug, Default)]
pub struct Judgement {
    alarms: BTreeMap<(Code, Subject), Alarm>,
    /// The places of all problems.
    causes: Causes,
    unheard: BTreeSet<Subject>,
}

/// The members of one alarm, each with its places.
type Members<'a> = Vec<(&'a Member, &'a [Subject])>;

impl Judgement {
    /// `committed` are the alerts in the state of the controllers. Only they raise the alarms of their codes.
    pub fn new(picture: &Picture<'_>, committed: &[v1::Alert]) -> Self {
        let mut found = rules::occurrences(picture);
        let known: BTreeSet<_> =
            found.all().iter().map(|known| (known.code, known.subject.clone())).collect();
        let mut raised = BTreeSet::new();
        for alert in committed {
            let Some((code, subject)) = Code::named(&alert.code).zip(Subject::parse(&alert.subject)) else {
                continue;
            };
            raised.insert((code, subject.clone()));
            if !known.contains(&(code, subject.clone())) {
                let member =
                    Member { name: alert.subject.clone(), detail: alert.reason.clone(), since_ms: None };
                found.add_at(subject, code, member, Vec::new());
            }
        }
        let mut members: BTreeMap<(Code, Subject), Members<'_>> = BTreeMap::new();
        for occurrence in found.all() {
            for (key, places) in alarms_of(occurrence) {
                members.entry(key).or_default().push((&occurrence.member, places));
            }
        }
        let urgency = |key: &(Code, Subject)| {
            let alerting =
                key.0.alerting().filter(|alerting| !alerting.is_committed() || raised.contains(key));
            alerting.map(|alerting| alerting.urgency)
        };
        let mut causes = Causes::default();
        let mut pages = Causes::default();
        for (key, members) in &members {
            members.iter().for_each(|(_, places)| causes.add(key.0, places));
            if urgency(key) == Some(Urgency::Page) {
                members.iter().for_each(|(_, places)| pages.add(key.0, places));
            }
        }
        let alarm = |(key, members): (&(Code, Subject), &Members<'_>)| {
            let unexplained = members.iter().find(|(_, places)| pages.of(key.0, places).is_none());
            let (first, _) = unexplained.or(members.first())?;
            let has_paged_cause = unexplained.is_none();
            Some((key.clone(), Alarm { summary: summary(first, members.len() - 1), has_paged_cause }))
        };
        Self { alarms: members.iter().filter_map(alarm).collect(), causes, unheard: rules::unheard(picture) }
    }

    pub fn alarms(&self) -> &BTreeMap<(Code, Subject), Alarm> {
        &self.alarms
    }

    /// The servers and volumes whose facts are missing or old.
    pub fn unheard(&self) -> &BTreeSet<Subject> {
        &self.unheard
    }

    /// True if the absence of this alarm shows that its problem is over. That is not so while the servers that would report it
    /// are silent, or while a worse problem has taken its place.
    pub fn is_over(&self, code: Code, subject: &Subject) -> bool {
        let is_unheard = |subject: &Subject| self.unheard.contains(subject);
        let is_silent = match code.alerting().map(|alerting| alerting.source) {
            Some(Source::Subject) => {
                is_unheard(subject) || subject.spu().is_some_and(|spu| is_unheard(&Subject::Node(spu)))
            }
            Some(Source::AllNodes) => self.unheard.iter().any(|subject| matches!(subject, Subject::Node(_))),
            Some(Source::Entry | Source::State | Source::Leader) | None => false,
        };
        !is_silent && self.causes.at(code, subject).is_none()
    }
}

/// The alarms to which an occurrence belongs, each with the places that count for it.
fn alarms_of(found: &Occurrence) -> Vec<((Code, Subject), &[Subject])> {
    let under = |code| ((code, found.subject.clone()), found.places.as_slice());
    match found.code.alert() {
        // People read about partitions, but they repair the volumes that lack the copies.
        _ if found.code == Code::PartitionUnderReplicated => found
            .places
            .iter()
            .map(|place| ((found.code, place.clone()), std::slice::from_ref(place)))
            .collect(),
        Alert::As(other) => vec![under(found.code), under(other)],
        Alert::None | Alert::Own(_) => vec![under(found.code)],
    }
}
