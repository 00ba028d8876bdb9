//! Many reports of volumes delay neither heartbeats nor the mark of a full disk.

use std::time::Duration;

use anyhow::ensure;
use plimsoll_host::Host;
use plimsoll_tests::Scratch;

use super::fake_nodes::FakeNodes;
use super::{prove_alone, seconds, started, whole};

mod long_proof {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_flood_of_reports_delays_no_mark_and_accuses_nobody() {
        const PER_SECOND: u32 = 100_000;
        prove_alone("flood", async |host: Host, scratch: Scratch| {
            let (_cluster, client) = started(scratch, (3, 0), &[]).await?;
            let nodes = FakeNodes::register(&host, &client, 25).await?;
            let time = seconds(if whole() { 60 } else { 12 });
            let began = host.clock.now();
            let marks = async {
                let mut slowest = Duration::ZERO;
                let mut full = 0..1;
                while host.clock.now() + seconds(2) < began + time {
                    host.clock.sleep(Duration::from_millis(500)).await;
                    let asked = host.clock.now();
                    nodes.set_full(full.clone(), true).await?;
                    slowest = slowest.max(host.clock.now().saturating_sub(asked));
                    full = full.end..full.end + 1;
                }
                // When the reports end, these nodes are silent.
                let events = client.admin().list_events(0, 10_000).await?;
                anyhow::Ok((slowest, full.start, events))
            };
            let (reports, marks) = tokio::join!(nodes.report(&host, PER_SECOND, time), marks);
            let (took, (slowest, marks, events)) = (host.clock.now().saturating_sub(began), marks?);
            let per_second = reports? * 1000 / u64::try_from(took.as_millis())?;
            let accused =
                events.iter().filter(|event| ["suspect", "offline"].contains(&event.to.as_str())).count();
            let figures = format!(
                "reports_per_s={per_second} marks={marks} slowest_mark_ms={} suspicions={accused}",
                slowest.as_millis()
            );
            ensure!(per_second >= u64::from(PER_SECOND) * 9 / 10, "too few reports: {figures}");
            ensure!(marks > 0 && slowest <= seconds(1) && accused == 0, "{figures}");
            Ok(figures)
        })
        .await;
    }
}
