//! A server keeps the code that it has run in memory, but not that of libraries which it never calls.

use plimsoll_client::testkit::TestCluster;
use plimsoll_client::{Record, TopicConfig};
use plimsoll_host::Clock;

use super::{limit, started};

#[tokio::test]
async fn a_storage_node_locks_the_code_that_it_has_run_and_reads_no_other() {
    if !rustix::process::geteuid().is_root() {
        return println!("SKIPPED locks-code: most users may lock only 8 MiB");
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

/// True if nearly all code of the program is in the memory of this process.
fn has_all_code(pid: u32) -> bool {
    let [size, resident] = code_kib(pid, "/").expect("a program");
    resident * 100 >= size * 99
}

#[tokio::test]
async fn a_storage_node_loads_the_rest_of_its_code_when_its_disk_falls_behind() {
    if !rustix::process::geteuid().is_root() {
        return println!("SKIPPED loads-code: most users may lock only 8 MiB");
    }
    let settings = TestCluster::builder().byte_limit(2 << 30).spu_flag("--dirty-bytes-max=16MiB");
    let mut cluster = settings.start().await.expect("a cluster starts");
    let (pid, client) = (cluster.spu(1).pid().expect("it runs"), cluster.client());
    let config = TopicConfig { partitions: 1, batch_bytes_max: 10 << 20, ..TopicConfig::default() };
    client.admin().create_topic("large", config).await.expect("created");
    let producer = client.producer("large").build().await.expect("a producer");
    assert!(!has_all_code(pid), "without load it saves the memory");
    // One such record is more than half of what may wait for the disk.
    let (record, clock, limit) = (bytes::Bytes::from(vec![b'v'; 9 << 20]), Clock::real(), limit());
    while !has_all_code(pid) {
        assert!(clock.now() < limit, "it never loads its code");
        producer.send(Record::new(record.clone())).await.expect("taken").await.expect("written");
        clock.sleep(std::time::Duration::from_millis(300)).await;
    }
}
