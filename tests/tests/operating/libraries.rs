//! A server keeps no code of libraries that it never calls in memory.

use super::started;

/// Size and resident part of the first code whose path contains `name`, in KiB.
fn code_kib(pid: u32, name: &str) -> Option<[u64; 2]> {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/smaps")).expect("Linux");
    let is_named = |code: &&str| code.lines().next().is_some_and(|line| line.contains(name));
    let code = maps.split(" r-xp ").skip(1).find(is_named)?;
    Some(["Size:", "Rss:"].map(|field| {
        let kib = code.lines().find_map(|line| line.strip_prefix(field)).expect(field);
        kib.trim_end_matches("kB").trim().parse().expect("a number")
    }))
}

#[tokio::test]
async fn a_storage_node_keeps_no_code_of_rocksdb() {
    let (mut cluster, _client) = started(1, 1).await;
    match code_kib(cluster.spu(1).pid().expect("it runs"), "librocksdb") {
        // The library runs code when it is loaded.
        Some([_, resident]) => assert_eq!(resident, 0),
        None => println!("SKIPPED releases-code: RocksDB is part of the program"),
    }
}
