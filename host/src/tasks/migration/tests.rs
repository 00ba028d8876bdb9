//! Task groups on threads that work, hang and end.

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
    /// Works without a pause, and only yields.
    Spin,
}

/// It ends when `orders` is dropped.
struct TestThread {
    target: MigrationTarget,
    orders: mpsc::Sender<Order>,
}

async fn thread() -> TestThread {
    let ((tell, told), (orders, mut ordered)) = (oneshot::channel(), mpsc::channel(1));
    let work = async move {
        let target = Tasks::threads().migration_target();
        tell.send(target.clone()).unwrap();
        while let Some(order) = ordered.recv().await {
            match order {
                Order::Hang(until) => *until.wait(),
                Order::Spin => {
                    while target.groups() > 0 {
                        target.yield_to_migrated().await;
                    }
                }
            }
        }
    };
    Tasks::threads().spawn_thread("target", move || Box::pin(work));
    TestThread { target: told.await.unwrap(), orders }
}

async fn migrate(group: &TaskGroup, target: &MigrationTarget) {
    while !has_migrated() {
        group.step(target);
        tokio::task::yield_now().await;
    }
}

/// Runs a test as the only task of a group.
async fn in_group<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(TaskGroup) -> F) {
    let (group, (done, is_done)) = (TaskGroup::new(Clock::real()), oneshot::channel());
    let test = test(group.clone());
    let running = group.run(async move {
        test.await;
        done.send(()).unwrap();
    });
    Clock::real().timeout(LIMIT, running).await.expect("the group was left behind");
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
async fn a_task_runs_on_the_target_until_it_migrates_back() {
    let (TestThread { target, orders: _orders }, own) = (thread().await, thread_name());
    in_group(async move |group| {
        for _ in 0..3 {
            migrate(&group, &target).await;
            assert_eq!(thread_name().as_deref(), Some("target"));
            group.migrate_back().await;
            assert_eq!((thread_name(), target.groups()), (own.clone(), 0));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_steps_in_a_row_for_one_thread_migrate_a_group_and_only_a_few() {
    let (clock, target, other) =
        (Clock::real(), Tasks::threads().migration_target(), Tasks::threads().migration_target());
    let steps = |group: &TaskGroup, target, count| (0..count).for_each(|_| group.step(target));
    let group = TaskGroup::new(clock.clone());
    steps(&group, &target, STEPS_MIN - 1);
    clock.sleep(PAUSE_MAX).await;
    steps(&group, &target, STEPS_MIN - 1);
    group.migrate_back().await;
    steps(&group, &target, STEPS_MIN - 1);
    steps(&group, &other, 1);
    steps(&group, &target, STEPS_MIN - 1);
    steps(&TaskGroup::default(), &target, STEPS_MIN);
    assert_eq!(target.groups(), 0);
    steps(&group, &target, 1);
    assert_eq!(target.groups(), 1);
    steps(&group, &other, 1);
    assert_eq!(target.groups(), 0);

    let crowd: Vec<_> = (0..2 * GROUPS_MAX).map(|_| TaskGroup::new(clock.clone())).collect();
    crowd.iter().for_each(|group| steps(group, &target, STEPS_MIN));
    assert_eq!(target.groups(), GROUPS_MAX);
    drop(crowd);
    assert_eq!(target.groups(), 0);
}

#[tokio::test]
async fn a_thread_that_hangs_or_ends_keeps_neither_a_task_nor_its_timer_nor_its_socket() {
    for hangs in [true, false] {
        let (TestThread { target, orders }, (mut near, mut far)) = (thread().await, connection().await);
        let release = Arc::new(OnceLock::new());
        let hang = Order::Hang(Arc::clone(&release));
        in_group(async move |group| {
            migrate(&group, &target).await;
            near.write_u8(1).await.unwrap();
            if hangs {
                assert!(orders.try_send(hang).is_ok());
            }
            drop(orders);
            Clock::real().sleep(2 * PAUSE_MAX).await;
            far.write_u8(2).await.unwrap();
            assert_eq!((near.read_u8().await.unwrap(), target.groups()), (2, 0));
        })
        .await;
        release.set(()).unwrap();
    }
}

#[tokio::test]
async fn an_aborted_task_is_dropped_although_its_thread_hangs() {
    let (TestThread { target, orders }, group) = (thread().await, TaskGroup::new(Clock::real()));
    let (release, (alive, mut is_alive)) = (Arc::new(OnceLock::new()), mpsc::channel(1));
    let hang = Order::Hang(Arc::clone(&release));
    let running = group.clone().run(async move {
        migrate(&group, &target).await;
        assert!(orders.try_send(hang).is_ok());
        alive.send(orders).await.unwrap();
        std::future::pending().await
    });
    let task = Tasks::threads().spawn("task", running);
    let orders = is_alive.recv().await.unwrap();
    // The thread has taken the order when the queue has room again.
    drop(orders.reserve().await.unwrap());
    drop(task);
    assert!(Clock::real().timeout(LIMIT, is_alive.recv()).await.unwrap().is_none());
    release.set(()).unwrap();
}

/// The task never returns to its own runtime, so only the target can serve it.
#[tokio::test]
async fn a_thread_that_never_rests_still_serves_the_sockets_of_migrated_tasks() {
    let (TestThread { target, orders }, (mut near, mut far)) = (thread().await, connection().await);
    let group = TaskGroup::new(Clock::real());
    let serving = group.clone().run(async move {
        migrate(&group, &target).await;
        lock(&group.0.as_ref().unwrap().steps).last_at += 2 * LIMIT;
        assert!(orders.try_send(Order::Spin).is_ok());
        for _ in 0..100 {
            let byte = near.read_u8().await.unwrap();
            near.write_u8(byte).await.unwrap();
        }
    });
    let _task = Tasks::threads().spawn("task", serving);
    for byte in 0..100 {
        far.write_u8(byte).await.unwrap();
        assert_eq!(Clock::real().timeout(LIMIT, far.read_u8()).await.unwrap().unwrap(), byte);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_and_a_writer_lose_no_byte_while_they_move() {
    const PIECE: usize = 32 << 10;
    const PIECES: usize = 1024;
    let (TestThread { target, orders: _orders }, (near, far)) = (thread().await, connection().await);
    let ((mut input, mut out), (mut answers, mut requests)) = (split(near), split(far));
    let (group, (read, mut to_write)) = (TaskGroup::new(Clock::real()), mpsc::channel(PIECES));
    let (moving, (all_read, is_all_read)) = (group.clone(), oneshot::channel());
    let reader = group.clone().run(async move {
        for number in 0..PIECES {
            if number % 2 == 0 {
                migrate(&moving, &target).await
            } else {
                moving.migrate_back().await
            }
            let mut piece = vec![0; PIECE];
            input.read_exact(&mut piece).await.unwrap();
            read.send(piece).await.unwrap();
        }
        all_read.send(()).unwrap();
    });
    let writer = group.run(async move {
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
