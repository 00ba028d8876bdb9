//! The answers of `docs/tasks/recovery.md` to "what did you lose?", and the steps beside them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use plimsoll_client::{Record, StartAt, TopicConfig};
use plimsoll_proto::ids::Offset;
use plimsoll_tests::{LocalCluster, Scratch, eventually};

use crate::recovery::{backed_up, is_complete, local};
use crate::rig::{PATIENCE, Rig, config, layout, numbers, record};
use crate::store::Store;

/// Runs a line of the shell. Its arguments are `$0`, `$1` and so on.
pub(crate) fn shell(script: &str, arguments: &[&Path]) -> Result<String> {
    let output = Command::new("sh").args(["-ec", script]).args(arguments).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Runs a command once. It must end with `code`, and say these words.
pub(crate) async fn says(cluster: &LocalCluster, line: &str, code: i32, words: &str) -> Result<String> {
    let ended = cluster.command(&line.split(' ').collect::<Vec<_>>()).await?;
    let said = (ended.stdout + &ended.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(
        ended.code == Some(code) && said.contains(words),
        "{line}: {:?} {said}\n{}",
        ended.code,
        cluster.logs()
    );
    Ok(said)
}

async fn empty_cluster(flags: &[String], more: &[&str]) -> Result<LocalCluster> {
    let flags = [flags, &more.iter().map(ToString::to_string).collect::<Vec<_>>()].concat();
    let mut cluster = Rig::cluster(Scratch::new()?, layout(1), &flags)?;
    cluster.online().await?;
    Ok(cluster)
}

pub(crate) async fn until_health(cluster: &LocalCluster, words: &str) -> Result<()> {
    let look = || async {
        let said = cluster.command(&["cluster", "health", "-o", "wide"]).await?.stdout;
        ensure!(said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words), "{said}");
        Ok(())
    };
    eventually(PATIENCE, words, look).await
}

pub(crate) async fn commit(rig: &Rig, offset: u64) -> Result<()> {
    Ok(rig.client.group("billing").reset([(rig.partition, Offset::new(offset)?)].into()).await?)
}

pub(crate) async fn committed(rig: &Rig) -> Result<Option<u64>> {
    let ask = || async { Ok(rig.client.group("billing").committed().await?) };
    Ok(eventually(PATIENCE, "a coordinator", ask).await?.get(&rig.partition).map(|offset| offset.get()))
}

pub(crate) async fn all_storage_disks_come_back_with_their_groups(store: Store) -> Result<()> {
    let mut rig = backed_up(&store, local(2)).await?;
    rig.produce(0..100).await?;
    commit(&rig, 70).await?;
    is_complete(&rig).await?;
    for spu in 1..=2 {
        rig.cluster.spu(spu).kill();
    }
    for spu in 1..=2 {
        shell("rm -r \"$0\"; mkdir \"$0\"", &[rig.cluster.data(spu)])?;
        rig.cluster.spu(spu).start()?;
    }
    for spu in ["1", "2"] {
        rig.says(&["disk", "replace", "--spu", spu, "--dry-run"], "t/0").await?;
    }
    says(
        &rig.cluster,
        "disk replace --spu 1",
        1,
        "--force accepts the loss of the records that the back-up lacks",
    )
    .await?;
    for spu in 1..=2 {
        says(&rig.cluster, &format!("disk replace --spu {spu} --force"), 0, "").await?;
    }
    assert_eq!(committed(&rig).await?, Some(70));
    rig.has(0..100).await?;
    is_complete(&rig).await
}

pub(crate) async fn an_unclean_election_lowers_the_offsets_beyond_the_end(store: Store) -> Result<()> {
    let mut rig = Rig::start(&store, 3, TopicConfig { replicas: 2, ..local(2) }).await?;
    rig.produce(0..100).await?;
    commit(&rig, 50).await?;
    let former = rig.info().leader;
    let next = rig
        .info()
        .replicas
        .iter()
        .map(|replica| replica.spu_id)
        .find(|spu| *spu != former)
        .context("a follower")?;
    rig.cluster.spu(next).kill();
    rig.produce(100..400).await?;
    commit(&rig, 400).await?;
    rig.cluster.spu(former).kill();
    rig.cluster.spu(next).start()?;
    rig.says(&["partition", "elect", "t/0", "--to", &next.to_string(), "--unclean"], "elected SPU").await?;
    rig.produce(400..900).await?;
    rig.until("the note", |rig| rig.info().shortened.is_some()).await?;
    ensure!(rig.client.admin().await_nodes().await?.iter().all(|spu| spu.0 == former));
    assert_eq!(committed(&rig).await?, Some(100), "the group would skip the new records");
    commit(&rig, 400).await?;
    assert_eq!(committed(&rig).await?, Some(400));
    Ok(())
}

pub(crate) async fn a_take_over_waits_for_the_end_of_the_original_and_keeps_clients_away(
    store: Store,
) -> Result<()> {
    let old = backed_up(&store, local(1)).await?;
    old.produce(0..100).await?;
    commit(&old, 70).await?;
    is_complete(&old).await?;

    let mut new = empty_cluster(&store.flags(), &["--await-recovery"]).await?;
    until_health(&new, "serves no client until somebody runs").await?;
    says(&new, "topic create t --timeout 2s", 124, "until its recovery").await?;
    for flags in ["", " --dry-run"] {
        says(&new, &format!("cluster recover --take-over --lost-nodes 1{flags}"), 1, "still runs").await?;
    }
    is_complete(&old).await?;
    let partition = old.partition;
    drop(old);

    let client = new.online().await?;
    let early = async {
        let ask = || async { Ok(client.group("billing").committed().await?) };
        eventually(PATIENCE, "a coordinator", ask).await
    };
    let (offsets, said) =
        tokio::join!(early, says(&new, "cluster recover --take-over --lost-nodes 1 --wait", 0, "1 group "));
    said?;
    assert_eq!(offsets?.get(&partition), Some(&Offset::new(70)?), "the first answer has the offset");
    says(&new, "cluster recover --take-over --lost-nodes 1", 0, "has ended before").await?;
    Rig::of(new, None).await?.has(0..100).await
}

pub(crate) async fn a_stray_producer_and_a_late_partition_do_no_harm(store: Store) -> Result<()> {
    let old = backed_up(&store, config(1)).await?;
    is_complete(&old).await?;
    let folder =
        Path::new(store.settings.url.trim_start_matches("file://")).join(old.client.cluster_id().to_string());
    let aside = Scratch::new()?;
    eventually(PATIENCE, "a copy of the catalog", || async {
        shell("rm -rf \"$1/backup\"; cp -r \"$0/backup\" \"$1\"", &[&folder, aside.root()])
    })
    .await?;
    says(&old.cluster, "topic add-partitions t --to 2", 0, "").await?;
    ensure!(
        old.client
            .wait_metadata(PATIENCE, |image| image.topics[&old.partition.topic_id].partitions.len() == 2)
            .await
    );
    for number in 0..2 {
        old.client.producer("t").build().await?.send(record(number).partition(1)).await?.await?;
        is_complete(&old).await?;
    }
    drop(old);
    shell("rm -r \"$0/backup\"; cp -r \"$1/backup\" \"$0\"", &[&folder, aside.root()])?;

    let mut new = empty_cluster(&store.flags(), &[]).await?;
    until_health(&new, "BACKUP_FOUND").await?;
    let client = new.online().await?;
    client.admin().create_topic("stray", local(1)).await?;
    client.producer("stray").build().await?.send(Record::new("idempotent")).await?.await?;
    says(&new, "cluster recover --take-over --lost-nodes 1", 1, "this cluster has topics").await?;
    client.admin().delete_topic("stray").await?;
    says(&new, "cluster recover --take-over --lost-nodes 1", 0, "1 topic,").await?;
    let new = Rig::of(new, None).await?;
    new.client.producer("t").build().await?.send(record(2).partition(1)).await?.await?;
    is_complete(&new).await?;
    assert_eq!(numbers(new.client.consumer("t").partitions([1]).start(StartAt::Earliest)).await?, [0, 1, 2]);
    Ok(())
}

pub(crate) async fn too_little_room_is_told_and_remote_storage_is_the_way_out(store: Store) -> Result<()> {
    const RECORDS: u64 = 40_000;
    let old = backed_up(&store, TopicConfig { segment_bytes: 1 << 20, batch_bytes_max: 1 << 20, ..local(1) })
        .await?;
    old.produce(0..RECORDS).await?;
    is_complete(&old).await?;
    drop(old);
    let small = async || {
        let cluster = empty_cluster(&store.flags(), &["--object-store-read-only"]).await?;
        shell(
            "echo 33554432 >\"$0/byte-limit.new\"; mv \"$0/byte-limit.new\" \"$0/byte-limit\"",
            &[cluster.data(1)],
        )?;
        let refused = || {
            says(
                &cluster,
                "cluster recover --dry-run",
                1,
                "add --remote-storage, which serves t from the store",
            )
        };
        eventually(PATIENCE, "the smaller disk", refused).await?;
        anyhow::Ok(cluster)
    };

    let advised = small().await?;
    says(&advised, "cluster recover", 1, "do not fit").await?;
    says(&advised, "cluster recover --remote-storage", 0, "remote storage is turned on for t").await?;
    Rig::of(advised, None).await?.has(0..RECORDS).await?;

    let forced = small().await?;
    says(&forced, "cluster recover --ignore-room", 0, "do not fit").await?;
    until_health(&forced, "plimsoll topic alter TOPIC --remote-storage").await?;
    says(&forced, "topic alter t --retention-bytes 8MiB --dry-run", 0, "up to 40000 of its 40000 records")
        .await
        .map(drop)
}

/// Opens a transaction, which keeps later commits out of the back-up.
async fn hold_backup(rig: &Rig) -> Result<impl Sized + use<>> {
    is_complete(rig).await?;
    rig.client.admin().create_topic("held", local(1)).await?;
    let mut producer = rig.client.transactional_producer("open").timeout(5 * PATIENCE).build().await?;
    producer.send("held", record(0)).await?;
    producer.flush().await?;
    until_health(&rig.cluster, "BACKUP_BEHIND").await?;
    Ok(producer)
}

/// The back-up has the commit 10. Then the group commits 150, and the records before that are deleted.
async fn trimmed_beyond_the_stored_commit(store: &Store, config: TopicConfig) -> Result<Rig> {
    let mut old = backed_up(store, config).await?;
    old.produce(0..100).await?;
    commit(&old, 10).await?;
    is_complete(&old).await?;
    old.client.admin().delete_records(old.partition, Offset::new(10)?).await?;
    old.until("the store follows", |old| old.log().listed_from == 10).await?;
    let _open = hold_backup(&old).await?;
    old.produce(100..200).await?;
    commit(&old, 150).await?;
    old.client.admin().delete_records(old.partition, Offset::new(150)?).await?;
    old.produce(200..210).await?;
    old.until("the uploads", |old| old.log().end == 210).await?;
    old.has(150..210).await?;
    old.cluster.spu(1).kill();
    Ok(old)
}

pub(crate) async fn a_copy_keeps_deleted_records_until_it_has_the_commits(store: Store) -> Result<()> {
    a_recovery_has_the_deleted_records(store, local(1)).await
}

pub(crate) async fn remote_storage_keeps_deleted_records_until_the_backup_has_the_commits(
    store: Store,
) -> Result<()> {
    a_recovery_has_the_deleted_records(store, config(1)).await
}

pub(crate) async fn a_replaced_disk_gets_the_deleted_records_that_its_groups_need(
    store: Store,
) -> Result<()> {
    let mut rig = trimmed_beyond_the_stored_commit(&store, config(1)).await?;
    shell("rm -r \"$0\"; mkdir \"$0\"", &[rig.cluster.data(1)])?;
    rig.cluster.spu(1).start()?;
    rig.says(&["disk", "replace", "--spu", "1", "--dry-run"], "t/0").await?;
    says(&rig.cluster, "disk replace --spu 1 --force", 0, "").await?;
    assert_eq!(committed(&rig).await?, Some(10));
    rig.has(10..210).await
}

async fn a_recovery_has_the_deleted_records(store: Store, config: TopicConfig) -> Result<()> {
    drop(trimmed_beyond_the_stored_commit(&store, config).await?);
    let new = empty_cluster(&store.flags(), &["--object-store-read-only"]).await?;
    says(&new, "cluster recover", 0, "1 group").await?;
    let new = Rig::of(new, None).await?;
    assert_eq!(committed(&new).await?, Some(10));
    new.has(10..210).await
}

pub(crate) async fn a_recovery_counts_the_records_that_a_group_would_skip(store: Store) -> Result<()> {
    let old = backed_up(&store, config(1)).await?;
    old.produce(0..100).await?;
    commit(&old, 10).await?;
    let _open = hold_backup(&old).await?;
    old.produce(100..400).await?;
    old.until("the uploads", |old| old.log().end == 400).await?;
    says(&old.cluster, "topic alter t --retention-bytes 128KiB", 0, "").await?;
    old.until("the manifest has the start", |old| old.log().listed_from > 10).await?;
    let start = old.log().start;
    drop(old);

    let new = empty_cluster(&store.flags(), &["--object-store-read-only"]).await?;
    let refusal = format!("group billing would skip {} records of t", start - 10);
    for flags in ["", " --dry-run", " --expired keep"] {
        says(&new, &format!("cluster recover{flags}"), 1, &refusal).await?;
    }
    says(&new, "cluster recover --force", 0, "1 group").await?;
    let new = Rig::of(new, None).await?;
    assert_eq!(committed(&new).await?, Some(start));
    new.has(start..400).await
}

pub(crate) async fn a_lost_bucket_starts_afresh_with_what_the_disks_have(store: Store) -> Result<()> {
    let old = backed_up(&store, config(2)).await?;
    old.client.admin().create_topic("plain", local(1)).await?;
    old.client.producer("plain").build().await?.send(record(7)).await?.await?;
    old.produce(0..100).await?;
    commit(&old, 100).await?;
    old.evicted(100).await?;
    is_complete(&old).await?;
    says(&old.cluster, "cluster object-store --start-afresh --force", 1, "not known to be lost").await?;

    let bucket = Path::new(store.settings.url.trim_start_matches("file://"));
    let marker = old.client.metadata().object_store.clone().context("a store")?.marker;
    let lose = "mv \"$0\" \"$0.lost\"; mkdir -p \"$(dirname \"$1\")\"; touch \"$1\"";
    shell(lose, &[bucket, &bucket.join(marker)])?;
    old.says(&["cluster", "object-store"], "its content is not known").await?;
    old.produce(100..200).await?;
    old.says(&["cluster", "object-store", "--start-afresh", "--dry-run"], "offsets 0 to 99 of t/0").await?;
    says(&old.cluster, "cluster object-store --start-afresh", 1, "--force accepts the loss").await?;
    says(&old.cluster, "cluster object-store --start-afresh --force", 0, "offsets 0 to 99 of t/0").await?;
    is_complete(&old).await?;
    old.has(100..200).await?;
    drop(old);

    let new = empty_cluster(&store.flags(), &["--object-store-read-only"]).await?;
    says(&new, "cluster recover", 0, "2 topics, 1 group").await?;
    let new = Rig::of(new, None).await?;
    assert_eq!(numbers(new.client.consumer("plain").start(StartAt::Earliest)).await?, [7]);
    new.has(100..200).await
}

pub(crate) async fn a_recovery_asks_before_retention_deletes_its_records(store: Store) -> Result<()> {
    let old = backed_up(&store, TopicConfig { retention_ms: 15_000, ..local(1) }).await?;
    is_complete(&old).await?;
    old.produce(0..100).await?;
    is_complete(&old).await?;
    drop(old);

    let new = empty_cluster(&store.flags(), &["--object-store-read-only"]).await?;
    let refused = || says(&new, "cluster recover --dry-run", 1, "retention would delete records of t");
    eventually(PATIENCE, "the records expire", refused).await?;
    says(&new, "cluster recover", 1, "--expired keep").await?;
    says(&new, "cluster recover --expired delete --dry-run", 0, "deletes the expired records of t").await?;
    says(&new, "cluster recover --expired keep --wait", 0, "limits are removed from t").await?;
    Rig::of(new, None).await?.has(0..100).await
}

pub(crate) async fn a_recovery_asks_before_a_size_limit_deletes_its_records(store: Store) -> Result<()> {
    let old = backed_up(&store, TopicConfig { retention_bytes: 256 << 10, ..local(1) }).await?;
    old.produce(0..100).await?;
    commit(&old, 10).await?;
    let _open = hold_backup(&old).await?;
    for from in (100..800).step_by(100) {
        old.produce(from..from + 100).await?;
        old.until("the upload", |old| old.log().end == from + 100).await?;
    }
    drop(old);

    let new = empty_cluster(&store.flags(), &["--object-store-read-only"]).await?;
    says(&new, "cluster recover --dry-run", 1, "retention would delete records of t").await?;
    says(&new, "cluster recover --expired keep --wait", 0, "limits are removed from t").await?;
    let new = Rig::of(new, None).await?;
    assert_eq!(committed(&new).await?, Some(10));
    new.has(0..800).await
}

pub(crate) async fn retention_by_age_and_the_deletion_of_a_topic_wait_for_no_commit(
    store: Store,
) -> Result<()> {
    let rig = backed_up(&store, local(1)).await?;
    let _open = hold_backup(&rig).await?;
    rig.produce(0..200).await?;
    rig.until("the upload", |rig| rig.log().end == 200).await?;
    says(&rig.cluster, "topic alter t --retention 5s", 0, "").await?;
    rig.until("the copy expires", |rig| rig.log().start > 0).await?;
    rig.delete(&store).await
}

pub(crate) async fn damaged_records_of_the_only_replica_come_from_the_backup(store: Store) -> Result<()> {
    let mut rig = backed_up(&store, local(1)).await?;
    rig.produce(0..500).await?;
    is_complete(&rig).await?;
    rig.cluster.spu(1).terminate();
    rig.cluster.spu(1).ended_within(PATIENCE).await?;
    let damage = "set -- $(find \"$0/partitions\" -name '*.log' -size +40k | sort); printf '?' | dd of=\"$2\" bs=1 seek=30000 conv=notrunc; rm \"$4\"";
    shell(damage, &[rig.cluster.data(1)])?;
    rig.cluster.spu(1).start()?;
    rig.has(0..500).await
}

/// A versioned bucket gives the objects of an earlier moment. The copy here also has a catalog that is newer than its records.
pub(crate) async fn a_deleted_topic_comes_back_from_an_earlier_state_of_the_bucket(
    store: Store,
) -> Result<()> {
    let old = backed_up(&store, local(1)).await?;
    old.produce(0..300).await?;
    is_complete(&old).await?;
    let (bucket, scratch) = (Path::new(store.settings.url.trim_start_matches("file://")), Scratch::new()?);
    let copy = scratch.root().join("earlier");
    eventually(PATIENCE, "a copy", || async {
        shell("rm -rf \"$1\"; cp -r \"$0\" \"$1\"", &[bucket, &copy])
    })
    .await?;
    old.produce(300..400).await?;
    is_complete(&old).await?;
    let id = old.client.cluster_id().to_string();
    let (from, to) = (bucket.join(&id), copy.join(&id));
    eventually(PATIENCE, "a later catalog", || async { shell("cp -r \"$0/backup\" \"$1\"", &[&from, &to]) })
        .await?;
    old.delete(&store).await?;

    let rehearsal =
        empty_cluster(&[format!("--object-store=file://{}", copy.display())], &["--object-store-read-only"])
            .await?;
    says(&rehearsal, "cluster recover --wait", 0, "as a rehearsal").await?;
    until_health(&rehearsal, "t/0").await?;
    let file = scratch.root().join("t.export");
    says(&rehearsal, &format!("topic export t --file {}", file.display()), 21, "300 records").await?;
    says(&old.cluster, "topic create t", 0, "").await?;
    says(&old.cluster, &format!("topic import t --file {}", file.display()), 0, "").await?;
    ensure!(old.client.wait_metadata(PATIENCE, |image| image.topic_by_name("t").is_some()).await);
    assert_eq!(numbers(old.client.consumer("t").start(StartAt::Earliest)).await?, Vec::from_iter(0..300));
    Ok(())
}
