//! Findings, as people read them: one for each code, and consequences behind their cause.
//!
//! ```text
//! The disk of node 1 is full. Producers of orders are refused; consumers work.    title and effect, from the table of codes
//! /data has 0B of 256MiB free. Other programs' files take 255.9MiB, ...           cause, from the rule
//! Free 14MiB there, and producers go on by themselves. ...                        way out, from the rule or else the table
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::group::OFFSETS_TOPIC;
use serde::Serialize;

use crate::causes::Causes;
use crate::{Code, Severity, Subject, words};

/// The findings that tell how clients fare, the worst first. Their effect stands for that of their cause.
const FELT_BY_CLIENTS: [Code; 4] = [
    Code::PartitionNoLeader,
    Code::PartitionBelowMinInSync,
    Code::PartitionRefuses,
    Code::PartitionUnderReplicated,
];

/// A problem, with all nodes, volumes or partitions that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: &'static str,
    pub severity: Severity,
    /// The problem in one sentence.
    pub title: String,
    /// Its effect on clients.
    pub effect: String,
    /// The figures of the first member.
    pub cause: String,
    /// The step that ends the problem of the first member.
    pub way_out: String,
    /// Title and cause.
    pub summary: String,
    pub members: Vec<Case>,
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
pub struct Case {
    /// Name, such as "spu 1 /data" or "orders/3".
    pub name: String,
    /// The cause there, with its figures.
    pub detail: String,
    pub way_out: String,
    pub since_ms: Option<u64>,
    #[serde(skip)]
    pub subject: Subject,
    /// Everything that it concerns, such as the topic of a partition and the volume for which that waits.
    #[serde(skip)]
    places: Vec<Subject>,
    /// Its name in a sentence, such as "node 1" or "orders".
    #[serde(skip)]
    owner: String,
    #[serde(skip)]
    next: String,
}

impl Finding {
    /// `None` without members.
    fn new(code: Code, members: Vec<Case>) -> Option<Self> {
        let first = members.first()?;
        let mut seen = BTreeSet::new();
        let owners = members.iter().map(|case| case.owner.as_str());
        let owners: Vec<&str> = owners.filter(|owner| seen.insert(*owner)).collect();
        let title = words::sentence(code.wording().title, &owners, members.len());
        let cause = if owners.len() > 1 && !first.detail.contains(&first.owner) {
            format!("{}: {}", first.owner, first.detail)
        } else {
            first.detail.clone()
        };
        Some(Self {
            code: code.name(),
            severity: code.page().severity,
            summary: format!("{title} {cause}"),
            title,
            effect: words::sentence(code.wording().effect, &owners, owners.len()),
            cause,
            way_out: first.way_out.clone(),
            next: first.next.clone(),
            since_ms: members.iter().filter_map(|case| case.since_ms).min(),
            members,
            muted_until_ms: None,
            caused_by: None,
        })
    }

    /// The same finding for some of its members only, such as one disk. `None` if none of them has it.
    pub fn about(&self, is_meant: impl Fn(&Case) -> bool) -> Option<Self> {
        let members: Vec<Case> = self.members.iter().filter(|case| is_meant(case)).cloned().collect();
        if members.len() == self.members.len() {
            return Some(self.clone());
        }
        let part = Self::new(Code::named(self.code)?, members)?;
        Some(Self { muted_until_ms: self.muted_until_ms, caused_by: self.caused_by, ..part })
    }
}

/// The findings that concern one of these places, worded for them only, and the causes of those findings.
pub fn findings_about(all: &[Finding], places: &[Subject]) -> Vec<Finding> {
    let narrowed = |finding: &Finding, places: &[Subject]| {
        finding.about(|case| case.places.iter().any(|place| places.contains(place)))
    };
    let own: Vec<Finding> = all.iter().filter_map(|finding| narrowed(finding, places)).collect();
    let as_cause = |cause: &Finding| {
        let consequences = own.iter().filter(|finding| finding.caused_by == Some(cause.code));
        let cases = consequences.flat_map(|finding| &finding.members);
        let mut links: Vec<Subject> = cases.flat_map(|case| case.places.clone()).collect();
        let nodes: Vec<Subject> = links.iter().filter_map(Subject::spu).map(Subject::Node).collect();
        links.extend(nodes);
        // The deepest cause may lie elsewhere than its consequence.
        (!links.is_empty()).then(|| narrowed(cause, &links).unwrap_or_else(|| cause.clone()))
    };
    let own_part = |whole: &Finding| own.iter().find(|part| part.code == whole.code).cloned();
    all.iter().filter_map(|finding| own_part(finding).or_else(|| as_cause(finding))).collect()
}

