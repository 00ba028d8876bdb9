mod backup;
mod copies;
mod costs;
mod invariants;
mod losses;
mod rig;

use std::time::Duration;

use plimsoll_proto::v1::{AbortedTransaction, RemoteLog, StoreFaultKind};

use crate::{Retention, StoreError, TopicIds, Wanted, size};
use rig::{PARTITION, World, batch, deleted};

/// Long enough for the uploads, their deletions, and two sweeps.
const SETTLED: Duration = Duration::from_secs(30);
/// Records in a full object.
const OBJECT: u64 = 16 * rig::BLOCK_RECORDS;

fn log_of(world: &World) -> RemoteLog {
    world.state().log.clone()
}

fn keeping(records: u64) -> Retention {
    Retention { bytes_max: Some(records * size(batch(0).len())), ..Retention::default() }
}

#[tokio::test(start_paused = true)]
async fn a_long_log_is_paged_read_searched_and_expired() {
    let (world, end) = (World::new(), 300 * OBJECT);
    world.state().end = end;
    world.node(1).await.lead_for(SETTLED).await;
    assert_eq!(world.names(), world.needed());
    assert_eq!(world.names().iter().filter(|name| name.ends_with("page")).count(), 3);

    let (other, log) = (world.node(1).await, log_of(&world));
    assert_eq!((log.start, log.end, other.read_all(&log).await), (0, end, Ok(Vec::new())));
    let downloads = world.state().downloads.clone();
    assert_eq!(downloads.iter().sum::<u64>(), log.bytes, "each block is downloaded once");
    assert!(size(downloads.len()) < end / rig::BLOCK_RECORDS / 3, "{} requests", downloads.len());
    for (timestamp_ms, found) in [(0, Some(0)), (40_005, Some(4001)), (95_990, Some(9599)), (95_991, None)] {
        assert_eq!(other.tier.reader.search(PARTITION, &log, (timestamp_ms, end)).await, Ok(found));
    }

    world.state().retention = Retention { age_ms_max: Some(5), now_ms: Some(50_000), ..Retention::default() };
    other.lead_for(SETTLED).await;
    assert_eq!((log_of(&world).start, world.names()), (5000, world.needed()));
    assert_eq!(world.node(1).await.read_all(&log_of(&world)).await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_kill_after_any_step_leaves_a_whole_log_and_no_orphan() {
    // The first steps are those of a round. The last ones are those of its deletions and of a sweep.
    for (killed_ms, deletes_topic) in (1..27).chain(1995..2035).flat_map(|ms| [(ms, false), (ms, true)]) {
        let world = World::new();
        world.state().end = 3 * OBJECT;
        world.node(1).await.lead_for(SETTLED).await;
        world.state().end = 6 * OBJECT;
        world.state().retention = keeping(OBJECT);
        world.node(1).await.lead_for(Duration::from_millis(killed_ms)).await;

        let next = world.node(1).await;
        assert_eq!(next.read_all(&log_of(&world)).await, Ok(Vec::new()), "killed after {killed_ms} ms");
        if deletes_topic {
            assert_eq!(next.tier.sweeper.deleted_topics(&TopicIds::default()).await, Ok(()));
            assert!(!world.needed().is_empty());
            assert_eq!(next.tier.sweeper.deleted_topics(&deleted()).await, Ok(()));
            assert_eq!(world.names().first(), None, "killed after {killed_ms} ms");
        } else {
            next.lead_for(SETTLED).await;
            assert_eq!((log_of(&world).start, world.names()), (5 * OBJECT, world.needed()), "{killed_ms} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_wakes_after_an_election_harms_nothing() {
    for paused_ms in 1..16 {
        let world = World::new();
        world.state().end = 2 * OBJECT + 1;
        let (former, next) = (world.node(1).await, world.node(1).await);
        let mut paused = Box::pin(former.elected());
        world
            .host
            .clock
            .timeout(Duration::from_millis(paused_ms), &mut paused)
            .await
            .expect_err("it never ends");

        world.state().end = 5 * OBJECT;
        let wakes = async {
            world.host.clock.sleep(Duration::from_secs(3)).await;
            world.host.clock.timeout(Duration::from_secs(3), &mut paused).await.expect_err("it never ends");
        };
        futures::join!(next.lead_for(SETTLED), wakes);
        assert_eq!(world.names(), world.needed(), "paused after {paused_ms} ms");
        assert_eq!(world.node(1).await.read_all(&log_of(&world)).await, Ok(Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn lost_answers_and_leftovers_do_not_count_towards_the_size() {
    let world = World::new();
    world.state().end = 4 * OBJECT;
    world.state().retention = keeping(4 * OBJECT);
    world.state().loses_answers = true;
    for _ in 0..3 {
        world.node(1).await.lead_for(Duration::from_millis(10)).await;
    }
    assert!(world.names().len() > 8 && world.needed().is_empty());

    world.node(1).await.lead_for(SETTLED).await;
    let log = log_of(&world);
    assert_eq!((log.start, Some(log.bytes)), (0, keeping(4 * OBJECT).bytes_max));
    assert_eq!(world.names(), world.needed());
}

#[tokio::test(start_paused = true)]
async fn uploads_go_on_after_everything_has_expired() {
    let world = World::new();
    let node = world.node(1).await;
    world.state().end = OBJECT;
    world.state().retention =
        Retention { age_ms_max: Some(1000), now_ms: Some(5000), ..Retention::default() };
    node.lead_for(SETTLED).await;
    assert_eq!((log_of(&world).start, world.names().len()), (OBJECT, 0));

    world.state().end = 2 * OBJECT;
    world.state().retention = Retention::default();
    node.lead_for(SETTLED).await;
    let log = log_of(&world);
    assert_eq!((log.start, log.end, node.read_all(&log).await), (OBJECT, 2 * OBJECT, Ok(Vec::new())));
}

#[tokio::test(start_paused = true)]
async fn a_fault_lasts_as_long_as_the_store_is_down() {
    let world = World::new();
    let node = world.node(1).await;
    world.state().end = OBJECT;
    world.state().is_down = true;
    let repair = async {
        world.host.clock.sleep(Duration::from_secs(10)).await;
        let (lasted, error) = node.tier.store.fault().expect("a fault");
        assert_eq!((lasted.as_secs(), error.to_string(), log_of(&world).end), (10, "503".to_owned(), 0));
        world.state().is_down = false;
        world.host.clock.sleep(Duration::from_secs(5)).await;
        assert_eq!((node.tier.store.fault(), log_of(&world).end), (None, OBJECT));
    };
    futures::join!(node.lead_for(SETTLED), repair);
}

#[tokio::test(start_paused = true)]
async fn a_changed_or_missing_object_is_an_error_and_no_gap() {
    let world = World::new();
    world.state().end = 2;
    world.node(1).await.lead_for(SETTLED).await;
    for name in world.names() {
        let whole = world.state().objects.remove(&name).expect("the object");
        assert_eq!(
            world.node(1).await.read_all(&log_of(&world)).await,
            Err(StoreError::NotFound(name.clone()))
        );
        for at in 0..whole.len() {
            let mut changed = whole.to_vec();
            changed[at] ^= 1;
            world.state().objects.insert(name.clone(), changed.into());
            assert_eq!(
                world.node(1).await.read_all(&log_of(&world)).await,
                Err(StoreError::Damaged(name.clone()))
            );
        }
        world.state().objects.insert(name, whole);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_block_does_not_spoil_the_others_of_its_request() {
    let world = World::new();
    world.state().end = OBJECT;
    let node = world.node(1).await;
    node.lead_for(SETTLED).await;
    let name = world.names().into_iter().find(|name| name.ends_with("records")).expect("an object");
    let mut changed = world.state().objects[&name].to_vec();
    changed[7 * batch(0).len()] ^= 1;
    world.state().objects.insert(name.clone(), changed.into());

    for from in (0..OBJECT).step_by(2) {
        let wanted = Wanted { from, limit: OBJECT, bytes_max: 1000 };
        let read = node.tier.reader.read(PARTITION, &log_of(&world), wanted).await;
        let expected = if from == 6 { Err(StoreError::Damaged(name.clone()).into()) } else { Ok(from + 2) };
        assert_eq!(read.map(|read| read.next_offset), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_keeps_its_limits_and_names_only_the_aborts_that_it_overlaps() {
    let world = World::new();
    let aborted = AbortedTransaction { producer_id: 9, first_offset: 1, marker_offset: 2 };
    world.state().end = 4;
    world.state().aborted = vec![aborted];
    let node = world.node(1).await;
    node.lead_for(SETTLED).await;

    for (from, limit, bytes_max, expected) in [
        (0, 1, 1000, (1, vec![])),
        (0, 4, 1, (1, vec![])),
        (0, 4, 1000, (2, vec![aborted])),
        (2, 4, 1000, (4, vec![aborted])),
        (3, 4, 1000, (4, vec![])),
    ] {
        let read = node.tier.reader.read(PARTITION, &log_of(&world), Wanted { from, limit, bytes_max }).await;
        assert_eq!(read.map(|read| (read.next_offset, read.aborted)), Ok(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_reads_what_the_original_has_left_and_deletes_none_of_it() {
    let world = World::new();
    world.state().end = 3 * OBJECT;
    world.node(1).await.lead_for(SETTLED).await;
    let backed_up = log_of(&world);
    world.state().end = 5 * OBJECT;
    world.state().retention = keeping(4 * OBJECT);
    world.node(1).await.lead_for(SETTLED).await;
    let of_original = world.names();

    let restored = world.node(2).await;
    assert_eq!(restored.read_all(&backed_up).await.map(|gaps| (gaps.len(), gaps[0].end)), Ok((1, OBJECT)));
    world.state().log = backed_up;
    world.state().retention = keeping(3 * OBJECT);
    restored.lead_for(SETTLED).await;
    let log = log_of(&world);
    assert_eq!((log.start, log.end, restored.read_all(&log).await), (2 * OBJECT, 5 * OBJECT, Ok(Vec::new())));
    assert_eq!(restored.tier.sweeper.deleted_topics(&deleted()).await, Ok(()));
    assert_eq!(world.names(), of_original);
}

#[tokio::test(start_paused = true)]
async fn uploads_go_on_as_soon_as_the_store_is_back() {
    for away_ms in (10_000..12_000).step_by(250) {
        let world = World::new();
        let node = world.node(1).await;
        world.state().end = OBJECT;
        world.state().is_down = true;
        let (clock, away) = (&world.host.clock, Duration::from_millis(away_ms));
        let repair = async {
            clock.sleep(away).await;
            world.state().is_down = false;
        };
        let work = futures::future::join3(node.elected(), node.tier.store.watch(), repair);
        let report = node.report_after(away + Duration::from_millis(250), work).await;
        assert_eq!((report, log_of(&world).end), (None, OBJECT), "away for {away_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn retention_and_deleted_records_free_a_full_store() {
    for by_retention in [true, false] {
        let world = World::new();
        let node = world.node(1).await;
        world.state().end = 130 * OBJECT;
        node.lead_for(SETTLED).await;
        world.state().objects_max = Some(130);
        world.state().end = 132 * OBJECT;
        let operator = async {
            world.host.clock.sleep(SETTLED).await;
            assert!(node.tier.store.fault().is_some());
            if by_retention {
                world.state().retention = keeping(32 * OBJECT);
            } else {
                world.state().log.start = 100 * OBJECT;
            }
        };
        assert_eq!(
            node.report_after(2 * SETTLED, futures::future::join(node.elected(), operator)).await,
            None
        );
        let log = log_of(&world);
        assert_eq!((log.start, log.end, world.names()), (100 * OBJECT, 132 * OBJECT, world.needed()));
        assert_eq!(node.read_all(&log).await, Ok(Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_marker_tells_a_full_store_from_one_that_is_down_or_lost() {
    for kind in [StoreFaultKind::Full, StoreFaultKind::Unspecified, StoreFaultKind::NoMarker] {
        let world = World::new();
        let node = world.node(1).await;
        world.state().end = OBJECT;
        match kind {
            StoreFaultKind::Full => world.state().objects_max = Some(0),
            StoreFaultKind::Unspecified => world.state().is_down = true,
            StoreFaultKind::NoMarker => world.state().objects.clear(),
        }
        // A fault ends with its work, so the work must outlive the question.
        let mut work = Box::pin(futures::future::join(node.elected(), node.tier.store.watch()));
        assert!(node.report_after(SETTLED, &mut work).await.is_some());
        assert_eq!(node.tier.store.fault_kind(), kind);
    }
}
