//! A topic with remote storage while its nodes or its store fail.

use anyhow::{Context as _, Result, ensure};
use plimsoll_client::{OnFull, Record, StartAt, TopicConfig};
use plimsoll_host::Clock;
use plimsoll_proto::ids::SpuId;
use plimsoll_tests::{Layout, Scratch, eventually, skip};

use crate::proxy::Moment::{BeforeItsAnswer, BeforeItsEffect};
use crate::rig::{PATIENCE, Rig, config, layout, numbers};
use crate::store::Store;

pub(crate) async fn a_paused_leader_overwrites_nothing(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 2, config(2)).await?;
    let (former, caught) = (rig.info().leader, store.proxy().trap(["PUT", ".records"], BeforeItsEffect));
    rig.produce(0..300).await?;
    let upload = Clock::real().timeout(PATIENCE, caught).await??;
    rig.cluster.spu(former).pause();
    rig.until("the election", |rig| rig.info().in_sync == [3 - former]).await?;
    rig.produce(300..600).await?;
    rig.evicted(600).await?;

    drop(upload);
    rig.cluster.spu(former).go_on();
    rig.until("both are in sync", |rig| rig.info().in_sync.len() == 2).await?;
    rig.is_tidy(&store).await?;
    ensure!(!store.proxy().rules().has_overwritten());
    rig.has(0..600).await
}

pub(crate) async fn kills_after_each_step_leave_a_whole_log_and_no_orphan(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 1, config(1)).await?;
    let mut end = 0;
    // The marker is read again before the commit, and old manifests are deleted after it.
    let steps = [["PUT", ".records"], ["PUT", ".manifest"], ["GET", "marker"], ["POST", "delete"]];
    for (step, moment) in
        steps.into_iter().flat_map(|step| [(step, BeforeItsEffect), (step, BeforeItsAnswer)])
    {
        let is_check = step[0] == "GET";
        let caught = store.proxy().trap(if is_check { steps[1] } else { step }, moment);
        rig.produce(end..end + 100).await?;
        end += 100;
        let mut request =
            Clock::real().timeout(PATIENCE, caught).await.with_context(|| format!("{step:?}"))??;
        if is_check {
            let caught = store.proxy().trap(step, moment);
            drop(request);
            request = Clock::real().timeout(PATIENCE, caught).await??;
        }
        rig.cluster.spu(1).kill();
        drop(request);
        rig.cluster.spu(1).start()?;
        rig.has(0..end).await?;
    }
    rig.evicted(end).await?;
    rig.is_tidy(&store).await?;
    rig.has(0..end).await?;

    // This write arrives after its topic is gone.
    let caught = store.proxy().trap(steps[0], BeforeItsEffect);
    rig.produce(end..end + 100).await?;
    let request = Clock::real().timeout(PATIENCE, caught).await??;
    rig.delete(&store).await?;
    let writes = store.proxy().rules().writes.len();
    drop(request);
    let look = || async {
        ensure!(store.proxy().rules().writes.len() > writes && rig.objects(&store).await?.is_empty());
        Ok(())
    };
    eventually(PATIENCE, "the late object is deleted", look).await
}

/// The records fit into the size limit only if none counts twice.
pub(crate) async fn writes_that_succeed_with_an_error_count_once(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 1, TopicConfig { retention_bytes: 700_000, ..config(1) }).await?;
    store.proxy().rules().fails_writes = true;
    let caught = store.proxy().trap(["PUT", ".manifest"], BeforeItsAnswer);
    rig.produce(0..600).await?;
    let request = Clock::real().timeout(PATIENCE, caught).await??;
    rig.cluster.spu(1).kill();
    drop(request);
    rig.cluster.spu(1).start()?;

    rig.evicted(600).await?;
    ensure!((600_000..650_000).contains(&rig.log().bytes), "{:?}", rig.log());
    ensure!(!store.proxy().rules().has_overwritten());
    rig.is_tidy(&store).await?;
    rig.has(0..600).await
}

