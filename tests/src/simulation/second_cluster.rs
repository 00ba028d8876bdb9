//! A cluster of one controller and one node without faults, on the host of the observer.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_client::{Client, SpuState};
use plimsoll_controller::Controller;
use plimsoll_controller::raft_runtime::RaftSettings;
use plimsoll_controller::session::SessionSettings;
use plimsoll_host::Host;
use plimsoll_kafka::{KafkaListeners, Serving};
use plimsoll_proto::ids::ControllerId;
use plimsoll_spu::{Spu, SpuSettings};
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};
use plimsoll_tier::Store;

use super::observer::Problem;
use super::servers;

const START_MAX: Duration = Duration::from_secs(20);

/// It runs until it is dropped.
pub(super) struct SecondCluster {
    pub(super) client: Client,
    pub(super) kafka_address: String,
    _servers: (Serving, Spu, Controller),
}

impl SecondCluster {
    /// Takes three ports from `port` on.
    pub(super) async fn start(host: &Host, port: u16, store: Option<Store>) -> Result<Self, Problem> {
        let disk = || MemoryDisk::new(MemoryDiskSettings::plain(4 * servers::disk_bytes()));
        let [address, node_address, kafka_address] = [0, 1, 2].map(|it| format!("observer:{}", port + it));
        let raft = RaftSettings::new(ControllerId(1), [(ControllerId(1), address.clone())].into());
        let controller =
            servers::start_controller(host.clone(), raft, SessionSettings::default(), disk(), port).await?;
        let mut settings = SpuSettings {
            id: 1,
            data_dirs: vec!["/second".into()],
            listen: format!("0.0.0.0:{}", port + 1),
            advertise: Some(node_address),
            kafka_listen: Some(format!("0.0.0.0:{}", port + 2)),
            kafka_advertise: Some(kafka_address.clone()),
            controllers: vec![address.clone()],
            ..SpuSettings::default()
        };
        let kafka = KafkaListeners::bind(host, &mut settings).await?;
        let node =
            Box::pin(Spu::start_with_store(host.clone(), settings, vec![Arc::new(disk())], store)).await?;
        let client = Client::builder().controllers([address]).host(host.clone()).build().await?;
        client
            .wait_metadata(START_MAX, |image| image.spus.values().any(|spu| spu.state() == SpuState::Online))
            .await;
        Ok(Self { client, kafka_address, _servers: (kafka.serve(host, &node), node, controller) })
    }
}
