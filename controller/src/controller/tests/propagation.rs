//! The answer to a change waits for the storage nodes.

use super::fake_node::FakeNode;
use super::*;

/// One controller, and two nodes. The first node knows every change at once.
struct Rig {
    admin: AdminClient<Channel>,
    /// The version of the metadata of the second node.
    version: watch::Sender<u64>,
    controller: Controller,
    _nodes: Vec<(Node, Task)>,
}

async fn rig(host: &Host) -> Rig {
    let session = SessionSettings { offsets_topic_early: false, ..SessionSettings::default() };
    let mut controllers = controllers_with(host, 1, session).await;
    leader(host, &controllers).await;
    let controller = controllers.remove(0);
    let (version, known) = watch::channel(0);
    let mut nodes = Vec::new();
    for fake in [FakeNode::of(1), FakeNode { version: known, ..FakeNode::of(2) }] {
        let id = fake.id;
        let (address, server) = fake.serve(host).await;
        let node =
            Node::start_as(host, &controller, v1::RegisterRequest { address, ..registration(id) }).await;
        nodes.push((node, server));
    }
    Rig { admin: AdminClient::new(channel(host, &controller)), version, controller, _nodes: nodes }
}

fn topic() -> v1::CreateTopicRequest {
    create("t", v1::TopicConfig { partitions: 1, ..Default::default() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_answered_only_when_every_node_knows_it() {
    let host = Host::real();
    let mut rig = rig(&host).await;
    let created = async {
        let created = rig.admin.create_topic(topic()).await.unwrap().into_inner();
        assert!(*rig.version.borrow() >= created.version, "node 2 does not know the topic");
    };
    let hears_late = async {
        let mut views = rig.controller.raft().watch();
        let version = views.wait_for(|view| !view.state.topics().is_empty()).await.unwrap().state.version();
        host.clock.sleep(Duration::from_millis(200)).await;
        rig.version.send_replace(version.0);
    };
    futures::future::join(created, hears_late).await;
    rig.controller.stop(Duration::from_secs(1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_never_hears_forbids_no_change_and_is_named() {
    let host = Host::real();
    let mut rig = rig(&host).await;
    host.clock
        .timeout(PATIENCE, rig.admin.create_topic(topic()))
        .await
        .expect("the wait has a bound")
        .unwrap();
    let mut behind =
        async || rig.admin.await_nodes(v1::AwaitNodesRequest {}).await.unwrap().into_inner().spus_behind;
    assert_eq!(behind().await, [2]);
    rig.version.send_replace(u64::MAX);
    assert_eq!(behind().await, [0; 0]);
    rig.controller.stop(Duration::from_secs(1)).await;
}
