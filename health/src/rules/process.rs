//! Servers that are short of memory or open files, or whose certificate ends, as they report it.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{CertificateEnd, MemoryLevel, ProcessFacts};

use crate::finding::{Member, Occurrences};
use crate::{Code, Subject};

/// A server that has this share of its files open is short of them, in percent.
const FILES_PERCENT: u64 = 90;

const DAY_MS: u64 = 86_400_000;
/// A certificate has a finding in its last days, but only within this part of its whole time. Tools such as cert-manager
/// renew theirs when a third is left, however short they are.
const CERTIFICATE_MARKS: [(Code, u64, u64); 2] =
    [(Code::CertificateEnding, 3 * DAY_MS, 12), (Code::CertificateExpires, 30 * DAY_MS, 4)];

/// Adds the server `name` if it lacks something.
pub(super) fn look(server: &Subject, name: &str, process: Option<&ProcessFacts>, found: &mut Occurrences) {
    let Some(process) = process else { return };
    let mut add = |code, detail: String| {
        let member = Member { name: name.to_owned(), detail, since_ms: None };
        let is_for_producers = code == Code::MemoryLow && process.memory() != MemoryLevel::Pressure;
        found.add_at(server.clone(), code, member, Vec::new()).way_out = is_for_producers
            .then(|| "Raise the setting `memory`, or let programs reuse their producers.".to_owned());
    };
    match process.memory() {
        MemoryLevel::Pressure => add(Code::MemoryLow, memory_left(process)),
        MemoryLevel::Critical => add(Code::MemoryCritical, memory_left(process)),
        MemoryLevel::Ok | MemoryLevel::Unspecified if process.refuses_producers => {
            add(Code::MemoryLow, "New producers wait, because its memory for producers is full.".to_owned());
        }
        MemoryLevel::Ok | MemoryLevel::Unspecified => {}
    }
    let (open, most) = (process.open_files, process.open_files_max);
    if most > 0 && open >= most.saturating_mul(FILES_PERCENT) / 100 {
        add(Code::OpenFiles, format!("{open} of {most} files and connections are open."));
    } else if process.refuses_connections {
        add(Code::OpenFiles, format!("It refuses connections, because it may open only {most} files."));
    } else if !process.refusing_setting.is_empty() {
        add(Code::OpenFiles, format!("It refuses connections beyond {}.", process.refusing_setting));
    }
    if let Some((code, detail)) = process.certificate.and_then(certificate) {
        add(code, detail);
    }
    if !process.old_clients.is_empty() {
        add(Code::ClientTooOld, process.old_clients.join("; "));
    }
    for (code, detail) in super::logins::faults(process) {
        add(code, detail);
    }
}

fn certificate(end: CertificateEnd) -> Option<(Code, String)> {
    let is_passed =
        |(_, time_ms, part): &(Code, u64, u64)| end.left_ms <= (end.lifetime_ms / part).min(*time_ms);
    let (code, ..) = CERTIFICATE_MARKS.into_iter().find(is_passed)?;
    let which = if end.is_authority { "The certificate of its authority" } else { "Its certificate" };
    let detail = match end.left_ms {
        0 => format!("{which} has expired."),
        left_ms => format!("{which} expires in {}.", crate::words::span(left_ms)),
    };
    Some((code, detail))
}

fn memory_left(process: &ProcessFacts) -> String {
    let (left, all) = (ByteSize(process.memory_available_bytes), ByteSize(process.memory_limit_bytes));
    match process.memory_limit.as_str() {
        "machine" => format!("{left} of {all} are left on the machine."),
        group => format!("{left} of {all} are left in control group {group}."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(process: &ProcessFacts) -> Vec<(&'static str, String)> {
        let mut found = Occurrences::default();
        look(&Subject::Node(1), "spu 1", Some(process), &mut found);
        found.findings().into_iter().map(|finding| (finding.code, finding.cause)).collect()
    }

    #[test]
    fn the_limit_that_binds_is_named() {
        let process = ProcessFacts {
            memory: MemoryLevel::Critical.into(),
            memory_limit: "/system.slice/a".to_owned(),
            memory_limit_bytes: 512 << 20,
            memory_available_bytes: 20 << 20,
            ..Default::default()
        };
        let summary = "20MiB of 512MiB are left in control group /system.slice/a.".to_owned();
        assert_eq!(told(&process), [("MEMORY_CRITICAL", summary)]);
        let process = ProcessFacts {
            memory: MemoryLevel::Pressure.into(),
            memory_limit: "machine".to_owned(),
            ..process
        };
        let summary = "20MiB of 512MiB are left on the machine.".to_owned();
        assert_eq!(told(&process), [("MEMORY_LOW", summary)]);
    }

    #[test]
    fn a_certificate_is_told_in_its_last_days_unless_it_is_short_on_purpose() {
        const HOUR_MS: u64 = DAY_MS / 24;
        for (lifetime_ms, left_ms, expected) in [
            (365 * DAY_MS, 31 * DAY_MS, None),
            (365 * DAY_MS, 29 * DAY_MS, Some("CERTIFICATE_EXPIRES")),
            (365 * DAY_MS, 2 * DAY_MS, Some("CERTIFICATE_ENDING")),
            (90 * DAY_MS, 29 * DAY_MS, None),
            (DAY_MS, 8 * HOUR_MS, None),
            (DAY_MS, 5 * HOUR_MS, Some("CERTIFICATE_EXPIRES")),
            (DAY_MS, HOUR_MS, Some("CERTIFICATE_ENDING")),
            (DAY_MS, 0, Some("CERTIFICATE_ENDING")),
        ] {
            let certificate = Some(CertificateEnd { left_ms, lifetime_ms, is_authority: false });
            let told = told(&ProcessFacts { certificate, ..Default::default() });
            assert_eq!(told.first().map(|(code, _)| *code), expected, "{left_ms} of {lifetime_ms}");
        }
    }

    #[test]
    fn a_port_may_be_out_of_files_before_its_process_is() {
        let process = ProcessFacts {
            open_files: 120,
            open_files_max: 256,
            refuses_connections: true,
            ..Default::default()
        };
        let summary = "It refuses connections, because it may open only 256 files.".to_owned();
        assert_eq!(told(&process), [("OPEN_FILES", summary)]);
    }

    #[test]
    fn a_server_that_turns_clients_away_is_named() {
        let process = ProcessFacts { refusing_setting: "connections_max".to_owned(), ..Default::default() };
        assert_eq!(
            told(&process),
            [("OPEN_FILES", "It refuses connections beyond connections_max.".to_owned())]
        );
        let process = ProcessFacts { refuses_producers: true, ..Default::default() };
        let summary = "New producers wait, because its memory for producers is full.".to_owned();
        assert_eq!(told(&process), [("MEMORY_LOW", summary)]);
    }

    #[test]
    fn files_are_short_before_the_last_one_is_open() {
        for (open_files, open_files_max, is_short) in
            [(0, 0, false), (5000, 0, false), (899, 1000, false), (900, 1000, true), (1000, 1000, true)]
        {
            let process = ProcessFacts { open_files, open_files_max, ..Default::default() };
            let codes: Vec<_> = told(&process).into_iter().map(|(code, _)| code).collect();
            assert_eq!(codes == ["OPEN_FILES"], is_short, "{open_files} of {open_files_max}: {codes:?}");
        }
    }
}