/// The store has records that the new leader never got. They stay, and no offset gets a second record.
pub(crate) async fn both_tiers_agree_after_an_unclean_election(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 2, TopicConfig { local_retention_ms: 0, ..config(2) }).await?;
    let (former, next) = (rig.info().leader, 3 - rig.info().leader);
    rig.produce(0..100).await?;
    rig.cluster.spu(next).kill();
    rig.until("one is in sync", |rig| rig.info().in_sync == [former]).await?;
    rig.produce(100..600).await?;
    rig.until("the upload", |rig| rig.log().end > 530).await?;
    rig.cluster.spu(former).kill();
    rig.cluster.spu(next).start()?;
    let elect = ["partition", "elect", "t/0", "--to", &next.to_string(), "--unclean"];
    rig.says(&elect, &format!("elected SPU {next}")).await?;
    rig.until("the election", |rig| rig.info().leader == next).await?;

    let kept = rig.log().end;
    rig.produce(1000..1300).await?;
    rig.cluster.spu(former).start()?;
    rig.until("both are in sync", |rig| rig.info().in_sync.len() == 2 && rig.log().end > kept).await?;
    let expected = Vec::from_iter((0..kept).chain(1000..1300));
    for spu in [next, former] {
        let look = || async {
            let read = numbers(rig.consumer(StartAt::Earliest).replica(SpuId(spu))).await?;
            ensure!(read == expected, "{read:?}");
            Ok(())
        };
        eventually(PATIENCE, "the replica has the log", look).await?;
    }
    rig.is_tidy(&store).await
}

pub(crate) async fn full_disks_name_the_store_and_recover_with_it(mut store: Store) -> Result<()> {
    let small = Layout { disk_bytes: Some(64 << 20), ..layout(2) };
    let cluster = match Rig::cluster(Scratch::new()?, small, &store.flags()) {
        Ok(cluster) => cluster,
        Err(error) => {
            skip("full_disks_name_the_store_and_recover_with_it", &error);
            return Ok(());
        }
    };
    let large =
        TopicConfig { segment_bytes: 2 << 20, batch_bytes_max: 1 << 20, local_retention_ms: 0, ..config(2) };
    let rig = Rig::of(cluster, Some(TopicConfig { min_in_sync: 2, ..large })).await?;
    store.stop()?;
    rig.says(&["cluster", "health"], "OBJECT_STORE_FAILED").await?;

    let producer = rig.client.producer("t").on_full(OnFull::Fail).build().await?;
    let send = async |number: u64| {
        let value = number.to_string() + &" ".repeat(512 << 10);
        anyhow::Ok(producer.send(Record::new(value)).await?.await?)
    };
    let mut count = 0;
    let refusal = loop {
        match send(count).await {
            Ok(_) => count += 1,
            Err(error) => break error.to_string(),
        }
        ensure!(count < 200, "the disks never fill");
    };
    ensure!(refusal.contains("the object store takes no records: "), "{refusal}");
    let alerts = async || {
        let alerts = rig.client.admin().metrics().await?.alerts;
        anyhow::Ok(alerts.iter().filter(|alert| alert.code == "OBJECT_STORE_FAILED").count())
    };
    assert_eq!(alerts().await?, 1);

    store.go_on().await?;
    eventually(PATIENCE, "records are taken again", || send(count)).await?;
    rig.has(0..=count).await?;
    let look = || async {
        ensure!(alerts().await? == 0);
        Ok(())
    };
    eventually(PATIENCE, "the alert ends", look).await
}

pub(crate) async fn a_lost_object_costs_only_its_own_records(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 1, config(1)).await?;
    for from in [0, 10, 20] {
        rig.produce(from..from + 10).await?;
        rig.evicted(from + 10).await?;
    }
    rig.cluster.spu(1).kill();
    let is_in_the_middle = |name: &String| {
        name.rsplit('-')
            .nth(2)
            .and_then(|it| it.parse().ok())
            .is_some_and(|from: u64| (10..20).contains(&from))
    };
    let lost = rig
        .objects(&store)
        .await?
        .into_iter()
        .filter(|name| name.ends_with("manifest") || is_in_the_middle(name));
    store.delete(&Vec::from_iter(lost)).await?;
    rig.cluster.spu(1).start()?;
    rig.says(&["cluster", "health"], "lacks 10 records, and no disk has a copy").await?;
    rig.produce(30..40).await?;
    rig.evicted(40).await?;
    let (mut consumer, mut read) = (rig.consumer(StartAt::Earliest).until_end().build().await?, Vec::new());
    while let Some(record) = consumer.next().await {
        read.extend(record.map(|record| record.offset.get()));
    }
    assert_eq!(read, Vec::from_iter((0..10).chain(20..40)));
    Ok(())
}
