//! Fetch requests of version 7, written by hand, because no client shows the size of an answer.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use plimsoll_client::TopicConfig;
use plimsoll_host::Clock;
use plimsoll_host::process::free_address;
use plimsoll_proto::batch::iter_batches;
use plimsoll_tests::Scratch;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::rig::{Rig, config, layout, record};
use crate::store::Store;

const BYTES_MAX: u32 = 40_000;
const RECORDS: u64 = 600;

/// The place of the next request in a fetch session.
#[derive(Clone, Copy)]
struct Session {
    id: i32,
    epoch: i32,
}

const NO_SESSION: Session = Session { id: 0, epoch: -1 };

/// Asks for partition 0 of each topic from its offset. Returns the batches of each, and the id of the session.
async fn fetch(
    stream: &mut TcpStream,
    (session, wait_ms): (Session, u32),
    wanted: &[(&str, u64)],
) -> Result<(Vec<Bytes>, i32)> {
    let mut request: Vec<u8> = vec![0, 1, 0, 7, 0, 0, 0, 0, 0xff, 0xff];
    // The id of a consumer, the longest wait, the least and the most bytes, and the isolation level.
    [u32::MAX, wait_ms, 1, BYTES_MAX].into_iter().for_each(|field| request.put_u32(field));
    request.put_u8(0);
    request.put_i32(session.id);
    request.put_i32(session.epoch);
    request.put_u32(wanted.len().try_into()?);
    for (topic, offset) in wanted {
        request.put_u16(topic.len().try_into()?);
        request.put_slice(topic.as_bytes());
        request.put_slice(&[0, 0, 0, 1, 0, 0, 0, 0]);
        request.put_u64(*offset);
        // The log start of a follower.
        request.put_i64(-1);
        request.put_u32(BYTES_MAX);
    }
    // No topic leaves the session.
    request.put_u32(0);
    stream.write_all(&[&u32::try_from(request.len())?.to_be_bytes()[..], &request].concat()).await?;

    let mut answer = vec![0; stream.read_u32().await?.try_into()?];
    stream.read_exact(&mut answer).await?;
    let (mut answer, mut all) = (Bytes::from(answer).split_off(10), Vec::new());
    let (id, topics) = (answer.get_i32(), answer.get_u32());
    ensure!(usize::try_from(topics)? == wanted.len(), "the answer has {topics} topics");
    for (topic, _) in wanted {
        answer.advance(2 + topic.len() + 8);
        let error = answer.get_i16();
        ensure!(error == 0, "{topic} has the error {error}");
        answer.advance(28);
        let length = answer.get_i32().try_into().unwrap_or(0);
        all.push(answer.split_to(length));
    }
    Ok((all, id))
}

/// One node that listens for Kafka clients, and a connection to it.
async fn start(store: &Store) -> Result<(Rig, TcpStream)> {
    let address = free_address()?;
    let flags = [store.flags(), vec![format!("--kafka-listen={address}")]].concat();
    let rig = Rig::of(Rig::cluster(Scratch::new()?, layout(1), &flags)?, Some(config(1))).await?;
    Ok((rig, TcpStream::connect(&address).await?))
}

/// Nothing changes in the partition. So only the end of a download can end the wait of a request before its minute is over.
pub(crate) async fn a_fetch_session_waits_for_downloads(store: Store) -> Result<()> {
    let (rig, mut stream) = start(&store).await?;
    rig.produce(0..RECORDS).await?;
    rig.evicted(RECORDS).await?;
    let reading = async {
        let (mut session, mut next) = (Session { id: 0, epoch: 0 }, 0);
        while next < RECORDS {
            let (answer, id) = fetch(&mut stream, (session, 60_000), &[("t", next)]).await?;
            ensure!(id != 0 && !answer[0].is_empty(), "session {id} has no records at {next}");
            session = Session { id, epoch: session.epoch + 1 };
            follow(&answer[0], &mut next);
        }
        Ok(())
    };
    Clock::real().timeout(Duration::from_secs(50), reading).await?
}

/// Checks that the batches continue at `next`, and moves it behind them.
fn follow(batches: &Bytes, next: &mut u64) {
    for (header, _) in iter_batches(batches).map_while(Result::ok) {
        assert_eq!(header.base_offset.get(), *next);
        *next = header.end_offset().get();
    }
}

/// Two topics are in the store, and one is on the disk.
pub(crate) async fn a_mixed_fetch_keeps_its_byte_limit(store: Store) -> Result<()> {
    let (mut rig, mut stream) = start(&store).await?;
    let local = TopicConfig { remote_storage: false, local_retention_ms: 0, ..config(1) };
    rig.client.admin().create_topic("local", local).await?;
    let other = rig.client.admin().create_topic("other", config(1)).await?;
    let mut wanted = [("t", 0), ("local", 0), ("other", 0)];
    for (topic, _) in wanted {
        let producer = rig.client.producer(topic).build().await?;
        for number in 0..RECORDS {
            drop(producer.send(record(number)).await?);
        }
        producer.close().await;
    }
    rig.evicted(RECORDS).await?;
    rig.partition.topic_id = other;
    rig.evicted(RECORDS).await?;

    let mut mixed = 0;
    for _ in 0..500 {
        let (answer, _) = fetch(&mut stream, (NO_SESSION, 500), &wanted).await?;
        ensure!(answer.iter().map(Bytes::len).sum::<usize>() <= usize::try_from(BYTES_MAX)?);
        mixed += u32::from(answer.iter().filter(|batches| !batches.is_empty()).count() > 1);
        for ((_, next), batches) in wanted.iter_mut().zip(&answer) {
            follow(batches, next);
        }
        if wanted.iter().all(|(_, next)| *next == RECORDS) {
            ensure!(mixed > 0, "no answer had records of two topics");
            return Ok(());
        }
        wanted.rotate_left(1);
    }
    anyhow::bail!("the fetches are stuck at {wanted:?}")
}