/// A member of a finding, as a rule describes it. See [`Case`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// One or two whole sentences.
    pub(crate) detail: String,
    pub(crate) since_ms: Option<u64>,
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
    /// The worst severity among its findings. Muted ones count only if all are muted.
    pub fn severity(&self) -> Severity {
        let findings = self.consequences.iter().chain([&self.cause]);
        let worst = findings.max_by_key(|finding| (finding.muted_until_ms.is_none(), finding.severity));
        worst.unwrap_or(&self.cause).severity
    }

    /// True if none of its findings counts for the verdict.
    pub fn is_muted(&self) -> bool {
        self.consequences.iter().chain([&self.cause]).all(|finding| finding.muted_until_ms.is_some())
    }
}

/// Groups findings by their causes, the worst first and the muted last. A finding whose cause is not among them stands alone.
pub fn incidents<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Incident<'a>> {
    let findings: Vec<&Finding> = findings.into_iter().collect();
    let has_cause = |finding: &Finding| findings.iter().any(|cause| finding.caused_by == Some(cause.code));
    let incident = |cause: &'a Finding| {
        let consequences = findings.iter().copied().filter(|finding| finding.caused_by == Some(cause.code));
        Incident { cause, consequences: consequences.collect() }
    };
    let mut incidents: Vec<Incident<'a>> =
        findings.iter().copied().filter(|finding| !has_cause(finding)).map(incident).collect();
    incidents.sort_by_key(|incident| (incident.is_muted(), Reverse(incident.severity())));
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
    /// Replaces the way out that the table of codes has. The next command follows if it ends with a colon.
    pub(crate) way_out: Option<String>,
    names: Names,
}

impl Occurrence {
    fn into_case(self) -> Case {
        let Member { name, detail, since_ms } = self.member;
        let topic = self.names.iter().find(|(word, _)| *word == "TOPIC").map(|(_, topic)| topic.as_str());
        let owner = match (&self.subject, topic) {
            (Subject::Node(spu) | Subject::Volume(spu, _), _) => format!("node {spu}"),
            (Subject::Controller(id), _) => format!("controller {id}"),
            (_, Some(OFFSETS_TOPIC)) => "consumer groups".to_owned(),
            (_, topic) => topic.unwrap_or(&name).to_owned(),
        };
        let next = crate::typed::filled(self.code.page().next, &self.names);
        let way_out = self.way_out.unwrap_or_else(|| self.code.wording().way_out.to_owned());
        let way_out = if way_out.ends_with(':') { format!("{way_out} {next}") } else { way_out };
        let mut places = self.places;
        places.push(self.subject.clone());
        // A member such as "orders/3" concerns its topic.
        let of_partition = name.split_once('/').filter(|_| self.subject == Subject::Cluster);
        let topic = topic.or(of_partition.map(|(topic, _)| topic));
        places.extend(topic.map(|topic| Subject::Topic(topic.to_owned())));
        Case { name, detail, way_out, since_ms, subject: self.subject, places, owner, next }
    }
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
        self.0.push(Occurrence {
            code,
            places: vec![subject.clone()],
            subject,
            member,
            way_out: None,
            names,
        });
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
            let finding =
                Finding::new(code, members.into_iter().map(|(_, found)| found.into_case()).collect())?;
            Some(Finding { caused_by: deepest(code).map(Code::name), ..finding })
        };
        let mut findings: Vec<Finding> = by_code.into_iter().filter_map(of_code).collect();
        FELT_BY_CLIENTS.into_iter().rev().for_each(|code| lend_effect(code, &mut findings));
        findings.sort_by_key(|finding| Reverse(finding.severity));
        findings
    }
}

/// Gives the effect of a finding to its cause. People read only the cause.
fn lend_effect(code: Code, findings: &mut [Finding]) {
    let Some(felt) = findings.iter().find(|finding| finding.code == code.name()) else { return };
    let effect = felt.effect.clone();
    // The producers of such a topic are refused, whatever its partitions show.
    let cause = felt.caused_by.filter(|cause| *cause != Code::TopicFillsDisk.name());
    if let Some(cause) = findings.iter_mut().find(|finding| Some(finding.code) == cause) {
        cause.effect = effect;
    }
}

/// The reason of an alert: a member, and the number of others.
pub(crate) fn summary(first: &Member, others: usize) -> String {
    match others {
        0 => format!("{}: {}", first.name, first.detail),
        _ => format!("{} and {others} more: {}", first.name, first.detail),
    }
}
