//! Many Kafka consumers on one node, each with its own connection. They wait for the records of 100 partitions.

use std::net::{Ipv4Addr, SocketAddr};

use bytes::{Buf as _, BufMut as _};
use plimsoll_bench::figure::{Bar, figure};
use plimsoll_client::TopicConfig;
use plimsoll_client::testkit::TestCluster;
use plimsoll_host::Host;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;

use super::{CLOCK, STEP_MAX, core_percents, seconds_since, write_to_each};
use crate::cluster::ours::Result;
use crate::cluster::processes::{RESIDENT_OWN, memory_mib};

const TOPIC: &str = "clients";
const PARTITIONS: u32 = 100;
/// A listener takes 1,024 connections from one address.
const CLIENTS_AN_ADDRESS: u32 = 500;

pub(super) async fn run(clients: u32) -> Result<()> {
    let mut cluster = TestCluster::builder().spu_flag("--kafka-listen=127.0.0.1:0").start().await?;
    let (pid, client, host) = (cluster.spu(1).pid(), cluster.client(), Host::real());
    let config = TopicConfig { partitions: PARTITIONS, replicas: 1, ..TopicConfig::default() };
    client.admin().create_topic(TOPIC, config).await?;
    let topics = [(TOPIC.to_owned(), PARTITIONS)];
    write_to_each(client, &topics).await?;
    let address = client.metadata().spus.values().next().ok_or("no node")?.kafka_address.parse()?;

    let (memory, began) = (memory_mib(pid, RESIDENT_OWN)?, CLOCK.now());
    let (tell, mut told) = mpsc::channel(clients.max(1) as usize);
    let mut consumers = Vec::new();
    for number in 0..clients {
        let socket = TcpSocket::new_v4()?;
        let from = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number / CLIENTS_AN_ADDRESS);
        socket.bind(SocketAddr::from((from, 0)))?;
        let (stream, tell) = (socket.connect(address).await?, tell.clone());
        consumers.push(host.tasks.spawn("consumer", async move {
            let ended = consume(stream, number % PARTITIONS, &tell).await;
            drop(tell.send(ended).await);
        }));
        // The first record shows that the node serves this client.
        until_told(&mut told, 1).await?;
    }
    figure("scale_clients_connect_s", &[seconds_since(began)], Bar::None);
    figure("scale_clients_waiting_core_percent", &core_percents(&[pid]).await?, Bar::None);
    let mut times = Vec::new();
    for _ in 0..5 {
        let began = CLOCK.now();
        write_to_each(client, &topics).await?;
        until_told(&mut told, clients).await?;
        times.push(seconds_since(began) * 1e3);
    }
    figure("scale_clients_record_to_all_ms", &times, Bar::None);
    let each = (memory_mib(pid, RESIDENT_OWN)? - memory) * 1024.0 / f64::from(clients);
    figure("scale_clients_node_kib_each", &[each], Bar::None);
    Ok(())
}

async fn until_told(told: &mut mpsc::Receiver<Result<()>>, count: u32) -> Result<()> {
    for _ in 0..count {
        CLOCK.timeout(STEP_MAX, told.recv()).await?.ok_or("all consumers have ended")??;
    }
    Ok(())
}

/// Tells of each new record of a partition. Ends only with an error.
async fn consume(mut stream: TcpStream, partition: u32, tell: &mpsc::Sender<Result<()>>) -> Result<()> {
    let mut offset = 0;
    loop {
        stream.write_all(&fetch(partition, offset)).await?;
        let mut answer = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut answer).await?;
        // Before the error code: correlation id, throttle time, one topic with its name, one partition with its index.
        let mut rest = answer.get(22 + TOPIC.len()..).ok_or("a short answer")?;
        let (code, high_watermark) = (rest.try_get_i16()?, rest.try_get_u64()?);
        if code != 0 {
            return Err(format!("a fetch has failed with code {code}").into());
        }
        for _ in std::mem::replace(&mut offset, high_watermark)..high_watermark {
            tell.send(Ok(())).await?;
        }
    }
}

/// A Fetch of version 4 that waits for 500 ms, as Kafka's consumers do by default.
fn fetch(partition: u32, offset: u64) -> Vec<u8> {
    let mut body = Vec::new();
    // API, version, correlation id, an empty client id.
    [1, 4, 0, 0, 0].into_iter().for_each(|word| body.put_i16(word));
    // Replica id, wait, least and most bytes.
    [-1, 500, 1, 1 << 20].into_iter().for_each(|word| body.put_i32(word));
    // Isolation level, one topic, one partition.
    body.put_u8(0);
    body.put_u32(1);
    body.put_u16(TOPIC.len() as u16);
    body.put_slice(TOPIC.as_bytes());
    body.put_u32(1);
    body.put_u32(partition);
    body.put_u64(offset);
    body.put_u32(1 << 20);
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}
