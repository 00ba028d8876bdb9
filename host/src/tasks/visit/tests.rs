//! Guests on threads that work, hang and end.

use std::sync::OnceLock;

use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, split};
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::net::Io;
use crate::{Host, Tasks};

const LIMIT: Duration = Duration::from_secs(30);

enum Order {
    /// Blocks the thread until the lock is set.
    Hang(Arc<OnceLock<()>>),
    /// Works without a pause, and only gives way.
    Spin,
}

/// It ends when `orders` is dropped.
struct TestThread {
    seats: Seats,
    orders: mpsc::Sender<Order>,
}

async fn thread() -> TestThread {
    let ((tell, told), (orders, mut ordered)) = (oneshot::channel(), mpsc::channel(1));
    let work = async move {
        let seats = Tasks::threads().seats();
        tell.send(seats.clone()).unwrap();
        while let Some(order) = ordered.recv().await {
            match order {
                Order::Hang(until) => *until.wait(),
                Order::Spin => {
                    while seats.taken() > 0 {
                        seats.give_way().await;
                    }
                }
            }
        }
    };
    Tasks::threads().spawn_thread("visited", move || Box::pin(work));
    TestThread { seats: told.await.unwrap(), orders }
}

async fn arrive(guest: &Guest, seats: &Seats) {
    while !is_visiting() {
        guest.step(seats);
        tokio::task::yield_now().await;
    }
}

/// Runs a test as the only task of a guest.
async fn as_guest<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(Guest) -> F) {
    let (guest, (done, is_done)) = (Guest::new(Clock::real()), oneshot::channel());
    let test = test(guest.clone());
    let running = guest.run(async move {
        test.await;
        done.send(()).unwrap();
    });
    Clock::real().timeout(LIMIT, running).await.expect("the guest was left behind");
    is_done.await.expect("the test has failed on the thread");
}

/// The accepted end of a connection, and the other one.
async fn connection() -> (Io, Io) {
    let network = Host::real().network;
    let listener = network.bind("127.0.0.1:0").await.unwrap();
    #[expect(clippy::disallowed_methods, reason = "the test needs plain bytes")]
    let mut far = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    // A listener waits for the first bytes.
    far.write_all(&[0; 24]).await.unwrap();
    let mut near = listener.into_incoming().next().await.unwrap().unwrap();
    near.read_exact(&mut [0; 24]).await.unwrap();
    (near, Io::new(far, None))
}

fn thread_name() -> Option<String> {
    std::thread::current().name().map(str::to_owned)
}

