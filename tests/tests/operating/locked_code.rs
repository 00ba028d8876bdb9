//! A server keeps the code that it has run in memory.

use super::started;

#[tokio::test]
async fn a_storage_node_locks_the_code_that_it_has_run_and_reads_no_other() {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("skipped: most users may lock only 8 MiB");
    }
    let (mut cluster, _client) = started(1, 1).await;
    let pid = cluster.spu(1).pid().expect("it runs");
    let maps = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("Linux");
    // The first mapping with code is the program. Its flags come last.
    let (_, code) = maps.split_once(" r-xp ").expect("a program");
    let flags = code.lines().find_map(|line| line.strip_prefix("VmFlags:")).expect("its flags");
    // Locked, and only from the first use on.
    assert!(["lo", "lf"].iter().all(|flag| flags.split(' ').any(|set| set == *flag)), "{flags}");
}
