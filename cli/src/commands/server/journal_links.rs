//! Keeps the journal of a controller out of files that end in `.log`, because people delete those to make room.
//!
//! The content is in `a.raft` and `b.raft`. The names that every version opens, `a.log` and `b.log`, are symbolic links.

use std::os::unix::fs::symlink;
use std::path::Path;

const LINKS: [(&str, &str); 2] = [("journal/a.log", "a.raft"), ("journal/b.log", "b.raft")];

/// Makes deleted links again. If that fails, the start names the missing file.
pub(super) fn restore(data_dir: &Path) {
    for (link, target) in LINKS {
        let link = data_dir.join(link);
        if link.with_file_name(target).exists() {
            drop(symlink(target, link));
        }
    }
}

/// Moves a new or enlarged file behind its link. The running controller has it open, and notices nothing.
#[expect(clippy::disallowed_methods, reason = "changes only names, and each state in between starts")]
pub(super) fn make(data_dir: &Path) {
    for (link, target) in LINKS {
        let link = data_dir.join(link);
        let moved = link.with_file_name(target);
        if !link.is_symlink() && std::fs::rename(&link, &moved).is_ok() && symlink(target, &link).is_err() {
            // The filesystem has no links, or no room for one.
            drop(std::fs::rename(&moved, &link));
        }
    }
}
