//! Serves the port of a storage node: gRPC, and framed connections for the streams that carry records.

use std::future::ready;
use std::sync::Arc;

use futures::StreamExt as _;
use plimsoll_host::net::framed::{Call, FramedCalls, grpc};
use plimsoll_host::{Gate, Host, Listener, ServerOptions, TaskGroup};
use plimsoll_proto::methods;
use plimsoll_proto::topic::MESSAGE_BYTES_MAX;
use tokio::sync::watch;
use tonic::service::Routes;

use crate::peer::PeerService;
use crate::session::SpuService;

/// The services behind the port.
pub(super) struct Port {
    pub(super) gate: Gate,
    /// All services, for gRPC.
    pub(super) routes: Routes,
    pub(super) clients: SpuService,
    pub(super) peers: Arc<PeerService>,
}

impl Port {
    /// Serves until `stopping` is true and all calls have ended.
    pub(super) async fn serve(self, host: Host, listener: Listener, mut stopping: watch::Receiver<bool>) {
        let Self { gate, routes, clients, peers } = self;
        let stopped = async move { drop(stopping.wait_for(|stopping| *stopping).await) };
        let mut framed = FramedCalls::new(host.tasks, gate.clone(), move |call| {
            let task_group = TaskGroup::new(host.clock);
            task_group.clone().run(answer(call, task_group, clients, peers))
        });
        let others =
            listener.into_incoming().filter_map(|io| ready(io.map(|io| framed.take(io)).transpose()));
        let served = plimsoll_host::server(&ServerOptions::default())
            .layer(gate.layer())
            .layer(grpc::layer())
            .add_routes(routes)
            .serve_with_incoming_shutdown(others, stopped)
            .await;
        if let Err(error) = served {
            tracing::error!("the server stopped: {error}");
        }
        framed.finished().await;
    }
}

async fn answer(mut call: Call, task_group: TaskGroup, clients: SpuService, peers: Arc<PeerService>) {
    let most = MESSAGE_BYTES_MAX;
    let memory = clients.memory();
    match call.path() {
        methods::PRODUCE => {
            call.within(Some(&memory.requests), None);
            call.answer(most, |permit, asks| clients.open_produce(task_group, permit, asks.boxed())).await
        }
        methods::FETCH => {
            call.within(Some(&memory.requests), Some(&memory.answers));
            call.answer(most, |permit, asks| clients.open_fetch(task_group, permit, asks.boxed())).await
        }
        methods::REPLICATE => {
            // Producers hold the memory for requests until followers have fetched.
            call.within(None, Some(&memory.replication));
            call.answer(most, move |_, asks| peers.open_replicate(task_group, asks.boxed())).await
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;
