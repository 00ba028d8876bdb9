//! Calls between a client and a server that returns each message.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use plimsoll_proto::access::{Access, Verifier};
use plimsoll_proto::methods;
use plimsoll_proto::v1::{self, ErrorDetail, ProduceRequest, Reason};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex, split};
use tonic::Code;

use super::frame::{self, GREETING, Kind, Opening};
use super::inbound::Frames;
use super::outbound::send_all;
use super::pieces::Pieces;
use super::*;
use crate::net::Io;
use crate::net::connections::{Connections, Places};
use crate::{Clock, Gate, Health, Host, ServerOptions, Task};

const BYTES_MAX: usize = 1 << 20;

async fn echo(call: Call) {
    call.answer(BYTES_MAX, |_, requests: Inbound<ProduceRequest>| requests).await;
}

/// With `has_users`, the network is not trusted.
fn gate(has_users: bool) -> Gate {
    let users = has_users.then(|| Verifier::new("a long password", [3; 16]).unwrap().to_wire("app"));
    let access = Access::from_wire(v1::Access {
        since_index: 1,
        users: users.into_iter().collect(),
        ..Default::default()
    });
    let access = Arc::new(access.unwrap());
    Gate::new(&Host::real(), Arc::new(move || Arc::clone(&access)))
}

async fn server(host: &Host, has_users: bool) -> (String, Task) {
    let listener = host.network.bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut calls = FramedCalls::new(host.tasks.clone(), gate(has_users), echo);
    let serving = listener.into_incoming().map(move |io| drop(calls.take(io.unwrap()))).collect();
    (address, host.tasks.spawn("server", serving))
}

fn message(bytes: usize) -> ProduceRequest {
    ProduceRequest { batch: (0..251).cycle().take(bytes).collect(), ..Default::default() }
}

fn framed(message: &impl prost::Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::put(&mut bytes, Kind::Message, message);
    bytes
}

/// Messages that arrive in pieces of this size, and the other end.
fn inbound(piece: usize) -> (Inbound<ProduceRequest>, DuplexStream) {
    let (near, far) = duplex(piece);
    (Inbound::new(Frames::new(split(Io::new(near, None)).0, 6), BYTES_MAX).0, far)
}

fn opening() -> Vec<u8> {
    framed(&Opening { path: methods::PRODUCE.to_owned(), authorization: Bytes::new() })
}

/// A connection as a listener hands it over, and its client.
fn greeted() -> (Io, DuplexStream) {
    let (near, far) = duplex(1024);
    (Io { ahead: GREETING[..].into(), ..Io::new(near, None) }, far)
}

#[tokio::test]
async fn messages_arrive_in_order_and_one_that_is_too_large_ends_the_call() {
    let host = Host::real();
    let (address, _server) = server(&host, false).await;
    let good = [0, 1, 2047, 2048, 32_759, 32_760, 300_000, 5, 300_000, 1_000_000, 0].map(message);
    for last in [None, Some(message(BYTES_MAX))] {
        let call = host.network.open_framed(&address, methods::PRODUCE, &[]).await.unwrap().unwrap();
        let requests = stream::iter(good.clone()).chain(stream::iter(last.clone()));
        let mut answers: Inbound<ProduceRequest> = call.start(&host.tasks, requests, BYTES_MAX).0;
        for sent in &good {
            assert!(answers.next().await.unwrap().unwrap() == *sent);
        }
        let end = answers.next().await.map(|answer| answer.unwrap_err().code());
        assert_eq!(end, last.map(|_| Code::OutOfRange));
    }
}

#[tokio::test]
async fn the_gate_refuses_as_it_does_for_grpc() {
    let host = Host::real();
    let (address, _server) = server(&host, true).await;
    for path in [methods::PRODUCE, methods::FETCH, methods::REPLICATE] {
        let refusal = host.network.open_framed(&address, path, &[]).await.err().unwrap();
        assert_eq!(ErrorDetail::from_status(&refusal).unwrap().reason(), Reason::NotLoggedIn, "{path}");
    }
}

#[tokio::test]
async fn a_server_that_speaks_only_grpc_or_nothing_leaves_the_caller_to_grpc() {
    let host = Host::real();
    let listener = host.network.bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    assert!(matches!(host.network.open_framed(&address, methods::FETCH, &[]).await, Ok(None)));
    let grpc = crate::server(&ServerOptions::default()).add_service(Health::default().service());
    let _server =
        host.tasks.spawn("server", async { drop(grpc.serve_with_incoming(listener.into_incoming()).await) });
    assert!(matches!(host.network.open_framed(&address, methods::FETCH, &[]).await, Ok(None)));
}

