//! Servers that are short of memory or open files, as they report it. Pure, as [`super::evaluate`].

use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{MemoryLevel, ProcessFacts};

use super::codes::Code;
use super::evaluate::{Findings, Member};

/// A server that has this share of its files open is short of them, in percent. The alert of Prometheus has the same
/// limit.
const FILES_PERCENT: u64 = 90;

/// Adds the server `name` if it lacks something.
pub(super) fn look(name: &str, process: Option<&ProcessFacts>, found: &mut Findings) {
    let Some(process) = process else { return };
    let mut add = |code, detail: String| {
        found.add(code, Member { name: name.to_owned(), detail, since_ms: None }, Vec::new());
    };
    match process.memory() {
        MemoryLevel::Pressure => add(Code::MemoryLow, memory_left(process)),
        MemoryLevel::Critical => add(Code::MemoryCritical, memory_left(process)),
        MemoryLevel::Ok | MemoryLevel::Unspecified => {}
    }
    let (open, most) = (process.open_files, process.open_files_max);
    if most > 0 && open >= most.saturating_mul(FILES_PERCENT) / 100 {
        add(Code::OpenFiles, format!("{open} of {most} files and connections are open"));
    } else if process.refuses_connections {
        add(Code::OpenFiles, format!("it refuses connections, because it may open only {most} files"));
    }
}

fn memory_left(process: &ProcessFacts) -> String {
    let (left, all) = (ByteSize(process.memory_available_bytes), ByteSize(process.memory_limit_bytes));
    match process.memory_limit.as_str() {
        "machine" => format!("{left} of {all} left on the machine"),
        group => format!("{left} of {all} left in control group {group}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(process: &ProcessFacts) -> Vec<(&'static str, String)> {
        let mut found = Findings::default();
        look("spu 1", Some(process), &mut found);
        found.findings().into_iter().map(|finding| (finding.code, finding.summary)).collect()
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
        let summary = "spu 1: 20MiB of 512MiB left in control group /system.slice/a".to_owned();
        assert_eq!(told(&process), [("MEMORY_CRITICAL", summary)]);
        let process = ProcessFacts {
            memory: MemoryLevel::Pressure.into(),
            memory_limit: "machine".to_owned(),
            ..process
        };
        let summary = "spu 1: 20MiB of 512MiB left on the machine".to_owned();
        assert_eq!(told(&process), [("MEMORY_LOW", summary)]);
    }

    #[test]
    fn a_port_may_be_out_of_files_before_its_process_is() {
        let process = ProcessFacts {
            open_files: 120,
            open_files_max: 256,
            refuses_connections: true,
            ..Default::default()
        };
        let summary = "spu 1: it refuses connections, because it may open only 256 files".to_owned();
        assert_eq!(told(&process), [("OPEN_FILES", summary)]);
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
