//! The scenarios of a full disk, on other filesystems.

use std::time::Duration;

use anyhow::Context as _;

use super::Scenario;
use super::bars::{Bar, EVERY_PARTITION, NO_REROUTE};
use super::one_full::leader_full;
use super::run::{Run, TOPIC, Whole};
use crate::cluster::Topology;
use crate::filler::Filler;
use crate::nemesis::ballast::Ballast;
use crate::rig::{Filesystem, VolumeSpec};

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "leader-full-ext4",
            "as leader-full, on ext4 with 10 % reserved for another user",
            |run| Box::pin(leader_full(run)),
        )
        .on(|| Topology::three_nodes(VolumeSpec::of_bytes(96 << 20).on(Filesystem::Ext4).reserving(10)))
        .without(&[EVERY_PARTITION]),
        Scenario::new("leader-full-xfs", "as leader-full, on xfs", |run| Box::pin(leader_full(run)))
            .on(|| Topology::three_nodes(VolumeSpec::of_bytes(320 << 20).on(Filesystem::Xfs)))
            .without(&[EVERY_PARTITION]),
        Scenario::new(
            "quota-reached-btrfs",
            "the quota of a btrfs is reached while it still reports free space",
            |run| Box::pin(quota_reached(run)),
        )
        .on(|| Topology::three_nodes(VolumeSpec::of_bytes(96 << 20).on(Filesystem::BtrfsQuota)))
        .without(&[
            (Bar::Detect, "no figure of the kernel tells of the quota; the first allocation that fails does"),
            EVERY_PARTITION,
        ]),
        Scenario::new("thin-volume", "a volume promises more space than there is", |run| {
            Box::pin(thin_volume(run))
        })
        .on(|| {
            let disk = VolumeSpec::of_bytes(64 << 20);
            Topology {
                spus: vec![vec![disk], vec![disk], vec![disk.on(Filesystem::Thin)]],
                ..Topology::default()
            }
        })
        .without(&[
            (Bar::Detect, "statvfs claims room to the end; the failed sync is the first sign"),
            (Bar::Reroute, "judged by acknowledgements that go on"),
            (Bar::Recover, "a failed volume comes back with a restart of the node"),
            (Bar::LogLines, "it fails and does not return to Normal"),
            EVERY_PARTITION,
        ])
        .whole(Whole::Exempt("the volume that failed stays out until its node starts again")),
        Scenario::new(
            "full-below-the-only-disk",
            "another program fills the disk below the sparse image of the only node; default settings",
            |run| Box::pin(full_below(run)),
        )
        .on(|| Topology {
            spus: vec![vec![VolumeSpec::of_bytes(96 << 20).on(Filesystem::Thin)]],
            ..Topology::default()
        })
        .without(&[
            (Bar::Detect, "statvfs claims room to the end; the failed sync is the first sign"),
            NO_REROUTE,
            (Bar::Recover, "a failed volume comes back with a restart of the node"),
            (Bar::LogLines, "it fails and does not return to Normal"),
            EVERY_PARTITION,
        ]),
    ]
}

async fn quota_reached(run: &mut Run) -> anyhow::Result<()> {
    run.flowing(3, 1_500, 4_096).await?;
    let spu = run.a_leader()?;
    let led = run.led_by(TOPIC, spu);
    let from = run.now();
    let disk = run.cluster.disk(spu).clone();
    let (filler, fill) = run.fill(&disk).await?;
    let refused = run.until(Duration::from_secs(20), |run| !run.writable(spu)).await;
    run.expect(refused.is_some(), || "the quota was not noticed within 20 s".to_owned());
    let reroute = run.reroute_ms(&led, spu, &fill).await;
    run.bar(Bar::Reroute, reroute);
    run.expect_flow("with one quota reached").await;
    let removed = run.now();
    filler.remove()?;
    let recover = run.recover_ms(spu, removed).await;
    run.bar(Bar::Recover, recover);
    run.end_episode(spu, from).await
}

/// The thin volume loses the writes of one node. The others must continue, and no acknowledged record may be
/// lost.
async fn thin_volume(run: &mut Run) -> anyhow::Result<()> {
    const LIAR: u32 = 3;
    run.flowing(3, 1_000, 1_024).await?;
    let disk = run.cluster.disk(LIAR).clone();
    let ballast = Ballast::write(&disk, 64 << 20)?;
    run.say(&format!("{} bytes written to spu {LIAR}: {}", ballast.bytes(), ballast.how_it_ended()));
    let failed = run.until(Duration::from_secs(60), |run| !run.writable(LIAR)).await;
    run.say(&format!("volume of spu {LIAR}: {:?}", run.volume_state(LIAR)));
    run.expect(failed.is_some(), || "a volume whose writes go nowhere is still called writable".to_owned());
    run.expect_flow("after a thin volume has failed").await;
    run.excuse(LIAR, "its volume holds what the image below it could not");
    Ok(())
}

/// No other node has the records, and writes into the page cache still succeed. So only a sync before each
/// acknowledgement keeps the promise.
async fn full_below(run: &mut Run) -> anyhow::Result<()> {
    const SPU: u32 = 1;
    run.default_topic().await?;
    run.load(TOPIC, 500, 1_024).await?;
    run.flows().await?;
    let disk = run.cluster.disk(SPU).clone();
    let filler = Filler::of_whole_tmpfs(disk.below().context("a thin disk has an image")?)?;
    run.say("the disk below the image is full");
    let failed = run.until(Duration::from_secs(60), |run| !run.writable(SPU)).await;
    run.expect(failed.is_some(), || "a volume whose writes go nowhere is still called writable".to_owned());
    run.cluster.check_alive()?;
    run.kill(SPU);
    // Room comes only after the unmount, so the page cache can't save what was not synced.
    disk.repair_after(|| filler.remove())?;
    run.say("the image has room again, and is checked");
    run.start_again(SPU)
}
