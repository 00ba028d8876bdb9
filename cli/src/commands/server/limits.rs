//! Limits of the operating system that a server raises for itself.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Open files that a storage node should be able to have. It keeps several files open for each replica.
pub(crate) const FILES_WANTED: u64 = 4096;

/// Raises the limit of open files as far as the process may. Most systems set 1,024 and allow many more. The
/// low default protects programs that use select(2), which can't handle more files. Plimsoll does not use it.
pub(super) fn raise_open_files() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum && setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_ok() {
        tracing::info!(
            "the process raised its limit of open files from {} to {}",
            shown(current),
            shown(maximum)
        );
    }
    let files = getrlimit(Resource::Nofile).current;
    if files.is_some_and(|files| files < FILES_WANTED) {
        tracing::warn!(
            "this process may open only {} files, but may need {FILES_WANTED}; raise LimitNOFILE= of the service, or `ulimit -Hn`",
            shown(files)
        );
    }
}

fn shown(limit: Option<u64>) -> String {
    limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string())
}
