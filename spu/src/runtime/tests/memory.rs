//! A node whose machine runs out of memory.

use std::time::Duration;

use plimsoll_host::memory::{GroupTexts, SimulatedMemory, Texts};
use plimsoll_host::metrics::{Format, Page};
use plimsoll_host::{Host, Memory};
use plimsoll_proto::v1::{Acks, MemoryLevel, Outcome, ProcessFacts, Reason};

use crate::runtime::testing::{LIMIT, TestCluster, batch, config, job, simulated};
use crate::runtime::{NodeMetrics, ProduceResult, VolumeTuning};

/// A machine with a group whose limit is 1000 MiB.
fn texts(used_mib: u64) -> Texts {
    let group = GroupTexts {
        name: "/kept/small".to_owned(),
        limit: format!("{}\n", 1000u64 << 20),
        usage: format!("{}\n", used_mib << 20),
        ..GroupTexts::default()
    };
    Texts { groups: vec![group], ..Texts::default() }
}

async fn produce(cluster: &TestCluster, epoch: u32) -> ProduceResult {
    let job = job(epoch, Acks::All, batch(b"value"));
    cluster.node(1).handle.produce(job).await.await.expect("every produce is answered")
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn only_new_records_are_refused_and_only_while_memory_is_out() {
    let memory = SimulatedMemory::default();
    let host = Host { memory: Memory::simulated(&memory), ..simulated() };
    let clock = host.clock.clone();
    let mut cluster = TestCluster::on(host, 1, 1 << 30, config(1, 1), VolumeTuning::default()).await;
    let handle = cluster.node(1).handle.clone();
    let level_is = async |used_mib: u64, level: &str| {
        memory.set(texts(used_mib));
        let page = Page::new(vec![NodeMetrics::of(&handle)]);
        let start = "plimsoll_memory_level{spu=\"1\"} ";
        let shows =
            |text: &str| text.lines().filter_map(|line| line.strip_prefix(start)).any(|found| found == level);
        let shown = async {
            while !shows(&page.text(Format::Prometheus)) {
                clock.sleep(Duration::from_millis(20)).await;
            }
        };
        let in_time = clock.timeout(LIMIT, shown).await;
        assert!(in_time.is_ok(), "level {level}: {}", page.text(Format::Prometheus));
    };
    level_is(100, "0").await;
    // The node may not know yet that it leads.
    let led = async { while !matches!(produce(&cluster, 1).await, ProduceResult::Ack(_)) {} };
    cluster.host.clock.timeout(LIMIT, led).await.expect("it leads");
    level_is(900, "1").await;
    assert!(matches!(produce(&cluster, 1).await, ProduceResult::Ack(_)));

    level_is(990, "2").await;
    // Its heartbeats name the limit that binds.
    let found = handle.control().process_facts();
    assert!(found.in_bytes_total > Some(0), "{found:?}");
    let process = ProcessFacts {
        in_bytes_total: found.in_bytes_total,
        out_bytes_total: Some(0),
        memory: MemoryLevel::Critical.into(),
        memory_limit: "/kept/small".to_owned(),
        memory_limit_bytes: 1000 << 20,
        memory_available_bytes: 10 << 20,
        batch_bytes_max: 64 << 20,
        feature_level_max: plimsoll_proto::feature::FeatureLevel::NEWEST.to_wire(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    assert_eq!(found, process);
    let ProduceResult::Error(refused) = produce(&cluster, 1).await else { panic!("it is refused") };
    assert_eq!((refused.reason(), refused.outcome()), (Reason::MemoryPressure, Outcome::NotWritten));
    assert!(refused.retry_after_ms > 0);
    assert!(refused.message.contains("cgroup limit 1000MiB of /kept/small"), "{}", refused.message);
    // Metadata still counts: a node that does not lead tells where the leader is.
    cluster.lead(2);
    let moved = async {
        while !matches!(produce(&cluster, 2).await, ProduceResult::Error(detail) if detail.reason() != Reason::MemoryPressure)
        {
        }
    };
    cluster.host.clock.timeout(LIMIT, moved).await.expect("the leader is told");
    cluster.lead(1);

    level_is(100, "0").await;
    let back = async { while !matches!(produce(&cluster, 3).await, ProduceResult::Ack(_)) {} };
    cluster.host.clock.timeout(LIMIT, back).await.expect("it takes records again");
}
