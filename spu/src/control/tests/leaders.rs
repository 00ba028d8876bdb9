//! Requests to controllers that lead, don't lead, are silent or are gone.

use std::time::Duration;

use futures::StreamExt as _;
use plimsoll_host::{Host, Task};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, Reason};

use super::fake_controller::{Does, FakeController};
use crate::control::controllers::{CallError, Controllers};
use crate::control::discover;
use crate::runtime::testing::CLUSTER;

const LIMIT: Duration = Duration::from_secs(10);

/// A controller that follows knows its leader, but does not know the node's second volume yet.
async fn start(host: &Host, does: Does) -> (String, Task) {
    let (controller, address, task) = FakeController::start(host, does.clone()).await;
    let (leader, volumes) = if let Does::Point(leader) = does { (leader, 1) } else { (address.clone(), 2) };
    let node =
        v1::SpuInfo { spu_id: 1, volumes: vec![v1::VolumeInfo::default(); volumes], ..Default::default() };
    controller.serve(v1::MetadataUpdate {
        cluster_id: CLUSTER.to_bytes(),
        controller_leader: u64::from(!leader.is_empty()),
        controller_leader_address: leader,
        spus: vec![node],
        ..Default::default()
    });
    (address, task)
}

/// An address where nothing listens.
async fn nobody(host: &Host) -> String {
    let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
    listener.local_addr().expect("bound").to_string()
}

async fn register(controllers: &Controllers) -> Result<v1::RegisterResponse, CallError> {
    let request = || v1::RegisterRequest { cluster_id: CLUSTER.to_bytes(), ..Default::default() };
    controllers.call(LIMIT, |mut client| async move { client.register(request()).await }).await
}

#[tokio::test]
async fn the_leader_is_found_behind_every_kind_of_neighbour() {
    let host = Host::real();
    let (leader, _leader) = start(&host, Does::Lead).await;
    let (pointing, _pointing) = start(&host, Does::Point(leader.clone())).await;
    let (lost, _lost) = start(&host, Does::Point(String::new())).await;
    let (hanging, _hanging) = start(&host, Does::Hang).await;
    let (electing, _electing) = start(&host, Does::Refuse(Reason::NoQuorum)).await;
    let gone = nobody(&host).await;
    for configured in [
        vec![leader.clone()],
        // The leader is reached only by the address that this controller gives.
        vec![pointing.clone()],
        vec![gone.clone(), leader.clone()],
        vec![hanging.clone(), leader.clone()],
        vec![lost, electing, gone, hanging, pointing],
    ] {
        let controllers = Controllers::new(host.clone(), configured.clone());
        assert!(register(&controllers).await.is_ok(), "{configured:?}");
        assert_eq!(controllers.in_order().first(), Some(&leader), "{configured:?}");
    }
}

#[tokio::test]
async fn a_refusal_of_the_leader_is_final() {
    let host = Host::real();
    let (address, _task) = start(&host, Does::Refuse(Reason::WrongCluster)).await;
    match register(&Controllers::new(host, vec![address])).await {
        Err(CallError::Refused(detail)) => assert_eq!(detail.reason(), Reason::WrongCluster),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn without_a_leader_every_answer_is_told() {
    let host = Host::real();
    let (lost, _lost) = start(&host, Does::Point(String::new())).await;
    let gone = nobody(&host).await;
    match register(&Controllers::new(host, vec![lost.clone(), gone.clone()])).await {
        Err(CallError::NoLeader { why }) => {
            assert!(why.contains(&format!("{lost}: does not lead")), "{why}");
            assert!(why.contains(&format!("{gone}: ")) && why.contains("refused"), "{why}");
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn controllers_that_point_at_each_other_end_the_call() {
    let host = Host::real();
    let nobody = nobody(&host).await;
    let (one, _one) = start(&host, Does::Point(nobody.clone())).await;
    let (other, _other) = start(&host, Does::Point(one.clone())).await;
    let controllers = Controllers::new(host, vec![one, other]);
    assert!(matches!(register(&controllers).await, Err(CallError::NoLeader { .. })));
}

#[tokio::test]
async fn what_a_node_had_is_learned_from_the_leader_or_one_that_follows_it() {
    let host = Host::real();
    let (leader, _leader) = start(&host, Does::Lead).await;
    let (follows, _follows) = start(&host, Does::Point(leader.clone())).await;
    let gone = nobody(&host).await;
    let (alone, _alone) = start(&host, Does::Point(gone.clone())).await;
    let (cut_off, _cut_off) = start(&host, Does::Point(String::new())).await;
    let (refuses, _refuses) = start(&host, Does::Refuse(Reason::WrongCluster)).await;
    for (configured, volumes) in [
        (vec![gone, refuses, leader], 2),
        // This controller is behind, but it names the leader, which is not.
        (vec![follows.clone()], 2),
        (vec![alone], 1),
        // A controller that knows no leader may be far behind, so its answer does not count.
        (vec![cut_off, follows], 2),
    ] {
        let controllers = Controllers::new(host.clone(), configured.clone());
        let found = discover(&controllers, None, SpuId(1)).await;
        assert_eq!((found.cluster_id, found.volumes.len()), (CLUSTER, volumes), "{configured:?}");
        assert_eq!(discover(&controllers, None, SpuId(2)).await.volumes, [], "another node had none");
    }
}

#[tokio::test]
async fn a_call_without_an_answer_makes_the_next_one_connect_anew() {
    let host = Host::real();
    let listener = host.network.bind("127.0.0.1:0").await.unwrap();
    let controllers = Controllers::new(host.clone(), vec![listener.local_addr().unwrap().to_string()]);
    let mut incoming = listener.into_incoming();
    let mut mute = Vec::new();
    for _ in 0..2 {
        let ask = |mut client: v1::control_client::ControlClient<tonic::transport::Channel>| async move {
            client.change_remote(v1::ChangeRemoteRequest::default()).await
        };
        controllers.call(Duration::from_millis(300), ask).await.expect_err("nobody answers");
        mute.push(
            host.clock.timeout(Duration::from_secs(30), incoming.next()).await.expect("a new connection"),
        );
    }
}
