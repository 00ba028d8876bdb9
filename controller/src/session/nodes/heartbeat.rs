//! The heartbeat stream of one node.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, SpuId};
use plimsoll_proto::v1::{self, ErrorDetail};
use tonic::{Status, Streaming};

use crate::decisions::cluster_time::ClockHeard;
use crate::decisions::heard::Heard;
use crate::decisions::topic_sizes::Report;
use crate::liveness::Event;
use crate::raft_runtime::View;
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// Time for which a node is told about another process that uses its id.
const RIVAL_TOLD: Duration = Duration::from_secs(10);

/// An open stream. When it ends, for any reason, the judge is informed.
pub(crate) struct HeartbeatStream {
    shared: Shared,
    requests: Streaming<v1::HeartbeatRequest>,
    encrypted: bool,
    sender: Option<(SpuId, Incarnation)>,
    ended: bool,
}

impl HeartbeatStream {
    /// `encrypted` is true if the stream is.
    pub(crate) fn new(shared: Shared, requests: Streaming<v1::HeartbeatRequest>, encrypted: bool) -> Self {
        Self { shared, requests, encrypted, sender: None, ended: false }
    }

    /// Returns the response to the next heartbeat; `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<Result<v1::HeartbeatResponse, Status>> {
        if self.ended {
            return None;
        }
        let message = tokio::select! {
            biased;
            () = self.shared.stopped() => Ok(None),
            message = self.requests.message() => message,
        };
        // Take the time here, before the event waits in any queue.
        let at = self.shared.host.clock.now();
        match message {
            Ok(Some(heartbeat)) => Some(Ok(self.answer(at, heartbeat))),
            Ok(None) | Err(_) => None,
        }
    }

    fn answer(&mut self, at: Duration, heartbeat: v1::HeartbeatRequest) -> v1::HeartbeatResponse {
        let view = self.shared.raft.view();
        let error = self.accept(at, &view, &heartbeat).err();
        self.ended = error.is_some();
        let agreed_ms = self.shared.time.borrow().agreed_ms(at);
        let topic_shares =
            if self.ended { Vec::new() } else { self.shares(at, &view, &heartbeat, agreed_ms) };
        v1::HeartbeatResponse {
            sequence: heartbeat.sequence,
            error,
            topic_shares,
            move_bytes_per_second: self.shared.settings.moves.bytes_per_second,
            controller_term: view.term,
            cluster_time_ms: agreed_ms.unwrap_or(0),
            cluster_time_agreed: agreed_ms.is_some(),
            refused_rival: self.rival(at, &view, SpuId(heartbeat.spu_id)).unwrap_or_default(),
        }
    }

    fn shares(
        &self,
        at: Duration,
        view: &View,
        heartbeat: &v1::HeartbeatRequest,
        agreed_ms: Option<u64>,
    ) -> Vec<v1::TopicShare> {
        // The delay is known only if both sides have the cluster time.
        let now_ms = agreed_ms.filter(|_| heartbeat.running_ms > 0).unwrap_or(0);
        let delay = Duration::from_millis(now_ms.saturating_sub(heartbeat.running_ms));
        let report = Report { spu: SpuId(heartbeat.spu_id), delay, topics: &heartbeat.topic_sizes };
        self.shared.facts.shares(&view.state, report, at)
    }

    /// Address of another process that uses the id of this node. The refused process may have become the
    /// registered one since; it is not its own rival.
    fn rival(&self, at: Duration, view: &View, spu: SpuId) -> Option<String> {
        let address = self.shared.facts.rival(spu, at.saturating_sub(RIVAL_TOLD))?;
        let registered = &view.state.spu(spu)?.address;
        (address != *registered).then_some(address)
    }

    fn accept(
        &mut self,
        at: Duration,
        view: &Arc<View>,
        heartbeat: &v1::HeartbeatRequest,
    ) -> Result<(), ErrorDetail> {
        if !view.is_leader {
            return Err(answer::not_leading_now(view));
        }
        request::cluster(&view.state, &heartbeat.cluster_id)?;
        request::volumes(&heartbeat.volumes)?;
        let (spu, incarnation) = request::sender(&view.state, heartbeat.spu_id, heartbeat.incarnation)?;
        // A node of an older version that ran unseen during the migration must register again, and is then refused.
        let level_max = heartbeat.process.as_ref().map_or(0, |process| process.feature_level_max);
        if level_max < view.state.feature_level().to_wire() {
            return Err(answer::stale_incarnation(None));
        }
        self.sender = Some((spu, incarnation));
        let heard = Heard {
            incarnation,
            at,
            volumes: heartbeat.volumes.clone(),
            clock: ClockHeard::of(at, heartbeat),
            process: request::process(heartbeat.process.as_ref()),
            is_open: true,
            encrypted: self.encrypted,
        };
        self.shared.facts.put(spu, heard);
        self.shared.facts.change_sizes(|sizes| sizes.hear(&view.state, spu, &heartbeat.replicas, at));
        let data_paths = request::data_paths(&heartbeat.volumes);
        self.shared.tell(at, Event::Heartbeat { spu, incarnation, data_paths });
        Ok(())
    }
}

impl Drop for HeartbeatStream {
    fn drop(&mut self) {
        if let Some((spu, incarnation)) = self.sender {
            let at = self.shared.host.clock.now();
            self.shared.facts.closed(spu, incarnation);
            self.shared.tell(at, Event::StreamClosed { spu, incarnation });
        }
    }
}
