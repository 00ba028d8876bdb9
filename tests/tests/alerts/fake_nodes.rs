//! Storage nodes that exist only in the state of the controllers. Their volumes fill when the test says so, and
//! they can report about them as often as no real node does.

use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _};
use plimsoll_client::Client;
use plimsoll_host::{ChannelOptions, Host, Listener};
use plimsoll_proto::v1::control_client::ControlClient;
use plimsoll_proto::v1::{self, VolumeState};
use plimsoll_tests::eventually;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// Volumes of each node: the most that a node may have.
pub(crate) const VOLUMES: u32 = 64;
/// Flags with which controllers do not miss the heartbeats of these nodes.
pub(crate) const PATIENT: [&str; 4] = ["--suspect-after", "30min", "--mass-window", "40min"];
/// Requests in flight.
const TOGETHER: usize = 64;

pub(crate) struct FakeNodes {
    control: ControlClient<Channel>,
    cluster_id: bytes::Bytes,
    /// Incarnation of each node; their ids count from 1.
    incarnations: Vec<u64>,
    /// Their address. Nothing is answered there.
    _listener: Listener,
}

async fn leader(host: &Host, client: &Client) -> anyhow::Result<ControlClient<Channel>> {
    let find = || async {
        let status = client.admin().timeout(Duration::from_secs(2)).cluster_status().await?;
        let led = status.controllers.iter().find(|controller| controller.leader).context("no leader")?;
        Ok(host.network.channel(&led.address, &ChannelOptions::default())?)
    };
    Ok(ControlClient::new(eventually(Duration::from_secs(30), "a leading controller", find).await?))
}

fn volume_id(node: u32, volume: u32) -> bytes::Bytes {
    [node, volume, 1, 1].map(u32::to_be_bytes).concat().into()
}

impl FakeNodes {
    pub(crate) async fn register(host: &Host, client: &Client, count: u32) -> anyhow::Result<Self> {
        let control = leader(host, client).await?;
        let listener = host.network.bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let (cluster_id, incarnations) = (bytes::Bytes::new(), Vec::new());
        let mut nodes = Self { control, cluster_id, incarnations, _listener: listener };
        for spu_id in 1..=count {
            let volume = |volume| v1::VolumeFacts {
                volume_id: volume_id(spu_id, volume),
                path: format!("/disk-{volume}"),
                ..Default::default()
            };
            let request = v1::RegisterRequest {
                spu_id,
                start_nonce: vec![1; 16].into(),
                address: address.clone(),
                volumes: (0..VOLUMES).map(volume).collect(),
                protocol_min: 1,
                protocol_max: plimsoll_proto::feature::FeatureLevel::NEWEST.to_wire(),
                ..Default::default()
            };
            let answer = nodes.control.register(request).await?.into_inner();
            nodes.cluster_id = answer.cluster_id;
            nodes.incarnations.push(answer.incarnation);
        }
        Ok(nodes)
    }

    /// Talks to the present leading controller from now on.
    pub(crate) async fn follow(&mut self, host: &Host, client: &Client) -> anyhow::Result<()> {
        self.control = leader(host, client).await?;
        Ok(())
    }

    /// Reports the state of all volumes, `per_second` volumes in total, for `time`. Returns the number of reports
    /// that the leading controller answered.
    pub(crate) async fn report(&self, host: &Host, per_second: u32, time: Duration) -> anyhow::Result<u64> {
        let all = VOLUMES * u32::try_from(self.incarnations.len())?;
        let every = Duration::from_secs(1) * all / per_second;
        let nodes = (1..).zip(self.incarnations.iter().copied());
        let streams = nodes.map(|(spu_id, incarnation)| {
            let beat = v1::HeartbeatRequest {
                process: Some(v1::ProcessFacts {
                    feature_level_max: plimsoll_proto::feature::FeatureLevel::NEWEST.to_wire(),
                    ..Default::default()
                }),
                cluster_id: self.cluster_id.clone(),
                spu_id,
                incarnation,
                volumes: (0..VOLUMES).map(|volume| healthy(spu_id, volume)).collect(),
                ..Default::default()
            };
            let (control, host) = (self.control.clone(), host.clone());
            async move { beats(control, &host, beat, every, time).await }
        });
        Ok(futures::future::try_join_all(streams).await?.into_iter().sum::<u64>() * u64::from(VOLUMES))
    }

    /// Lets volumes fill, or recover. Volumes are counted over all nodes.
    pub(crate) async fn set_full(&self, volumes: Range<u32>, full: bool) -> anyhow::Result<()> {
        let (expected, wanted) = match full {
            true => (VolumeState::Writable, VolumeState::WriteOffline),
            false => (VolumeState::WriteOffline, VolumeState::Writable),
        };
        let change = |number: u32| {
            let (node, volume) = (number / VOLUMES, number % VOLUMES);
            let request = v1::ChangeVolumeRequest {
                cluster_id: self.cluster_id.clone(),
                spu_id: node + 1,
                incarnation: self.incarnations[usize::try_from(node).expect("it fits")],
                volume_id: volume_id(node + 1, volume),
                expected: expected.into(),
                wanted: wanted.into(),
                reason: "bytes".to_owned(),
            };
            let mut control = self.control.clone();
            async move { control.change_volume(request).await }
        };
        futures::stream::iter(volumes)
            .map(change)
            .buffer_unordered(TOGETHER)
            .try_for_each(|_| async { Ok(()) })
            .await?;
        Ok(())
    }
}

fn healthy(node: u32, volume: u32) -> v1::VolumeFacts {
    v1::VolumeFacts {
        volume_id: volume_id(node, volume),
        path: format!("/disk-{volume}"),
        level: v1::DiskLevel::Normal.into(),
        capacity_bytes: 1 << 40,
        free_bytes: 1 << 39,
        ..Default::default()
    }
}

/// Sends a heartbeat again and again over one stream. Returns the number of answers.
async fn beats(
    mut control: ControlClient<Channel>,
    host: &Host,
    beat: v1::HeartbeatRequest,
    every: Duration,
    time: Duration,
) -> anyhow::Result<u64> {
    let (out, queue) = mpsc::channel(TOGETHER);
    let (clock, began) = (&host.clock, host.clock.now());
    let send = async move {
        let mut due = began;
        for sequence in 1.. {
            let beat = v1::HeartbeatRequest { sequence, wall_ms: clock.wall_ms(), ..beat.clone() };
            if out.send(beat).await.is_err() || due > began + time {
                break;
            }
            due += every;
            clock.sleep_until(due).await;
        }
    };
    let take = async move {
        let mut answers = control.heartbeat(ReceiverStream::new(queue)).await?.into_inner();
        let mut count = 0;
        while let Some(answer) = answers.message().await? {
            anyhow::ensure!(answer.error.is_none(), "{:?}", answer.error);
            count += 1;
        }
        Ok(count)
    };
    tokio::join!(send, take).1
}
