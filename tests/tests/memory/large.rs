//! Records of nearly 64 MiB.

mod long {
    use std::time::Duration;

    use anyhow::{Context as _, Result, ensure};
    use bytes::Bytes;
    use plimsoll_client::{Client, Record, SpuId, StartAt, TopicConfig};
    use plimsoll_host::Clock;
    use plimsoll_host::process::{ClusterPlan, Server, ServerPlan, Servers, find_binary, free_address};
    use plimsoll_proto::batch::Compression;
    use plimsoll_proto::image::MetadataImage;
    use plimsoll_tests::Scratch;

    use super::super::{ONLINE_LIMIT, crowd, status_bytes};

    const RECORD_BYTES: usize = (64 << 20) - 200;
    const PATIENCE: Duration = Duration::from_secs(120);

    async fn start(scratch: &Scratch, spus: Vec<ServerPlan>) -> Result<(Servers, Client)> {
        let plan = ClusterPlan::new(&find_binary()?, scratch.root(), vec![ServerPlan::default()], spus);
        let mut servers = plan.start()?;
        let client = Client::builder().build_for(&mut servers, ONLINE_LIMIT).await?;
        Ok((servers, client))
    }

    fn config(replicas: u32) -> TopicConfig {
        TopicConfig { partitions: 1, replicas, batch_bytes_max: 64 << 20, ..TopicConfig::default() }
    }

    async fn until(what: &str, holds: impl AsyncFn() -> bool) -> Result<()> {
        let waiting = async {
            while !holds().await {
                Clock::real().sleep(Duration::from_millis(100)).await;
            }
        };
        Clock::real().timeout(PATIENCE, waiting).await.context(what.to_owned())
    }

    async fn reads(client: &Client, value: &Bytes, count: usize) -> Result<()> {
        let mut consumer = client.consumer("t").start(StartAt::Earliest).build().await?;
        for _ in 0..count {
            let record = Clock::real().timeout(PATIENCE, consumer.next()).await?.context("a record")??;
            ensure!(record.value.as_ref() == Some(value), "the record has changed");
        }
        Ok(())
    }

    fn value() -> Bytes {
        let pattern: Vec<u8> = (0..251).collect();
        Bytes::from(pattern.repeat(RECORD_BYTES / 251))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_largest_records_pass_replication_a_move_and_the_object_store() -> Result<()> {
        let scratch = Scratch::new()?;
        let store = format!("--object-store=file://{}", scratch.folder("store")?.display());
        let (mut servers, client) =
            start(&scratch, ServerPlan::with([store, "--memory=1GiB".to_owned()]).times(3)).await?;
        let grpc = Client::builder().framed(false).build_for(&mut servers, ONLINE_LIMIT).await?;
        let config =
            TopicConfig { min_in_sync: 2, remote_storage: true, segment_bytes: 64 << 20, ..config(2) };
        client.admin().create_topic("t", config).await?;
        let value = value();
        for client in [&client, &grpc] {
            client.producer("t").build().await?.send(Record::new(value.clone())).await?.await?;
        }
        let info = |image: &MetadataImage| image.topic_by_name("t").expect("it exists").partitions[0].clone();
        let before = info(&client.metadata());
        let new = (1..=3).find(|spu| !before.in_sync.contains(spu)).context("a third node")?;
        client.admin().reassign("t", 0, vec![SpuId(new), SpuId(before.leader)], false).await?;
        until("the move", async || info(&client.metadata()).in_sync.contains(&new)).await?;
        reads(&grpc, &value, 2).await?;

        let evict = plimsoll_proto::v1::AlterTopicRequest {
            name: "t".to_owned(),
            local_retention_ms: Some(1),
            ..Default::default()
        };
        client.admin().alter_topic(evict).await?;
        let partition = plimsoll_proto::ids::PartitionId {
            topic_id: client.topic_id("t").context("it exists")?,
            index: 0,
        };
        until("the eviction", async || {
            let ends = client.node(SpuId(info(&client.metadata()).leader)).offsets(partition).await;
            ends.is_ok_and(|ends| ends.remote.is_some_and(|remote| remote.local_start > 0))
        })
        .await?;
        reads(&client, &value, 2).await?;
        for spu in &servers.spus {
            let peak_mib = status_bytes(spu, "VmHWM:")? >> 20;
            println!("{} had a peak of {peak_mib} MiB", spu.name());
            ensure!(peak_mib <= 768, "the parts of 1 GiB have only 768 MiB");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_largest_record_passes_kafkas_protocol_and_the_mirror() -> Result<()> {
        let kafka = free_address()?;
        let scratches = [Scratch::new()?, Scratch::new()?];
        let (_source, client) =
            start(&scratches[0], vec![ServerPlan::with(["--kafka-listen", &kafka, "--memory=1GiB"])]).await?;
        client.admin().create_topic("t", config(1)).await?;
        let value = value();
        ensure!(crowd::produce(&kafka, &crowd::produce_request("t", Compression::None, &value)?).await? == 0);

        let (servers, copy) = start(&scratches[1], vec![ServerPlan::with(["--memory=512MiB"])]).await?;
        let run = ["mirror", "run", "--from", &kafka];
        let mut mirror = Server::new("mirror", &find_binary()?, run, scratches[1].root().join("mirror.log"))
            .with(["--controller", &servers.template().controllers[0]]);
        mirror.start()?;
        until("the copy of the topic", async || copy.topic_id("t").is_some()).await?;
        reads(&copy, &value, 1).await.with_context(|| mirror.last_lines(5))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_size_beyond_the_limit_or_the_memory_is_refused_with_its_reason() -> Result<()> {
        let scratch = Scratch::new()?;
        let wrapper = vec!["env".into(), "PLIMSOLL_MEMORY=1GiB".into()];
        let (mut servers, client) =
            start(&scratch, vec![ServerPlan { wrapper, ..ServerPlan::default() }]).await?;
        let admin = client.admin();
        let sized = |batch_bytes_max| TopicConfig { batch_bytes_max, ..config(1) };
        ensure!(admin.create_topic("t", sized((64 << 20) + 1)).await.is_err());
        admin.create_topic("t", sized(50 << 20)).await?;

        let mut smaller = servers.spus.remove(0).behind(["env", "PLIMSOLL_MEMORY=384MiB"]);
        smaller.kill();
        smaller.start()?;
        let producer = client.producer("t").build().await?;
        producer.send(Record::new(vec![1; 23 << 20])).await?.await?;
        let refused =
            producer.send(Record::new(vec![1; 25 << 20])).await?.await.err().context("it is too large")?;
        ensure!(refused.to_string().contains("the node's memory"), "{refused}");

        admin.create_topic("fits", sized(24 << 20)).await?;
        let refused = admin.create_topic("beyond", sized(25 << 20)).await.err().context("it is too large")?;
        ensure!(refused.to_string().contains("give each node 400MiB"), "{refused}");
        let alter = |batch_bytes_max| plimsoll_proto::v1::AlterTopicRequest {
            name: "t".to_owned(),
            batch_bytes_max: Some(batch_bytes_max),
            ..Default::default()
        };
        ensure!(admin.alter_topic(alter(51 << 20)).await.is_err());
        admin.alter_topic(alter(49 << 20)).await?;
        Ok(())
    }
}