#[tokio::test]
async fn a_connection_that_is_cut_anywhere_gives_whole_messages_and_then_an_error() {
    let one = framed(&message(9));
    for cut in 0..=2 * one.len() {
        let (messages, mut far) = inbound(3);
        let bytes = one.repeat(2);
        let sending = async move { far.write_all(&bytes[..cut]).await.unwrap() };
        let ((), found) =
            tokio::join!(sending, messages.map(|item| item.map_err(|why| why.code())).collect::<Vec<_>>());
        assert_eq!(found, [vec![Ok(message(9)); cut / one.len()], vec![Err(Code::Unavailable)]].concat());
    }
}

#[tokio::test]
async fn bad_frames_are_errors_at_once() {
    for (bytes, code) in [
        (&[0, 0, 0, 0, 0][..], Code::Internal),
        (&[1, 0xff, 0xff, 0xff, 0xff], Code::OutOfRange),
        (&[1, 0, 0, 0, 1, 0xff], Code::Internal),
        (&[3, 0, 0, 0, 1, 0xff], Code::Internal),
    ] {
        let (mut messages, mut far) = inbound(64);
        far.write_all(bytes).await.unwrap();
        assert_eq!(messages.next().await.unwrap().unwrap_err().code(), code, "{bytes:?}");
        assert!(messages.next().await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn pings_keep_an_idle_call_and_silence_ends_it() {
    let (clock, (mut messages, far)) = (Clock::real(), inbound(64));
    let mut out = split(Io::new(far, None)).1;
    let pinging = send_all::<ProduceRequest>(&mut out, Pieces::default(), stream::pending(), None, || true);
    let (_, end) = tokio::join!(clock.timeout(Duration::from_secs(61), pinging), messages.next());
    assert_eq!(end.unwrap().unwrap_err().message(), "the connection was silent for 6 s");
    assert!((64..=67).contains(&clock.now().as_secs()), "{:?}", clock.now());
}

#[tokio::test(start_paused = true)]
async fn a_server_pings_only_a_client_that_it_hears() {
    let mut calls = FramedCalls::new(Host::real().tasks, gate(false), echo);
    let (clock, (io, mut client)) = (Clock::real(), greeted());
    client.write_all(&opening()).await.unwrap();
    assert!(calls.take(io).is_none());
    let (input, mut out) = split(Io::new(client, None));
    let (mut answers, _) = Inbound::<ProduceRequest>::new(Frames::new(input, 6), BYTES_MAX);
    // The client is silent for three seconds, and later for ever.
    let speaks = || matches!(clock.now().as_secs(), ..20 | 23..=60);
    tokio::select! {
        _ = send_all::<ProduceRequest>(&mut out, Pieces::default(), stream::pending(), None, speaks) => {}
        end = answers.next() => assert_eq!(end.unwrap().unwrap_err().code(), Code::Unavailable),
    }
    assert!((65..=68).contains(&clock.now().as_secs()), "{:?}", clock.now());
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_reader_is_no_silence_of_the_other_end() {
    let (clock, (mut messages, _far)) = (Clock::real(), inbound(64));
    clock.sleep(Duration::from_secs(600)).await;
    assert!(clock.timeout(Duration::from_secs(3), messages.next()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_bad_or_slow_opening_closes_the_connection() {
    let mut calls = FramedCalls::new(Host::real().tasks, gate(false), echo);
    for (bytes, seconds) in [(&opening()[..9], 5), (&[1, 0, 1, 0, 1], 0), (&[2, 0, 0, 0, 0], 0)] {
        let (clock, (io, mut client)) = (Clock::real(), greeted());
        assert!(calls.take(io).is_none());
        client.write_all(bytes).await.unwrap();
        assert_eq!((client.read(&mut [0]).await.unwrap(), clock.now().as_secs()), (0, seconds));
    }
}

#[tokio::test]
async fn framed_connections_leave_most_places_to_grpc() {
    let places = Places::new(Connections::default());
    let mut calls = FramedCalls::new(Host::real().tasks, gate(false), echo);
    let mut served = Vec::new();
    loop {
        let (io, mut client) = greeted();
        client.write_all(&opening()).await.unwrap();
        assert!(calls.take(Io { place: Some(places.enter(None).unwrap()), ..io }).is_none());
        if client.read(&mut [0]).await.unwrap() == 0 {
            break;
        }
        served.push(client);
    }
    let left: Vec<_> = std::iter::from_fn(|| places.enter(None)).collect();
    assert!(!served.is_empty() && left.len() >= 3 * served.len(), "{} {}", served.len(), left.len());
}
