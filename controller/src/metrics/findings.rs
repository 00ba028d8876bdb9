//! The findings of health, as the leading controller has judged them. The rules for Prometheus read them.

use plimsoll_health::{Code, Subject};
use plimsoll_host::metrics::{Family, Sheet, gauge};

use crate::session::Judged;

const FINDING: Family = gauge(
    "plimsoll_finding",
    &["code", "severity", "subject", "spu", "volume", "controller", "group", "receiver"],
    "Each finding of health, from the leading controller: 1 if it needs a person. 0 if its code has no alert, if its cause pages, or if it is not known to be over.",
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

pub(super) fn write_findings(judged: Option<&Judged>, sheet: &mut Sheet<'_>) {
    sheet.family(&FINDING, |rows| {
        let Some(judged) = judged else { return };
        let mut add = |(code, subject): &(Code, Subject), needs_person: bool| {
            let Labels { spu, volume, controller, group, receiver } = labels(subject);
            let severity = code.page().severity.name();
            let subject = subject.to_string();
            rows.add(
                &[code.name(), severity, &subject, &spu, volume, &controller, group, receiver],
                needs_person,
            );
        };
        let alarms = judged.judgement.alarms();
        alarms.iter().for_each(|(key, alarm)| add(key, alarm.needs_person));
        judged.unconfirmed.iter().for_each(|key| add(key, false));
    });
    sheet.one(&JUDGING, judged.is_some());
    sheet.family(&UNHEARD, |rows| {
        for subject in judged.iter().flat_map(|judged| judged.judgement.unheard()) {
            let Labels { spu, volume, controller, .. } = labels(subject);
            rows.add(&[&spu, volume, &controller], 1_u32);
        }
    });
}
