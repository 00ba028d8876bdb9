//! An HTTP proxy in front of `MinIO`. It stops requests at chosen moments, and turns answers into errors.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_host::{Task, Tasks};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// The moment at which a request stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    BeforeItsEffect,
    BeforeItsAnswer,
}

struct Trap {
    words: [&'static str; 2],
    moment: Moment,
    caught: oneshot::Sender<oneshot::Sender<()>>,
}

#[derive(Default)]
pub(crate) struct Rules {
    trap: Option<Trap>,
    /// Each object is written, but its first two writes get the status 500.
    pub(crate) fails_writes: bool,
    /// The first line of each write.
    pub(crate) writes: Vec<String>,
    /// The first line of each write, with the checksum of its bytes.
    contents: BTreeSet<(String, u32)>,
}

impl Rules {
    pub(crate) fn has_overwritten(&self) -> bool {
        self.contents.len() != self.writes.iter().collect::<BTreeSet<_>>().len()
    }
}

pub(crate) struct Proxy {
    pub(crate) address: String,
    rules: Arc<Mutex<Rules>>,
    _serving: Task,
}

impl Proxy {
    pub(crate) async fn start(server: String) -> anyhow::Result<Self> {
        let (listener, rules) = (TcpListener::bind("127.0.0.1:0").await?, Arc::<Mutex<Rules>>::default());
        let (address, shared) = (listener.local_addr()?.to_string(), rules.clone());
        let serving = Tasks::threads().spawn("proxy", async move {
            while let Ok((client, _)) = listener.accept().await {
                let (server, rules) = (server.clone(), shared.clone());
                let passing = async move { drop(pass(client, &server, &rules).await) };
                Tasks::threads().spawn("request", passing).detach();
            }
        });
        Ok(Self { address, rules, _serving: serving })
    }

    pub(crate) fn rules(&self) -> MutexGuard<'_, Rules> {
        locked(&self.rules)
    }

    /// Stops the next request whose first line has both words. It goes on when the value of the result is dropped.
    pub(crate) fn trap(
        &self,
        words: [&'static str; 2],
        moment: Moment,
    ) -> oneshot::Receiver<oneshot::Sender<()>> {
        let (caught, told) = oneshot::channel();
        self.rules().trap = Some(Trap { words, moment, caught });
        told
    }
}

/// Passes one request on, and closes the connection.
async fn pass(client: TcpStream, server: &str, rules: &Mutex<Rules>) -> anyhow::Result<()> {
    let (mut client, mut first, mut head) = (BufReader::new(client), String::new(), String::new());
    client.read_line(&mut first).await?;
    while !head.ends_with("\r\n\r\n") {
        anyhow::ensure!(client.read_line(&mut head).await? > 0, "the client has gone");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    client.read_exact(&mut body).await?;

    stop(rules, &first, Moment::BeforeItsEffect).await;
    let (mut server, mut answer) = (TcpStream::connect(server).await?, Vec::new());
    server.write_all(&[format!("{first}connection: close\r\n{head}").as_bytes(), &body].concat()).await?;
    server.read_to_end(&mut answer).await?;
    if first.starts_with("PUT") {
        let mut rules = locked(rules);
        rules.contents.insert((first.clone(), crc32c::crc32c(&body)));
        rules.writes.push(first.clone());
        if rules.fails_writes && rules.writes.iter().filter(|line| **line == first).count() <= 2 {
            answer = b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
                .to_vec();
        }
    }
    stop(rules, &first, Moment::BeforeItsAnswer).await;
    Ok(client.write_all(&answer).await?)
}

async fn stop(rules: &Mutex<Rules>, first_line: &str, moment: Moment) {
    let fits =
        |trap: &mut Trap| trap.moment == moment && trap.words.iter().all(|word| first_line.contains(*word));
    let trap = locked(rules).trap.take_if(fits);
    if let Some(trap) = trap {
        let (release, released) = oneshot::channel();
        drop(trap.caught.send(release));
        released.await.unwrap_or_default();
    }
}

fn locked(rules: &Mutex<Rules>) -> MutexGuard<'_, Rules> {
    rules.lock().expect("nothing panics with the lock")
}
