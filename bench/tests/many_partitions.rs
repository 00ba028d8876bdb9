//! More partitions than a process may have open files, and the memory that an idle partition needs.

use plimsoll_bench::volume::{Lab, many};

/// More than the number of files that may be open. The bench uses 10,000.
const PARTITIONS: u32 = 2000;

mod long {
    use super::*;

    #[test]
    fn partitions_are_bounded_in_memory_and_open_files() {
        let lab = Lab::in_memory();
        let seen = many::run(lab.path(), PARTITIONS);
        assert!(seen.files < 1024, "{} files are open", seen.files);
        assert!(seen.bytes_each < 16.0 * 1024.0, "{} bytes for an idle partition", seen.bytes_each);
    }
}
