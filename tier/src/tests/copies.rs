//! A cluster and a copy of it share a store, with and without a restore.

use std::time::Duration;

use futures::future::{join, join3};

use super::rig::{Registry, World, deleted};
use super::{OBJECT, SETTLED, keeping, log_of};

#[tokio::test(start_paused = true)]
async fn a_copy_neither_uploads_nor_expires_nor_deletes_a_topic() {
    for further_objects in [0, 2] {
        let (world, original) = (World::new(), Registry::default());
        let run_original = async |end| {
            world.state().end = end;
            let node = world.node(1).await;
            assert_eq!(
                node.report_after(SETTLED, join(node.elected(), node.tier.claims.keep(&original))).await,
                None
            );
        };
        run_original(3 * OBJECT).await;
        let (copy, backed_up) = (original.backed_up(), log_of(&world));
        run_original((3 + further_objects) * OBJECT).await;
        let (names, log) = (world.names(), log_of(&world));

        world.state().log = backed_up;
        world.state().end = 9 * OBJECT;
        world.state().retention = keeping(OBJECT);
        for _ in 0..3 {
            let (node, topics) = (world.node(1).await, deleted());
            let work = join3(
                node.tier.claims.keep(&copy),
                node.elected(),
                node.tier.sweeper.deleted_topics(&topics),
            );
            let report = node.report_after(10 * SETTLED, work).await;
            assert!(report.as_ref().is_some_and(|words| words.contains("cluster restore")), "{report:?}");
            assert_eq!(world.names(), names);
        }

        world.state().log = log;
        run_original(6 * OBJECT).await;
        assert_eq!((log_of(&world).start, world.names()), (5 * OBJECT, world.needed()));
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_error_of_work_that_now_waits_does_not_hide_the_other_cluster() {
    let world = World::new();
    let original = Registry::default();
    let copy = original.backed_up();
    let node = world.node(1).await;
    world.state().end = OBJECT;
    node.report_after(SETTLED, join(node.elected(), node.tier.claims.keep(&original))).await;

    let node = world.node(1).await;
    let topics = deleted();
    world.state().is_down = true;
    let claim_later = async {
        world.host.clock.sleep(Duration::from_secs(1)).await;
        world.state().is_down = false;
        node.tier.claims.keep(&copy).await;
    };
    let report =
        node.report_after(SETTLED, join(node.tier.sweeper.deleted_topics(&topics), claim_later)).await;
    assert!(report.as_ref().is_some_and(|words| words.contains("another cluster")), "{report:?}");
}

#[tokio::test(start_paused = true)]
async fn a_running_cluster_renews_its_claim_and_old_metadata_is_no_fault() {
    let (world, registry) = (World::new(), Registry::default());
    let (first, second) = (world.node(1).await, world.node(1).await);
    assert_eq!(first.report_after(Duration::from_secs(290), first.tier.claims.keep(&registry)).await, None);
    let kept = world.state().objects.keys().filter(|name| name.contains("claims")).count();
    assert_eq!((registry.claim().generation, kept), (5, 2));

    world.state().end = OBJECT;
    assert_eq!((second.report_after(SETTLED, second.elected()).await, log_of(&world).end), (None, 0));
    second.tier.claims.follow(*registry.claim());
    assert_eq!((second.report_after(SETTLED, second.elected()).await, log_of(&world).end), (None, OBJECT));
}

#[tokio::test(start_paused = true)]
async fn of_two_clusters_that_start_together_one_holds_the_store() {
    for later_ms in 0..12 {
        let world = World::new();
        let (first, second) = (world.node(1).await, world.node(1).await);
        let run = async |node: &super::rig::Node, after_ms| {
            world.host.clock.sleep(Duration::from_millis(after_ms)).await;
            node.report_after(5 * SETTLED, node.tier.claims.keep(&Registry::default())).await
        };
        let (one, other) = join(run(&first, 0), run(&second, later_ms)).await;
        assert_ne!(one.is_some(), other.is_some(), "{later_ms} ms: {one:?} {other:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_claims_the_sweep_of_a_copy_still_leaves_later_commits_alone() {
    for commits in [1, 2] {
        let world = World::new();
        let backed_up = log_of(&world);
        for commit in 1..=commits {
            world.state().end = commit * OBJECT;
            world.node(1).await.lead_for(SETTLED).await;
        }
        let (names, copy) = (world.names(), world.node(1).await);
        world.state().log = backed_up;
        world.state().end = 0;
        let report = copy.report_after(SETTLED, copy.elected()).await;
        assert_eq!((world.names(), report.is_some()), (names, commits > 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_finds_the_objects_of_a_page_that_the_original_has_opened() {
    let (world, end) = (World::new(), 200 * OBJECT);
    world.state().end = end;
    world.node(1).await.lead_for(SETTLED).await;
    world.state().start = end;
    let of_original = log_of(&world);
    world.node(2).await.lead_for(SETTLED).await;
    let of_restored = std::mem::replace(&mut world.state().log, of_original);

    for expired in [70, 130].map(|objects| objects * OBJECT) {
        world.state().retention = keeping(end - expired);
        world.node(1).await.lead_for(SETTLED).await;
        let gaps = world.node(2).await.read_all(&of_restored).await.expect("the store works");
        assert_eq!(gaps.last().map(|gap| gap.end), Some(expired));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_keeps_the_records_that_only_its_disks_still_have() {
    for deletes_topic in [false, true] {
        let world = World::new();
        world.state().end = 4 * OBJECT;
        let original = world.node(1).await;
        original.lead_for(SETTLED).await;
        let backed_up = log_of(&world);
        world.state().retention = keeping(OBJECT);
        original.lead_for(SETTLED).await;
        if deletes_topic {
            assert_eq!(original.tier.sweeper.deleted_topics(&deleted()).await, Ok(()));
        }

        world.state().log = backed_up;
        world.state().start = OBJECT;
        world.state().retention = crate::Retention::default();
        let restored = world.node(2).await;
        restored.lead_for(SETTLED).await;
        let log = log_of(&world);
        assert_eq!((log.start, log.end, restored.read_all(&log).await), (OBJECT, 4 * OBJECT, Ok(Vec::new())));
    }
}