#[tokio::test]
async fn a_guest_runs_on_the_thread_of_the_thread_until_it_goes_home() {
    let (TestThread { seats, orders: _orders }, home) = (thread().await, thread_name());
    as_guest(async move |guest| {
        for _ in 0..3 {
            arrive(&guest, &seats).await;
            assert_eq!(thread_name().as_deref(), Some("visited"));
            guest.go_home().await;
            assert_eq!((thread_name(), seats.taken()), (home.clone(), 0));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_steps_in_a_row_for_one_thread_get_a_seat_and_seats_are_few() {
    let (clock, seats, other) = (Clock::real(), Tasks::threads().seats(), Tasks::threads().seats());
    let steps = |guest: &Guest, seats, count| (0..count).for_each(|_| guest.step(seats));
    let guest = Guest::new(clock.clone());
    steps(&guest, &seats, STEPS_MIN - 1);
    clock.sleep(PAUSE_MAX).await;
    steps(&guest, &seats, STEPS_MIN - 1);
    guest.go_home().await;
    steps(&guest, &seats, STEPS_MIN - 1);
    steps(&guest, &other, 1);
    steps(&guest, &seats, STEPS_MIN - 1);
    steps(&Guest::default(), &seats, STEPS_MIN);
    assert_eq!(seats.taken(), 0);
    steps(&guest, &seats, 1);
    assert_eq!(seats.taken(), 1);
    steps(&guest, &other, 1);
    assert_eq!(seats.taken(), 0);

    let crowd: Vec<_> = (0..2 * SEATS).map(|_| Guest::new(clock.clone())).collect();
    crowd.iter().for_each(|guest| steps(guest, &seats, STEPS_MIN));
    assert_eq!(seats.taken(), SEATS);
    drop(crowd);
    assert_eq!(seats.taken(), 0);
}

#[tokio::test]
async fn a_thread_that_hangs_or_ends_keeps_neither_a_guest_nor_its_timer_nor_its_socket() {
    for hangs in [true, false] {
        let (TestThread { seats, orders }, (mut near, mut far)) = (thread().await, connection().await);
        let release = Arc::new(OnceLock::new());
        let hang = Order::Hang(Arc::clone(&release));
        as_guest(async move |guest| {
            arrive(&guest, &seats).await;
            near.write_u8(1).await.unwrap();
            if hangs {
                assert!(orders.try_send(hang).is_ok());
            }
            drop(orders);
            Clock::real().sleep(2 * PAUSE_MAX).await;
            far.write_u8(2).await.unwrap();
            assert_eq!((near.read_u8().await.unwrap(), seats.taken()), (2, 0));
        })
        .await;
        release.set(()).unwrap();
    }
}

#[tokio::test]
async fn an_aborted_guest_is_dropped_although_its_thread_hangs() {
    let (TestThread { seats, orders }, guest) = (thread().await, Guest::new(Clock::real()));
    let (release, (alive, mut is_alive)) = (Arc::new(OnceLock::new()), mpsc::channel(1));
    let hang = Order::Hang(Arc::clone(&release));
    let visit = guest.clone().run(async move {
        arrive(&guest, &seats).await;
        assert!(orders.try_send(hang).is_ok());
        alive.send(orders).await.unwrap();
        std::future::pending().await
    });
    let task = Tasks::threads().spawn("guest", visit);
    let orders = is_alive.recv().await.unwrap();
    // The thread has taken the order when the queue has room again.
    drop(orders.reserve().await.unwrap());
    drop(task);
    assert!(Clock::real().timeout(LIMIT, is_alive.recv()).await.unwrap().is_none());
    release.set(()).unwrap();
}

/// The visit never times out, so only the thread can serve the guest.
#[tokio::test]
async fn a_thread_that_never_rests_still_serves_the_sockets_of_its_guests() {
    let (TestThread { seats, orders }, (mut near, mut far)) = (thread().await, connection().await);
    let guest = Guest::new(Clock::real());
    let serving = guest.clone().run(async move {
        arrive(&guest, &seats).await;
        lock(&guest.0.as_ref().unwrap().steps).last_at += 2 * LIMIT;
        assert!(orders.try_send(Order::Spin).is_ok());
        for _ in 0..100 {
            let byte = near.read_u8().await.unwrap();
            near.write_u8(byte).await.unwrap();
        }
    });
    let _task = Tasks::threads().spawn("guest", serving);
    for byte in 0..100 {
        far.write_u8(byte).await.unwrap();
        assert_eq!(Clock::real().timeout(LIMIT, far.read_u8()).await.unwrap().unwrap(), byte);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_and_a_writer_lose_no_byte_while_they_move() {
    const PIECE: usize = 32 << 10;
    const PIECES: usize = 1024;
    let (TestThread { seats, orders: _orders }, (near, far)) = (thread().await, connection().await);
    let ((mut input, mut out), (mut answers, mut requests)) = (split(near), split(far));
    let (guest, (read, mut to_write)) = (Guest::new(Clock::real()), mpsc::channel(PIECES));
    let (moving, (all_read, is_all_read)) = (guest.clone(), oneshot::channel());
    let reader = guest.clone().run(async move {
        for number in 0..PIECES {
            if number % 2 == 0 {
                arrive(&moving, &seats).await
            } else {
                moving.go_home().await
            }
            let mut piece = vec![0; PIECE];
            input.read_exact(&mut piece).await.unwrap();
            read.send(piece).await.unwrap();
        }
        all_read.send(()).unwrap();
    });
    let writer = guest.run(async move {
        while let Some(piece) = to_write.recv().await {
            out.write_all(&piece).await.unwrap();
        }
    });
    let _tasks = [Tasks::threads().spawn("reader", reader), Tasks::threads().spawn("writer", writer)];
    let sent: Vec<u8> = (0..251).cycle().take(PIECE * PIECES).collect();
    let exchange = async {
        // Nobody reads the answers yet, so the writer waits for room during most moves.
        requests.write_all(&sent).await.unwrap();
        is_all_read.await.unwrap();
        let mut got = vec![0; sent.len()];
        answers.read_exact(&mut got).await.unwrap();
        assert!(got == sent);
    };
    Clock::real().timeout(LIMIT, exchange).await.unwrap();
}
