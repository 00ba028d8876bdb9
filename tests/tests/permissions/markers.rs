//! Each hidden thing has a marker in its name, and no answer may contain it.

use anyhow::ensure;
use plimsoll_client::{Client, Offset, OnFull, Record, TopicConfig};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{self, Operation};
use plimsoll_tests::eventually;
use prost::Message as _;

use super::Caller;
use super::calls::CALLS;
use super::cluster::{Cluster, PATIENCE, rule};

const MARKER: &str = "secret";

fn has_marker(answer: &[u8]) -> bool {
    answer.windows(MARKER.len()).any(|part| part == MARKER.as_bytes())
}

async fn connect(cluster: &Cluster, user: &str) -> anyhow::Result<Client> {
    Ok(Client::builder().controllers([&cluster.controller]).host(cluster.client(Some(user))).build().await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_has_a_name_that_the_caller_may_not_see() -> anyhow::Result<()> {
    let cluster = Cluster::start().await;
    cluster.create("secret-topic").await;
    let mut rules =
        vec![rule("secret-user", "", "", Operation::Admin), rule("watcher", "", "", Operation::Describe)];
    for user in ["watcher", "app"] {
        rules.push(rule(user, "t", "", Operation::Produce));
        rules.push(rule(user, "", "g", Operation::Describe));
        rules.push(rule(user, "transactional-id:x", "", Operation::Describe));
    }
    rules.push(rule("admin", "", "", Operation::Admin));
    cluster.allow(rules).await;

    // Hidden and visible things use each other.
    let admin = connect(&cluster, "admin").await?;
    let config = TopicConfig {
        partitions: 1,
        retention_bytes: 128 << 10,
        segment_bytes: 64 << 10,
        batch_bytes_max: 64 << 10,
        keeps_unread: true,
        ..Default::default()
    };
    admin.admin().create_topic("t", config).await?;
    let id = |topic| admin.topic_id(topic).ok_or_else(|| anyhow::anyhow!("no topic {topic}"));
    let (visible, hidden) = (id("t")?, id("secret-topic")?);
    for (group, topic_id) in [("secret-group", visible), ("secret-group", hidden), ("g", hidden)] {
        admin.group(group).reset([(PartitionId { topic_id, index: 0 }, Offset::ZERO)].into()).await?;
    }
    let writer = connect(&cluster, "secret-user").await?;
    let mut open = Vec::new();
    for (id, topic) in [("x", "secret-topic"), ("secret-id", "t")] {
        let mut producer =
            if id == "x" { &writer } else { &admin }.transactional_producer(id).build().await?;
        producer.send(topic, Record::new("open")).await?;
        producer.flush().await?;
        open.push(producer);
    }
    let refusal = async |client: &Client| {
        let producer = client.producer("t").on_full(OnFull::Fail).build().await?;
        let sent = producer.send(Record::new(vec![7; 30 << 10])).await?.await;
        anyhow::Ok(format!("{:?}", sent.err()))
    };
    eventually(PATIENCE, "a refusal that names the group", || async {
        let (told, status) = (refusal(&admin).await?, admin.admin().cluster_status().await?);
        ensure!(told.contains("secret-group") && has_marker(&status.encode_to_vec()), "{told}");
        Ok(())
    })
    .await?;
    let told = refusal(&connect(&cluster, "app").await?).await?;
    ensure!(told.contains("a group that you may not see") && !told.contains(MARKER), "{told}");

    let volume_id =
        admin.metadata().spus.values().flat_map(|spu| &spu.volumes).map(|it| it.volume_id.clone()).next();
    // The volume is the first field of these requests.
    let of_volume = v1::ListGroupLagsRequest { volume_id: volume_id.unwrap_or_default() }.encode_to_vec();
    let mut requests: Vec<_> =
        CALLS.iter().map(|call| (call.path, (call.request)(&visible.to_bytes()))).collect();
    for path in [
        "plimsoll.v1.Volumes/ListGroupLags",
        "plimsoll.v1.Volumes/ListLogs",
        "plimsoll.v1.Volumes/PlanReclaim",
    ] {
        requests.push((path, of_volume.clone()));
    }
    for name in ["watcher", "app"] {
        let caller = Caller::new(&cluster, name);
        let answers = requests.iter().map(|(path, request)| caller.answer(path, request.clone()));
        for ((path, _), answer) in requests.iter().zip(futures::future::join_all(answers).await) {
            // The descriptions of the protocol have the word in their comments.
            let leaks = has_marker(&answer) && !path.starts_with("grpc.reflection");
            ensure!(!leaks, "{path} tells {name}: {}", String::from_utf8_lossy(&answer));
        }
    }
    drop(open);
    cluster.stop().await;
    Ok(())
}
