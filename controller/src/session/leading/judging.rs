//! Judges the health of the cluster while this controller leads, with the rules that `cluster health` uses, and notes the
//! outages of partitions.
//!
//! It has a thread of its own, because each look walks all partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_health::{Judgement, Picture, take_own_answer};
use plimsoll_proto::v1::{self, ClusterStatusResponse, entry::Change};

use super::notify;
use crate::decisions::outages::Outages;
use crate::raft_runtime::{View, status_of};
use crate::session::clocks;
use crate::session::controllers::status;
use crate::session::shared::Shared;

/// Shortest pause between two looks.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause is this many times as long as the last look took, so a large cluster does not keep a core busy.
const REST_FACTOR: u32 = 20;
/// Pause between two questions to the other controllers. Only they know their certificates and open files.
const ASK_EVERY: Duration = Duration::from_secs(10);

/// Judges while this controller leads, and waits while it does not. Ends when the controller stops.
pub async fn judge_health(shared: Shared) {
    let work = async {
        let mut views = shared.raft.watch();
        while let Ok(term) = views.wait_for(|view| view.is_leader).await.map(|view| view.term) {
            lead(&shared, term).await;
            shared.judgement.send_replace(None);
        }
    };
    tokio::select! {
        biased;
        () = shared.stopped() => {}
        () = work => {}
    }
}

async fn lead(shared: &Shared, term: u64) {
    let clock = &shared.host.clock;
    let mut answers = BTreeMap::new();
    let mut ask_at = Duration::ZERO;
    let mut pause = PAUSE;
    let mut outages = Outages::default();
    loop {
        clock.sleep(pause).await;
        if clock.now() >= ask_at {
            answers = ask_others(shared).await;
            ask_at = clock.now() + ASK_EVERY;
        }
        let view = shared.raft.view();
        if !view.is_leader || view.term != term {
            return;
        }
        let began = clock.now();
        shared.judgement.send_replace(Some(Arc::new(judge(shared, &view, &answers))));
        pause = PAUSE.max(clock.now().saturating_sub(began) * REST_FACTOR);
        note_outages(shared, &view, &mut outages).await;
    }
}

/// On full disks the journal keeps its room for elections. The next look repeats what is not committed.
async fn note_outages(shared: &Shared, view: &View, outages: &mut Outages) {
    let events = outages.unnoted(&view.state);
    if !events.is_empty() && view.room_to_grow().is_ok() {
        drop(shared.propose(Change::NoteActions(v1::NoteActionsRequest { events })).await);
    }
}

fn judge(shared: &Shared, view: &View, answers: &BTreeMap<u64, ClusterStatusResponse>) -> Judgement {
    let mut status = status::status(shared, view);
    for controller in &mut status.controllers {
        if let Some(answer) = answers.get(&controller.controller_id) {
            take_own_answer(controller, answer);
        }
    }
    let topics: Vec<v1::TopicInfo> =
        view.state.topics().iter().map(|(id, topic)| topic.to_info(*id)).collect();
    // They tell why a node is offline.
    let events: Vec<v1::ClusterEvent> =
        view.state.events().after(0).filter(|event| event.kind == "spu_state").cloned().collect();
    let picture = Picture {
        status: &status,
        topics: &topics,
        events: &events,
        receivers: &notify::receivers(shared),
        encrypted: shared.host.network.tls().is_some(),
        now_ms: clocks::date_ms(shared),
    };
    Judgement::new(&picture, &view.state.alerts().all())
}

/// The answers of the other controllers, by their ids.
async fn ask_others(shared: &Shared) -> BTreeMap<u64, ClusterStatusResponse> {
    let view = shared.raft.view();
    let others = view.peers.iter().filter(|peer| peer.id != shared.id);
    let asked = others.map(|peer| async { Some((peer.id.0, status_of(&shared.host, &peer.address).await?)) });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
