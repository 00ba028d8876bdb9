//! Metrics of the process itself, under the names that every Prometheus client uses.

use std::time::Duration;

use super::{Family, Sheet, Source, counter, gauge};
use crate::clock::Clock;
use crate::net::{Network, Refusal};
use crate::open_files::OpenFiles;
use crate::{gate, log_budget, logging};

const CPU: Family =
    counter("process_cpu_seconds", &[], "Processor time that the process has used, in seconds.");
const MEMORY: Family = gauge("process_resident_memory_bytes", &[], "Physical memory that the process uses.");
const FILES: Family = gauge("process_open_fds", &[], "Files and connections that the process has open.");
const FILES_MAX: Family = gauge("process_max_fds", &[], "Most files and connections that it may open.");
const CONNECTIONS: Family = gauge("plimsoll_connections", &[], "Connections to this process that are open.");
const ACCEPTED: Family = counter("plimsoll_connections_accepted", &[], "Connections that were accepted.");
const REFUSED: Family = counter(
    "plimsoll_connections_refused",
    &["why"],
    "Connections that were closed before they were served: too many were open (limit), the handshake of TLS failed (tls), or the client did not begin (silent).",
);
const CERTIFICATE: Family = gauge(
    "plimsoll_certificate_expires_seconds",
    &[],
    "Time until the certificate of this process expires, or that of an authority above it; absent without one.",
);
const LOG_LINES: Family = counter(
    "plimsoll_log_lines_suppressed",
    &["why"],
    "Log lines that were not written: repeated ones are summed up, and slow ones are dropped.",
);
const ACCESS: Family = counter(
    "plimsoll_access_refused",
    &["reason"],
    "Requests of callers who did not log in, or lack a permission.",
);

/// The kernel counts processor time in these units on all machines that Plimsoll runs on (proc(5), `USER_HZ`).
const TICK_MS: u64 = 10;

/// Processor time, memory, files, connections, log lines and refused callers of this process.
#[derive(Debug)]
pub struct Process {
    network: Network,
}

impl Process {
    /// The process whose ports belong to this network.
    pub fn new(network: &Network) -> Self {
        Self { network: network.clone() }
    }
}

impl Source for Process {
    fn write(&self, sheet: &mut Sheet<'_>) {
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        sheet.family(&CPU, |rows| cpu(&stat).into_iter().for_each(|cpu| rows.add(&[], cpu)));
        sheet.family(&MEMORY, |rows| memory(&status).into_iter().for_each(|bytes| rows.add(&[], bytes)));
        let files = OpenFiles::count();
        sheet.family(&FILES, |rows| files.into_iter().for_each(|files| rows.add(&[], files.open)));
        let most = files.and_then(|files| files.most);
        sheet.family(&FILES_MAX, |rows| most.into_iter().for_each(|most| rows.add(&[], most)));
        let connections = self.network.connections();
        sheet.one(&CONNECTIONS, connections.open());
        sheet.one(&ACCEPTED, connections.accepted());
        sheet.family(&REFUSED, |rows| {
            Refusal::ALL.iter().for_each(|(why, name)| rows.add(&[*name], connections.refused(*why)));
        });
        let expires_ms = self.network.tls().and_then(|tls| tls.expires_ms());
        sheet.family(&CERTIFICATE, |rows| {
            let left_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub(Clock::real().wall_ms()));
            left_ms.into_iter().for_each(|left_ms| rows.add(&[], Duration::from_millis(left_ms)));
        });
        sheet.family(&LOG_LINES, |rows| {
            rows.add(&["repeated"], log_budget::suppressed_lines());
            rows.add(&["slow"], logging::dropped_lines());
        });
        sheet.family(&ACCESS, |rows| {
            gate::refusals().into_iter().for_each(|(reason, count)| rows.add(&[reason], count));
        });
    }
}

/// Processor time from `/proc/self/stat`: its 14th and 15th field. The 2nd is the name of the program in
/// parentheses, and may itself contain spaces and parentheses.
fn cpu(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut times = fields.split_whitespace().skip(11);
    let ticks = times.next()?.parse::<u64>().ok()?.checked_add(times.next()?.parse().ok()?)?;
    Some(Duration::from_millis(ticks.checked_mul(TICK_MS)?))
}

/// Resident memory from `/proc/self/status`, where it stands in KiB.
fn memory(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_behind_any_program_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 1 2 3 4 250 50 0 0 20 0 1 0 5 6 7";
        assert_eq!(cpu(stat), Some(Duration::from_secs(3)));
        assert_eq!(cpu("7 (a"), None);
        assert_eq!(memory("VmSize:\t  9 kB\nVmRSS:\t     12 kB\n"), Some(12 * 1024));
    }

    #[test]
    fn this_process_has_all_figures() {
        let read = |path| std::fs::read_to_string(path).expect("Linux has it");
        assert!(cpu(&read("/proc/self/stat")).is_some());
        assert!(memory(&read("/proc/self/status")).is_some_and(|bytes| bytes > 0));
    }
}
