//! Controllers that start from the journals of an earlier level.

use plimsoll_host::Listener;
use plimsoll_proto::v1::entry::Change;
use plimsoll_proto::v1::raft_peer_client::RaftPeerClient;
use raft::eraftpb::{Entry, Message, MessageType};

use super::fake_node::FakeNode;
use super::*;
use crate::cluster::{ClusterState, rules_of, testing};
use crate::raft_runtime::journal::Journal as _;

/// The entries of a cluster at level 6, whose one node has this address.
fn old_entries(node: &str) -> Vec<v1::Entry> {
    let changes = [
        Change::Bootstrap(v1::BootstrapCluster { cluster_id: vec![7; 16].into(), ..Default::default() }),
        Change::RegisterSpu(v1::RegisterSpu { address: node.to_owned(), ..testing::registration(1, 1) }),
        Change::AllocateProducerIds(v1::AllocateProducerIds { count: 10 }),
        testing::topic("t", testing::TOPIC, &[&[1]], 1),
    ];
    let rules = rules_of(FeatureLevel::from_wire(6));
    changes
        .map(|change| v1::Entry { rules, time_ms: 1000, change: Some(change), ..Default::default() })
        .into()
}

/// A journal that has a snapshot after the entry `snapshot`, and knows that the entry `commit` is committed.
fn journal(entries: &[v1::Entry], voters: u64, snapshot: u64, commit: u64) -> MemoryJournal {
    let mut contents = Recovered::fresh(1..=voters);
    let mut state = ClusterState::empty();
    for (index, entry) in (1..).zip(entries) {
        if index > snapshot {
            let data = prost::Message::encode_to_vec(entry);
            contents.entries.push(Entry { index, term: 1, data, ..Entry::default() });
            continue;
        }
        state.apply(index, entry);
        contents.snapshot.data = state.records().snapshot();
        let metadata = contents.snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, 1);
        contents.truncated = (index, 1);
    }
    (contents.hard_state.term, contents.hard_state.commit) = (1, commit);
    MemoryJournal::new(contents, 64 << 20)
}

async fn listen(host: &Host, count: u64) -> (Vec<Listener>, BTreeMap<ControllerId, String>) {
    let binding = (0..count).map(|_| host.network.bind("127.0.0.1:0"));
    let listeners = futures::future::try_join_all(binding).await.unwrap();
    let addresses = listeners.iter().map(|listener| listener.local_addr().unwrap().to_string());
    let peers = (1..).map(ControllerId).zip(addresses).collect();
    (listeners, peers)
}

/// Starts a controller for each journal, on a disk that has no room for a metadata store. Also returns the listeners of
/// the voters that do not start.
async fn start(
    host: &Host,
    journals: &[MemoryJournal],
    voters: u64,
) -> Result<(Vec<Controller>, Vec<Listener>), ControllerError> {
    let (mut listeners, peers) = listen(host, voters).await;
    let idle = listeners.split_off(journals.len());
    let starts = (1..).zip(journals).zip(listeners).map(|((id, journal), listener)| {
        let store = MemoryStore::default();
        store.set_full(true);
        let identity = Box::<MemoryIdentity>::default();
        let journal = Box::new(journal.clone());
        let parts = Stores { identity, journal, store: Box::new(store), disk: None };
        let raft = RaftSettings::new(ControllerId(id), peers.clone());
        Controller::start_with(host.clone(), raft, SessionSettings::default(), parts, listener)
    });
    Ok((futures::future::try_join_all(starts).await?, idle))
}

/// The first state that the controller shows.
async fn shown(host: &Host, controller: &Controller) -> ClusterState {
    let mut views = controller.raft().watch();
    let known = views.wait_for(|view| view.state.cluster_id().is_some());
    ClusterState::clone(&host.clock.timeout(PATIENCE, known).await.unwrap().unwrap().state)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_rises_once_from_any_snapshot_and_with_entries_that_were_not_known_as_committed() {
    let host = Host::real();
    let (_silent_node, addresses) = listen(&host, 1).await;
    let entries = old_entries(&addresses[&ControllerId(1)]);
    let journals = [journal(&entries, 3, 0, 2), journal(&entries, 3, 3, 3), journal(&entries[..1], 3, 0, 0)];
    for _ in 0..2 {
        let (controllers, _) = start(&host, &journals, 3).await.unwrap();
        for controller in &controllers {
            let state = shown(&host, controller).await;
            assert_eq!(state.feature_level(), FeatureLevel::OLDEST);
            assert!(state.topic_by_name("t").is_some());
            let raised = state.events().after(0).filter(|event| event.kind == "feature_level_raised");
            assert_eq!(Vec::from_iter(raised.map(|event| (&*event.from, &*event.to))), [("6", "15")]);
        }
        for controller in controllers {
            controller.stop(Duration::ZERO).await;
        }
        journals.iter().for_each(MemoryJournal::crash);
    }
}

fn assert_names(said: &str, server: &str) {
    let words = [server, "stop all servers", "version 0.3", "cluster finalize"];
    assert!(words.iter().all(|word| said.contains(word)), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_does_not_start_beside_an_older_node() {
    let host = Host::real();
    let (address, _older) = FakeNode::of(1).serve(&host).await;
    let mut journals = [journal(&old_entries(&address), 1, 0, 4)];
    let before = journals[0].load().unwrap();
    let refused = start(&host, &journals, 1).await.map(drop).unwrap_err();
    assert_names(&refused.to_string(), "storage node 1");
    assert_eq!(journals[0].load().unwrap(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_stops_at_the_first_message_of_an_older_one() {
    let host = Host::real();
    let mut journals = [journal(&old_entries("unused")[..1], 3, 0, 1)];
    let before = journals[0].load().unwrap();
    let (controllers, _silent) = start(&host, &journals, 3).await.unwrap();
    let mut heartbeat = Message { from: 2, to: 1, term: 5, ..Message::default() };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    let message = prost_raft::Message::encode_to_vec(&heartbeat).into();
    let older = v1::RaftMessage { from: 2, to: 1, message, ..Default::default() };
    RaftPeerClient::new(channel(&host, &controllers[0]))
        .deliver(futures::stream::iter([older]))
        .await
        .unwrap();

    let conflict = host.clock.timeout(PATIENCE, controllers[0].raft().level_conflict()).await.unwrap();
    assert_names(&conflict.to_string(), "controller 2");
    assert_eq!(journals[0].load().unwrap(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_node_that_ran_unseen_during_the_migration_is_fenced() {
    let host = Host::real();
    let (_silent_node, addresses) = listen(&host, 1).await;
    let journals = [journal(&old_entries(&addresses[&ControllerId(1)]), 1, 0, 4)];
    let (controllers, _) = start(&host, &journals, 1).await.unwrap();
    leader(&host, &controllers).await;
    let mut control = ControlClient::new(channel(&host, &controllers[0]));
    for (feature_level_max, is_fenced) in [(14, true), (15, false)] {
        let beat = v1::HeartbeatRequest {
            cluster_id: vec![7; 16].into(),
            spu_id: 1,
            incarnation: 2,
            process: Some(v1::ProcessFacts { feature_level_max, ..Default::default() }),
            ..Default::default()
        };
        let mut answers = control.heartbeat(futures::stream::iter([beat])).await.unwrap().into_inner();
        let reason = answers.message().await.unwrap().unwrap().error.map(|error| error.reason());
        assert_eq!(reason, is_fenced.then_some(Reason::StaleIncarnation));
    }
}
