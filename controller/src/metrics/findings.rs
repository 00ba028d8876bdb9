//! The findings of health, as the leading controller has judged them. The rules for Prometheus read them.

use std::collections::BTreeMap;

use plimsoll_health::{Code, Subject};
use plimsoll_host::metrics::{Family, Sheet, gauge};

use crate::session::Judged;

const FINDING: Family = gauge(
    "plimsoll_finding",
    &["code", "severity", "subject", "spu", "volume", "controller", "group", "receiver"],
    "Each finding of health, from the leading controller: 1 if its alert fires. 0 if its code has no alert, or if the alert waits for its delay, for a maintenance window or because its cause pages.",
);
const JUDGING: Family =
    gauge("plimsoll_findings_judged", &[], "1 if this controller leads and has judged the cluster.");
const UNHEARD: Family = gauge(
    "plimsoll_findings_unheard",
    &["spu", "volume", "controller"],
    "1 for each server or volume whose facts the leading controller lacks. Its findings may be missing.",
);

/// The labels of a subject. Those that it lacks are empty, which Prometheus takes for absent.
#[derive(Default)]
struct Labels<'a> {
    spu: String,
    volume: &'a str,
    controller: String,
    group: &'a str,
    receiver: &'a str,
}

fn labels(subject: &Subject) -> Labels<'_> {
    let spu = subject.spu().map(|spu| spu.to_string()).unwrap_or_default();
    let none = Labels { spu, ..Labels::default() };
    match subject {
        Subject::Volume(_, volume) => Labels { volume, ..none },
        Subject::Controller(id) => Labels { controller: id.to_string(), ..none },
        Subject::Group(group) => Labels { group, ..none },
        Subject::Receiver(receiver) => Labels { receiver, ..none },
        Subject::Cluster
        | Subject::ObjectStore
        | Subject::Backup
        | Subject::Mirror
        | Subject::Node(_)
        | Subject::Topic(_) => none,
    }
}

/// The labels and the value of each sample, by its code and its subject. Without their names, the findings of all topics
/// share one sample for each code, and so do those of all groups. So their alerts still fire.
fn samples<'a>(
    findings: impl Iterator<Item = (&'a (Code, Subject), bool)>,
    hides_names: bool,
) -> BTreeMap<(Code, String), (Labels<'a>, bool)> {
    let mut samples = BTreeMap::new();
    for ((code, subject), fires) in findings {
        let (shown, labels) = match subject {
            Subject::Topic(_) if hides_names => ("a topic".to_owned(), Labels::default()),
            Subject::Group(_) if hides_names => ("a group".to_owned(), Labels::default()),
            _ => (subject.to_string(), labels(subject)),
        };
        samples.entry((*code, shown)).or_insert((labels, false)).1 |= fires;
    }
    samples
}

pub(super) fn write_findings(judged: Option<&Judged>, sheet: &mut Sheet<'_>) {
    let hides_names = sheet.hides_names();
    sheet.family(&FINDING, |rows| {
        let Some(judged) = judged else { return };
        let found = judged.judgement.alarms().keys().map(|key| (key, false));
        let lasting = judged.lasting.iter().map(|(key, fires)| (key, *fires));
        let samples = samples(found.chain(lasting), hides_names);
        for ((code, subject), (Labels { spu, volume, controller, group, receiver }, fires)) in samples {
            let severity = code.page().severity.name();
            rows.add(&[code.name(), severity, &subject, &spu, volume, &controller, group, receiver], fires);
        }
    });
    sheet.one(&JUDGING, judged.is_some());
    sheet.family(&UNHEARD, |rows| {
        for subject in judged.iter().flat_map(|judged| judged.judgement.unheard()) {
            let Labels { spu, volume, controller, .. } = labels(subject);
            rows.add(&[&spu, volume, &controller], 1_u32);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_without_its_name_still_fires() {
        let topic = |name: &str| Subject::Topic(name.to_owned());
        let findings = [
            (topic("a"), false),
            (topic("b"), true),
            (topic("c"), false),
            (Subject::Group("g".to_owned()), true),
        ]
        .map(|(subject, fires)| ((Code::PartitionNoLeader, subject), fires));
        let shown = |hides_names| -> Vec<String> {
            let samples = samples(findings.iter().map(|(key, fires)| (key, *fires)), hides_names);
            samples
                .iter()
                .map(|((_, subject), (labels, value))| format!("{subject}|{}|{value}", labels.group))
                .collect()
        };
        assert_eq!(shown(true), ["a group||true", "a topic||true"]);
        assert_eq!(shown(false), ["group g|g|true", "topic a||false", "topic b||true", "topic c||false"]);
    }
}
