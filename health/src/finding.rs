//! Findings, as people read them: one for each code, and consequences beneath their cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::causes::Causes;
use crate::{Code, Severity, Subject};

/// A problem, with all nodes, volumes or partitions that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: &'static str,
    pub severity: Severity,
    /// One line.
    pub summary: String,
    pub members: Vec<Member>,
    /// Start of the oldest occurrence, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// The command to type next.
    pub next: String,
    /// End of the mute, in milliseconds since 1970. Until then the finding does not count.
    pub muted_until_ms: Option<u64>,
    /// Code of the finding from which this one follows. That one follows from no other.
    pub caused_by: Option<&'static str>,
}

/// A node, volume or partition that has the problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Member {
    /// Name, such as "spu 1 /data" or "orders/3".
    pub name: String,
    /// Details about this member.
    pub detail: String,
    pub since_ms: Option<u64>,
}

/// Overall health of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Verdict {
    Ok,
    Degraded,
    Critical,
}

/// Verdict of the worst finding that is not muted.
pub fn verdict(findings: &[Finding]) -> Verdict {
    let counted = findings.iter().filter(|finding| finding.muted_until_ms.is_none());
    let verdicts = counted.map(|finding| match finding.severity {
        Severity::Note => Verdict::Ok,
        Severity::Degraded => Verdict::Degraded,
        Severity::Critical => Verdict::Critical,
    });
    verdicts.max().unwrap_or(Verdict::Ok)
}

/// A finding with those that follow from it.
#[derive(Clone, Debug)]
pub struct Incident<'a> {
    pub cause: &'a Finding,
    pub consequences: Vec<&'a Finding>,
}

impl Incident<'_> {
    /// The worst severity among its findings.
    pub fn severity(&self) -> Severity {
        self.consequences.iter().map(|finding| finding.severity).fold(self.cause.severity, Ord::max)
    }

    /// True if none of its findings counts for the verdict.
    pub fn is_muted(&self) -> bool {
        self.consequences.iter().chain([&self.cause]).all(|finding| finding.muted_until_ms.is_some())
    }
}

/// Groups findings by their causes, the worst first. A finding whose cause is not among them stands alone.
pub fn incidents<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Incident<'a>> {
    let findings: Vec<&Finding> = findings.into_iter().collect();
    let has_cause = |finding: &Finding| findings.iter().any(|cause| finding.caused_by == Some(cause.code));
    let incident = |cause: &'a Finding| {
        let consequences = findings.iter().copied().filter(|finding| finding.caused_by == Some(cause.code));
        Incident { cause, consequences: consequences.collect() }
    };
    let mut incidents: Vec<Incident<'a>> =
        findings.iter().copied().filter(|finding| !has_cause(finding)).map(incident).collect();
    incidents.sort_by_key(|incident| Reverse(incident.severity()));
    incidents
}

/// Values for the words in capitals in a next command.
pub(crate) type Names = Vec<(&'static str, String)>;

/// One member of a finding, as a rule has found it.
#[derive(Debug)]
pub(crate) struct Occurrence {
    pub(crate) code: Code,
    /// The subject of its alert.
    pub(crate) subject: Subject,
    /// The places that link it to its causes and consequences. At first only the subject.
    pub(crate) places: Vec<Subject>,
    pub(crate) member: Member,
    names: Names,
}

/// Everything that the rules have found.
#[derive(Debug, Default)]
pub(crate) struct Occurrences(Vec<Occurrence>);

impl Occurrences {
    /// Adds a problem that has one alert for the whole cluster, or none. `names` replace the words in capitals of the next
    /// command.
    pub(crate) fn add(&mut self, code: Code, member: Member, names: Names) -> &mut Occurrence {
        self.add_at(Subject::Cluster, code, member, names)
    }

    /// Like [`Self::add`], for a problem that has an alert for each subject.
    pub(crate) fn add_at(
        &mut self,
        subject: Subject,
        code: Code,
        member: Member,
        names: Names,
    ) -> &mut Occurrence {
        self.0.push(Occurrence { code, places: vec![subject.clone()], subject, member, names });
        self.0.last_mut().expect("one was just added")
    }

    pub(crate) fn all(&self) -> &[Occurrence] {
        &self.0
    }

    /// One finding for each code, the worst first.
    pub(crate) fn findings(self) -> Vec<Finding> {
        let mut causes = Causes::default();
        self.0.iter().for_each(|found| causes.add(found.code, &found.places));
        let mut by_code: BTreeMap<Code, Vec<(Option<Code>, Occurrence)>> = BTreeMap::new();
        for found in self.0 {
            by_code.entry(found.code).or_default().push((causes.of(found.code, &found.places), found));
        }
        // Members without a cause come first, so a finding has a cause only if all its members have one.
        by_code.values_mut().for_each(|members| members.sort_by_key(|(cause, _)| cause.is_some()));
        let direct: BTreeMap<Code, Code> =
            by_code.iter().filter_map(|(code, members)| Some((*code, members.first()?.0?))).collect();
        let deepest =
            |code| std::iter::successors(direct.get(&code), |cause| direct.get(cause)).last().copied();
        let of_code = |(code, members): (Code, Vec<(Option<Code>, Occurrence)>)| {
            finding(code, deepest(code), members.into_iter().map(|(_, found)| found).collect())
        };
        let mut findings: Vec<Finding> = by_code.into_iter().map(of_code).collect();
        findings.sort_by_key(|finding| Reverse(finding.severity));
        findings
    }
}

fn finding(code: Code, cause: Option<Code>, found: Vec<Occurrence>) -> Finding {
    let page = code.page();
    let next = crate::typed::filled(page.next, found.first().map_or(&[], |first| &first.names));
    let members: Vec<Member> = found.into_iter().map(|found| found.member).collect();
    Finding {
        code: page.code,
        severity: page.severity,
        summary: members.first().map_or_else(String::new, |first| summary(first, members.len() - 1)),
        since_ms: members.iter().filter_map(|member| member.since_ms).min(),
        members,
        next,
        muted_until_ms: None,
        caused_by: cause.map(Code::name),
    }
}

/// One line for a member and a number of others.
pub(crate) fn summary(first: &Member, others: usize) -> String {
    match others {
        0 => format!("{}: {}", first.name, first.detail),
        _ => format!("{} and {others} more: {}", first.name, first.detail),
    }
}
